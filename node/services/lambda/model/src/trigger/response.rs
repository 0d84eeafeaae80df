//! Interprets a function's response to a batch of stream records (Lambda Developer Guide, "Configuring partial batch
//! response" and "Tumbling windows").

use crate::trigger::{Shard, event::EVENT_BYTES_MAX};
use bytes::Bytes;
use serde_json::Value;
use stator_aws::raw_json;
use stator_changelog::SequenceNumber;

/// The result of invoking a trigger's function.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CallResult {
    /// The function returned this response payload.
    Returned(Bytes),
    /// The function returned an error, timed out or crashed.
    Failed,
    /// The function was not invoked, because the records come from a recursive loop of functions.
    Recursive,
    /// The call was throttled or could not be made. It does not count against `MaximumRetryAttempts` (Lambda Developer
    /// Guide, "Retain discarded records").
    NotCalled,
}

/// The settings that determine how a function's response is interpreted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResponseOptions {
    /// Whether the response may list failed records (`ReportBatchItemFailures`).
    pub reports_failures: bool,
    /// Whether the response must contain a tumbling window's state.
    pub state: StateMode,
}

/// Whether a function's response must contain the state of a tumbling window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StateMode {
    /// The mapping has no tumbling windows, so no state is expected.
    None,
    /// A response without a state counts as a failed call.
    Required,
}

/// The outcome of a batch, according to the function's response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BatchOutcome {
    /// The first `up_to` records of the batch succeeded. `state` is the new state of the tumbling window, if there is
    /// one.
    Done {
        /// The number of leading records that succeeded.
        up_to: usize,
        /// The tumbling window's state in JSON, for the next invocation.
        state: Option<Bytes>,
    },
    /// The whole batch failed, because the response is invalid.
    Failed,
}

/// Interprets a function's response to the batch with these sequence numbers.
pub fn parse_response(
    response: &[u8],
    shard: &Shard,
    records: &[SequenceNumber],
    options: ResponseOptions,
) -> BatchOutcome {
    // Parse the response only if necessary, because it may be as large as 6 MB.
    let needs_parsing = options.reports_failures || options.state == StateMode::Required;
    if !needs_parsing || response.iter().all(u8::is_ascii_whitespace) && options.state == StateMode::None {
        return BatchOutcome::Done { up_to: records.len(), state: None };
    }
    let Ok(parsed) = serde_json::from_slice::<Value>(response) else { return BatchOutcome::Failed };
    let state = match options.state {
        StateMode::None => None,
        StateMode::Required => match window_state(response) {
            Some(state) => Some(state),
            None => return BatchOutcome::Failed,
        },
    };
    let failures = parsed.get("batchItemFailures").filter(|_| options.reports_failures);
    match first_failure(failures, shard, records) {
        Some(up_to) => BatchOutcome::Done { up_to, state },
        None => BatchOutcome::Failed,
    }
}

/// Returns the response's `state` byte for byte, because parsing would round its numbers. Returns `None` if the state
/// is missing, is not an object, or does not fit in the next event.
fn window_state(response: &[u8]) -> Option<Bytes> {
    let state = raw_json::Object::from_bytes(response).ok()?.optional("state")?;
    (state.starts_with('{') && state.len() <= EVENT_BYTES_MAX).then(|| Bytes::copy_from_slice(state.as_bytes()))
}

