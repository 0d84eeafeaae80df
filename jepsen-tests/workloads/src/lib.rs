//! Client workloads that run while faults are injected into a cluster, and the checkers for their histories. They use a
//! single client trait, so that the simulation and the real-process harness run the same code.
//!
//! See [`workload`] for how a test harness runs them.

pub mod append;
pub mod backup_wire;
pub mod bank;
pub mod cached;
mod checking;
pub mod client;
pub mod counter;
pub mod eventual;
pub mod everything;
pub mod global_index;
pub mod history;
pub mod item_wire;
mod keys;
pub mod local_index;
pub mod regions;
pub mod registers;
pub mod restore;
pub mod set;
pub mod sign_up;
pub mod stream;
pub mod stream_wire;
pub mod tables;
#[cfg(test)]
mod testing;
pub mod transact_append;
pub mod trigger;
pub mod ttl;
pub mod workload;
mod writes;

pub use checking::check_history;
pub use client::{
    Answer, BoxFuture, Client, Consistency, Delivery, Expression, Failure, Item, MappingOptions, Operation, Outcome,
    Padding, PageSource, Record, Shape, Shard, TransactItem, Value,
};
pub use history::{Counts, Event, History, Line};
pub use workload::{
    CacheConsistency, CheckResult, CheckedRegister, ClientContext, Session, Violation, Workload, create_tables,
};

/// Names of all workloads that need only one cluster. The workload [`regions::NAME`] needs two and is not listed.
pub const NAMES: [&str; 17] = [
    "register",
    "counter",
    "append",
    "unique",
    "set",
    "local-index",
    "tables",
    "eventual",
    "bank",
    "transact-append",
    "global-index",
    "stream",
    "ttl",
    "trigger",
    "everything",
    "cached",
    restore::NAME,
];

/// Creates the workload with this name. Its table names start with `prefix`, so that several runs can share an
/// endpoint.
pub fn by_name(name: &str, prefix: &str) -> Option<Box<dyn Workload>> {
    let table = format!("{prefix}{name}");
    Some(match name {
        "register" => Box::new(registers::Registers::new(table)),
        "counter" => Box::new(counter::Counters::new(table)),
        "append" => Box::new(append::Appends::new(table)),
        "unique" => Box::new(sign_up::SignUps::new(table)),
        "set" => Box::new(set::Set::new(table)),
        "local-index" => Box::new(local_index::LocalIndexes::new(table)),
        "tables" => Box::new(tables::Tables::new(table)),
        "global-index" => Box::new(global_index::GlobalIndexes::new(table)),
        "stream" => Box::new(stream::Streams::new(table)),
        "trigger" => Box::new(trigger::Triggers::new(table)),
        "ttl" => Box::new(ttl::Expiries::new(table)),
        regions::NAME => Box::new(regions::Regions::new(table)),
        "eventual" => Box::new(eventual::Eventual::new(table)),
        "everything" => Box::new(everything::Everything::new(&table)),
        "cached" => Box::new(cached::Cached::new(&table)),
        restore::NAME => Box::new(restore::Restores::new(table)),
        "bank" => Box::new(bank::Bank::new(&table)),
        "transact-append" => Box::new(transact_append::TransactAppends::new(&table)),
        _ => return None,
    })
}
