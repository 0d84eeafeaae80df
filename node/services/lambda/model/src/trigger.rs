//! The pure logic of event source mappings: which records of a shard are passed to a function, when, and how its
//! response is handled.
//!
//! [`Batches`] is a state machine that receives records, call results and the time, and returns the actions to perform.
//! This crate does not invoke functions, or access partitions or the clock.

pub mod batches;
pub mod discard;
pub mod event;
pub mod kinesis;
pub mod queue;
pub mod response;
mod shard;

pub use batches::{Action, Batches, Now};
pub use discard::{Condition, Discard};
pub use event::{BufferedRecord, Source};
pub use response::CallResult;
pub use shard::Shard;
pub use stator_patterns::{Filter, FilterError};
