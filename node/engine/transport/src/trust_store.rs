//! The trusted certificate authorities (CAs) of a cluster: normally one, and two during a CA rotation.
//!
//! Once a CA is removed, certificates that it signed are rejected, and connections authenticated with them are closed.

use crate::{
    error::TransportError,
    secret::Fingerprint,
    security::{certificates, client_verifier, verification_time},
};
use parking_lot::RwLock;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::CertificateDer;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The trusted certificate authorities of one cluster.
pub(crate) struct TrustStore {
    trusted: RwLock<Vec<TrustedCa>>,
    end: CancellationToken,
}

struct TrustedCa {
    certificate: CertificateDer<'static>,
    verifier: Arc<dyn ClientCertVerifier>,
    revoked: CancellationToken,
}

impl TrustStore {
    /// Creates a trust store from the CA certificates in `pem`. Cancelling `end` revokes the trust in all of them.
    pub fn new(pem: &str, end: CancellationToken) -> Result<TrustStore, TransportError> {
        let authorities = TrustStore { trusted: RwLock::default(), end };
        authorities.replace(pem)?;
        Ok(authorities)
    }

    /// Replaces the trusted CAs with those in `pem`. Returns whether the set has changed.
    pub fn replace(&self, pem: &str) -> Result<bool, TransportError> {
        let mut trusted = self.trusted.write();
        let mut next = Vec::new();
        for certificate in certificates(pem)? {
            let revoked = match trusted.iter().find(|known| known.certificate == certificate) {
                Some(known) => known.revoked.clone(),
                None => self.end.child_token(),
            };
            next.push(TrustedCa { verifier: client_verifier(&certificate)?, certificate, revoked });
        }
        let is_in = |all: &[TrustedCa], one: &TrustedCa| all.iter().any(|other| other.certificate == one.certificate);
        let has_new = next.iter().any(|one| !is_in(&trusted, one));
        let removed: Vec<&TrustedCa> = trusted.iter().filter(|one| !is_in(&next, one)).collect();
        removed.iter().for_each(|one| one.revoked.cancel());
        let is_changed = has_new || !removed.is_empty();
        *trusted = next;
        Ok(is_changed)
    }

    /// Verifies a client certificate. Returns a `CancellationToken` that is cancelled when the signing CA stops being
    /// trusted, or `None` if no trusted CA signed the certificate.
    pub fn verify(&self, certificate: &CertificateDer<'_>) -> Option<CancellationToken> {
        let (now, trusted) = (verification_time(), self.trusted.read());
        let mut signers =
            trusted.iter().filter(|known| known.verifier.verify_client_cert(certificate, &[], now).is_ok());
        signers.next().map(|known| known.revoked.clone())
    }

    pub fn fingerprints(&self) -> Vec<Fingerprint> {
        self.trusted.read().iter().map(|known| Fingerprint::of(&known.certificate)).collect()
    }
}
