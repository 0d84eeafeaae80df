//! A fake cluster for the tests of code above `stator-cluster`: one node that implements `PartitionClient` and
//! `Tables` on an in-memory catalog.
//!
//! By default, its partitions run the real partition logic without Raft. A test that scripts the replies implements
//! [`Partitions`]. This crate is separate from `stator-testkit`, so that the tests of lower crates do not wait for
//! `stator-cluster` to compile.

mod cluster;
mod memory;

pub use cluster::{ACCESS_KEY, FakeCluster, Fault, PartitionRequest, Partitions, SECRET};
pub use memory::MemoryPartitions;
