//! How nodes prove themselves to each other.
//!
//! On every address, loopback included, which all users of a machine reach: TLS 1.3 both ways with certificates of the
//! cluster's authority. A client without a certificate is let in as a stranger, since it may want to join.

use crate::{error::TransportError, secret::Fingerprint};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature},
    server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    time_provider::TimeProvider,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject};
use std::{fmt, sync::Arc, time::Duration};

/// The time at which nodes verify each other's certificates: 1 January 2000. The certificates are valid from 1975 to
/// 4096, so the wall clock would lock out a machine that has lost its time and starts in 1970.
pub(crate) fn verification_time() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(946_684_800))
}

/// Gives rustls the [`verification_time`].
#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(verification_time())
    }
}

/// What a node proves itself with, in PEM.
#[derive(Clone)]
pub struct Credentials {
    /// The certificates of the authorities that the cluster's nodes believe: one, or two while the cluster replaces it.
    pub ca_pem: String,
    /// The node's own, signed by one of them.
    pub certificate_pem: String,
    pub key_pem: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

/// The same, ready for use as either side of a new connection.
pub(crate) struct Tls {
    pub client: Arc<ClientConfig>,
    /// For an address at which any node of the cluster may answer.
    pub any_node: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
}

/// `callers` says who may come with a certificate.
pub(crate) fn mutual(own: &Credentials, callers: Arc<dyn ClientCertVerifier>) -> Result<Tls, TransportError> {
    let (chain, key) = own.proof()?;
    let (roots, provider) = (roots(certificates(&own.ca_pem)?)?, provider());

    let client = ClientConfig::builder_with_details(provider.clone(), Arc::new(FixedTime))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(credentials)?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain.clone(), key.clone_key())
        .map_err(credentials)?;
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(credentials)?
        .with_client_cert_verifier(callers)
        .with_single_cert(chain, key)
        .map_err(credentials)?;
    // No session is resumed: TLS would not ask again who calls, and a region may have been unlinked since.
    server.send_tls13_tickets = 0;
    let any_node = client_of(certificates(&own.ca_pem)?.iter().map(|ca| Fingerprint::of(ca)).collect(), Some(own))?;
    Ok(Tls { client: Arc::new(with_http2(client)), any_node, server: Arc::new(server_with_http2(server)) })
}

impl Credentials {
    /// What the node shows. The authorities' certificates are sent along: who joins, or calls from another cluster, knows no more of them
    /// than fingerprints.
    fn proof(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TransportError> {
        let key = PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes())
            .map_err(|error| TransportError::Credentials(format!("the node's key: {error}")))?;
        let mut chain = certificates(&self.certificate_pem)?;
        chain.append(&mut certificates(&self.ca_pem)?);
        Ok((chain, key))
    }
}

fn roots(authorities: Vec<CertificateDer<'static>>) -> Result<Arc<RootCertStore>, TransportError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority).map_err(credentials)?;
    }
    Ok(Arc::new(roots))
}

/// Knows callers whose certificates that authority has signed, and lets in those that have none.
pub(crate) fn callers_of(authority: &CertificateDer<'static>) -> Result<Arc<dyn ClientCertVerifier>, TransportError> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots(vec![authority.clone()])?, provider());
    builder.allow_unauthenticated().build().map_err(|error| TransportError::Credentials(error.to_string()))
}

/// Ring's algorithms. None of them is meant for the time after quantum computers, hence the deprecation; those that are build for minutes.
#[allow(deprecated)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// For whoever calls another cluster, whose authorities are known by fingerprints. Without `own` credentials the caller is a stranger.
pub(crate) fn client_of(
    authorities: Vec<Fingerprint>,
    own: Option<&Credentials>,
) -> Result<Arc<ClientConfig>, TransportError> {
    let provider = provider();
    let verifier = Arc::new(ByFingerprint { authorities, provider: provider.clone() });
    let client = ClientConfig::builder_with_details(provider, Arc::new(FixedTime))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(credentials)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let client = match own.map(Credentials::proof).transpose()? {
        Some((chain, key)) => client.with_client_auth_cert(chain, key).map_err(credentials)?,
        None => client.with_no_client_auth(),
    };
    Ok(Arc::new(with_http2(client)))
}

/// Whether a certificate that the authority signed bears `name`.
pub(crate) fn bears_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let (Ok(parsed), Ok(name)) = (ParsedCertificate::try_from(certificate), ServerName::try_from(name)) else {
        return false;
    };
    rustls::client::verify_server_name(&parsed, &name).is_ok()
}

/// At least one.
pub(crate) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, TransportError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match all {
        Ok(all) if all.is_empty() => Err(TransportError::Credentials("a certificate is missing".to_owned())),
        Ok(all) => Ok(all),
        Err(error) => Err(TransportError::Credentials(format!("a certificate: {error}"))),
    }
}

fn with_http2(mut config: ClientConfig) -> ClientConfig {
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

fn server_with_http2(mut config: ServerConfig) -> ServerConfig {
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

fn credentials(error: rustls::Error) -> TransportError {
    TransportError::Credentials(error.to_string())
}

/// Trusts any node whose certificate was signed by an authority with one of these fingerprints.
#[derive(Debug)]
struct ByFingerprint {
    authorities: Vec<Fingerprint>,
    provider: Arc<CryptoProvider>,
}

impl ByFingerprint {
    fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        &self.provider.signature_verification_algorithms
    }
}

impl ServerCertVerifier for ByFingerprint {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for shown in intermediates.iter().filter(|shown| self.authorities.contains(&Fingerprint::of(shown))) {
            roots.add(shown.clone().into_owned())?;
        }
        if roots.is_empty() {
            return Err(rustls::Error::General("the node belongs to another cluster".into()));
        }
        // Any node of the cluster will do, so its name does not matter.
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(end_entity)?,
            &roots,
            &[],
            now,
            self.algorithms().all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.3 only".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, self.algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms().supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        None
    }
}
