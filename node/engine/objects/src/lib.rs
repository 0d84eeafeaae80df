//! Implementations of `environment::Objects` and `environment::Buckets` for a folder, an S3-compatible server and
//! memory.
//!
//! This crate treats the contents of objects as opaque.

mod bucket_name;
#[cfg(feature = "system")]
mod folder;
mod memory;
mod prefix_filter;
#[cfg(feature = "system")]
mod s3;
#[cfg(test)]
mod tests;

pub use bucket_name::check_bucket_name;
#[cfg(feature = "system")]
pub use folder::{DataDisk, FolderBuckets, FolderObjects, real_path};
pub use memory::{MemoryBuckets, MemoryObjects};
pub use prefix_filter::PrefixFilter;
#[cfg(feature = "system")]
pub use s3::{S3, S3Buckets, S3Location, S3Objects};

/// Maximum length of an object key in bytes, as in S3.
pub const KEY_BYTES_MAX: usize = 1_024;
