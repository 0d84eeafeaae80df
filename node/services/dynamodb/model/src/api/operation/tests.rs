//! Tests request parsing and response rendering. Every DynamoDB error message appears in these tests at least once.

mod bodies;
mod condition_keys;
mod global_indexes;
mod index_keys;
mod legacy;
mod names;
mod order;
mod pages_and_batches;
mod refusals;
mod search_vectors;
mod statements;
mod transactions;
mod walk;
mod wording;

use super::Paging;
use crate::api::{ApiError, fuzz::parse_any};
use stator_aws::ErrorResponse;
use stator_catalog::TableDescription;
use stator_commands::Command;

fn run(operation: &str, body: &str) -> Result<Vec<Command>, ApiError> {
    parse_any(&format!("DynamoDB_20120810.{operation}"), body.as_bytes())
}

/// Renders the response body of a Query or Scan.
fn body(paging: &Paging, table: &TableDescription) -> Vec<u8> {
    let (mut written, mut out) = (Vec::new(), Vec::new());
    paging.render(table, &mut written, &mut out);
    [written.concat(), out].concat()
}

/// Formats an error as `Type: message`.
fn format_error(error: ApiError) -> String {
    let wire = ErrorResponse::from(error);
    match wire.message {
        Some(message) => format!("{}: {message}", wire.type_name.rsplit('#').next().unwrap_or_default()),
        None => wire.type_name.to_owned(),
    }
}

/// Asserts that the request is rejected with the error `expected`, given as `Type: message`.
#[track_caller]
fn assert_rejected(operation: &str, body: &str, expected: &str) {
    match run(operation, body) {
        Ok(commands) => panic!("{operation} {body}\nwas unexpectedly accepted: {commands:?}"),
        Err(error) => assert_eq!(format_error(error), expected, "{operation} {body}"),
    }
}

/// Asserts that the request is rejected with a ValidationException that has the message `text`.
#[track_caller]
fn assert_invalid(operation: &str, body: &str, text: &str) {
    assert_rejected(operation, body, &format!("ValidationException: {text}"));
}

/// Asserts a ValidationException that is raised before the table is looked up. Adds the prefix that single-item writes
/// put before such messages.
#[track_caller]
fn assert_invalid_request(operation: &str, body: &str, text: &str) {
    let detected = match operation {
        "PutItem" | "UpdateItem" | "DeleteItem" => "1 validation error detected: ",
        _ => "",
    };
    assert_invalid(operation, body, &format!("{detected}{text}"));
}

#[track_caller]
fn accepted(operation: &str, body: &str) -> Vec<Command> {
    match run(operation, body) {
        Ok(commands) => commands,
        Err(error) => panic!("{operation} {body}\nwas unexpectedly rejected: {}", format_error(error)),
    }
}
