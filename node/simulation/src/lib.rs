//! A whole cluster in one process, on simulated time, from one seed. Runs the product's own code; only the seams of
//! `environment` are replaced.

mod archive;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod cross_feature;
pub mod disk;
pub mod drain;
pub mod faults;
pub mod functions;
mod limits;
pub mod lines;
#[cfg(debug_assertions)]
pub mod mutants;
pub mod network;
pub mod regions;
pub mod replicas;
mod round_trip;
pub mod run;
pub mod schedules;
pub mod shrink;
pub mod soak;
pub mod stores;
mod strong_door;
mod successors;
mod surroundings;
pub mod swarm;
pub mod tasks;
pub mod throttling;
pub mod wire;
pub mod world;
