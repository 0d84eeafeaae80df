//! A Jepsen-style test harness for real processes. It starts a cluster (or attaches to one), injects faults while
//! clients run, heals the cluster, and checks the history that the clients observed.
//!
//! The workloads and their checkers are in `stator-workloads`. Nodes are black boxes: the harness only uses their
//! network protocol, files, command line and signals.

pub mod arguments;
mod backups;
pub mod cluster;
pub mod commands;
pub mod disk;
mod drive;
pub mod elle;
mod endpoint;
pub mod error;
mod experiment;
pub mod faketime;
pub mod fault;
mod final_checks;
pub mod history_file;
mod junit;
pub mod leftovers;
mod load;
pub mod namespace;
mod nemesis;
mod observer;
mod porcupine;
mod power;
mod preload;
pub mod process;
pub mod record;
mod regions;
pub mod report;
pub mod request_override;
pub mod rng;
pub mod run;
pub mod sdk;
mod setup;
mod statements;
pub mod timeline;
mod triggers;
pub mod verdict;
