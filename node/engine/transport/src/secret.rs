//! The secret that an operator gives to a joining node, or to a cluster that is to be linked. Its token authenticates
//! the caller to the cluster, and its CA fingerprint authenticates the cluster to the caller.

use crate::error::TransportError;
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};

/// The SHA-256 hash of a DER-encoded CA certificate. Displayed as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Computes the fingerprint of a DER-encoded certificate.
    pub(crate) fn of(certificate_der: &[u8]) -> Fingerprint {
        Fingerprint(Sha256::digest(certificate_der).into())
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A join secret or region secret, written as TOKEN.FINGERPRINT. Only [`JoinSecret::reveal`] exposes the token.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret {
    pub(crate) token: String,
    pub(crate) fingerprint: Fingerprint,
}

impl JoinSecret {
    /// Creates a secret. `token` is a token that the cluster's [`Admission`](crate::Admission) accepts from a node or
    /// from another cluster.
    pub fn new(token: String, fingerprint: Fingerprint) -> JoinSecret {
        JoinSecret { token, fingerprint }
    }

    /// Returns the secret as text, including its confidential authentication token.
    pub fn reveal(&self) -> String {
        format!("{}.{}", self.token, self.fingerprint)
    }
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinSecret(....{})", self.fingerprint)
    }
}

impl FromStr for JoinSecret {
    type Err = TransportError;

    fn from_str(text: &str) -> Result<JoinSecret, TransportError> {
        let malformed = |reason: &str| TransportError::SecretMalformed(reason.to_owned());
        let (token, fingerprint) = text
            .trim()
            .rsplit_once('.')
            .ok_or_else(|| malformed("the dot between token and fingerprint is missing"))?;
        if token.is_empty() {
            return Err(malformed("the token is missing"));
        }
        let mut bytes = [0; 32];
        hex::decode_to_slice(fingerprint, &mut bytes)
            .map_err(|_| malformed("the fingerprint is not 64 hexadecimal digits"))?;
        Ok(JoinSecret { token: token.to_owned(), fingerprint: Fingerprint(bytes) })
    }
}
