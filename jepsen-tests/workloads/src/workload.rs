//! What a workload is, and what an instrument does with it:
//!
//! 1. [`make_tables`],
//! 2. several clients, each with a [`Session`] of its own, take [`Workload::turn`]s while faults come and go,
//! 3. everything heals; [`Workload::last_reads`] until it succeeds,
//! 4. [`Workload::check`] judges the history. It needs the history only, so one from a file can be judged as well.

use crate::{
    client::{Answer, BoxFuture, Client, Consistency, Failure, Item, Operation, Outcome, PageOf, Shape, TableStatus},
    history::{Event, History},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Pages that are read at most, one after the other.
const PAGES_MAX: usize = 1_000;

/// How old an answer from memory may be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Promise {
    /// At most 300 ms.
    Bounded,
    /// No older than the last write that was acknowledged.
    Fresh,
    /// Strongly consistent reads are answered, too.
    Strong,
}

pub trait Workload: Send + Sync {
    fn name(&self) -> &'static str;

    /// The tables that must be there before the first turn.
    fn tables(&self) -> Vec<(String, Shape)>;

    /// Which of them are answered from memory, and what is promised of that.
    fn promises(&self) -> Vec<(String, Promise)> {
        Vec::new()
    }

    /// Whether it makes and deletes tables: then one that is not there is not odd.
    fn changes_tables(&self) -> bool {
        false
    }

    /// Whether it writes items that must be refused: then [`Answer::UnfitItem`] is not odd.
    fn writes_unfit_items(&self) -> bool {
        false
    }

    /// One turn of one client: an operation, or a few that belong together. Failures are in the history.
    fn turn<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()>;

    /// The table that may have a replica in another region.
    fn global_table(&self) -> Option<String> {
        None
    }

    /// A write to that table, for a client of the other region. Its outcome is [`Failure::remote`].
    fn remote_write(&self, _: &Session) -> Option<Operation> {
        None
    }

    /// The table that has point-in-time recovery most of the time, and so may be exported. The last reads restore it several times.
    fn archived_table(&self) -> Option<String> {
        None
    }

    /// Eventual reads that must see the last values when all has been healed and quiet for some seconds. An instrument that can sends
    /// them to each node, as a group, before the last reads.
    fn quiet_reads(&self) -> Vec<Operation> {
        Vec::new()
    }

    /// Reads everything once more when all faults are healed. An error: not everything could be read, so try again later.
    fn last_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>>;

    /// Judges a history of this workload alone.
    fn check(&self, history: &[Event]) -> Judgement;
}

/// What is asked of a client's surroundings.
pub trait Surroundings: Send + Sync {
    /// A random number below `end`; 0 if that is 0.
    fn random_below(&self, end: u64) -> u64;
    /// Time since some fixed moment, the same clock for all clients.
    fn now_us(&self) -> u64;
    /// Seconds since 1970, as a clock has them that is right.
    fn wall_s(&self) -> i64;
    /// The latest second that the database may believe in by now. Unless an instrument knows better, half a day ahead: further than
    /// any sets most clocks.
    fn latest_s(&self) -> i64 {
        self.wall_s() + 12 * 60 * 60
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()>;
}

/// One client at work.
#[derive(Clone)]
pub struct Session {
    pub number: u64,
    pub client: Arc<dyn Client>,
    pub surroundings: Arc<dyn Surroundings>,
    pub history: Arc<History>,
}

impl Session {
    /// Carries out one operation that belongs to no others, recorded.
    pub async fn call(&self, operation: Operation) -> Outcome {
        self.call_in(0, operation).await
    }

    /// Carries out one operation of a group, recorded.
    pub async fn call_in(&self, group: u64, operation: Operation) -> Outcome {
        let id = self.history.begin(self.number, group, self.surroundings.now_us(), operation.clone());
        let outcome = self.client.call(operation).await;
        self.history.end(id, self.surroundings.now_us(), self.surroundings.latest_s(), outcome.clone());
        outcome
    }

    /// All items of a part of a table, page by page: strongly, where that can be had.
    pub(crate) async fn read_pages(&self, table: &str, of: PageOf) -> Result<BTreeSet<Item>, Failure> {
        let consistency = match of {
            PageOf::Index { .. } => Consistency::Eventual,
            PageOf::Scan | PageOf::Query { .. } => Consistency::Strong,
        };
        let (mut found, mut after) = (BTreeSet::new(), None);
        for _ in 0..PAGES_MAX {
            let (table, of) = (table.to_owned(), of.clone());
            match self.call(Operation::Page { table, of, consistency, limit: None, after }).await? {
                Answer::Page { items, next } => {
                    found.extend(items);
                    after = next;
                }
                other => return Err(Failure::Unknown(format!("a page was expected, not {other:?}"))),
            }
            if after.is_none() {
                return Ok(found);
            }
        }
        Err(Failure::Unknown(format!("{of:?} has no end")))
    }

    pub fn below(&self, end: u64) -> u64 {
        self.surroundings.random_below(end)
    }
}

/// What a history says.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Judgement {
    /// Promises that were broken.
    pub violations: Vec<Violation>,
    /// What could not be decided, and why. Must count as a failure.
    pub undecided: Vec<String>,
    /// What was measured, by name with unit.
    pub figures: BTreeMap<String, f64>,
}

/// A broken promise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// What is promised.
    pub promise: &'static str,
    /// What happened instead.
    pub explanation: String,
    /// The few events that contradict it or one another, by their places in the history.
    pub witnesses: Vec<usize>,
}

impl Judgement {
    pub fn violate(&mut self, promise: &'static str, explanation: String, witnesses: Vec<usize>) {
        self.violations.push(Violation { promise, explanation, witnesses });
    }

    pub fn holds(&self) -> bool {
        self.violations.is_empty() && self.undecided.is_empty()
    }
}

/// Attempts to make a table, or to see it active, half a second apart.
const TABLE_TRIES_MAX: u32 = 120;

/// Makes tables and waits until they are active. Not recorded.
pub async fn make_tables(
    client: &dyn Client,
    surroundings: &dyn Surroundings,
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
            surroundings.sleep(Duration::from_millis(500)).await;
        }
        if let Some(outcome) = last {
            return Err(format!("table {table} did not become active; the last answer was {outcome:?}"));
        }
    }
    Ok(())
}
