//! The pure part of object events: the notification settings of buckets as a section of the catalog, and the wire
//! formats. `docs/services/object-events.md` describes the behaviour.
//!
//! - [`Configuration`] has the rules of a bucket, and `xml` reads and writes it in S3's format.
//! - [`webhook`] parses the requests of object stores into [`ObjectEvent`]s, which render themselves in AWS's formats.
//! - [`api`] has Stator's own operations.

pub mod api;
mod configuration;
mod event;
pub mod fuzz;
mod section;
#[cfg(test)]
mod tests;
pub mod webhook;
mod xml;

pub use configuration::{Configuration, DestinationKind, Rule, invalid_argument};
pub use event::{EventType, ObjectEvent, bucket_arn, test_event};
pub use section::{
    BUCKET_KIND, BUCKETS_MAX, Bucket, BucketChange, BucketRefusal, BucketUpdate, NotifyingBuckets, Source, register,
};
pub use xml::parse_error_xml;
