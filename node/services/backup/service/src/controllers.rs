//! The background tasks that run on the catalog leader.

pub(crate) mod archive;
mod builds;
pub mod exports;
pub(crate) mod imports;
