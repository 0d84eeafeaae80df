//! Integration tests that run whole Raft groups in one process on simulated time.

mod chaos;
mod harness;
mod leading;
mod lease;
mod lifecycle;
mod log;
mod members;
mod quiescence;
mod state;
