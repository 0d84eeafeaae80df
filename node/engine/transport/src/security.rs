//! Mutual TLS authentication between nodes.
//!
//! Nodes use mutual TLS 1.3 with certificates from the cluster's CA on every address. This includes loopback, because
//! all users of a machine can reach it. A client without a certificate is accepted as unauthenticated, because it may
//! want to join.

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

/// Returns the fixed time at which certificates are verified: 1 January 2000. The certificates are valid from 1975 to
/// 4096, so using the wall clock would lock out a machine whose clock was reset to 1970.
pub(crate) fn verification_time() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(946_684_800))
}

/// A rustls time provider that always returns [`verification_time`].
#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(verification_time())
    }
}

/// A node's PEM-encoded TLS credentials.
#[derive(Clone)]
pub struct Credentials {
    /// The certificates of the trusted CAs: normally one, and two during a CA rotation.
    pub ca_pem: String,
    /// The node's certificate, signed by one of the trusted CAs.
    pub certificate_pem: String,
    pub key_pem: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

/// The client and server TLS configurations for new connections.
pub(crate) struct Tls {
    pub client: Arc<ClientConfig>,
    /// A client configuration that accepts any node of the cluster, regardless of the name in its certificate.
    pub any_node: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
}

/// Builds the mutual TLS configurations from a node's credentials. `callers` verifies client certificates.
pub(crate) fn mutual_tls(own: &Credentials, callers: Arc<dyn ClientCertVerifier>) -> Result<Tls, TransportError> {
    let (chain, key) = own.chain_and_key()?;
    let (roots, provider) = (roots(certificates(&own.ca_pem)?)?, provider());

    let client = ClientConfig::builder_with_details(provider.clone(), Arc::new(FixedTime))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(credentials_error)?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain.clone(), key.clone_key())
        .map_err(credentials_error)?;
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(credentials_error)?
        .with_client_cert_verifier(callers)
        .with_single_cert(chain, key)
        .map_err(credentials_error)?;
    // Disable session resumption. A resumed session skips client verification, and the client's region may have been
    // unlinked since.
    server.send_tls13_tickets = 0;
    let any_node =
        pinned_client_config(certificates(&own.ca_pem)?.iter().map(|ca| Fingerprint::of(ca)).collect(), Some(own))?;
    Ok(Tls { client: Arc::new(with_http2(client)), any_node, server: Arc::new(server_with_http2(server)) })
}

impl Credentials {
    /// Returns the certificate chain and the private key that the node presents. The chain includes the CA
    /// certificates, because joining nodes and other clusters know only their fingerprints.
    fn chain_and_key(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TransportError> {
        let key = PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes())
            .map_err(|error| TransportError::Credentials(format!("invalid node key: {error}")))?;
        let mut chain = certificates(&self.certificate_pem)?;
        chain.append(&mut certificates(&self.ca_pem)?);
        Ok((chain, key))
    }
}

fn roots(authorities: Vec<CertificateDer<'static>>) -> Result<Arc<RootCertStore>, TransportError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority).map_err(credentials_error)?;
    }
    Ok(Arc::new(roots))
}

/// Returns a verifier that accepts client certificates signed by this CA, and also clients without a certificate.
pub(crate) fn client_verifier(
    authority: &CertificateDer<'static>,
) -> Result<Arc<dyn ClientCertVerifier>, TransportError> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots(vec![authority.clone()])?, provider());
    builder.allow_unauthenticated().build().map_err(|error| TransportError::Credentials(error.to_string()))
}

/// Returns the `ring` crypto provider. It is deprecated because it has no post-quantum algorithms, but the providers
/// that have them take minutes to build.
#[allow(deprecated)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Returns a client configuration that trusts the CAs with these fingerprints. Without `own` credentials, the client
/// connects unauthenticated.
pub(crate) fn pinned_client_config(
    authorities: Vec<Fingerprint>,
    own: Option<&Credentials>,
) -> Result<Arc<ClientConfig>, TransportError> {
    let provider = provider();
    let verifier = Arc::new(FingerprintVerifier { authorities, provider: provider.clone() });
    let client = ClientConfig::builder_with_details(provider, Arc::new(FixedTime))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(credentials_error)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let client = match own.map(Credentials::chain_and_key).transpose()? {
        Some((chain, key)) => client.with_client_auth_cert(chain, key).map_err(credentials_error)?,
        None => client.with_no_client_auth(),
    };
    Ok(Arc::new(with_http2(client)))
}

/// Returns whether an already verified certificate is valid for `name`.
pub(crate) fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let (Ok(parsed), Ok(name)) = (ParsedCertificate::try_from(certificate), ServerName::try_from(name)) else {
        return false;
    };
    rustls::client::verify_server_name(&parsed, &name).is_ok()
}

/// Parses PEM-encoded certificates. Fails if there are none.
pub(crate) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, TransportError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match all {
        Ok(all) if all.is_empty() => {
            Err(TransportError::Credentials("the PEM data contains no certificate".to_owned()))
        }
        Ok(all) => Ok(all),
        Err(error) => Err(TransportError::Credentials(format!("invalid certificate: {error}"))),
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

fn credentials_error(error: rustls::Error) -> TransportError {
    TransportError::Credentials(error.to_string())
}

/// A server verifier that trusts any node whose certificate was signed by a CA with one of these fingerprints.
#[derive(Debug)]
struct FingerprintVerifier {
    authorities: Vec<Fingerprint>,
    provider: Arc<CryptoProvider>,
}

impl FingerprintVerifier {
    fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        &self.provider.signature_verification_algorithms
    }
}

impl ServerCertVerifier for FingerprintVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for presented in intermediates.iter().filter(|presented| self.authorities.contains(&Fingerprint::of(presented)))
        {
            roots.add(presented.clone().into_owned())?;
        }
        if roots.is_empty() {
            return Err(rustls::Error::General("the node belongs to another cluster".into()));
        }
        // Any node of the cluster is acceptable, so the name is not checked.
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
        Err(rustls::Error::General("only TLS 1.3 is supported".into()))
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
