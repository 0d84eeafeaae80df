//! The descriptions and ids of the resources that the catalog stores, such as tables, partitions and scalable targets.
//!
//! This crate has only the types. `stator_catalog` changes the descriptions, and re-exports the types.

pub mod job;
pub mod mapping;
pub mod partition;
pub mod scaling;
pub mod secret;
pub mod table;

use serde::{Deserialize, Serialize};
use table::Throughput;

/// The initial warm throughput of an on-demand table or index.
pub const ON_DEMAND_WARM: Throughput = Throughput { read_units: 12_000, write_units: 4_000 };

/// The read or the write limit of DynamoDB's `OnDemandThroughput`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OnDemandLimit {
    /// No limit, written as -1 in the API.
    Unlimited,
    /// The maximum number of request units per second.
    Units(u64),
}
