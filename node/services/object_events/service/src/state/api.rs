//! The JSON of Stator's own operations, which are signed for `s3` and have S3's errors.
//!
//! | Operation | Request | Response |
//! |---|---|---|
//! | StatorPutBucketEventSource | `PUT /BUCKET?stator-events` with an [`EventSource`] | [`NewSource`] |
//! | StatorListBucketEvents | `GET /?stator-events` | A list of [`BucketStatus`] |
//!
//! PutBucketNotificationConfiguration also accepts the header [`CONDITION_HEADER`].

use crate::state::{Configuration, Source};
use serde::{Deserialize, Serialize};
use stator_aws::arn::hashed_uuid;
use std::{ops::RangeInclusive, sync::Arc};

/// The query parameter that selects these operations.
pub const SUBRESOURCE: &str = "stator-events";
/// The valid seconds between two listings.
pub const INTERVALS_S: RangeInclusive<u32> = 1..=86_400;
/// Has the [`configuration_hash`] of the rules that the caller has read. If the bucket has other rules by now, the
/// request fails with [`CONDITION_FAILED`].
pub const CONDITION_HEADER: &str = "x-stator-if-match";
/// The code of the error for a [`CONDITION_HEADER`] that does not match.
pub const CONDITION_FAILED: &str = "PreconditionFailed";

/// Returns the hash of a response of GetBucketNotificationConfiguration.
pub fn configuration_hash(xml: &str) -> String {
    format!("{:032x}", hashed_uuid(xml).0)
}

/// A [`Source`] without its secret, such as `{"type": "poll", "interval_s": 10}`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum EventSource {
    /// See [`Source::Poll`].
    Poll {
        /// The seconds between two listings.
        interval_s: u32,
    },
    /// See [`Source::Webhook`]. Each request creates a new token, and revokes the old one.
    Webhook,
    /// See [`Source::Off`].
    Off,
    /// See [`Source::Own`]. It cannot be chosen.
    Own,
}

impl From<Source> for EventSource {
    fn from(source: Source) -> EventSource {
        match source {
            Source::Poll { interval_s } => EventSource::Poll { interval_s },
            Source::Webhook { .. } => EventSource::Webhook,
            Source::Own { .. } => EventSource::Own,
            Source::Off => EventSource::Off,
        }
    }
}

/// The response of StatorPutBucketEventSource.
#[derive(Serialize, Deserialize)]
pub struct NewSource {
    /// The webhook's token. It cannot be read again.
    pub token: Option<String>,
}

/// The settings and the state of a bucket.
#[derive(Debug, Serialize, Deserialize)]
pub struct BucketStatus {
    /// The bucket's name.
    pub name: String,
    /// The origin of the events.
    pub source: EventSource,
    /// The rules.
    pub configuration: Arc<Configuration>,
    /// The number of deliveries that wait for their destinations.
    pub undelivered: u64,
    /// The age of the oldest waiting delivery in seconds, or `None` if no delivery is waiting.
    pub oldest_age_seconds: Option<u64>,
    /// The number of objects in the last complete listing of a polled bucket.
    pub objects: Option<u64>,
    /// The reason why the last poll failed, if it did.
    pub error: Option<String>,
}
