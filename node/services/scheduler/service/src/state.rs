//! The state of EventBridge Scheduler. Schedule groups are a section of the catalog. Schedules can be millions, so each
//! is stored in an entity of its own (`docs/design/messages.md`). This crate is pure and deterministic.
//!
//! All times are in milliseconds since the Unix epoch.

mod groups;
mod schedule;
#[cfg(test)]
mod tests;

pub use groups::{DEFAULT_GROUP, Group, GroupChange, GroupRefusal, Groups, Tags};
pub use schedule::{BusEvent, Runs, Schedule, Target, Timing};

/// Enables this process to decode the schedule groups in the catalog.
pub fn register() {
    stator_catalog::section::register::<Groups>();
}

stator_format::first_version!(1, Groups => "catalog's schedule groups", Schedule => "schedule");
