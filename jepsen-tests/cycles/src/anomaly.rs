//! Isolation anomalies, and the isolation levels that forbid them.

use crate::graph::Edge;
use std::fmt;

/// Kinds of anomalies: the phenomena defined by Adya, plus invalid reads that need no dependency cycle to be detected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    /// A read returned a list with a duplicate element, or with an element that no transaction appended.
    GarbageRead,
    /// Two reads of the same list returned values of which neither is a prefix of the other.
    IncompatibleOrder,
    /// A read is inconsistent with earlier reads or appends of the same transaction.
    Internal,
    /// Write cycle: a cycle of write-write dependencies.
    G0,
    /// Aborted read: a transaction read a value written by an aborted transaction.
    G1a,
    /// Intermediate read: a transaction read a version that was not its writer's final version.
    G1b,
    /// Circular information flow: a cycle of write-write and write-read dependencies.
    G1c,
    /// A cycle with exactly one read-write dependency (a read that missed a write), as in read skew or a lost update.
    GSingle,
    /// A cycle with several read-write dependencies, as in write skew.
    G2,
}

/// The ordering edges that are needed, in addition to data dependencies, to close a cycle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Order {
    /// Data dependencies alone are enough.
    Data,
    /// Process order: each process runs its transactions sequentially.
    Process,
    /// Real-time order: a transaction precedes all transactions that start after it has ended.
    RealTime,
}

/// An anomaly, with the transactions involved in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Anomaly {
    pub kind: Kind,
    pub order: Order,
    /// Indexes into the history of the transactions involved. For a cycle, they are in cycle order.
    pub transactions: Vec<usize>,
    /// Human-readable description of the anomaly.
    pub explanation: String,
}

/// Isolation levels, ordered from weakest to strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Isolation {
    ReadCommitted,
    SnapshotIsolation,
    Serializable,
    /// Each transaction appears to take effect atomically at some point between its start and its end.
    StrictSerializable,
}

impl Isolation {
    /// Returns whether this isolation level forbids `anomaly`.
    pub fn forbids(self, anomaly: &Anomaly) -> bool {
        let kind_is_forbidden = match anomaly.kind {
            Kind::GarbageRead | Kind::IncompatibleOrder | Kind::Internal => true,
            Kind::G0 | Kind::G1a | Kind::G1b | Kind::G1c => true,
            Kind::GSingle => self >= Isolation::SnapshotIsolation,
            Kind::G2 => self >= Isolation::Serializable,
        };
        kind_is_forbidden && (anomaly.order == Order::Data || self == Isolation::StrictSerializable)
    }
}

impl Anomaly {
    pub(crate) fn without_cycle(kind: Kind, transactions: Vec<usize>, explanation: String) -> Anomaly {
        Anomaly { kind, order: Order::Data, transactions, explanation }
    }

    pub(crate) fn cycle(kind: Kind, order: Order, edges: &[&Edge]) -> Anomaly {
        let steps: Vec<String> = edges.iter().map(|edge| edge.to_string()).collect();
        Anomaly {
            kind,
            order,
            transactions: edges.iter().map(|edge| edge.from).collect(),
            explanation: format!("cycle: {}", steps.join(", ")),
        }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = match self.order {
            Order::Data => "",
            Order::Process => " by process order",
            Order::RealTime => " by real time",
        };
        write!(formatter, "{:?}{order}: {}", self.kind, self.explanation)
    }
}
