//! The `tables` workload creates, uses, deletes and recreates tables. An active table must exist until it is deleted,
//! and a recreated table must not contain items of its predecessor.
//!
//! DescribeTable is eventually consistent, so right after a table is recreated it may still describe the previous one.
//! An ACTIVE status is therefore trusted only for the first incarnation of a name. Later incarnations are checked by
//! their contents.
//!
//! Each name belongs to one client. A name is abandoned once a CreateTable or DeleteTable has an unknown outcome,
//! because that request could still take effect.

use crate::{
    checking::{item, number},
    client::{Answer, BoxFuture, Consistency, Failure, Operation, Outcome, PageSource, Shape, TableStatus},
    history::Event,
    workload::{CheckResult, Session, Workload},
};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// Maximum number of times that a table is created under the same name.
const INCARNATIONS_MAX: u64 = 3;
/// Maximum number of DescribeTable polls, 250 ms apart, while waiting for a status change.
const POLLS_MAX: u32 = 40;
/// Time that a table may remain in a transitional status after all faults are healed.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Tables {
    prefix: String,
    /// For each client, the number of its current table name and how often that table has been created.
    names: Mutex<BTreeMap<u64, (u64, u64)>>,
}

impl Tables {
    pub fn new(prefix: String) -> Tables {
        Tables { prefix, names: Mutex::default() }
    }

    /// Counts one more creation of the client's table. Returns the table name to use and the number of this creation
    /// (incarnation).
    fn next_incarnation(&self, client: u64) -> (String, u64) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let (name, incarnations) = names.entry(client).or_default();
        *incarnations += 1;
        (format!("{}-{client}-{name}", self.prefix), *incarnations)
    }

    fn abandon_name(&self, client: u64) {
        if let Some((name, incarnations)) = self.names.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&client) {
            (*name, *incarnations) = (*name + 1, 0);
        }
    }

    /// Creates a table, writes to it, scans it and deletes it. Returns `None` if the table's state is unknown
    /// afterwards.
    async fn run_lifecycle(&self, session: &Session, table: &str, incarnation: u64) -> Option<()> {
        let group = session.history.new_group();
        let call = async |operation: Operation| session.call_in(group, operation).await;
        let named = || table.to_owned();
        match call(Operation::CreateTable { table: named(), shape: Shape::HashAndRange }).await {
            Ok(Answer::Table(_)) => {}
            _ => return None,
        }
        self.wait(session, group, table, |outcome| *outcome == Ok(Answer::Table(TableStatus::Active))).await?;
        for number in 0..1 + session.below(4) {
            let item = item([
                ("pk", format!("life {incarnation}").into()),
                ("sk", (number as i64).into()),
                ("v", (incarnation as i64).into()),
            ]);
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = call(Operation::Put { table: named(), item, condition: None }).await;
        }
        let (of, consistency) = (PageSource::Scan, Consistency::Strong);
        let scan = Operation::Page { table: named(), of, consistency, limit: None, after: None };
        let _ = call(scan.clone()).await;
        match call(Operation::DeleteTable { table: named() }).await {
            Ok(Answer::Table(_)) => {}
            _ => return None,
        }
        self.wait(session, group, table, |outcome| *outcome == Ok(Answer::NoSuchTable)).await?;
        // Scan the deleted table once, immediately, because the node that gets the request may not know of the deletion
        // yet.
        let _ = call(scan).await;
        Some(())
    }

    /// Polls DescribeTable until `is_expected` accepts the outcome. Returns `None` on timeout.
    async fn wait(
        &self,
        session: &Session,
        group: u64,
        table: &str,
        is_expected: impl Fn(&Outcome) -> bool + Send,
    ) -> Option<()> {
        for _ in 0..POLLS_MAX {
            let described = session.call_in(group, Operation::DescribeTable { table: table.to_owned() }).await;
            if is_expected(&described) {
                return Some(());
            }
            session.context.sleep(Duration::from_millis(250)).await;
        }
        None
    }
}

