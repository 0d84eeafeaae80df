//! The operations that read log events: GetLogEvents for one stream, and FilterLogEvents for several.

use crate::api::{
    Event,
    cursor::{Cursor, Direction, GroupCursor, SearchToken, StreamToken},
    error_table::LogsError,
    generated::*,
    names,
    pattern::FilterPattern,
};
use stator_aws::{model::Input, pagination};

/// The maximum number of events in a response.
const EVENTS_MAX: usize = 10_000;
/// The maximum total size of the events in a response (1 MB, as on AWS).
const BYTES_MAX: usize = 1 << 20;
/// The number of bytes that AWS adds to each event's message when it computes the size of a response.
const EVENT_OVERHEAD_BYTES: usize = 26;

/// A validated GetLogEvents request. `unmask` is ignored, because log data is never masked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GetLogEvents {
    /// The name of the log group.
    pub group: String,
    /// The name of the log stream (`logStreamName`).
    pub stream: String,
    /// The direction of reading, taken from `nextToken` or else from `startFromHead`.
    pub direction: Direction,
    /// The position to continue from (`nextToken`). If `None`, reading starts at the first or the last event.
    pub token: Option<StreamToken>,
    /// The start of the requested time range (`startTime`), inclusive.
    start_ms: u64,
    /// The end of the requested time range (`endTime`), exclusive.
    end_ms: Option<u64>,
    limit: usize,
}

impl GetLogEvents {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<GetLogEvents, LogsError> {
        let input = GetLogEventsRequest::parse(body)?;
        let token = input.next_token.as_deref().map(StreamToken::parse).transpose()?;
        let direction = match (token, input.start_from_head) {
            (Some(token), _) => token.direction,
            (None, Some(true)) => Direction::Forward,
            (None, _) => Direction::Backward,
        };
        Ok(GetLogEvents {
            group: names::group(input.log_group_name, input.log_group_identifier)?,
            stream: input.log_stream_name,
            direction,
            token,
            start_ms: input.start_time.unwrap_or_default(),
            end_ms: input.end_time,
            limit: pagination::limit(input.limit, EVENTS_MAX),
        })
    }

    /// Returns an empty page that collects the log events in the requested range. Events before `retention_cutoff_ms`
    /// have expired and are excluded.
    pub fn page(&self, retention_cutoff_ms: u64) -> StreamPage {
        let from = Cursor::at(self.start_ms.max(retention_cutoff_ms));
        let to = self.end_ms.map(Cursor::at);
        let (from, to) = match self.token {
            None => (from, to),
            Some(StreamToken { direction: Direction::Forward, cursor }) => (from.max(cursor), to),
            Some(StreamToken { direction: Direction::Backward, cursor }) => {
                (from, Some(to.map_or(cursor, |to| to.min(cursor))))
            }
        };
        StreamPage { from, to, direction: self.direction, budget: ResponseBudget::new(self.limit), events: Vec::new() }
    }

    /// Builds the response. If no events are left in the direction of the request's pagination token, the response
    /// repeats that token.
    pub fn reply(&self, page: StreamPage) -> GetLogEventsResponse {
        let StreamPage { from, mut events, direction, .. } = page;
        if direction == Direction::Backward {
            events.reverse();
        }
        let unchanged = self.token.map_or(from, |token| token.cursor);
        let backward = events.first().map_or(unchanged, |event| event.at);
        let forward = events.last().map_or(unchanged, |event| event.at.next());
        let describe = |event: Event| OutputLogEvent {
            timestamp: Some(event.at.at_ms),
            message: Some(event.message),
            ingestion_time: Some(event.ingested_ms),
        };
        let token = |direction, cursor| Some(StreamToken { direction, cursor }.encode());
        GetLogEventsResponse {
            events: Some(events.into_iter().map(describe).collect()),
            next_forward_token: token(Direction::Forward, forward),
            next_backward_token: token(Direction::Backward, backward),
        }
    }
}

/// Collects the events of one GetLogEvents response, within a range of the stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamPage {
    /// The start of the range to read, inclusive.
    pub from: Cursor,
    /// The end of the range to read, exclusive. `None` means the end of the stream.
    pub to: Option<Cursor>,
    /// The direction in which the range is read.
    pub direction: Direction,
    budget: ResponseBudget,
    /// The collected events, in the order in which they were read.
    events: Vec<Event>,
}

impl StreamPage {
    /// Offers the next event in reading order. Returns `false` if reading should stop, because the page is full or the
    /// event is past the end of the range.
    pub fn offer(&mut self, event: Event) -> bool {
        let (is_before, is_after) = (event.at < self.from, self.to.is_some_and(|to| event.at >= to));
        match self.direction {
            Direction::Forward if is_before => return true,
            Direction::Backward if is_after => return true,
            _ if is_before || is_after => return false,
            _ => {}
        }
        if !self.budget.try_reserve(&event.message) {
            return false;
        }
        self.events.push(event);
        true
    }
}

/// A validated FilterLogEvents request. `interleaved` is ignored, because events are always returned oldest first.
/// `unmask` is ignored, because log data is never masked.
#[derive(Clone, PartialEq, Debug)]
pub struct FilterLogEvents {
    /// The name of the log group.
    pub group: String,
    /// The streams to search (`logStreamNames`), or `None` for all.
    pub names: Option<Vec<String>>,
    /// Restricts the search to streams whose names start with this prefix (`logStreamNamePrefix`).
    pub prefix: Option<String>,
    start_ms: u64,
    /// The end of the requested time range (`endTime`), inclusive.
    end_ms: Option<u64>,
    pattern: FilterPattern,
    from: GroupCursor,
    limit: usize,
}

