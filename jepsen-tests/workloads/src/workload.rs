//! The [`Workload`] trait. A test harness runs a workload in four phases:
//!
//! 1. Create the tables with [`create_tables`].
//! 2. Let several clients, each with its own [`Session`], call [`Workload::run_step`] repeatedly while faults are
//!    injected.
//! 3. Heal all faults, and call [`Workload::final_reads`] until it succeeds.
//! 4. Call [`Workload::check`]. It needs only the history, so it also works on a history loaded from a file.

use crate::{
    client::{
        Answer, BoxFuture, Client, Consistency, Failure, Item, Operation, Outcome, PageSource, Shape, TableStatus,
    },
    history::{Event, History},
};
use stator_linearizability::register::Call;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// A paginated read fails after this many pages without a new item. The others are not limited, because the table is.
const PAGES_WITHOUT_PROGRESS_MAX: usize = 1_000;

/// The consistency level of reads that are served from the in-memory read cache (accelerator).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CacheConsistency {
    /// Cached reads are at most 300 ms stale.
    Bounded,
    /// Cached reads reflect every acknowledged write.
    Fresh,
    /// Strongly consistent reads are served from the cache too.
    Strong,
}

pub trait Workload: Send + Sync {
    fn name(&self) -> &'static str;

    /// Returns the tables that must be created before the workload starts.
    fn tables(&self) -> Vec<(String, Shape)>;

    /// Returns the tables whose reads are served from the in-memory read cache (accelerator), each with its consistency
    /// level.
    fn cached_tables(&self) -> Vec<(String, CacheConsistency)> {
        Vec::new()
    }

    /// Returns whether the workload creates and deletes tables. If so, a missing table is not automatically a
    /// violation.
    fn changes_tables(&self) -> bool {
        false
    }

    /// Returns whether the workload writes invalid items on purpose. If so, [`Answer::InvalidItem`] is not
    /// automatically a violation.
    fn writes_invalid_items(&self) -> bool {
        false
    }

    /// Runs one step of one client: a single operation or a few related ones. Failures are recorded in the history.
    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()>;

    /// Returns the table, if any, that the harness may replicate to another region.
    fn global_table(&self) -> Option<String> {
        None
    }

    /// Returns a write to the global table for a client in the other region. Its outcome is recorded as
    /// [`Failure::remote`].
    fn remote_write(&self, _: &Session) -> Option<Operation> {
        None
    }

    /// Returns the table, if any, that usually has point-in-time recovery enabled and can therefore be exported.
    /// [`Workload::final_reads`] restores this table several times.
    fn archived_table(&self) -> Option<String> {
        None
    }

    /// Returns eventually consistent reads that must see the latest values once the cluster has been healthy and idle
    /// for a few seconds. If possible, the harness sends them to every node, as one group, before the final reads.
    fn convergence_reads(&self) -> Vec<Operation> {
        Vec::new()
    }

    /// Reads all data once more after all faults are healed. An error means that the reads are incomplete and should be
    /// retried later.
    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>>;

    /// Checks a history that contains only this workload's operations.
    fn check(&self, history: &[Event]) -> CheckResult;
}

/// The clocks, timers and randomness that a test harness provides to a client.
pub trait ClientContext: Send + Sync {
    /// Returns a random number below `end`, or 0 if `end` is 0.
    fn random_below(&self, end: u64) -> u64;
    /// Returns the microseconds since an arbitrary fixed point, on a clock that all clients share.
    fn now_us(&self) -> u64;
    /// Returns the true Unix time in seconds, unaffected by injected clock faults.
    fn wall_s(&self) -> i64;
    /// Returns an upper bound on the database's clocks, in Unix seconds. The default is 12 hours ahead of the true
    /// time, which exceeds most injected clock jumps.
    fn latest_s(&self) -> i64 {
        self.wall_s() + 12 * 60 * 60
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()>;
}

/// One client of a workload. Executes operations and records them in the shared history.
#[derive(Clone)]
pub struct Session {
    pub number: u64,
    pub client: Arc<dyn Client>,
    pub context: Arc<dyn ClientContext>,
    pub history: Arc<History>,
}

impl Session {
    /// Executes a standalone operation and records it in the history.
    pub async fn call(&self, operation: Operation) -> Outcome {
        self.call_in(0, operation).await
    }

    /// Executes an operation and records it in the history under `group`, a number shared by related operations such as
    /// the pages of one Scan.
    pub async fn call_in(&self, group: u64, operation: Operation) -> Outcome {
        let id = self.history.begin(self.number, group, self.context.now_us(), operation.clone());
        let outcome = self.client.call(operation).await;
        self.history.end(id, self.context.now_us(), self.context.latest_s(), outcome.clone());
        outcome
    }

