//! Deterministic simulation of a whole cluster in one process, on simulated time and driven by one seed. It runs
//! Stator's production code, and replaces only the interfaces of the `environment` crate.

mod archive;
mod balancer;
pub mod buckets;
pub mod client;
mod client_context;
pub mod clock;
pub mod cluster;
pub mod cross_feature;
pub mod disk;
pub mod drain;
pub mod events;
pub mod faults;
pub mod functions;
mod limits;
pub mod links;
pub mod mix;
#[cfg(debug_assertions)]
pub mod mutants;
pub mod network;
pub mod regions;
pub mod replicas;
pub mod resize;
mod round_trip;
pub mod run;
pub mod scenarios;
pub mod shrink;
mod side_workloads;
pub mod soak;
pub mod stores;
mod strong_reads;
mod successors;
pub mod swarm;
pub mod tasks;
pub mod throttling;
pub mod user_pools;
pub mod wire;
pub mod workflows;
pub mod world;
