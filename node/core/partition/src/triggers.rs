//! A partition's side of triggers: how far each event source mapping has delivered a stream's records to its function.
//! Delivery is scheduled elsewhere. This module holds only the state that must survive a leader change.
//!
//! Guarantees: a mapping's checkpoint never moves backwards, and only the most recently started delivery task (session)
//! can move it. Late commands from a deposed leader, or from an earlier task of the same leader, have no effect.

mod state;
#[cfg(test)]
mod tests;

pub use state::Triggers;
