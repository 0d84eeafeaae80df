//! Errors of the client library.

use crate::Address;

/// A failure to parse an address or to reach the nodes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A node address could not be parsed.
    #[error("invalid node address {text:?}: {reason}")]
    Address {
        /// The text as it was given.
        text: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// No node address was given, or too many.
    #[error("{0}")]
    Arguments(String),
    /// None of the nodes responded. Start a node, or give another address.
    #[error("no node is reachable at {addresses}: {reason}")]
    NoNode {
        /// The addresses that were tried.
        addresses: String,
        /// The error of one of them.
        reason: String,
    },
    /// The connection broke or the request timed out. Another node may still respond.
    #[error("{address} is unreachable: {reason}")]
    Unreachable {
        /// The node that did not respond.
        address: Address,
        /// The error of the connection.
        reason: String,
    },
}

impl Error {
    pub(crate) fn unreachable(address: &Address, reason: impl ToString) -> Error {
        Error::Unreachable { address: address.clone(), reason: reason.to_string() }
    }
}
