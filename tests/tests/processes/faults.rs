//! Fault injection tests on real processes. Every acknowledged write must survive the faults.

mod disk;
mod kill;
mod network;
mod pause;
mod tables;

/// Default number of concurrent writers.
const WRITERS: usize = 8;
/// Approximate item size in bytes.
const PADDING_BYTES: usize = 1000;
