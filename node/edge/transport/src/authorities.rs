//! Whose certificates are believed: those of a cluster's authority, and of a second one while the cluster replaces the first.
//!
//! Guarantee: once an authority is forgotten, nothing that it has signed lets anybody in, and connections that it has proven end.

use crate::{
    error::TransportError,
    secret::Fingerprint,
    security::{callers_of, certificates, verification_time},
};
use parking_lot::RwLock;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::CertificateDer;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The authorities of one cluster.
pub(crate) struct Authorities {
    believed: RwLock<Vec<Believed>>,
    end: CancellationToken,
}

struct Believed {
    certificate: CertificateDer<'static>,
    callers: Arc<dyn ClientCertVerifier>,
    forgotten: CancellationToken,
}

impl Authorities {
    /// `pem`: their certificates. All are forgotten when `end` is cancelled.
    pub fn new(pem: &str, end: CancellationToken) -> Result<Authorities, TransportError> {
        let authorities = Authorities { believed: RwLock::default(), end };
        authorities.replace(pem)?;
        Ok(authorities)
    }

    /// Believes these from now on, and forgets all others. `false`: they were the same before.
    pub fn replace(&self, pem: &str) -> Result<bool, TransportError> {
        let mut believed = self.believed.write();
        let mut next = Vec::new();
        for certificate in certificates(pem)? {
            let forgotten = match believed.iter().find(|known| known.certificate == certificate) {
                Some(known) => known.forgotten.clone(),
                None => self.end.child_token(),
            };
            next.push(Believed { callers: callers_of(&certificate)?, certificate, forgotten });
        }
        let is_in = |all: &[Believed], one: &Believed| all.iter().any(|other| other.certificate == one.certificate);
        let has_new = next.iter().any(|one| !is_in(&believed, one));
        let left_out: Vec<&Believed> = believed.iter().filter(|one| !is_in(&next, one)).collect();
        left_out.iter().for_each(|one| one.forgotten.cancel());
        let is_changed = has_new || !left_out.is_empty();
        *believed = next;
        Ok(is_changed)
    }

    /// `None`: none of them has signed that certificate of a caller. The token is cancelled when the one that did is forgotten.
    pub fn believe(&self, certificate: &CertificateDer<'_>) -> Option<CancellationToken> {
        let (now, believed) = (verification_time(), self.believed.read());
        let mut signers =
            believed.iter().filter(|known| known.callers.verify_client_cert(certificate, &[], now).is_ok());
        signers.next().map(|known| known.forgotten.clone())
    }

    pub fn fingerprints(&self) -> Vec<Fingerprint> {
        self.believed.read().iter().map(|known| Fingerprint::of(&known.certificate)).collect()
    }
}
