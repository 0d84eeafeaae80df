//! HTTPS trust roots for CLI commands and for a node's S3 calls. As in the AWS tools, they are the certificates in
//! `AWS_CA_BUNDLE` if it is set, and the system's otherwise.

use crate::{error::ServerError, settings::variable};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tower::BoxError;

pub fn connector() -> Result<TlsConnector, ServerError> {
    Ok(Arc::new(client_config()?).into())
}

pub fn client_config() -> Result<ClientConfig, ServerError> {
    let advice = |error| {
        format!("cannot read the trusted certificates: {error}. Set AWS_CA_BUNDLE to a PEM file that contains them")
    };
    config().map_err(|error| ServerError::Usage(advice(error)))
}

fn config() -> Result<ClientConfig, BoxError> {
    let trusted = match variable("AWS_CA_BUNDLE") {
        Some(path) => CertificateDer::pem_file_iter(path)?.collect::<Result<_, _>>()?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let (mut roots, provider) = (RootCertStore::empty(), stator_gateway::provider());
    roots.add_parsable_certificates(trusted.iter().cloned());
    let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build()?;
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { webpki, trusted }))
        .with_no_client_auth())
}

/// A certificate verifier that also accepts a server whose own certificate is in the trusted set. `openssl req -x509`
/// marks self-signed certificates as CAs, which OpenSSL accepts from a server but the WebPKI verifier rejects.
#[derive(Debug)]
struct Verifier {
    webpki: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.webpki.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // WebPKI has already checked the validity period at this point, and reports expiry with a different error.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if self.trusted.contains(certificate) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
                    .map(|()| ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