impl Workload for Tables {
    fn name(&self) -> &'static str {
        "tables"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        Vec::new()
    }

    fn changes_tables(&self) -> bool {
        true
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (table, incarnation) = self.next_incarnation(session.number);
            if self.run_lifecycle(session, &table, incarnation).await.is_none() || incarnation >= INCARNATIONS_MAX {
                self.abandon_name(session.number);
            }
        })
    }

    /// Verifies that, after all faults are healed, a table can be created and deleted and no table is stuck in a
    /// transitional status.
    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let (table, incarnation) = self.next_incarnation(session.number);
            let by_us = session.context.now_us() + TRANSITION_TIMEOUT.as_micros() as u64;
            if self.run_lifecycle(session, &table, incarnation).await.is_none() {
                self.abandon_name(session.number);
                return Err(Failure::Unknown(format!("could not create and delete table {table}")));
            }
            loop {
                let mut in_transition = None;
                for table in self.all_table_names() {
                    let described = session.call(Operation::DescribeTable { table: table.clone() }).await?;
                    if matches!(described, Answer::Table(status) if status != TableStatus::Active) {
                        in_transition = Some(table);
                    }
                }
                let Some(table) = in_transition else { return Ok(()) };
                if session.context.now_us() > by_us {
                    return Err(Failure::Unknown(format!("table {table} is stuck in a transitional status")));
                }
                session.context.sleep(Duration::from_millis(500)).await;
            }
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let mut names: BTreeMap<&str, TableTracker> = BTreeMap::new();
        for (at, event) in history.iter().enumerate() {
            // Check only the operations of the client that owns the table name, which are sequential. Events with
            // `group` 0 are DescribeTable calls by any client.
            if event.group > 0 {
                names.entry(event.operation.table()).or_default().step(at, event, &mut result);
            }
        }
        result
    }
}

impl Tables {
    fn all_table_names(&self) -> Vec<String> {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let of = |(client, (last, _)): (&u64, &(u64, u64))| {
            let client = *client;
            (0..=*last).map(move |name| (client, name))
        };
        names.iter().flat_map(of).map(|(client, name)| format!("{}-{client}-{name}", self.prefix)).collect()
    }
}

/// The state of a table, as inferred by the checker from the history.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum TableState {
    /// The table was never created, or its deletion has completed.
    #[default]
    Absent,
    /// CreateTable succeeded, but the table has not been seen as active yet.
    Creating,
    Active,
    /// DeleteTable succeeded, but the table has not been seen as absent yet.
    Deleting,
    /// A CreateTable or DeleteTable may or may not take effect.
    Unknown,
}

#[derive(Default)]
struct TableTracker {
    state: TableState,
    since: usize,
    incarnations: u64,
    /// Keys written to the table. `true` means that the item must exist, and `false` that it may exist.
    written: BTreeMap<(String, i64), bool>,
}

impl TableTracker {
    fn set_state(&mut self, state: TableState, at: usize) {
        (self.state, self.since) = (state, at);
    }

    /// Returns whether a response may still refer to an earlier table with the same name.
    fn responses_may_be_stale(&self) -> bool {
        self.incarnations > 1
    }

