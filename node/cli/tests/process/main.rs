//! Tests that run the real `stator` binary and check its startup, output and exit.

mod client;
mod cluster;
mod dev;
mod refusals;
mod start;
mod stator;
