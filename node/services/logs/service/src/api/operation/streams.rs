//! Log streams: DescribeLogStreams.

use super::groups::PAGE_MAX;
use crate::api::{Stream, error_table::LogsError, generated::*, names};
use stator_aws::{arn::Owner, model::Input, pagination};

/// The maximum number of a log group's streams that one request loads. It applies when streams are sorted by their last
/// event, or are searched without a name prefix.
pub const STREAMS_MAX: usize = 50_000;

/// A validated DescribeLogStreams request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribeLogStreams {
    /// The name of the log group.
    pub group: String,
    /// Restricts the result to streams whose names start with this prefix (`logStreamNamePrefix`).
    pub prefix: Option<String>,
    by_last_event: bool,
    descending: bool,
    /// The sort key of the previous page's last stream: its last event time (0 when sorting by name) and its name.
    after: Option<(u64, String)>,
    limit: usize,
}

impl DescribeLogStreams {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<DescribeLogStreams, LogsError> {
        let input = DescribeLogStreamsRequest::parse(body)?;
        let prefix = input.log_stream_name_prefix;
        let by_last_event = input.order_by.as_deref() == Some("LastEventTime");
        if by_last_event && prefix.is_some() {
            return Err(LogsError::invalid("Cannot order by LastEventTime with a logStreamNamePrefix."));
        }
        let after = input.next_token.as_deref().map(read_token).transpose()?;
        Ok(DescribeLogStreams {
            group: names::group(input.log_group_name, input.log_group_identifier)?,
            prefix,
            by_last_event,
            descending: input.descending.unwrap_or_default(),
            after,
            limit: pagination::limit(input.limit, PAGE_MAX),
        })
    }

    fn order(&self, stream: &Stream) -> (u64, String) {
        (if self.by_last_event { stream.last_ms } else { 0 }, stream.name.clone())
    }

    /// Builds the response. `streams` must contain all of the group's streams that match the prefix.
    pub fn reply(&self, streams: Vec<Stream>, owner: &Owner) -> DescribeLogStreamsResponse {
        let mut ordered: Vec<((u64, String), Stream)> = streams
            .into_iter()
            .map(|stream| (self.order(&stream), stream))
            .filter(|(order, _)| {
                self.after.as_ref().is_none_or(|after| if self.descending { order < after } else { order > after })
            })
            .collect();
        ordered.sort_by(|(one, _), (other, _)| if self.descending { other.cmp(one) } else { one.cmp(other) });
        let (page, next_token) = pagination::page(ordered, self.limit, |((at_ms, name), _)| format!("{at_ms}/{name}"));
        let log_streams = Some(page.into_iter().map(|(_, stream)| describe(stream, &self.group, owner)).collect());
        DescribeLogStreamsResponse { log_streams, next_token }
    }
}

fn read_token(text: &str) -> Result<(u64, String), LogsError> {
    let read = || {
        let (at_ms, name) = text.split_once('/')?;
        Some((at_ms.parse().ok()?, name.to_owned()))
    };
    read().ok_or_else(LogsError::bad_token)
}

fn describe(stream: Stream, group: &str, owner: &Owner) -> LogStream {
    LogStream {
        arn: Some(format!("{}:log-stream:{}", names::group_arn(group, owner), stream.name)),
        log_stream_name: Some(stream.name),
        creation_time: Some(stream.created_ms),
        first_event_timestamp: Some(stream.first_ms),
        last_event_timestamp: Some(stream.last_ms),
        last_ingestion_time: Some(stream.ingested_ms),
        // The AWS API reference (LogStream) says that `storedBytes` is "always reported as zero".
        stored_bytes: Some(0),
        upload_sequence_token: None,
    }
}
