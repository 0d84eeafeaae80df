//! Multi-partition transactions: the coordinator, and the recovery task that finishes transactions whose coordinator
//! has failed.
//!
//! Guarantees: only the coordinator commits a transaction, once, after all other participants have prepared. Recovery
//! can only decide to abort, and only if there is no decision yet. A commit record is dropped only after every
//! participant has finished. So after a crash at any step, recovery brings all participants to the same outcome.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod batcher;
mod claiming;
mod coordinator;
mod finishing;
mod forget_queue;
mod parts;
mod recovery;
mod settings;
mod snapshot;
#[cfg(test)]
mod tests;

pub use coordinator::{Coordinator, WriteOutcome};
pub use recovery::Recovery;
pub use settings::Settings;
