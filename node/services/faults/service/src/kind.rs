//! The kinds of faults, and the operations on which DynamoDB can produce each.

use serde::{Deserialize, Serialize};

const ITEM_OPERATIONS: &[&str] = &[
    "GetItem",
    "PutItem",
    "UpdateItem",
    "DeleteItem",
    "Query",
    "Scan",
    "BatchGetItem",
    "BatchWriteItem",
    "TransactGetItems",
    "TransactWriteItems",
    "ExecuteStatement",
    "BatchExecuteStatement",
    "ExecuteTransaction",
    "SearchVectors",
];
const WRITES: &[&str] = &[
    "PutItem",
    "UpdateItem",
    "DeleteItem",
    "BatchWriteItem",
    "TransactWriteItems",
    "ExecuteStatement",
    "BatchExecuteStatement",
    "ExecuteTransaction",
];
/// A conflict in a BatchWriteItem shows as an unprocessed item.
const CONFLICTING: &[&str] = &[
    "PutItem",
    "UpdateItem",
    "DeleteItem",
    "TransactGetItems",
    "TransactWriteItems",
    "ExecuteStatement",
    "BatchExecuteStatement",
    "ExecuteTransaction",
];
const EVENTUAL_READS: &[&str] =
    &["GetItem", "Query", "Scan", "BatchGetItem", "ExecuteStatement", "BatchExecuteStatement"];

/// What a rule injects. `docs/operations/faults.md` has the details.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Kind {
    Throttling,
    InternalError,
    Latency,
    LostReply,
    Unprocessed,
    ShortPage,
    EmptyPage,
    Conflict,
    StaleRead,
    IndexLag,
    RepeatedBatch,
    PausedReplication,
}

impl Kind {
    pub const ALL: [Kind; 12] = [
        Kind::Throttling,
        Kind::InternalError,
        Kind::Latency,
        Kind::LostReply,
        Kind::Unprocessed,
        Kind::ShortPage,
        Kind::EmptyPage,
        Kind::Conflict,
        Kind::StaleRead,
        Kind::IndexLag,
        Kind::RepeatedBatch,
        Kind::PausedReplication,
    ];

    /// Returns the name in commands, admin calls, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Throttling => "throttling",
            Kind::InternalError => "internal-error",
            Kind::Latency => "latency",
            Kind::LostReply => "lost-reply",
            Kind::Unprocessed => "unprocessed",
            Kind::ShortPage => "short-page",
            Kind::EmptyPage => "empty-page",
            Kind::Conflict => "conflict",
            Kind::StaleRead => "stale-read",
            Kind::IndexLag => "index-lag",
            Kind::RepeatedBatch => "repeated-batch",
            Kind::PausedReplication => "paused-replication",
        }
    }

    pub fn summary(self) -> &'static str {
        match self {
            Kind::Throttling => "A request is throttled, and has no effect",
            Kind::InternalError => "A request fails with status 500, and has no effect",
            Kind::Latency => "A request waits before it is executed",
            Kind::LostReply => "A write takes effect, and the connection closes without a reply",
            Kind::Unprocessed => "A batch leaves some of its items unprocessed",
            Kind::ShortPage => "A page ends after one to three items",
            Kind::EmptyPage => "A page has a LastEvaluatedKey, and if possible no items",
            Kind::Conflict => "A write or a transaction fails with a transaction conflict",
            Kind::StaleRead => "An eventually consistent read misses the item's latest write",
            Kind::IndexLag => "Writes reach the global indexes late",
            Kind::RepeatedBatch => "A trigger's function gets a batch of stream records twice",
            Kind::PausedReplication => "A global table sends no writes to other regions",
        }
    }

    /// Returns the operations that can be hit. There are none for a fault in background work.
    pub fn operations(self) -> &'static [&'static str] {
        match self {
            Kind::Throttling | Kind::InternalError | Kind::Latency => ITEM_OPERATIONS,
            Kind::LostReply => WRITES,
            Kind::Unprocessed => &["BatchGetItem", "BatchWriteItem"],
            Kind::ShortPage | Kind::EmptyPage => &["Query", "Scan", "ExecuteStatement"],
            Kind::Conflict => CONFLICTING,
            Kind::StaleRead => EVENTUAL_READS,
            Kind::IndexLag | Kind::RepeatedBatch | Kind::PausedReplication => &[],
        }
    }

    /// Returns the default and the maximum delay in milliseconds, if the kind has one.
    pub(crate) fn delays_ms(self) -> Option<(u64, u64)> {
        match self {
            // The maximum exceeds the read timeouts of AWS's SDKs.
            Kind::Latency => Some((500, 120_000)),
            // `docs/services/consistency.md` allows five seconds, of which one is left for sending the reply.
            Kind::StaleRead => Some((1_000, 4_000)),
            // The maximum is far below the time after which an index counts as stalled.
            Kind::IndexLag => Some((1_000, 60_000)),
            _ => None,
        }
    }

    pub(crate) fn lifetime_ms_max(self) -> u64 {
        // An anti-entropy pass waits for replication, and counts as stalled after an hour.
        if self == Kind::PausedReplication { 30 * 60_000 } else { 24 * 3_600_000 }
    }
}
