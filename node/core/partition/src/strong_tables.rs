//! Strongly consistent global tables: a partition of the shared table reads its changes in order (`batch`), and a
//! partition of a replica table applies them (`follower`).
//!
//! Guarantees: a replica table applies each change at most once, and the changes of an item in order, however often and
//! however late a batch arrives. It notices missing changes. A copy of all items then makes it equal again.

mod batch;
mod follower;
mod indexed_write;
#[cfg(test)]
mod tests;

pub use follower::{Follower, FollowerChange, follows_shared_table};
