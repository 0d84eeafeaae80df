//! The errors of SQS. Each has a type for the JSON protocol, and the code that it had in the query protocol.
//! Applications still compare the code, which SDKs read from the `x-amzn-query-error` header.

use crate::api::generated::{BatchResultErrorEntry, errors};
use stator_aws::{Error, ErrorResponse, model::Exception, query::QueryError, render};

/// The types whose code is their name behind `AWS.SimpleQueueService.`. Source: the model of botocore 1.29.
const PREFIXED: [Exception; 6] = [
    errors::BATCH_ENTRY_IDS_NOT_DISTINCT,
    errors::BATCH_REQUEST_TOO_LONG,
    errors::EMPTY_BATCH_REQUEST,
    errors::INVALID_BATCH_ENTRY_ID,
    errors::TOO_MANY_ENTRIES_IN_BATCH_REQUEST,
    errors::UNSUPPORTED_OPERATION,
];

/// An error response of SQS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SqsError {
    /// The HTTP status.
    pub status: u16,
    /// The type, without its namespace.
    pub name: &'static str,
    /// The message.
    pub message: String,
    /// The code in the query protocol, without a prefix.
    code: &'static str,
}

impl SqsError {
    /// Returns an exception of the API model.
    pub fn new(exception: Exception, message: impl Into<String>) -> SqsError {
        SqsError { status: exception.status, name: exception.name, code: exception.name, message: message.into() }
    }

    /// Returns `InvalidParameterValue`.
    pub fn invalid(message: impl Into<String>) -> SqsError {
        let (name, code) = ("InvalidParameterValueException", "InvalidParameterValue");
        SqsError { status: 400, name, code, message: message.into() }
    }

    /// Returns `MissingParameter`.
    pub fn missing(parameter: &str) -> SqsError {
        let message = format!("The request must contain the parameter {parameter}.");
        SqsError { status: 400, name: "MissingRequiredParameterException", code: "MissingParameter", message }
    }

    /// Returns `QueueDoesNotExist`.
    pub fn no_such_queue() -> SqsError {
        SqsError::new(errors::QUEUE_DOES_NOT_EXIST, "The specified queue does not exist.")
    }

    /// Returns the error for a request in the query protocol.
    pub fn query_protocol() -> SqsError {
        let message =
            "Stator serves SQS only in the JSON protocol. Update the AWS SDK to a version from 2024 or later.";
        SqsError::new(errors::UNSUPPORTED_OPERATION, message)
    }

    /// Returns the code in the query protocol.
    pub fn code(&self) -> String {
        match self.code {
            "QueueDoesNotExist" => "AWS.SimpleQueueService.NonExistentQueue".to_owned(),
            "QueueNameExists" => "QueueAlreadyExists".to_owned(),
            code if PREFIXED.iter().any(|prefixed| prefixed.name == code) => format!("AWS.SimpleQueueService.{code}"),
            code => code.to_owned(),
        }
    }

    /// Returns the value of the `x-amzn-query-error` header.
    pub fn header(&self) -> String {
        format!("{};{}", self.code(), if self.status < 500 { "Sender" } else { "Receiver" })
    }

    /// Returns the response body in the JSON protocol.
    pub fn json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut object = render::Object::begin(&mut out);
        render::string(&format!("com.amazonaws.sqs#{}", self.name), object.member("__type"));
        render::string(&self.message, object.member("message"));
        object.end();
        out
    }

    /// Returns the response body in the query protocol.
    pub fn xml(&self) -> Vec<u8> {
        let error = QueryError(ErrorResponse::new(self.status, self.code, self.message.as_str()));
        error.xml("http://queue.amazonaws.com/doc/2012-11-05/", "")
    }

    /// Returns the error as the result of one entry of a batch.
    pub fn into_entry(self, id: String) -> BatchResultErrorEntry {
        BatchResultErrorEntry { code: self.code(), id, sender_fault: self.status < 500, message: Some(self.message) }
    }
}

impl From<Error> for SqsError {
    fn from(error: Error) -> SqsError {
        if let Error::Validation(message) = error {
            return SqsError::invalid(message);
        }
        let (name, description) = (ErrorResponse::from(error.clone()).short_name(), error.to_string());
        let QueryError(query) = error.into();
        SqsError { status: query.status, name, code: query.type_name, message: query.message.unwrap_or(description) }
    }
}

pub(crate) fn invalid_value(name: &str, reason: impl std::fmt::Display) -> SqsError {
    SqsError::new(errors::INVALID_ATTRIBUTE_VALUE, format!("Invalid value for the parameter {name}. Reason: {reason}."))
}
