//! Errors that prevent the gateway from starting, or from answering.

use std::path::PathBuf;

/// A configuration error that an operator must fix before the gateway can start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error(
        "cannot read the TLS certificate {path}: {reason}. --tls-cert must be a PEM file with the server certificate \
         and any intermediate CA certificates"
    )]
    Certificate { path: PathBuf, reason: String },
    #[error(
        "cannot read the TLS key {path}: {reason}. --tls-key must be a PEM file with the certificate's unencrypted \
         private key"
    )]
    Key { path: PathBuf, reason: String },
    #[error(
        "the TLS certificate {certificate} and the key {key} cannot be used: {reason}. Check that the key matches the \
         certificate"
    )]
    Pair { certificate: PathBuf, key: PathBuf, reason: String },
}

/// An error that closes the connection without sending a response.
#[derive(Debug, thiserror::Error)]
#[error("closing the connection: the request is incomplete, earlier responses are unread, or a fault rule applies")]
pub(crate) struct CloseConnection;
