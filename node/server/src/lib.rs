//! The Stator daemon: the settings of a node, the files that identify it, and the order in which its components start
//! and stop.
//!
//! This crate only wires components together. The `stator` binary parses the command line and calls
//! [`assembly::run`] or [`rebuild::run`].

pub mod access_key;
mod allocator;
pub mod assembly;
pub mod audit;
mod ca_rotation;
pub mod console;
pub mod credentials;
mod discards;
pub mod encryption;
pub mod error;
mod flush;
mod functions;
pub mod identity;
mod incarnations;
mod isolation;
mod listeners;
mod local_discovery;
pub mod logging;
mod membership;
mod memory;
pub mod node_settings;
pub mod objects;
mod open_files;
pub mod rebuild;
mod reload;
mod resources;
pub mod runtimes;
mod sandbox_https;
pub mod settings;
pub mod shared_clusters;
pub mod shutdown;
mod sockets;
mod time_scale;
pub mod trust;
mod user_pools;
mod waiting;
mod web;
mod webhooks;
mod workflow_apis;

/// Reads an AWS environment variable, treating an empty value as unset.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