    fn step(&mut self, at: usize, event: &Event, result: &mut CheckResult) {
        let witnesses = vec![self.since, at];
        match (&event.operation, &event.outcome) {
            (_, Some(Err(Failure::Definite(_)))) => {}
            (Operation::CreateTable { .. }, Some(Ok(answer))) => match (self.state, answer) {
                (TableState::Absent, Answer::Table(_)) => {
                    // Keep writes with an unknown outcome, because they may still be applied to the new table with this
                    // name.
                    self.written.retain(|_, is_done| !*is_done);
                    self.incarnations += 1;
                    self.set_state(TableState::Creating, at);
                }
                (TableState::Unknown, _) => {}
                (state, answer) => result.add_violation(
                    "a table can be created under an unused name",
                    format!("CreateTable in state {state:?} returned {answer:?}"),
                    witnesses,
                ),
            },
            (Operation::DeleteTable { .. }, Some(Ok(answer))) => match (self.state, answer) {
                (TableState::Active, Answer::Table(_)) => self.set_state(TableState::Deleting, at),
                (TableState::Unknown, _) => {}
                (TableState::Active, _) if self.responses_may_be_stale() => self.set_state(TableState::Unknown, at),
                (state, answer) => result.add_violation(
                    "an active table can be deleted",
                    format!("DeleteTable in state {state:?} returned {answer:?}"),
                    witnesses,
                ),
            },
            (Operation::CreateTable { .. } | Operation::DeleteTable { .. }, _) => {
                self.set_state(TableState::Unknown, at)
            }
            (Operation::DescribeTable { .. }, Some(Ok(answer))) => self.check_description(at, answer, result),
            (Operation::Put { item, .. }, outcome) => {
                let is_done = matches!(outcome, Some(Ok(Answer::Written(_))));
                let key = (format!("{:?}", item.get("pk")), number(item, "sk").unwrap_or_default());
                if is_done || event.is_unknown() {
                    self.written.insert(key, is_done);
                }
                self.check_exists(outcome.as_ref(), witnesses, result);
            }
            (Operation::Page { .. }, Some(Ok(Answer::Page { .. }))) if self.state == TableState::Absent => {
                let explanation = "a Scan succeeded after the table was reported as deleted".to_owned();
                result.add_violation("a deleted table cannot be read", explanation, witnesses);
            }
            (Operation::Page { .. }, outcome) => {
                self.check_exists(outcome.as_ref(), witnesses, result);
                if let Some(Ok(Answer::Page { items, next: None })) = outcome {
                    self.compare(at, items, result);
                }
            }
            _ => {}
        }
    }

    /// Checks a DescribeTable response against the inferred table state, and advances that state.
    fn check_description(&mut self, at: usize, answer: &Answer, result: &mut CheckResult) {
        let (Answer::Table(_) | Answer::NoSuchTable) = answer else { return };
        let status = if let Answer::Table(status) = answer { Some(*status) } else { None };
        match (self.state, status) {
            (TableState::Creating, Some(TableStatus::Active)) => self.set_state(TableState::Active, at),
            (TableState::Deleting, None) => self.set_state(TableState::Absent, at),
            (TableState::Creating, Some(TableStatus::Creating))
            | (TableState::Active, Some(TableStatus::Active))
            | (TableState::Deleting, Some(TableStatus::Deleting))
            | (TableState::Absent, None)
            | (TableState::Unknown, _) => {}
            _ if self.responses_may_be_stale() => {}
            // DescribeTable is eventually consistent, so another node may not know of a recent change yet.
            (TableState::Creating, None) | (TableState::Deleting, Some(TableStatus::Active)) => {}
            (state, status) => result.add_violation(
                "a table's status follows the lifecycle order",
                format!("DescribeTable in state {state:?} returned {status:?}"),
                vec![self.since, at],
            ),
        }
    }

    fn check_exists(&self, outcome: Option<&Outcome>, witnesses: Vec<usize>, result: &mut CheckResult) {
        let is_gone = outcome == Some(&Ok(Answer::NoSuchTable));
        if self.state == TableState::Active && is_gone && !self.responses_may_be_stale() {
            let explanation = "an active table was not found".to_owned();
            result.add_violation("an active table exists", explanation, witnesses);
        }
    }

    fn compare(&self, at: usize, items: &[crate::Item], result: &mut CheckResult) {
        let key = |item: &crate::Item| (format!("{:?}", item.get("pk")), number(item, "sk").unwrap_or_default());
        for item in items.iter().filter(|item| !self.written.contains_key(&key(item))) {
            let explanation = format!("{item:?} was never written to this table");
            result.add_violation("a new table is empty", explanation, vec![self.since, at]);
        }
        for (missing, _) in self.written.iter().filter(|(_, is_done)| **is_done) {
            if !items.iter().any(|item| key(item) == *missing) {
                let explanation = format!("item {missing:?} is missing");
                result.add_violation("a table keeps its items", explanation, vec![self.since, at]);
            }
        }
    }
}

#[cfg(test)]
mod tests;
