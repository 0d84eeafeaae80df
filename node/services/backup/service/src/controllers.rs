//! The background tasks that run on the catalog leader.

pub(crate) mod archive;
pub mod exports;
pub(crate) mod imports;
