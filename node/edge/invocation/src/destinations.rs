//! Sends the outcome of events to the destinations of their function.
//!
//! Source: AWS Lambda Developer Guide, "Capturing records of Lambda asynchronous invocations".

use crate::{
    events::{AGE_S_MAX, STEP_MAX, event_settings},
    functions::Functions,
    invoke::{Event, Ran, failure},
    queue::{Delivery, Queued},
};
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use stator_api::{arn::Owner, date_time};
use stator_catalog::{Catalog, Function, LATEST, TableDescription};
use stator_changelog::{ChangedBy, HOPS_MAX};
use stator_cluster::{Consistency, Deadline};
use stator_functions::Outcome;
use stator_item::{Item, Key, KeyPart, Number, Uuid, Value, row::item_encoding, size::ITEM_BYTES_MAX};
use stator_lambda::{
    LambdaError, lineage,
    operation::{Destination, EVENT_PAYLOAD_BYTES_MAX},
};
use stator_partition::{
    Refusal,
    items::{Put, WriteOptions},
};
use stator_policy::{Caller, Policy, Request};

/// Most bytes of an item's `record`. The rest is left for the key and the other attributes.
const ITEM_RECORD_BYTES_MAX: usize = ITEM_BYTES_MAX - 1_024;

/// How an event ended.
pub(crate) enum Fate {
    Answered(Ran),
    /// The function failed for the last time.
    Failed(Ran),
    TooOld,
    /// Too many calls of functions in a row have led to the event.
    Looped,
}

impl Fate {
    /// `requestContext.condition` of the invocation record.
    fn condition(&self) -> &'static str {
        match self {
            Fate::Answered(_) => "Success",
            Fate::Failed(_) => "RetriesExhausted",
            Fate::TooOld => "EventAgeExceeded",
            Fate::Looped => "RecursiveInvocation",
        }
    }
}

/// An event, and how it ended.
#[derive(Clone, Copy)]
pub(crate) struct EventOutcome<'a> {
    pub queued: &'a Queued,
    pub function: &'a Function,
    pub fate: &'a Fate,
}

/// The answer of a destination that no retry would change.
enum Sent {
    Delivered,
    /// With the reason.
    Rejected(String),
}

/// Builds and delivers the messages for destinations and dead-letter targets.
pub(crate) struct Destinations<'a> {
    pub functions: &'a Functions,
    pub owner: Owner,
}

