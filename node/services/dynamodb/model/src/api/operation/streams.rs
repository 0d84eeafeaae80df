//! The Streams API (`DynamoDBStreams_20120810`): ListStreams, DescribeStream, GetShardIterator, GetRecords.

mod describe_stream;
mod get_records;
mod get_shard_iterator;
mod iterator;
mod list_streams;
mod position;
#[cfg(test)]
mod tests;

pub use describe_stream::DescribeStream;
pub use get_records::{GetRecords, RecordSource, WAIT_HEADER, write_record};
pub use get_shard_iterator::GetShardIterator;
pub use iterator::{ITERATOR_AGE_MS_MAX, IteratorKey, ShardIterator};
pub use list_streams::ListStreams;
pub use position::{NextRead, StreamPosition, StreamPositionError};

use crate::api::error_table::ApiError;
use stator_aws::{
    arn::Owner,
    date_time,
    reader::{Member, Members, Shape, StringRule},
};
use stator_catalog::{Catalog, StreamDescription, StreamLabel, StreamView, TableDescription};
use stator_changelog::ShardId;
use stator_commands::Refusal;
use stator_item::PartitionId;
use std::sync::Arc;
use time::{Date, Month, PrimitiveDateTime, Time};

static STREAM_ARN: Shape = Shape::String(StringRule::Length(37, 1024));
static SHARD_ID: Shape = Shape::String(StringRule::Length(28, 65));
const STREAM: Member = Member::required("StreamArn", &STREAM_ARN);

/// A stream, identified by the ARN in a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamReference {
    /// The ARN exactly as in the request.
    pub arn: String,
    /// The name of the stream's table.
    pub table: String,
    label: StreamLabel,
}

impl StreamReference {
    fn read(members: Members<'_>) -> Result<StreamReference, ApiError> {
        let arn = members.text("StreamArn").unwrap_or_default();
        StreamReference::parse(arn).ok_or_else(|| ApiError::validation("Invalid StreamArn"))
    }

    /// Parses a stream ARN. Returns `None` if the text is not a valid stream ARN.
    pub fn parse(arn: &str) -> Option<StreamReference> {
        let (table_arn, label) = arn.rsplit_once("/stream/")?;
        let table = crate::api::arn::resource_table_name(table_arn).ok()?.to_owned();
        Some(StreamReference { arn: arn.to_owned(), table, label: read_label(label)? })
    }

    /// Looks up the stream and its table. Returns `ResourceNotFound` if the ARN has another region or account, or if
    /// the stream does not exist or has expired.
    pub fn find<'c>(
        &self,
        catalog: &'c Catalog,
        owner: &Owner,
        now_ms: u64,
    ) -> Result<(&'c Arc<TableDescription>, &'c StreamDescription), ApiError> {
        let is_own = self.arn == owner.stream_arn(&self.table, &label_text(self.label));
        let found = catalog.stream(&self.table, self.label, now_ms).filter(|_| is_own);
        found.ok_or_else(|| {
            ApiError::ResourceNotFound(format!("Requested resource not found: Stream: {} not found", self.arn))
        })
    }
}

/// Returns the id of the partition that holds `shard`. Does not check that the shard exists.
pub fn shard_partition(shard: ShardId) -> PartitionId {
    PartitionId(u64::from(shard.tail))
}

/// Parses the request's `ShardId`. A malformed id gives the same error as a shard that does not exist.
fn read_shard_id(members: Members<'_>) -> Result<ShardId, ApiError> {
    members.text("ShardId").unwrap_or_default().parse().map_err(|_| Refusal::NoSuchShard.into())
}

/// Returns the greatest possible shard id whose string form is at most `text`. Shards are listed in string order of
/// their ids, so even a malformed id is a valid pagination position.
fn last_shard_up_to(text: &str) -> Option<ShardId> {
    let numbered = |number: u128| ShardId { created_ms: (number >> 32) as u64, tail: number as u32 };
    let (mut up_to, mut beyond) = (0, 1 << 96);
    while up_to < beyond {
        let middle = (up_to + beyond) / 2;
        match numbered(middle).to_string().as_str() <= text {
            true => up_to = middle + 1,
            false => beyond = middle,
        }
    }
    up_to.checked_sub(1).map(numbered)
}

/// Returns the `StreamViewType` value of a view, such as `KEYS_ONLY`.
pub fn view_name(view: StreamView) -> &'static str {
    match view {
        StreamView::KeysOnly => "KEYS_ONLY",
        StreamView::NewImage => "NEW_IMAGE",
        StreamView::OldImage => "OLD_IMAGE",
        StreamView::NewAndOldImages => "NEW_AND_OLD_IMAGES",
    }
}

/// Formats a stream label as the API returns it, for example `2015-05-11T21:21:33.291`.
pub fn label_text(label: StreamLabel) -> String {
    date_time::milliseconds(label.0)
}

/// Parses a stream label. Accepts only the exact format that `label_text` produces.
fn read_label(text: &str) -> Option<StreamLabel> {
    let number = |from: usize, to: usize| text.get(from..to)?.parse::<u16>().ok();
    let small = |from: usize| number(from, from + 2).and_then(|value| u8::try_from(value).ok());
    let month = Month::try_from(small(5)?).ok()?;
    let date = Date::from_calendar_date(i32::from(number(0, 4)?), month, small(8)?).ok()?;
    let time = Time::from_hms_milli(small(11)?, small(14)?, small(17)?, number(20, 23)?).ok()?;
    let ms = PrimitiveDateTime::new(date, time).assume_utc().unix_timestamp_nanos() / 1_000_000;
    let label = StreamLabel(u64::try_from(ms).ok()?);
    (label_text(label) == text).then_some(label)
}