impl FilterLogEvents {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<FilterLogEvents, LogsError> {
        let input = FilterLogEventsRequest::parse(body)?;
        if input.start_from_head == Some(false) {
            return Err(LogsError::invalid("startFromHead must be true, because the oldest events always come first."));
        }
        let (names, prefix) = (input.log_stream_names, input.log_stream_name_prefix);
        if names.is_some() && prefix.is_some() {
            return Err(LogsError::invalid(
                "logStreamNamePrefix and logStreamNames are mutually exclusive parameters.",
            ));
        }
        let (start_ms, end_ms) = (input.start_time.unwrap_or_default(), input.end_time);
        if end_ms.is_some_and(|end_ms| end_ms < start_ms) {
            return Err(LogsError::invalid("End time should not be less than start time"));
        }
        let from = input.next_token.as_deref().map(SearchToken::parse).transpose()?;
        Ok(FilterLogEvents {
            group: names::group(input.log_group_name, input.log_group_identifier)?,
            names,
            prefix,
            start_ms,
            end_ms,
            pattern: FilterPattern::parse(input.filter_pattern.as_deref().unwrap_or_default())?,
            from: from.map(|token| token.0).unwrap_or_default(),
            limit: pagination::limit(input.limit, EVENTS_MAX),
        })
    }

    /// Builds a search of all streams of a group directly, without a request body.
    pub fn for_group(
        group: &str,
        pattern: &str,
        start_ms: u64,
        token: Option<&str>,
    ) -> Result<FilterLogEvents, LogsError> {
        let from = token.map(SearchToken::parse).transpose()?;
        Ok(FilterLogEvents {
            group: group.to_owned(),
            names: None,
            prefix: None,
            start_ms,
            end_ms: None,
            pattern: FilterPattern::parse(pattern)?,
            from: from.map(|token| token.0).unwrap_or_default(),
            limit: EVENTS_MAX,
        })
    }

    /// Starts the search. Events before `retention_cutoff_ms` have expired and are excluded.
    pub fn begin(&self, retention_cutoff_ms: u64) -> EventSearch<'_> {
        let start = GroupCursor { at_ms: self.start_ms.max(retention_cutoff_ms), ..GroupCursor::default() };
        EventSearch {
            input: self,
            position: self.from.clone().max(start),
            budget: ResponseBudget::new(self.limit),
            events: Vec::new(),
        }
    }
}

/// A FilterLogEvents search in progress: the matching events so far, and the position reached.
#[derive(Clone, Debug)]
pub struct EventSearch<'i> {
    input: &'i FilterLogEvents,
    /// All events before this position have been examined.
    position: GroupCursor,
    budget: ResponseBudget,
    events: Vec<(String, String, Event)>,
}

impl EventSearch<'_> {
    /// Returns the position before which all events have been examined.
    pub fn position(&self) -> &GroupCursor {
        &self.position
    }

    /// Returns the inclusive end of the requested time range, in milliseconds since the Unix epoch.
    pub fn end_ms(&self) -> u64 {
        self.input.end_ms.unwrap_or(u64::MAX)
    }

    /// Examines the next event, in the merged order of all streams. Returns `false` if it matches but the response is
    /// full.
    pub fn offer(&mut self, stream: &str, stream_id: &str, event: Event) -> bool {
        let at = GroupCursor { at_ms: event.at.at_ms, stream: stream.to_owned(), number: event.at.number };
        debug_assert!(at >= self.position, "events must be offered in order");
        if self.input.pattern.matches(&event.message) {
            if !self.budget.try_reserve(&event.message) {
                self.position = at;
                return false;
            }
            let id = event.at.event_id(stream_id);
            self.events.push((stream.to_owned(), id, event));
        }
        self.position = GroupCursor { number: at.number + 1, ..at };
        true
    }

    /// Builds the response from the matching events. Unless `is_done` is set, it includes a `nextToken`.
    pub fn reply(self, is_done: bool) -> FilterLogEventsResponse {
        let describe = |(stream, id, event): (String, String, Event)| FilteredLogEvent {
            log_stream_name: Some(stream),
            timestamp: Some(event.at.at_ms),
            message: Some(event.message),
            ingestion_time: Some(event.ingested_ms),
            event_id: Some(id),
        };
        FilterLogEventsResponse {
            next_token: self.next_token(is_done),
            events: Some(self.events.into_iter().map(describe).collect()),
            searched_log_streams: Some(Vec::new()),
        }
    }

    /// Returns the token for continuing the search, or `None` if the search is done.
    pub fn next_token(&self, is_done: bool) -> Option<String> {
        (!is_done).then(|| SearchToken(self.position.clone()).encode())
    }

    /// Returns the matching events as (stream name, event ID, event).
    pub fn into_events(self) -> Vec<(String, String, Event)> {
        self.events
    }
}

/// The number of events and bytes that still fit in a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ResponseBudget {
    events: usize,
    bytes: usize,
}

impl ResponseBudget {
    fn new(events: usize) -> ResponseBudget {
        ResponseBudget { events, bytes: BYTES_MAX }
    }

    fn try_reserve(&mut self, message: &str) -> bool {
        let bytes = message.len() + EVENT_OVERHEAD_BYTES;
        // A single event is never larger than a response, so the first event always fits.
        if self.events == 0 || bytes > self.bytes {
            return false;
        }
        self.events -= 1;
        self.bytes -= bytes;
        true
    }
}