impl Destinations<'_> {
    /// Sends the outcome to the function's destinations. Returns the messages that must be queued for a retry.
    pub async fn notify(&self, outcome: EventOutcome<'_>) -> Vec<Queued> {
        let messages = self.messages(outcome);
        if !matches!(outcome.fate, Fate::Answered(_)) {
            self.report_discard(outcome.queued, outcome.fate.condition(), !messages.is_empty());
        }
        let mut undelivered = Vec::new();
        for message in messages {
            if let Err(error) = self.deliver(&message).await {
                tracing::info!(function = %message.function, request = %outcome.queued.event.request_id, %error,
                    "a destination is unavailable; its message is queued");
                undelivered.push(message);
            }
        }
        undelivered
    }

    /// Counts and logs an event that leaves the queue without a successful call.
    pub fn report_discard(&self, queued: &Queued, reason: &str, has_destination: bool) {
        self.functions.metrics.events_discarded.inc();
        if !has_destination {
            self.functions.metrics.events_dropped.inc();
        }
        tracing::warn!(function = %queued.function, request = %queued.event.request_id, reason, has_destination,
            "an event was discarded");
    }

    fn messages(&self, outcome: EventOutcome<'_>) -> Vec<Queued> {
        let EventOutcome { queued, function, fate } = outcome;
        let hops = lineage::hops(&queued.event.trace_id);
        if hops > HOPS_MAX && !function.allows_recursion {
            // The destination itself is a part of this loop, so a message to it would continue the loop.
            return Vec::new();
        }
        let message = |arn: String, payload: Bytes| {
            let trace_id = lineage::with_hops(&queued.event.trace_id, &function.name, hops.saturating_add(1));
            let event = Event { request_id: self.functions.new_request_id(), payload, trace_id, client_context: None };
            let role = function.latest.configuration.role.clone();
            let mut message = Queued::new(function, None, event, self.functions.environment.clock.wall_ms());
            message.delivery = Some(Delivery { arn, role, request_id: queued.event.request_id.clone() });
            message
        };
        let settings = event_settings(function, queued.qualifier.as_deref());
        let (destination, letter_target) = match fate {
            Fate::Answered(_) => (settings.on_success, None),
            _ => (settings.on_failure, dead_letter(function, queued.qualifier.as_deref())),
        };
        let record = destination.map(|arn| {
            let is_table = matches!(Destination::parse(&arn, &self.owner), Some(Destination::Table(_)));
            message(arn, self.record(outcome, if is_table { ITEM_RECORD_BYTES_MAX } else { EVENT_PAYLOAD_BYTES_MAX }))
        });
        // A dead letter is the event itself.
        let letter = letter_target.map(|arn| message(arn, queued.event.payload.clone()));
        record.into_iter().chain(letter).collect()
    }

    /// Lambda's invocation record, in at most `bytes_max` bytes.
    fn record(&self, outcome: EventOutcome<'_>, bytes_max: usize) -> Bytes {
        let EventOutcome { queued, function, fate } = outcome;
        let ran = match fate {
            Fate::Answered(ran) | Fate::Failed(ran) => Some(ran),
            Fate::TooOld | Fate::Looped => None,
        };
        let qualifier = queued.qualifier.as_deref().unwrap_or(LATEST);
        let mut record = json!({
            "version": "1.0",
            "timestamp": format!("{}Z", date_time::milliseconds(self.functions.environment.clock.wall_ms())),
            "requestContext": {
                "requestId": queued.event.request_id,
                "functionArn": self.owner.function_arn(&function.name, Some(qualifier)),
                "condition": fate.condition(),
                "approximateInvokeCount": queued.failures + u64::from(ran.is_some()),
            },
        });
        let mut payloads = vec![("requestPayload", &queued.event.payload[..])];
        if let Some(ran) = ran {
            let mut response = json!({ "statusCode": 200, "executedVersion": ran.version });
            let payload = match &ran.invoked.outcome {
                Outcome::Answered { payload } => payload,
                Outcome::Failed { kind, payload } => {
                    response["functionError"] = failure(*kind).into();
                    payload
                }
            };
            record["responseContext"] = response;
            payloads.push(("responsePayload", &payload[..]));
        }
        let (text, omitted) = with_payloads(&record, &payloads, bytes_max);
        if !omitted.is_empty() {
            self.functions.metrics.records_truncated.inc();
            tracing::warn!(function = %function.name, request = %queued.event.request_id, ?omitted,
                "an invocation record is too large for its destination; payloads were left out");
        }
        text.into()
    }

    /// Sends a message once. `Ok`: it was delivered or given up. `Err`: it must be sent again later.
    pub async fn deliver(&self, message: &Queued) -> Result<(), LambdaError> {
        let Some(delivery) = &message.delivery else { return Ok(()) };
        let age_ms = self.functions.age.now_ms().saturating_sub(message.accepted_ms);
        let reason = match self.send(message, delivery).await {
            Ok(Sent::Delivered) => return Ok(()),
            Ok(Sent::Rejected(reason)) => reason,
            Err(error) if age_ms > u64::from(AGE_S_MAX) * 1_000 => format!("unavailable for six hours: {error}"),
            Err(error) => {
                self.functions.metrics.delivery_retries.inc();
                return Err(error);
            }
        };
        self.functions.metrics.delivery_failures.inc();
        tracing::warn!(function = %message.function, request = %delivery.request_id, destination = %delivery.arn,
            %reason, "the outcome of an event cannot be delivered and is lost");
        Ok(())
    }

    async fn send(&self, message: &Queued, delivery: &Delivery) -> Result<Sent, LambdaError> {
        let functions = self.functions;
        let deadline = functions.deadline(STEP_MAX);
        let rejected = |reason: &str| Ok(Sent::Rejected(reason.to_owned()));
        match Destination::parse(&delivery.arn, &self.owner) {
            Some(Destination::Function(reference)) => match functions.known(&reference, deadline).await {
                Ok(function) => {
                    let event = Event { request_id: functions.new_request_id(), ..message.event.clone() };
                    functions.accept(&function, reference.qualifier.as_deref(), event, deadline).await?;
                    Ok(Sent::Delivered)
                }
                Err(LambdaError::Refused(_)) => rejected("the function does not exist"),
                Err(error) => Err(error),
            },
            Some(Destination::Table(name)) => {
                // An old catalog could lack the table or its policy.
                functions.lease.catalog(deadline).await?;
                let Some(table) = functions.door.table(&name, deadline).await? else {
                    return rejected("the table does not exist");
                };
                if !table.has_only_string_hash_key() {
                    return rejected("the table's key is not a string hash key alone");
                }
                let (catalog, now_ms) = (functions.tables.catalog(), functions.environment.clock.wall_ms());
                if functions.settings.policies_are_enforced
                    && denies_put_item(&catalog, &table, &message.function, &delivery.role, now_ms)
                {
                    return rejected("the table's policy denies PutItem to the function's role");
                }
                match self.write_items(&table, message, &delivery.request_id, deadline).await {
                    Ok(()) => Ok(Sent::Delivered),
                    Err(Refusal::Invalid(reason)) => Ok(Sent::Rejected(reason)),
                    Err(refusal) => Err(refusal.into()),
                }
            }
            None => rejected("the ARN names no function or table of this cluster"),
        }
    }

    /// Writes a message under its event's request id, so that a repeated delivery adds no item. A dead letter that
    /// exceeds one item continues under `ID#2`, `ID#3`.
    async fn write_items(
        &self,
        table: &TableDescription,
        message: &Queued,
        request_id: &str,
        deadline: Deadline,
    ) -> Result<(), Refusal> {
        let parts = split(&message.event.payload, ITEM_RECORD_BYTES_MAX);
        let count = parts.len();
        // The first part is written last, so that its reader finds all the others.
        for (index, part) in parts.into_iter().enumerate().rev() {
            let id = if index == 0 { request_id.to_owned() } else { format!("{request_id}#{}", index + 1) };
            let mut item = Item::from([
                ("functionName".to_owned(), Value::String(message.function.clone())),
                ("record".to_owned(), part),
            ]);
            if count > 1 {
                item.insert("parts".to_owned(), Value::Number(Number::from_u64(count as u64)));
            }
            // Inserted last, as the key's attribute may have the name of another one.
            item.insert(table.key.hash.name.clone(), Value::String(id.clone()));
            let key = Key { hash: KeyPart::String(id), range: None };
            let place = (table.id, key.token());
            let by = ChangedBy::at(lineage::hops(&message.event.trace_id));
            let options = WriteOptions { by, ..WriteOptions::default() };
            let put = Put { key, item: item_encoding(&item).into(), options };
            self.functions.door.ask(place, put, Consistency::Strong, deadline).await?;
        }
        Ok(())
    }
}

