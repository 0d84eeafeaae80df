//! The audit log of one node: who did what, a line of JSON each with the fields of AWS CloudTrail.
//!
//! Guarantees: nobody who records waits for the disk. Memory and disk are bounded, and the log itself says how many events found no room.
//! Each line bears the hash of the one before, and signed seals vouch for all before them. Knows no request: who makes an [`Event`] keeps
//! secrets and values out of it.

mod chain;
mod event;
mod queue;
mod settings;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use chain::SealKey;
pub use event::{Event, Identity, OUTCOME_UNKNOWN, STATOR, shortened};
pub use queue::Audit;
pub use settings::Settings;
pub use verify::{Verified, VerifyError, verify};
