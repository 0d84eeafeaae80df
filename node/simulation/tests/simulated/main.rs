//! Tests of whole clusters in simulated time. They share one binary, because each separate binary would compile the
//! server's generic code again.

// Proving that a future is `Send` descends through the shutdown of a node into openraft.
#![recursion_limit = "256"]

mod clocks;
mod cold_rows;
mod deleted_tables;
mod function_logs;
mod indexes;
mod placement;
mod progress;
mod recovery;
mod regions;
mod routing;
mod scaling;
mod scenarios;
mod simulation;
mod status;
mod streams;
mod throttling;
mod transactions;
