//! Events, in the form that patterns match and targets receive (User Guide, "Event structure reference").

use crate::api::{
    generated::{PutEventsRequestEntry, PutEventsResultEntry, TestEventPatternRequest},
    invalid,
    rules::parse_pattern,
};
use serde::Serialize;
use stator_aws::{ErrorResponse, arn::Owner, date_time, raw_json};
use stator_item::Uuid;

/// The most bytes in the entries of one PutEvents request, and in one event from another service.
pub const ENTRIES_BYTES_MAX: usize = 1 << 20;
const SOURCE_CHARACTERS_MAX: usize = 256;
const DETAIL_TYPE_CHARACTERS_MAX: usize = 128;
/// The size that AWS counts for an entry's `Time`.
const TIME_BYTES: usize = 14;

/// The reason why one entry of PutEvents failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntryError {
    /// The `ErrorCode`.
    pub code: &'static str,
    /// The `ErrorMessage`.
    pub message: String,
}

impl EntryError {
    /// Returns an error with this code and message.
    pub fn new(code: &'static str, message: impl ToString) -> EntryError {
        EntryError { code, message: message.to_string() }
    }
}

/// Returns the result of one entry of PutEvents, given its event's id or its error.
pub fn result_entry(result: Result<u128, EntryError>) -> PutEventsResultEntry {
    let (event_id, error) = (result.as_ref().ok().map(|id| Uuid(*id).to_string()), result.err());
    let (error_code, error_message) = error.map(|error| (error.code.to_owned(), error.message)).unzip();
    PutEventsResultEntry { event_id, error_code, error_message }
}

/// The fields of an event that its sender chooses. The detail is kept as text, so that its numbers are not rounded.
#[derive(Debug)]
pub struct Entry<'a> {
    /// The event's `source`.
    pub source: String,
    /// The event's `detail-type`.
    pub detail_type: String,
    /// Valid JSON.
    detail: &'a str,
    resources: Vec<String>,
    time: Option<String>,
    /// The id that the event had on the bus which forwards it.
    id: Option<String>,
}

/// The members of an event that precede its detail.
#[derive(Serialize)]
struct EventHead<'a> {
    version: &'static str,
    id: String,
    #[serde(rename = "detail-type")]
    detail_type: &'a str,
    source: &'a str,
    account: &'a str,
    time: String,
    region: &'a str,
    resources: &'a [String],
}

impl<'a> Entry<'a> {
    /// Validates an entry of PutEvents.
    pub fn from_request(entry: &'a PutEventsRequestEntry) -> Result<Entry<'a>, EntryError> {
        let required = |name: &str, value: &'a Option<String>, characters_max: usize| {
            let reason = match value.as_deref() {
                None | Some("") => "is a required argument".to_owned(),
                Some(text) if text.chars().count() <= characters_max => return Ok(text),
                Some(_) => format!("can have at most {characters_max} characters"),
            };
            let message = format!("Parameter {name} is not valid. Reason: {name} {reason}.");
            Err(EntryError::new("InvalidArgument", message))
        };
        let source = required("Source", &entry.source, SOURCE_CHARACTERS_MAX)?.to_owned();
        let detail_type = required("DetailType", &entry.detail_type, DETAIL_TYPE_CHARACTERS_MAX)?.to_owned();
        let detail = raw_json::check(required("Detail", &entry.detail, usize::MAX)?).map_err(|_| malformed())?;
        if source.starts_with("aws.") {
            return Err(EntryError::new("NotAuthorizedForSourceException", "Not authorized for the source."));
        }
        let (resources, time) = (entry.resources.clone().unwrap_or_default(), entry.time.map(|time| iso_time(time.0)));
        Entry { source, detail_type, detail, resources, time, id: None }.with_object_detail()
    }

