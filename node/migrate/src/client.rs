//! The interface to a DynamoDB endpoint, which tests replace with a fake.

use bytes::Bytes;
use std::fmt;

/// The API that an operation belongs to. AWS serves the two on different hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Api {
    DynamoDb,
    Streams,
}

pub trait Client {
    /// Sends one request, without retries and within a deadline. Both bodies are JSON.
    fn call(&self, api: Api, operation: &str, body: Bytes) -> impl Future<Output = Result<Bytes, CallError>>;
}

/// A failed request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CallError {
    /// The exception's name, such as `ValidationException`. Empty if the endpoint returned none.
    pub code: String,
    pub message: String,
    /// Whether the network or the server failed, so that another attempt may succeed.
    pub is_transient: bool,
}

impl CallError {
    pub(crate) fn without_code(message: String, is_transient: bool) -> CallError {
        CallError { code: String::new(), message, is_transient }
    }

    pub(crate) fn is_throttling(&self) -> bool {
        let prefixes = ["Throttling", "ProvisionedThroughputExceeded", "RequestLimitExceeded", "LimitExceeded"];
        prefixes.iter().any(|prefix| self.code.starts_with(prefix)) && self.exceeded_quota().is_none()
    }

    /// If the request exceeds a quota of the account, returns the flag that raises that quota in Stator. Such an error
    /// has the same code as too many concurrent table operations, which are worth a retry.
    pub(crate) fn exceeded_quota(&self) -> Option<&'static str> {
        let quotas = [("maximum for the account", "--table-capacity-max"), ("tables per subscriber", "--tables-max")];
        let quota = quotas.into_iter().find(|(text, _)| self.message.contains(text));
        quota.filter(|_| self.code.starts_with("LimitExceeded")).map(|(_, flag)| flag)
    }

    /// Returns whether the request may have been executed, or may still be.
    pub(crate) fn has_unknown_outcome(&self) -> bool {
        self.is_transient && !self.is_throttling()
    }

    pub(crate) fn is_retryable(&self) -> bool {
        self.is_transient || self.is_throttling() || self.code == "TransactionConflictException"
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code.as_str() {
            "" => formatter.write_str(&self.message),
            code => write!(formatter, "{} ({code})", self.message),
        }
    }
}
