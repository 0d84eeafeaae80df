//! In-memory rows and Raft log that behave like a disk: a simulated crash loses everything that was not flushed or
//! synced.
//!
//! Used by the simulation and by tests. Shared contract tests check that they behave like the on-disk implementations.

mod log;
mod rows;

pub use log::{MemoryLog, SyncMode};
pub use rows::{FileStep, MemoryRows};
