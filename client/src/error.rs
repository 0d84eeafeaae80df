//! Errors of the client library.

use crate::Address;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A node address could not be parsed.
    #[error("invalid node address {text:?}: {reason}")]
    Address { text: String, reason: &'static str },
    /// The command-line arguments are invalid, or the benchmark failed for the reason given.
    #[error("{0}")]
    Arguments(String),
    /// None of the nodes responded. Start a node, or give another address.
    #[error("no node is reachable at {addresses}: {reason}")]
    NoNode { addresses: String, reason: String },
    /// The connection broke or the request timed out. Another node may still respond.
    #[error("{address} is unreachable: {reason}")]
    Unreachable { address: Address, reason: String },
    /// The node rejected the request. Retrying will not help.
    #[error("{request} was rejected by {address} with status {status}: {body}")]
    Refused { address: Address, request: &'static str, status: u16, body: String },
    /// A local operation failed, such as reading a file or starting a thread.
    #[error("{action}: {source}")]
    Io { action: String, source: io::Error },
}

impl Error {
    pub(crate) fn unreachable(address: &Address, reason: impl ToString) -> Error {
        Error::Unreachable { address: address.clone(), reason: reason.to_string() }
    }

    /// Returns a closure for `map_err` that wraps an I/O error. `action` is a verb phrase, such as "read FILE".
    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let action = action.into();
        move |source| Error::Io { action, source }
    }
}