    /// Reads all pages of a Scan or Query. Reads are strongly consistent, except on a global index.
    pub async fn read_pages(&self, table: &str, of: PageSource) -> Result<BTreeSet<Item>, Failure> {
        let consistency = match of {
            PageSource::Index { .. } => Consistency::Eventual,
            PageSource::Scan | PageSource::Query { .. } => Consistency::Strong,
        };
        let (mut found, mut after, mut without_progress) = (BTreeSet::new(), None, 0);
        while without_progress < PAGES_WITHOUT_PROGRESS_MAX {
            let (table, of) = (table.to_owned(), of.clone());
            match self.call(Operation::Page { table, of, consistency, limit: None, after }).await? {
                Answer::Page { items, next } => {
                    let before = found.len();
                    found.extend(items);
                    without_progress += usize::from(found.len() == before);
                    after = next;
                }
                other => return Err(Failure::Unknown(format!("expected a page, got {other:?}"))),
            }
            if after.is_none() {
                return Ok(found);
            }
        }
        Err(Failure::Unknown(format!("{of:?} returned {PAGES_WITHOUT_PROGRESS_MAX} pages without a new item")))
    }

    pub fn below(&self, end: u64) -> u64 {
        self.context.random_below(end)
    }
}

/// The result of checking a history.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CheckResult {
    /// The violations of consistency properties that were found.
    pub violations: Vec<Violation>,
    /// Descriptions of the checks that reached no verdict. They must be treated as failures.
    pub undecided: Vec<String>,
    /// Measurements by name. The name includes the unit.
    pub stats: BTreeMap<String, f64>,
    /// The histories that were checked as registers, for a harness that has a second checker.
    pub registers: Vec<CheckedRegister>,
}

/// The operations on one key, and the verdict of `stator-linearizability`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckedRegister {
    pub key: String,
    pub history: stator_linearizability::History<Call>,
    /// `None` if the search reached its step limit.
    pub is_linearizable: Option<bool>,
}

/// A violation of a property that the database must guarantee.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The property that was violated, as a short statement.
    pub property: &'static str,
    /// Description of the observed behaviour that violates the property.
    pub explanation: String,
    /// History indexes of the few events that demonstrate the violation.
    pub witnesses: Vec<usize>,
}

impl CheckResult {
    pub fn add_violation(&mut self, property: &'static str, explanation: String, witnesses: Vec<usize>) {
        self.violations.push(Violation { property, explanation, witnesses });
    }

    pub fn is_valid(&self) -> bool {
        self.violations.is_empty() && self.undecided.is_empty()
    }
}

/// Maximum attempts, 500 ms apart, to create a table and see it become active.
const TABLE_TRIES_MAX: u32 = 120;

/// Creates the tables and waits until they are active. These requests are not recorded in the history.
pub async fn create_tables(
    client: &dyn Client,
    context: &dyn ClientContext,
    tables: &[(String, Shape)],
) -> Result<(), String> {
    for (table, shape) in tables {
        let mut last = None;
        for _ in 0..TABLE_TRIES_MAX {
            let described = client.call(Operation::DescribeTable { table: table.clone() }).await;
            match described {
                Ok(Answer::Table(TableStatus::Active)) => {
                    last = match shape.has_time_to_live() {
                        true => {
                            let enabled = client.call(Operation::EnableTimeToLive { table: table.clone() }).await;
                            Some(enabled).filter(|enabled| !matches!(enabled, Ok(Answer::Written(_))))
                        }
                        false => None,
                    };
                    if last.is_none() {
                        break;
                    }
                }
                Ok(Answer::NoSuchTable) => {
                    last = Some(client.call(Operation::CreateTable { table: table.clone(), shape: *shape }).await);
                }
                other => last = Some(other),
            }
            context.sleep(Duration::from_millis(500)).await;
        }
        if let Some(outcome) = last {
            return Err(format!("table {table} did not become active; the last response was {outcome:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    /// A table with one item on each page. Its pages never end if `items` is `None`, and then all have the same item.
    struct Pages {
        items: Option<i64>,
    }

    impl Client for Pages {
        fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome> {
            let Operation::Page { after, .. } = operation else { panic!("expected the read of a page") };
            let last = after.and_then(|key| key["n"].number()).filter(|_| self.items.is_some());
            let number = last.unwrap_or(0) + 1;
            let item: Item = [("n".to_owned(), number.into())].into();
            let next = (self.items != Some(number)).then(|| item.clone());
            Box::pin(async { Ok(Answer::Page { items: vec![item], next }) })
        }
    }

    impl ClientContext for Pages {
        fn random_below(&self, _: u64) -> u64 {
            0
        }

        fn now_us(&self) -> u64 {
            0
        }

        fn wall_s(&self) -> i64 {
            0
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    #[test]
    fn read_of_all_pages_fails_only_if_they_bring_no_new_items() {
        for (items, expected) in [(Some(3_000), Some(3_000)), (None, None)] {
            let pages = Arc::new(Pages { items });
            let session = Session { number: 0, client: pages.clone(), context: pages, history: Arc::default() };
            let read = std::pin::pin!(session.read_pages("t", PageSource::Scan));
            let found = read.poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(found.map(|found| found.ok().map(|items| items.len())), Poll::Ready(expected));
        }
    }
}
