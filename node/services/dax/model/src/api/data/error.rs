//! Encodes errors for DynamoDB Accelerator (DAX) clients. The numeric error codes determine how often a client retries.

use crate::api::data::{ListIds, Reply};
use stator_aws::ErrorResponse;
use stator_catalog::KeySchema;
use stator_commands::transactions::CancellationReason;
use stator_dynamodb_model::api::{
    ApiError,
    error_table::{reason_code, reason_message},
};

/// Details of a failed DAX request that are needed to encode its error reply.
#[derive(Clone, Copy, Debug)]
pub struct DaxErrorContext<'r> {
    /// Whether the request is a write, which may have taken effect.
    pub is_write: bool,
    /// Whether the client is AWS's Python DAX client, which sends most failed requests three times.
    pub is_python: bool,
    /// The request id to include in the error reply.
    pub request_id: &'r str,
    /// The key schemas of a transaction's items, in order.
    pub schemas: &'r [&'r KeySchema],
}

/// The DAX error codes and the HTTP status of an error.
struct ErrorCodes {
    codes: &'static [u64],
    status: u16,
}

impl DaxErrorContext<'_> {
    fn error_codes(&self, wire: &ErrorResponse) -> ErrorCodes {
        let codes: &[u64] = match wire.short_name() {
            // Send the Python DAX client an error code list that starts with 3, so that it does not retry. Other
            // clients get 4, because the JavaScript client does retry on 3.
            "ConditionalCheckFailedException" if self.is_python => &[3, 37, 38, 39, 43],
            "ConditionalCheckFailedException" => &[4, 37, 38, 39, 43],
            "ProvisionedThroughputExceededException" => &[4, 37, 38, 39, 40],
            "ResourceNotFoundException" => &[4, 37, 38, 39, 41],
            "AccessDeniedException" => &[4, 37, 38, 42],
            "UnknownOperationException" => &[4, 37, 38, 44],
            "ResourceInUseException" => &[4, 37, 38, 39, 45],
            "ItemCollectionSizeLimitExceededException" => &[4, 37, 38, 39, 48],
            "LimitExceededException" => &[4, 37, 38, 39, 49],
            "ThrottlingException" => &[4, 37, 38, 39, 50],
            "TransactionConflictException" => &[4, 37, 38, 39, 57],
            "TransactionCanceledException" => &[4, 37, 38, 39, 58],
            "TransactionInProgressException" => &[4, 37, 38, 39, 59],
            "IdempotentParameterMismatchException" => &[4, 37, 38, 39, 60],
            "UnrecognizedClientException"
            | "ExpiredTokenException"
            | "InvalidSignatureException"
            | "IncompleteSignatureException"
            | "MissingAuthenticationTokenException" => &[4, 23, 31, 32],
            // The request had no effect, so use error codes that make every DAX client retry immediately.
            "ServiceUnavailableException" | "RequestTimeoutException" => &[1, 37, 38, 54],
            // The outcome of the write is unknown, so use error codes after which no DAX client retries.
            "InternalServerError" if self.is_write => return ErrorCodes { codes: &[3, 37, 38, 39, 47], status: 504 },
            "InternalServerError" => &[4, 37, 38, 39, 47],
            _ => &[4, 37, 38, 39, 46],
        };
        ErrorCodes { codes, status: wire.status }
    }

    /// Encodes the error reply. Also returns the error's name and HTTP status, for metrics and logs.
    pub fn reply<'l>(&self, error: ApiError, ids: &'l dyn ListIds) -> ((&'static str, u16), Reply<'l>) {
        let reasons = if let ApiError::TransactionCanceled(reasons) = &error { Some(reasons.clone()) } else { None };
        let wire = ErrorResponse::from(error);
        let (name, error_codes) = (wire.short_name(), self.error_codes(&wire));
        let mut reply = Reply::refusal(ids);
        reply.array(error_codes.codes.len());
        error_codes.codes.iter().for_each(|code| reply.unsigned(*code));
        reply.text(wire.message.as_deref().unwrap_or(name));
        reply.array(if reasons.is_some() { 4 } else { 3 });
        reply.text(self.request_id);
        reply.text(name);
        reply.unsigned(error_codes.status.into());
        if let Some(reasons) = &reasons {
            reply.array(reasons.len() * 3);
            for (position, reason) in reasons.iter().enumerate() {
                reply.text(reason_code(reason.as_ref()));
                match reason {
                    Some(reason) => reply.text(reason_message(reason)),
                    None => reply.null(),
                }
                reply.item_of_reason(reason.as_ref(), self.schemas.get(position).copied());
            }
        }
        ((name, error_codes.status), reply)
    }
}

impl Reply<'_> {
    /// Writes the old item of a cancellation reason. Writes null if there is none or it cannot be decoded, so that the
    /// error is still sent.
    fn item_of_reason(&mut self, reason: Option<&CancellationReason>, schema: Option<&KeySchema>) {
        let item = match reason {
            Some(CancellationReason::ConditionFailed { old_item }) => old_item.as_ref(),
            _ => None,
        };
        match item.zip(schema) {
            Some((item, schema)) if self.item(item, schema).is_ok() => {}
            _ => self.null(),
        }
    }
}
