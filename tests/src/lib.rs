//! Harness for process-level tests: starts real `stator` processes, injects and heals faults, and records the writes
//! that they acknowledged.
//!
//! Every wait has a timeout, no process outlives its test, and the nodes' logs are printed when a test fails.

mod client;
mod cluster;
mod damage;
mod deadline;
mod http;
mod ledger;
mod namespace;
mod node;
mod program;

pub use client::{ROOT_KEY, ROOT_SECRET, client, create_table, key, number, strong_get, table_status, text};
pub use cluster::Cluster;
pub use damage::{data_bytes, flip_byte, newest_segment, table_files, zero_tail};
pub use deadline::{TEST_TIMEOUT, eventually, is_slow_allowed, within};
pub use http::{AfterSend, Reply, exchange, get, post};
pub use ledger::{Ledger, Outcome};
pub use namespace::{Network, SmallDisk, inside_namespace};
pub use node::{Node, Ports, free_ports};
pub use program::stator;
