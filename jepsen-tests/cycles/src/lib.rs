//! Checks a history of transactions on append-only lists for isolation anomalies.
//!
//! The method is that of Elle (Kingsbury and Alvaro, 2020), and the anomalies have Adya's names. A list reveals the
//! order in which its elements were appended, so the reads determine the write-write (ww), write-read (wr) and
//! read-write (rw) dependencies between transactions. A cycle of these edges, together with process order and real-time
//! order, is an anomaly. The kind of cycle determines which isolation levels are violated.
//!
//! The checker reports no false positives. It cannot find anomalies in data that was never read, so end each run by
//! reading all keys.

mod anomaly;
mod dependencies;
mod graph;
mod history;
mod search;
#[cfg(test)]
mod tests;
mod versions;

pub use anomaly::{Anomaly, Isolation, Kind, Order};
pub use history::{Step, Transaction, TransactionOutcome};
pub use search::check;
