//! The errors of Kinesis.

use crate::{api::generated::errors, state::StreamRefusal};
use stator_aws::{Error, ErrorResponse, model::Exception};
use std::fmt::Display;

/// The operations of the model that are refused, by the feature that they belong to.
const UNSUPPORTED: [(&str, &str); 8] = [
    ("Encryption", "encryption with KMS keys"),
    ("EnhancedMonitoring", "enhanced monitoring"),
    ("MaxRecordSize", "records of more than 1 MiB"),
    ("RecordDistributionStrategy", "the AUTO distribution of records"),
    ("WarmThroughput", "warm throughput"),
    ("AccountSettings", "billing commitments"),
    ("Queue", "queues on streams"),
    ("Channel", "channels"),
];

/// An error response of Kinesis.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KinesisError(pub Box<ErrorResponse>);

impl KinesisError {
    /// Returns an exception of the API model.
    pub fn new(exception: Exception, message: impl Into<String>) -> KinesisError {
        KinesisError(Box::new(exception.response(message)))
    }

    /// Returns an exception whose message is the text of an error, with a capital letter and a period.
    pub fn of(exception: Exception, error: &dyn Display) -> KinesisError {
        let mut text = format!("{error}.");
        text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
        KinesisError::new(exception, text)
    }

    /// Returns `InvalidArgumentException`.
    pub fn invalid(message: impl Into<String>) -> KinesisError {
        KinesisError::new(errors::INVALID_ARGUMENT, message)
    }

    /// Returns `ResourceNotFoundException` for the ARN of a stream or consumer.
    pub fn not_found(arn: &str) -> KinesisError {
        let kind = if arn.contains("/consumer/") { "Consumer" } else { "Stream" };
        KinesisError::new(errors::RESOURCE_NOT_FOUND, format!("{kind} {arn} not found."))
    }

    /// Returns `ResourceNotFoundException` for a shard.
    pub fn no_such_shard(shard_id: &str, stream: &str) -> KinesisError {
        KinesisError::new(errors::RESOURCE_NOT_FOUND, format!("Shard {shard_id} in stream {stream} does not exist."))
    }

    /// Returns the error for an operation that is not served. It names the feature if there is one.
    pub fn unknown_operation(name: &str) -> KinesisError {
        let Some((_, feature)) = UNSUPPORTED.iter().find(|(part, _)| name.len() <= 64 && name.contains(part)) else {
            return Error::UnknownOperation.into();
        };
        KinesisError::invalid(format!("Stator does not support {name}, because it does not support {feature}."))
    }
}

impl From<Error> for KinesisError {
    fn from(error: Error) -> KinesisError {
        match error {
            Error::Internal(message) => KinesisError::new(errors::INTERNAL_FAILURE, message),
            other => KinesisError(Box::new(other.into())),
        }
    }
}

impl From<StreamRefusal> for KinesisError {
    fn from(refusal: StreamRefusal) -> KinesisError {
        use StreamRefusal::*;
        let exception = match refusal {
            Exists | NotActive | HasConsumers | ConsumerExists => errors::RESOURCE_IN_USE,
            NoSuchStream | NoSuchShard(_) | NoSuchConsumer => errors::RESOURCE_NOT_FOUND,
            TooManyConsumers | TooManyStreams | TooManyOpenShards | TooManyShards | TooLarge => errors::LIMIT_EXCEEDED,
            OnDemand => errors::VALIDATION,
            _ => errors::INVALID_ARGUMENT,
        };
        KinesisError::of(exception, &refusal)
    }
}
