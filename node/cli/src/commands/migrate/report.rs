//! The output of `stator migrate`.

use crate::output;
use stator_cluster::admin::{Size, text};
use stator_migrate::{Difference, HttpsClient, Migration, Phase, Report, Status};
use std::time::Duration;

/// Maximum number of differing keys that `--verify` prints.
const PRINTED_KEYS_MAX: usize = 100;

pub const OUTLAST_WARNING: &str = "warning: the source's stream keeps changes for 24 hours, and may drop some before \
                                   they are read. The migration would then fail. If the spool is full, free space on \
                                   its disk, or raise --read-capacity and --segments";

pub fn print_plan(migration: &Migration<HttpsClient>, settings_not_copied: &[String]) {
    let ([source, target], verb) = (migration.arns(), if migration.is_resumed { "Resuming" } else { "Starting" });
    output::line(&format!("{verb} the migration of {source} to {target}"));
    output::line(&format!("Read capacity: up to {} per second", text::counted(migration.read_capacity(), "units")));
    output::line(&format!("Checkpoint: {}", text::path(migration.checkpoint_path())));
    if let Some(folder) = migration.spool_path() {
        output::line(&format!("Spool for the changes during the copy: {}", text::path(folder)));
    }
    if !migration.delay_after_crash.is_zero() {
        let delay = duration(migration.delay_after_crash);
        output::line(&format!("Waiting {delay}, because writes of the killed run may still reach the target"));
    }
    output::line("Not copied; set these up at the cut-over:");
    settings_not_copied.iter().for_each(|setting| output::line(&format!("  {setting}")));
}

fn duration(duration: Duration) -> String {
    text::duration(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

pub fn with_error(text: String, error: Option<&str>) -> String {
    match error {
        Some(error) => format!("{text}; retrying {error}"),
        None => text,
    }
}

pub fn status_line(status: &Status) -> String {
    let (items, changes) =
        (text::counted(status.copied_items, "items"), text::counted(status.applied_records, "changes"));
    let mut text = match status.phase {
        Phase::Copying { expected_items, remaining: Some(remaining) } => {
            format!("copying: {items} of about {}, {} left", text::count(expected_items), duration(remaining))
        }
        Phase::Copying { .. } | Phase::Copied => format!("copying: {items}"),
        Phase::Following { lag } => format!("following: {changes} applied, lag {}", duration(lag)),
        Phase::Idle { idle } => format!("following: {changes} applied, no new ones for {}", duration(idle)),
    };
    if status.spooled_bytes > 0 {
        text += &format!("; {} of changes spooled", Size(status.spooled_bytes));
    }
    if status.is_spool_full {
        text += "; the spool is full";
    }
    if status.uncertain_items > 0 {
        text += &format!("; {} to copy again after failed writes", text::counted(status.uncertain_items, "items"));
    }
    with_error(text, status.recent_error.as_deref())
}

/// Describes the state in which the migration ended.
pub fn summary(status: &Status) -> String {
    let (items, changes) =
        (text::counted(status.copied_items, "items"), text::counted(status.applied_records, "changes"));
    let resume = "Run the same command again to resume";
    match status.phase {
        Phase::Copying { .. } => format!("Stopped after {items}: the copy is incomplete. {resume}"),
        Phase::Copied => format!("Copied {items}. Changes since the copy began may be missing: check with --verify"),
        Phase::Following { lag } => {
            format!("Copied {items} and applied {changes}, but stopped with a lag of {}. {resume}", duration(lag))
        }
        Phase::Idle { idle } => format!(
            "Copied {items} and applied {changes}. The stream had no new ones for {}: check with --verify",
            duration(idle)
        ),
    }
}

pub fn print_differences(report: &Report) {
    for name in &report.missing_indexes {
        output::line(&format!("The target lacks the index {name}: add it at the cut-over"));
    }
    if report.differences.is_empty() {
        return output::line(&format!("Both tables have the same {}", text::counted(report.source_items, "items")));
    }
    for (key, difference) in report.differences.iter().take(PRINTED_KEYS_MAX) {
        let label = match difference {
            Difference::OnlyInSource => "only in the source",
            Difference::OnlyInTarget => "only in the target",
            Difference::Attributes => "different attributes",
        };
        output::line(&format!("{label}: {key}"));
    }
    output::line(&format!(
        "The tables differ in {}; the source has {} and the target {}. Stop all writes, resume the migration until \
         the stream is idle, and verify again. If they still differ, or after --copy-only, delete the target table \
         and start over",
        text::counted(report.differences.len() as u64 + report.unlisted_differences, "items"),
        text::count(report.source_items),
        text::count(report.target_items),
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_line_shows_lag_and_retried_error() {
        let status = Status {
            phase: Phase::Following { lag: Duration::from_secs(90) },
            copied_items: 1,
            applied_records: 2_000,
            spooled_bytes: 0,
            is_spool_full: false,
            uncertain_items: 3,
            may_outlast_stream: false,
            recent_error: Some("GetRecords on the source: timed out".to_owned()),
        };
        let expected = "following: 2,000 changes applied, lag 1m 30s; 3 items to copy again after failed writes; \
                        retrying GetRecords on the source: timed out";
        assert_eq!(status_line(&status), expected);
    }
}
