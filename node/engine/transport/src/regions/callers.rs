//! Verifies client certificates. Nodes of this cluster and nodes of linked regions are accepted.

use super::Region;
use crate::{
    error::TransportError,
    hello::Caller,
    security::{Credentials, pinned_client_config, provider},
    trust_store::TrustStore,
};
use parking_lot::RwLock;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, UnixTime};
use stator_environment::RegionAddress;
use stator_item::RegionId;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};
use tokio_util::sync::CancellationToken;

/// The client certificate verifier. TLS consults it in every handshake, so a newly linked region can connect without a
/// server restart.
pub(crate) struct CallerVerifier {
    own: TrustStore,
    regions: RwLock<BTreeMap<RegionId, Arc<Region>>>,
    /// This node's credentials. Lock `regions` before this field.
    credentials: RwLock<Credentials>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl CallerVerifier {
    pub fn new(credentials: Credentials) -> Result<CallerVerifier, TransportError> {
        let own = TrustStore::new(&credentials.ca_pem, CancellationToken::new())?;
        let (credentials, algorithms) = (RwLock::new(credentials), provider().signature_verification_algorithms);
        Ok(CallerVerifier { own, regions: RwLock::default(), credentials, algorithms })
    }

    /// Trusts the CAs in `credentials` from now on, and presents the new certificate to linked regions.
    pub fn renew(&self, credentials: Credentials) -> Result<(), TransportError> {
        let regions = self.regions.write();
        self.own.replace(&credentials.ca_pem)?;
        for region in regions.values() {
            region.renew(&credentials)?;
        }
        *self.credentials.write() = credentials;
        Ok(())
    }

    pub fn credentials(&self) -> Credentials {
        self.credentials.read().clone()
    }

    /// Returns a TLS configuration for calls to any node of this cluster, or of those `regions` that are linked.
    pub fn client_config(&self, regions: &BTreeSet<RegionId>) -> Result<Arc<ClientConfig>, TransportError> {
        let of_regions = regions.iter().filter_map(|id| self.region(*id)).flat_map(|it| it.authorities.fingerprints());
        pinned_client_config(of_regions.chain(self.own.fingerprints()).collect(), Some(&self.credentials()))
    }

    /// Identifies the caller by its certificate. Returns `None` if no trusted CA signed the certificate.
    pub fn identify(&self, certificate: &CertificateDer<'_>) -> Option<Caller> {
        if let Some(revoked) = self.own.verify(certificate) {
            return Some(Caller::ClusterNode(certificate.clone().into_owned(), revoked));
        }
        let regions = self.regions.read();
        regions
            .values()
            .find_map(|region| Some(Caller::Region(region.clone(), region.authorities.verify(certificate)?)))
    }

    /// Returns the linked region with this id.
    pub fn region(&self, id: RegionId) -> Option<Arc<Region>> {
        self.regions.read().get(&id).cloned()
    }

    /// Replaces the set of linked regions. Regions that remain keep their connections, unless their CAs change.
    pub fn link(&self, addresses: Vec<RegionAddress>) {
        let mut regions = self.regions.write();
        let credentials = self.credentials.read();
        let mut former = std::mem::take(&mut *regions);
        for RegionAddress { id, ca_pem, contacts } in addresses {
            let region = match former.get(&id) {
                Some(known) => known.replace_cas(&ca_pem, &credentials).map(|()| known.clone()),
                None => Region::new(id, &ca_pem, &credentials).map(Arc::new),
            };
            match region {
                Ok(region) => {
                    former.remove(&id);
                    region.set_contacts(contacts);
                    regions.insert(id, region);
                }
                Err(error) => tracing::error!(region = %id, "cannot parse the region's CA certificate: {error}"),
            }
        }
        for region in former.into_values() {
            region.unlinked.cancel();
        }
    }
}

impl fmt::Debug for CallerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CallerVerifier")
    }
}

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Returns no CA hints, because each client has only one certificate to present.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let known = self.identify(end_entity).map(|_| ClientCertVerified::assertion());
        known.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("only TLS 1.3 is supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