impl Functions {
    /// A UUID.
    pub(crate) fn new_request_id(&self) -> String {
        Uuid(self.environment.random.next_u128()).to_string()
    }
}

/// Whether a destination table's policy denies `PutItem` to a function. `role` is the ARN of its execution role.
pub fn denies_put_item(catalog: &Catalog, table: &TableDescription, function: &str, role: &str, now_ms: u64) -> bool {
    let Some(stored) = catalog.resource_policies().get(table.id, None) else { return false };
    // A stored policy that cannot be parsed comes from a newer release. Deny, to be safe.
    let (Ok(policy), Some(identity)) = (Policy::parse(&stored.document), catalog.identity()) else { return true };
    let owner = Owner::from(identity);
    let (caller, resource) = (Caller::session(&owner.account_id, role, function), owner.table_arn(&table.name));
    // The node itself writes, so the request has no source address, and counts as secure.
    let action = "dynamodb:PutItem";
    policy.denies(&Request { caller: &caller, action, resource: &resource, now_ms, is_secure: true, source: None })
}

/// The text of the non-empty object `record` with the payloads as further members, and the names of those payloads
/// that are `null` because they do not fit. JSON is copied and not parsed, because parsing would round its numbers.
/// Any other payload becomes a string.
fn with_payloads<'n>(record: &Json, payloads: &[(&'n str, &[u8])], bytes_max: usize) -> (String, Vec<&'n str>) {
    /// Room for a later payload's name with `null`, and for the closing brace.
    const RESERVED_BYTES: usize = 32;
    let (mut text, mut omitted) = (record.to_string(), Vec::new());
    text.pop();
    for &(name, payload) in payloads {
        text.push_str(&format!(",\"{name}\":"));
        let value = match std::str::from_utf8(payload) {
            Ok(json) if serde_json::from_str::<IgnoredAny>(json).is_ok() => json.to_owned(),
            _ => Json::String(String::from_utf8_lossy(payload).into_owned()).to_string(),
        };
        if text.len() + value.len() + RESERVED_BYTES <= bytes_max {
            text.push_str(&value);
        } else {
            text.push_str("null");
            omitted.push(name);
        }
    }
    text.push('}');
    (text, omitted)
}

