//! Transactions over partitions: their coordinator, and the sweep that finishes transactions whose coordinator is gone.
//!
//! Guarantees: only the coordinator commits a transaction, once, when all other participants have prepared. The sweep can only abort, and
//! only if there is no decision. A commit is forgotten when every participant has finished. So after a crash at any step the sweep brings
//! the transaction to the same end everywhere.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod claiming;
mod coordinator;
mod finishing;
mod forgetting;
mod parts;
mod recovery;
mod settings;
mod snapshot;
#[cfg(test)]
mod tests;

pub use coordinator::{Coordinator, Transacted};
pub use recovery::Recovery;
pub use settings::Settings;
