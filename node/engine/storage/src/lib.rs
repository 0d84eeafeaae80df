//! A node's persistent storage: rows in RocksDB, and one Raft log for all its replicas.
//!
//! Open the [`DataDirectory`] first, then [`FileLog`] and [`RocksRows`] inside it. The [`memory`] module has in-memory
//! versions of both, with simulated crashes, for the simulation and for tests.

mod directory;
mod error;
pub mod memory;
mod metrics;
mod raft_log;
#[cfg(feature = "rocksdb")]
mod rows;
mod settings;

pub use directory::{DataDirectory, DirectoryError, KEY_FILE, read_key_file, replace_file, save_key_file};
pub use metrics::LogMetrics;
#[cfg(feature = "fuzz")]
pub use raft_log::fuzz;
pub use raft_log::{FailureHook, FileLog};
#[cfg(feature = "rocksdb")]
pub use rows::{RocksRows, RowsMemory};
pub use settings::{Durability, Settings};
