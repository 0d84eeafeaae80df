//! The background tasks that run on partition leaders.

pub(crate) mod expiry;
pub(crate) mod global_indexes;
pub(crate) mod streams;
