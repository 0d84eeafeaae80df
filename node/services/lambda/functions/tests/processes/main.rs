//! Tests of functions in real processes and sandboxes.

mod fixture;
mod layers;
mod pool;
mod provisioned;
mod runtimes;
mod sandbox;
#[cfg(feature = "wasm")]
mod wasm;