    /// Parses the JSON object that another service or a rule sends to a bus.
    pub fn from_json(json: &'a [u8]) -> Result<Entry<'a>, EntryError> {
        // Leave room for the fields that a first bus has added.
        if json.len() > ENTRIES_BYTES_MAX + 4_096 {
            return Err(EntryError::new("InvalidArgument", "the event is larger than 1 MiB"));
        }
        let invalid = |_| EntryError::new("InvalidArgument", "the event needs a source, a detail-type and a detail");
        Entry::read(json).map_err(invalid)?.with_object_detail()
    }

    fn read(json: &'a [u8]) -> serde_json::Result<Entry<'a>> {
        let object = raw_json::Object::from_bytes(json)?;
        Ok(Entry {
            source: object.read("source")?,
            detail_type: object.read("detail-type")?,
            detail: object.required("detail")?,
            resources: object.read::<Option<_>>("resources")?.unwrap_or_default(),
            time: object.read("time")?,
            id: object.read("id")?,
        })
    }

    /// Returns the entry for the run of a scheduled rule at `time_ms`.
    pub fn scheduled(rule_arn: String, time_ms: u64) -> Entry<'static> {
        Entry {
            source: "aws.events".to_owned(),
            detail_type: "Scheduled Event".to_owned(),
            detail: "{}",
            resources: vec![rule_arn],
            time: Some(iso_time(time_ms)),
            id: None,
        }
    }

    /// Returns whether a rule has sent the entry, for the condition key `events:eventBusInvocation`.
    pub fn is_forwarded(&self) -> bool {
        self.id.is_some()
    }

    fn with_object_detail(self) -> Result<Entry<'a>, EntryError> {
        if self.detail.starts_with('{') { Ok(self) } else { Err(malformed()) }
    }

    /// Returns the JSON of the event. Its time is `now_ms` unless the entry has one.
    pub fn to_event(&self, id: u128, owner: &Owner, now_ms: u64) -> String {
        let head = EventHead {
            version: "0",
            id: Uuid(id).to_string(),
            detail_type: &self.detail_type,
            source: &self.source,
            account: &owner.account_id,
            time: self.time.clone().unwrap_or_else(|| iso_time(now_ms)),
            region: &owner.region,
            resources: &self.resources,
        };
        let mut event = serde_json::to_string(&head).expect("strings can always be serialized");
        // Remove the closing brace, because the detail is appended as text.
        event.pop();
        event.extend([r#","detail":"#, self.detail, "}"]);
        event
    }
}

/// Checks the total size of the entries of PutEvents (User Guide, "Calculating PutEvents event entry size").
pub fn check_size(entries: &[PutEventsRequestEntry]) -> Result<(), ErrorResponse> {
    let bytes = |entry: &PutEventsRequestEntry| {
        let texts = entry.source.iter().chain(&entry.detail_type).chain(&entry.detail);
        // Count an empty resource too, so that the limit bounds their number.
        let texts = texts.chain(entry.resources.iter().flatten()).map(|text| text.len().max(1));
        texts.sum::<usize>() + entry.time.map_or(0, |_| TIME_BYTES)
    };
    match entries.iter().map(bytes).sum::<usize>() {
        ..=ENTRIES_BYTES_MAX => Ok(()),
        _ => Err(invalid("Total size of the entries in the request is over the limit.")),
    }
}

/// Answers TestEventPattern.
pub fn test_pattern(request: &TestEventPatternRequest) -> Result<bool, ErrorResponse> {
    const REQUIRED: [&str; 6] = ["id", "account", "source", "time", "region", "detail-type"];
    let filter = parse_pattern(&request.event_pattern)?;
    let event =
        stator_patterns::read(&request.event).filter(|event| REQUIRED.iter().all(|name| event.get(name).is_some()));
    let message = || format!("Parameter Event is not valid. Reason: It must be JSON with {}.", REQUIRED.join(", "));
    let event = event.ok_or_else(|| invalid(message()))?;
    Ok(filter.matches(&event))
}

fn iso_time(ms: u64) -> String {
    date_time::seconds(ms) + "Z"
}

fn malformed() -> EntryError {
    EntryError::new("MalformedDetail", "Detail is malformed.")
}
