//! The JSON wire format of an error response.

use super::{reason_code, reason_message};
use crate::{arn::Owner, render};
use bytes::Bytes;
use stator_partition::{
    Throttled,
    transactions::{CancellationReason, CancellationReasons},
};

/// Capitalization of the `message` key in an error response, which differs between exceptions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spelling {
    /// The key is `message`.
    Lower,
    /// The key is `Message`.
    Upper,
}

/// An error response, ready to be serialized.
#[derive(Clone, PartialEq, Debug)]
pub struct ErrorResponse {
    /// HTTP status code.
    pub status: u16,
    /// The exception's name with its namespace, sent as `__type`.
    pub type_name: &'static str,
    /// The error message. `None` omits the field from the response.
    pub message: Option<String>,
    /// Whether the message's key is `message` or `Message`.
    pub spelling: Spelling,
    /// The response's `Item` field for a failed condition, in the binary item encoding.
    pub item: Option<Bytes>,
    /// The response's `CancellationReasons` field for a cancelled transaction.
    pub reasons: Option<CancellationReasons>,
    /// Details for the response's `ThrottlingReasons` field, if the request was throttled.
    pub throttled: Option<Box<Throttled>>,
}

impl ErrorResponse {
    pub(crate) fn new(status: u16, type_name: &'static str, message: impl Into<String>) -> ErrorResponse {
        ErrorResponse {
            status,
            type_name,
            message: Some(message.into()),
            spelling: Spelling::Lower,
            item: None,
            reasons: None,
            throttled: None,
        }
    }

    /// Returns an error response for an exception specific to Application Auto Scaling.
    pub(super) fn scaling(type_name: &'static str, message: impl Into<String>) -> ErrorResponse {
        ErrorResponse { spelling: Spelling::Upper, ..ErrorResponse::new(400, type_name, message) }
    }

    /// Returns the exception's name without its namespace, for metrics.
    pub fn short_name(&self) -> &'static str {
        self.type_name.rsplit('#').next().unwrap_or(self.type_name)
    }

    /// Writes the response body. `owner` supplies the region and account of ARNs. If it is `None`, fields that contain
    /// ARNs are omitted.
    pub fn write_json(&self, owner: Option<&Owner>, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"__type\":\"");
        out.extend_from_slice(self.type_name.as_bytes());
        out.push(b'"');
        if let Some(reasons) = &self.reasons {
            out.extend_from_slice(b",\"CancellationReasons\":[");
            for (position, reason) in reasons.iter().enumerate() {
                out.extend_from_slice(if position > 0 { b",{\"Code\":\"" } else { b"{\"Code\":\"" });
                out.extend_from_slice(reason_code(reason.as_ref()).as_bytes());
                out.push(b'"');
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
        if let Some(item) = &self.item {
            write_item(item, out);
        }
        if let Some(message) = &self.message {
            let name: &[u8] = match self.spelling {
                Spelling::Lower => b",\"message\":",
                Spelling::Upper => b",\"Message\":",
            };
            out.extend_from_slice(name);
            render::string(message, out);
        }
        if let (Some(throttled), Some(owner)) = (&self.throttled, owner) {
            write_throttling(throttled, owner, out);
        }
        out.push(b'}');
    }
}

/// Writes the throttling reasons. The key is `throttlingReasons` for on-demand tables and `ThrottlingReasons` for
/// provisioned ones.
fn write_throttling(throttled: &Throttled, owner: &Owner, out: &mut Vec<u8>) {
    out.extend_from_slice(match throttled.is_on_demand {
        true => b",\"throttlingReasons\":[{\"reason\":\"",
        false => b",\"ThrottlingReasons\":[{\"reason\":\"",
    });
    out.extend_from_slice(throttled.reason().as_bytes());
    out.extend_from_slice(b"\",\"resource\":");
    let arn = match &throttled.index {
        Some(index) => owner.index_arn(&throttled.table, index),
        None => owner.table_arn(&throttled.table),
    };
    render::string(&arn, out);
    out.extend_from_slice(b"}]");
}

/// Writes the response's `Item` field. Omits the field if the item cannot be decoded, so that the error is still sent.
fn write_item(item: &Bytes, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(b",\"Item\":");
    if render::item(item, out).is_err() {
        out.truncate(start);
    }
}
