//! The background tasks that run on the catalog leader.

pub(crate) mod anti_entropy;
pub(crate) mod replicas;
