//! Errors from setting up the transport and from joining a cluster. Calls between nodes return `NetworkError` instead.

/// An error from setting up the transport, joining a cluster or linking a region. The variants differ in how the caller
/// can react.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The cluster id cannot be used in a certificate.
    #[error(
        "invalid cluster id {0:?}: use 1 to 40 lowercase letters, digits and hyphens, with no hyphen at the start or \
         end"
    )]
    ClusterId(String),
    /// A certificate or key is malformed, or does not match the other credentials.
    #[error("{0}")]
    Credentials(String),
    /// The text is not a well-formed join secret or region secret.
    #[error(
        "malformed secret: {0}. Expected TOKEN.FINGERPRINT, as printed by `stator join-secret` or `stator regions \
         secret`"
    )]
    SecretMalformed(String),
    /// The contacted node does not belong to the cluster that issued the secret, or the secret's token is invalid.
    #[error("cannot join through {address}: {reason}")]
    SecretWrong { address: String, reason: String },
    /// The cluster refused to add this node.
    #[error("cannot join through {address}: {reason}")]
    JoinRefused { address: String, reason: String },
    /// No node at the address can serve the join request now. A retry may succeed.
    #[error("cannot join through {address}: {reason}")]
    JoinUnreachable { address: String, reason: String },
    /// Linking with the cluster at the address failed.
    #[error("cannot link with {address}: {reason}")]
    LinkFailed { address: String, reason: String },
}