/// Splits a payload into strings of at most `bytes_max` bytes (at least 4), or into binary values if it is not UTF-8.
fn split(payload: &Bytes, bytes_max: usize) -> Vec<Value> {
    let Ok(mut rest) = std::str::from_utf8(payload) else {
        return payload.chunks(bytes_max).map(|part| Value::Binary(payload.slice_ref(part))).collect();
    };
    let mut parts = Vec::new();
    while rest.len() > bytes_max {
        let end = (1..=bytes_max).rfind(|end| rest.is_char_boundary(*end)).unwrap_or(rest.len());
        let (part, after) = rest.split_at(end);
        parts.push(Value::String(part.to_owned()));
        rest = after;
    }
    parts.push(Value::String(rest.to_owned()));
    parts
}

/// The ARN of a version's dead-letter destination.
fn dead_letter(function: &Function, qualifier: Option<&str>) -> Option<String> {
    use stator_catalog::ResolvedQualifier;
    let version = match function.resolve_qualifier(qualifier.unwrap_or(LATEST))? {
        ResolvedQualifier::Latest(version) | ResolvedQualifier::Version(_, version) => version,
        ResolvedQualifier::Alias(alias) => function.version(alias.version)?,
    };
    version.configuration.dead_letter.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_copies_json_payloads_and_quotes_others() {
        let numbers = "[123456789012345678901234567890, 51.248178375505404]";
        let payloads = [("a", numbers.as_bytes()), ("b", "1, \"c\": 2".as_bytes())];
        let (text, omitted) = with_payloads(&json!({ "v": 1 }), &payloads, 1_000);
        assert_eq!(text, format!(r#"{{"v":1,"a":{numbers},"b":"1, \"c\": 2"}}"#));
        assert!(omitted.is_empty());
    }

    #[test]
    fn a_record_leaves_out_only_the_payload_that_does_not_fit() {
        let large = "1".repeat(100);
        let payloads = [("a", "2".as_bytes()), ("b", large.as_bytes())];
        let (text, omitted) = with_payloads(&json!({ "v": 1 }), &payloads, 100);
        assert_eq!((text.as_str(), omitted), (r#"{"v":1,"a":2,"b":null}"#, vec!["b"]));
    }

    #[test]
    fn splitting_keeps_characters_whole_and_invalid_utf8_unchanged() {
        let text = |part: &str| Value::String(part.to_owned());
        assert_eq!(split(&Bytes::from("abc€d"), 4), [text("abc"), text("€d")]);
        let binary = |part: &'static [u8]| Value::Binary(Bytes::from_static(part));
        assert_eq!(split(&Bytes::from_static(b"abc\xffd"), 4), [binary(b"abc\xff"), binary(b"d")]);
    }
}
