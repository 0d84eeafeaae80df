//! The operations that read log events: GetLogEvents for one stream, and FilterLogEvents for several.

use crate::{
    Event,
    cursor::{Cursor, Direction, GroupCursor, SearchToken, StreamToken},
    error_table::LogsError,
    names::{self, GROUP_IDENTIFIER, GROUP_NAME, NEXT_TOKEN, STREAM, TIMESTAMP},
    pattern::FilterPattern,
};
use serde_json::{Value, json};
use stator_dynamodb_api::reader::{self, Member, Members, Shape, StringRule, Structure};

/// The maximum number of events in a response.
const EVENTS_MAX: usize = 10_000;
/// The maximum total size of the events in a response (1 MB, as on AWS).
const BYTES_MAX: usize = 1 << 20;
/// The number of bytes that AWS adds to each event's message when it computes the size of a response.
const EVENT_OVERHEAD_BYTES: usize = 26;

static LIMIT: Shape = Shape::Integer { min: Some(1), max: Some(10_000) };

static GET: Structure = Structure {
    name: "GetLogEventsRequest",
    members: &[
        GROUP_NAME,
        GROUP_IDENTIFIER,
        Member::required("logStreamName", &STREAM),
        Member::optional("startTime", &TIMESTAMP),
        Member::optional("endTime", &TIMESTAMP),
        NEXT_TOKEN,
        Member::optional("limit", &LIMIT),
        Member::optional("startFromHead", &Shape::Boolean),
        Member::optional("unmask", &Shape::Boolean),
    ],
};

static FILTER: Structure = Structure {
    name: "FilterLogEventsRequest",
    members: &[
        GROUP_NAME,
        GROUP_IDENTIFIER,
        Member::optional("logStreamNames", &Shape::List { of: &STREAM, min: 1, max: 100 }),
        Member::optional("logStreamNamePrefix", &STREAM),
        Member::optional("startTime", &TIMESTAMP),
        Member::optional("endTime", &TIMESTAMP),
        Member::optional("filterPattern", &Shape::String(StringRule::Length(0, 1_024))),
        NEXT_TOKEN,
        Member::optional("limit", &LIMIT),
        Member::optional("startFromHead", &Shape::Boolean),
        Member::optional("interleaved", &Shape::Boolean),
        Member::optional("unmask", &Shape::Boolean),
    ],
};

/// A validated GetLogEvents request. `unmask` is ignored, because log data is never masked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GetLogEvents {
    /// The name of the log group.
    pub group: String,
    /// The name of the log stream (`logStreamName`).
    pub stream: String,
    /// The direction of reading, from the token or else from `startFromHead`.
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
        let request = reader::read(body, &GET)?;
        let members = request.members();
        let token = members.text("nextToken").map(StreamToken::parse).transpose()?;
        let direction = match (token, members.flag("startFromHead")) {
            (Some(token), _) => token.direction,
            (None, Some(true)) => Direction::Forward,
            (None, _) => Direction::Backward,
        };
        Ok(GetLogEvents {
            group: names::group(members)?,
            stream: members.text("logStreamName").unwrap_or_default().to_owned(),
            direction,
            token,
            start_ms: members.unsigned("startTime").unwrap_or_default(),
            end_ms: members.unsigned("endTime"),
            limit: limit(members),
        })
    }

    /// Returns an empty page with the request's bounds. Events before `retention_cutoff_ms` have expired and are
    /// excluded.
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

    /// Builds the response body. If no events are left in a token's direction, the same token is returned again.
    pub fn reply(&self, page: StreamPage) -> Value {
        let StreamPage { from, mut events, direction, .. } = page;
        if direction == Direction::Backward {
            events.reverse();
        }
        let unchanged = self.token.map_or(from, |token| token.cursor);
        let backward = events.first().map_or(unchanged, |event| event.at);
        let forward = events.last().map_or(unchanged, |event| event.at.next());
        let entries: Vec<Value> = events
            .iter()
            .map(|event| {
                json!({ "timestamp": event.at.at_ms, "message": event.message, "ingestionTime": event.ingested_ms })
            })
            .collect();
        let token = |direction, cursor| StreamToken { direction, cursor }.encode();
        json!({
            "events": entries,
            "nextForwardToken": token(Direction::Forward, forward),
            "nextBackwardToken": token(Direction::Backward, backward),
        })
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

/// A validated FilterLogEvents request. `interleaved` and `startFromHead` are ignored, because events are always
/// returned oldest first. `unmask` is ignored, because log data is never masked.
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
        let request = reader::read(body, &FILTER)?;
        let members = request.members();
        let own = |json: &stator_item::json::Json<'_>| json.as_str().map(str::to_owned);
        let names: Option<Vec<String>> =
            members.list("logStreamNames").map(|names| names.iter().filter_map(own).collect());
        let prefix = members.text("logStreamNamePrefix").map(str::to_owned);
        if names.is_some() && prefix.is_some() {
            return Err(LogsError::invalid(
                "logStreamNamePrefix and logStreamNames are mutually exclusive parameters.",
            ));
        }
        let (start_ms, end_ms) = (members.unsigned("startTime").unwrap_or_default(), members.unsigned("endTime"));
        if end_ms.is_some_and(|end_ms| end_ms < start_ms) {
            return Err(LogsError::invalid("End time should not be less than start time"));
        }
        let from = members.text("nextToken").map(SearchToken::parse).transpose()?;
        Ok(FilterLogEvents {
            group: names::group(members)?,
            names,
            prefix,
            start_ms,
            end_ms,
            pattern: FilterPattern::parse(members.text("filterPattern").unwrap_or_default())?,
            from: from.map(|token| token.0).unwrap_or_default(),
            limit: limit(members),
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

    /// Returns whether the request includes the stream with this name.
    pub fn includes_stream(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.iter().any(|requested| requested == name))
            && self.prefix.as_ref().is_none_or(|prefix| name.starts_with(prefix))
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

    /// Builds the response body from the matching events. Unless `is_done` is set, it includes a `nextToken`.
    pub fn reply(&self, is_done: bool) -> Value {
        let entries: Vec<Value> = self
            .events
            .iter()
            .map(|(stream, id, event)| {
                json!({
                    "logStreamName": stream,
                    "timestamp": event.at.at_ms,
                    "message": event.message,
                    "ingestionTime": event.ingested_ms,
                    "eventId": id,
                })
            })
            .collect();
        let mut body = json!({ "events": entries, "searchedLogStreams": [] });
        if let Some(token) = self.next_token(is_done) {
            body["nextToken"] = token.into();
        }
        body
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

fn limit(members: Members<'_>) -> usize {
    members.unsigned("limit").and_then(|limit| usize::try_from(limit).ok()).unwrap_or(EVENTS_MAX).min(EVENTS_MAX)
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
