//! Records the clients' operations and their outcomes, ordered by start time. The history is kept in memory and can
//! also be streamed as JSON lines. The start and the end of an operation are separate lines, so that an interrupted run
//! can still be checked.

use crate::client::{Answer, Failure, Operation, Outcome};
use serde::{Deserialize, Serialize};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// One operation of one client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    pub client: u64,
    /// Number shared by related operations, such as the pages of one Scan. 0 means that the operation is in no group.
    pub group: u64,
    pub operation: Operation,
    /// Time at which the request was sent, in microseconds on a clock that all clients share.
    pub started_us: u64,
    /// Time at which the operation ended, in microseconds. `None` if the run ended first.
    pub ended_us: Option<u64>,
    /// The operation's outcome, or `None` if the run ended first.
    pub outcome: Option<Outcome>,
    /// [Upper bound](crate::ClientContext::latest_s) on the database's clocks when the operation ended, in Unix
    /// seconds.
    pub latest_s: Option<i64>,
}

impl Event {
    /// Returns whether the operation was sent to another region.
    pub fn is_remote(&self) -> bool {
        self.outcome == Some(Err(Failure::remote()))
    }

    pub fn answer(&self) -> Option<&Answer> {
        self.outcome.as_ref()?.as_ref().ok()
    }

    /// Returns the time by which the operation took effect, if it did at all, which is the time of its response.
    /// Returns `None` without a response, because the operation may then take effect at any later time.
    pub fn effective_by_us(&self) -> Option<u64> {
        self.ended_us.filter(|_| self.answer().is_some())
    }

    /// Returns whether the operation ended before any database clock could have reached the Unix time `second`.
    pub fn is_before(&self, second: i64) -> bool {
        self.latest_s.is_some_and(|latest_s| latest_s < second)
    }

    /// Returns whether the outcome is indeterminate, meaning that the operation may or may not take effect.
    pub fn is_unknown(&self) -> bool {
        use crate::client::Failure;
        !matches!(&self.outcome, Some(Ok(_) | Err(Failure::Definite(_))))
    }
}

/// A line of a history file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    Begin { id: usize, client: u64, group: u64, at_us: u64, operation: Operation },
    End { id: usize, at_us: u64, latest_s: Option<i64>, outcome: Outcome },
}

type Listener = Box<dyn Fn(&Line) + Send + Sync>;

/// A thread-safe history to which clients append during a run.
#[derive(Default)]
pub struct History {
    state: Mutex<State>,
    listener: Option<Listener>,
}

#[derive(Default)]
struct State {
    events: Vec<Event>,
    groups: u64,
}

impl History {
    /// Creates a history that passes each new line to `listener`, which typically writes it to a file.
    pub fn with_listener(listener: impl Fn(&Line) + Send + Sync + 'static) -> History {
        History { state: Mutex::default(), listener: Some(Box::new(listener)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn notify_listener(&self, line: &Line) {
        if let Some(listener) = &self.listener {
            listener(line);
        }
    }

    /// Allocates a new group number for a set of related operations.
    pub fn new_group(&self) -> u64 {
        let mut state = self.state();
        state.groups += 1;
        state.groups
    }

    /// Records the start of an operation and returns its ID.
    pub fn begin(&self, client: u64, group: u64, at_us: u64, operation: Operation) -> usize {
        let event = Event {
            client,
            group,
            operation: operation.clone(),
            started_us: at_us,
            ended_us: None,
            outcome: None,
            latest_s: None,
        };
        let id = {
            let mut state = self.state();
            state.events.push(event);
            state.events.len() - 1
        };
        self.notify_listener(&Line::Begin { id, client, group, at_us, operation });
        id
    }

    /// Records the outcome of the operation with this ID.
    pub fn end(&self, id: usize, at_us: u64, latest_s: i64, outcome: Outcome) {
        let latest_s = Some(latest_s);
        if let Some(event) = self.state().events.get_mut(id) {
            event.ended_us = Some(at_us);
            event.outcome = Some(outcome.clone());
            event.latest_s = latest_s;
        }
        self.notify_listener(&Line::End { id, at_us, latest_s, outcome });
    }

    /// Returns all events so far, indexed by operation ID.
    pub fn events(&self) -> Vec<Event> {
        self.state().events.clone()
    }

    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for event in &self.state().events {
            match event.outcome {
                Some(Ok(_)) => counts.succeeded += 1,
                _ if event.is_unknown() => counts.unknown += 1,
                _ => counts.failed += 1,
            }
        }
        counts
    }
}

/// Numbers of operations by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub succeeded: u64,
    pub failed: u64,
    pub unknown: u64,
}

/// Rebuilds the events from the lines of a history file. `End` lines without a matching `Begin`, as in a damaged file,
/// are ignored.
pub fn events_of(lines: impl IntoIterator<Item = Line>) -> Vec<Event> {
    let mut events = std::collections::BTreeMap::new();
    for line in lines {
        match line {
            Line::Begin { id, client, group, at_us, operation } => {
                let event = Event {
                    client,
                    group,
                    operation,
                    started_us: at_us,
                    ended_us: None,
                    outcome: None,
                    latest_s: None,
                };
                events.insert(id, event);
            }
            Line::End { id, at_us, latest_s, outcome } => {
                if let Some(event) = events.get_mut(&id) {
                    event.ended_us = Some(at_us);
                    event.outcome = Some(outcome);
                    event.latest_s = latest_s;
                }
            }
        }
    }
    events.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        checking::item,
        client::{Consistency, Expression, Failure, Shape, Value},
    };
    use std::sync::Arc;

    #[test]
    fn history_round_trips_through_json_lines() {
        let lines: Arc<Mutex<Vec<String>>> = Arc::default();
        let kept = lines.clone();
        let history =
            History::with_listener(move |line| kept.lock().unwrap().push(serde_json::to_string(line).unwrap()));
        let table = "t".to_owned();
        let key = item([("pk", "a".into()), ("sk", 1.into()), ("l", Value::List(vec![1, 2]))]);
        let update = Expression::new("ADD n :one", [(":one", 1.into())]);
        let operations = [
            Operation::Update { table: table.clone(), key: key.clone(), update, condition: None },
            Operation::Get { table: table.clone(), key: key.clone(), consistency: Consistency::Strong },
            Operation::CreateTable { table, shape: Shape::LocallyIndexed },
        ];
        let ids: Vec<usize> = operations.into_iter().map(|operation| history.begin(7, 0, 1, operation)).collect();
        history.end(ids[0], 2, 100, Err(Failure::Unknown("no answer".to_owned())));
        history.end(ids[1], 3, 100, Ok(Answer::Item(Some(key))));
        let lines = lines.lock().unwrap();
        let read = events_of(lines.iter().map(|line| serde_json::from_str(line).unwrap()));
        assert_eq!(read, history.events());
        assert_eq!(history.counts(), Counts { succeeded: 1, failed: 0, unknown: 2 });
        // If the file is truncated, operations that were still in progress have an unknown outcome.
        let truncated = events_of(lines[..4].iter().map(|line| serde_json::from_str(line).unwrap()));
        assert!(truncated[1].is_unknown() && truncated[1].outcome.is_none());
    }
}
