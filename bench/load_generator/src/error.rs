//! Errors of the load generator.

use stator_client::Address;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] stator_client::Error),
    /// The command-line arguments are invalid, or the benchmark failed for the reason given.
    #[error("{0}")]
    Arguments(String),
    /// The node rejected the request. Retrying will not help.
    #[error("{request} was rejected by {address} with status {status}: {body}")]
    Refused { address: Address, request: &'static str, status: u16, body: String },
    /// A local operation failed, such as reading a file or starting a thread.
    #[error("{action}: {source}")]
    Io { action: String, source: io::Error },
}

impl Error {
    pub(crate) fn unreachable(address: &Address, reason: impl ToString) -> Error {
        stator_client::Error::Unreachable { address: address.clone(), reason: reason.to_string() }.into()
    }

    /// Returns a closure for `map_err` that wraps an I/O error. `action` is a verb phrase, such as "read FILE".
    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let action = action.into();
        move |source| Error::Io { action, source }
    }
}
