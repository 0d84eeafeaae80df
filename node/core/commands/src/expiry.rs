//! Commands for time to live (TTL): delete expired items, and add existing items to the expiry index.

use crate::{ask::impl_ask, global_indexes::Backfill};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_rows::expiry::Window;

/// Maximum number of expired items that one command deletes. Kept small because other commands wait meanwhile on nodes
/// with few cores.
pub const EXPIRE_ITEMS_MAX: usize = 64;
/// Maximum number of items that one backfill command adds to the expiry index.
pub const INDEX_ITEMS_MAX: usize = 512;

/// Deletes those of the given items that are still expired when the command is evaluated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expire {
    /// The items' row keys in the expiry index, at most [`EXPIRE_ITEMS_MAX`].
    pub due: Vec<Bytes>,
    /// The range of TTL values that count as expired. The leader computes it once for the whole command.
    pub window: Window,
}

/// One page of the TTL backfill: items that existed before TTL was enabled and must be added to the expiry index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExpiryBackfillPage {
    /// Name of the TTL attribute for which the page was read.
    pub attribute: String,
    /// Row keys of the items that need a row in the expiry index.
    pub row_keys: Vec<Bytes>,
    /// How far the indexing of existing items has progressed once this page is added to the expiry index.
    pub backfill: Backfill,
}

/// Reads the next page of items that existed before TTL was enabled and are not yet in the expiry index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadUnindexed;

/// Adds one page of items that existed before TTL was enabled to the expiry index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IndexExpiries(pub ExpiryBackfillPage);

/// Reads the partition's TTL attribute, and whether the backfill of the expiry index is complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeExpiries;

impl_ask!(Expire, Expired(u64));
impl_ask!(ReadUnindexed, Unindexed(Box<ExpiryBackfillPage>));
impl_ask!(IndexExpiries, Done);
impl_ask!(DescribeExpiries, Expiries(ExpiriesStatus));

/// A partition's TTL status.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ExpiriesStatus {
    /// Name of the TTL attribute, or `None` if TTL is disabled in this partition.
    pub attribute: Option<String>,
    /// Whether the backfill has added all existing items to the expiry index.
    pub is_backfilled: bool,
}
