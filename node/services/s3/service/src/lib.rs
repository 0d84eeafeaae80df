//! S3's API for the cluster's own buckets. See `docs/services/buckets.md`.
//!
//! The settings of buckets are in the catalog, and their objects in a `stator_s3_store::ObjectStore`. The notification
//! configuration belongs to `stator-object-events-service`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod authorization;
mod buckets;
mod checksums;
mod deletes;
mod form;
pub mod handler;
mod listings;
mod multipart;
mod reads;
mod request;
mod settings;
mod writes;
