//! Maintenance of global secondary indexes, on both the table's side and the index's side.
//!
//! A table partition is a *source*: it turns its change records into changes of index rows, and tracks each index's
//! position in its log (`feed`). An index partition is a *receiver*: it accepts deliveries (`delivery`) and tracks
//! its position for each source. A consumer moves batches from source to receiver. Even if it loses, repeats or
//! reorders them, the index rows converge to the projection of the items.
//!
//! Guarantees:
//! - A receiver accepts a delivery only if it continues from the receiver's position for that source. So no change is
//!   missed or applied twice, and an outdated change never overwrites a newer one.
//! - Change records are retained until every receiver of every index has them.

mod delivery;
mod feed;
mod feeds;
mod received;
#[cfg(test)]
mod tests;

pub use feeds::{CHANGE_LOG_BYTES_MAX, Feeds, IndexFeed};
pub use received::{DeliveryReceipt, SourcePositions};
