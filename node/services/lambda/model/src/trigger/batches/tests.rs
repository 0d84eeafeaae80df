//! Tests the batching state machine with functions that fail, hang or report partial failures, and with leader changes.

mod discards;
mod examples;
mod model;
