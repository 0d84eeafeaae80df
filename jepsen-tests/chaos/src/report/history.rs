//! Formats the operations of a history as lines of text.

use super::escape;
use stator_workloads::{client::Failure, history::Event};
use std::{collections::BTreeSet, fmt::Write};

/// Number of events on the same table that are shown before and after each event that demonstrates a violation.
const CONTEXT_EVENTS: usize = 12;
/// Maximum number of lines shown per violation.
const LINES_MAX: usize = 400;
/// Maximum number of characters per line.
const LINE_CHARS_MAX: usize = 300;

/// Formats an event as one line: its index, client, start and end times, operation and outcome.
fn event_line(index: usize, event: &Event) -> String {
    let text = format!(
        "#{index} client {} {:.6}-{} {}",
        event.client,
        event.started_us as f64 / 1e6,
        event.ended_us.map_or_else(|| "?".to_owned(), |end| format!("{:.6}", end as f64 / 1e6)),
        operation(event)
    );
    text.chars().take(LINE_CHARS_MAX).collect()
}

/// Formats an operation and its outcome.
pub(super) fn operation(event: &Event) -> String {
    let outcome = match &event.outcome {
        None => "no response before the end of the run".to_owned(),
        Some(Ok(answer)) => format!("{answer:?}"),
        Some(Err(Failure::Definite(message))) => format!("without effect: {message}"),
        Some(Err(Failure::Unknown(message))) => format!("unknown: {message}"),
        Some(Err(Failure::InvalidResponse(message))) => format!("invalid response: {message}"),
    };
    format!("{:?} -> {outcome}", event.operation)
}

/// Renders the events that demonstrate a violation, marked with arrows, and the events around them.
pub(super) fn around(events: &[Event], witnesses: &[usize]) -> String {
    let mut selected: BTreeSet<usize> = BTreeSet::new();
    for witness in witnesses {
        let Some(event) = events.get(*witness) else { continue };
        let same =
            |index: &usize| events.get(*index).is_some_and(|other| other.operation.table() == event.operation.table());
        selected.insert(*witness);
        selected.extend((0..*witness).rev().filter(same).take(CONTEXT_EVENTS));
        selected.extend((witness + 1..events.len()).filter(same).take(CONTEXT_EVENTS));
    }
    let mut page = String::from("<details><summary>Surrounding operations</summary><pre>");
    for index in selected.iter().take(LINES_MAX) {
        let Some(event) = events.get(*index) else { continue };
        let mark = if witnesses.contains(index) { "→ " } else { "  " };
        // Writing to a `String` cannot fail.
        let _ = writeln!(page, "{mark}{}", escape(&event_line(*index, event)));
    }
    page.push_str("</pre></details>\n");
    page
}