/// Returns the index of the first failed record, or the number of records if none failed. Returns `None` if `failures`
/// is malformed or names a record that is not in the batch.
fn first_failure(failures: Option<&Value>, shard: &Shard, records: &[SequenceNumber]) -> Option<usize> {
    let failures = match failures {
        None | Some(Value::Null) => return Some(records.len()),
        Some(failures) => failures.as_array()?,
    };
    let mut first = records.len();
    for failure in failures {
        let sequence = shard.parse_sequence(failure.get("itemIdentifier")?.as_str()?)?;
        // Binary search works because a batch is sorted by sequence number.
        first = first.min(records.binary_search(&sequence).ok()?);
    }
    Some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORTED: ResponseOptions = ResponseOptions { reports_failures: true, state: StateMode::None };

    fn outcome(response: &str, options: ResponseOptions) -> BatchOutcome {
        let shard = Shard::Table { id: stator_changelog::ShardId { created_ms: 1, tail: 1 }, source_arn: "".into() };
        parse_response(response.as_bytes(), &shard, &[3, 5, 9].map(SequenceNumber), options)
    }

    fn done(up_to: usize) -> BatchOutcome {
        BatchOutcome::Done { up_to, state: None }
    }

    fn failures(identifiers: &[&str]) -> String {
        let failures: Vec<String> = identifiers.iter().map(|id| format!(r#"{{"itemIdentifier": {id}}}"#)).collect();
        format!(r#"{{"batchItemFailures": [{}]}}"#, failures.join(","))
    }

    fn quoted(sequence: u64) -> String {
        format!("\"{}\"", SequenceNumber(sequence))
    }

    #[test]
    fn batch_item_failures_response_fails_the_batch_from_the_earliest_listed_record() {
        for complete in ["", "null", "{}", r#"{"batchItemFailures": []}"#, r#"{"batchItemFailures": null}"#, r#""ok""#]
        {
            assert_eq!(outcome(complete, REPORTED), done(3), "{complete}");
        }
        assert_eq!(
            outcome(&failures(&[&quoted(9), &quoted(5)]), REPORTED),
            done(1),
            "the lowest failed sequence number counts"
        );
        assert_eq!(outcome(&failures(&[&quoted(3)]), REPORTED), done(0));
        for failed in [
            failures(&["\"\""]),
            failures(&["null"]),
            failures(&[&quoted(4)]),
            failures(&[&quoted(9), "\"x\""]),
            r#"{"batchItemFailures": [{"itemId": "x"}]}"#.to_owned(),
            r#"{"batchItemFailures": [null]}"#.to_owned(),
            r#"{"batchItemFailures": "x"}"#.to_owned(),
            "{".to_owned(),
        ] {
            assert_eq!(outcome(&failed, REPORTED), BatchOutcome::Failed, "{failed}");
        }
        let without_reports = ResponseOptions { reports_failures: false, ..REPORTED };
        assert_eq!(
            outcome(&failures(&["null"]), without_reports),
            done(3),
            "failures are ignored without ReportBatchItemFailures"
        );
    }

    #[test]
    fn tumbling_window_state_from_a_function_is_kept_unchanged_unless_it_is_too_large() {
        let windowed = ResponseOptions { reports_failures: false, state: StateMode::Required };
        let state = r#"{"sum": 51.248178375505404, "id": 123456789012345678901234567890}"#;
        let kept = BatchOutcome::Done { up_to: 3, state: Some(state.into()) };
        assert_eq!(outcome(&format!(r#"{{"state": {state}}}"#), windowed), kept);
        let too_large = format!(r#"{{"state": {{"x": "{}"}}}}"#, "x".repeat(EVENT_BYTES_MAX));
        assert_eq!(outcome(&too_large, windowed), BatchOutcome::Failed);
    }

    #[test]
    fn function_call_for_a_tumbling_window_fails_if_the_response_has_no_state_object() {
        let windowed = ResponseOptions { reports_failures: true, state: StateMode::Required };
        let state = Some(Bytes::from_static(br#"{"n": 1}"#));
        assert_eq!(outcome(r#"{"state": {"n": 1}}"#, windowed), BatchOutcome::Done { up_to: 3, state: state.clone() });
        let partly = format!(r#"{{"state": {{"n": 1}}, "batchItemFailures": [{{"itemIdentifier": {}}}]}}"#, quoted(5));
        assert_eq!(outcome(&partly, windowed), BatchOutcome::Done { up_to: 1, state });
        for failed in ["", "{}", r#"{"state": null}"#, r#"{"state": 1}"#, "null"] {
            assert_eq!(outcome(failed, windowed), BatchOutcome::Failed, "{failed}");
        }
    }
}
