//! The extra JSON fields that DynamoDB adds to some error responses.

use super::{reason_code, reason_message};
use bytes::Bytes;
use stator_aws::{ErrorResponse, arn::Owner, render};
use stator_commands::{
    capacity::Throttled,
    transactions::{CancellationReason, CancellationReasons},
};

/// Adds the `Item` member of a failed condition, if the client requested it.
pub(super) fn with_item(mut response: ErrorResponse, item: Option<Bytes>) -> ErrorResponse {
    if let Some(item) = item {
        write_item(&item, &mut response.leading);
    }
    response
}

/// Writes the value of a cancelled transaction's `CancellationReasons`.
pub(super) fn write_reasons(reasons: &CancellationReasons, out: &mut Vec<u8>) {
    out.push(b'[');
    for (position, reason) in reasons.iter().enumerate() {
        out.extend_from_slice(if position > 0 { b",{\"Code\":" } else { b"{\"Code\":" });
        render::string(reason_code(reason.as_ref()), out);
        if let Some(
            CancellationReason::ConditionFailed { old_item: Some(item) }
            | CancellationReason::Duplicate { old_item: Some(item) },
        ) = reason
        {
            write_item(item, out);
        }
        if let Some(message) = reason.as_ref().map(reason_message) {
            out.extend_from_slice(b",\"Message\":");
            render::string(message, out);
        }
        out.push(b'}');
    }
    out.push(b']');
}

/// Adds the throttling reasons. The key is `throttlingReasons` for on-demand tables and `ThrottlingReasons` for
/// provisioned ones.
pub(super) fn add_throttling_reasons(response: &mut ErrorResponse, throttled: &Throttled, owner: &Owner) {
    let out = response.trailing_member(if throttled.is_on_demand { "throttlingReasons" } else { "ThrottlingReasons" });
    out.extend_from_slice(b"[{\"reason\":\"");
    out.extend_from_slice(throttled.reason().as_bytes());
    out.extend_from_slice(b"\",\"resource\":");
    let arn = match &throttled.index {
        Some(index) => owner.index_arn(&throttled.table, index),
        None => owner.table_arn(&throttled.table),
    };
    render::string(&arn, out);
    out.extend_from_slice(b"}]");
}

/// Writes an `Item` member. Omits it if the item cannot be decoded, so that the error is still sent.
fn write_item(item: &Bytes, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(b",\"Item\":");
    if render::item(item, out).is_err() {
        out.truncate(start);
    }
}
