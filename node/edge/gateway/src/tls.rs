//! TLS for clients. Certificate and key are read again when their files change.

#![allow(clippy::disallowed_methods, reason = "the simulation has no TLS")]

use crate::error::GatewayError;
use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    crypto::{CryptoProvider, ring},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{fs, path::PathBuf, sync::Arc, time::Duration};
use tokio_rustls::TlsAcceptor;

/// Where certificate and key lie: `--tls-cert` and `--tls-key`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsSettings {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// How often the files are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// Certificate and key, ready for use: TLS 1.2 and 1.3, HTTP/2 and HTTP/1.1 by ALPN. Clones share them.
#[derive(Clone)]
pub struct Tls {
    settings: TlsSettings,
    current: Arc<Mutex<Current>>,
}

struct Current {
    acceptor: TlsAcceptor,
    /// The files' content when they were read last.
    content: FileContent,
}

/// Bytes of certificate and key; `None`: not readable. Times of files do not show every change, as some tools copy them, too.
type FileContent = [Option<Vec<u8>>; 2];

impl Tls {
    /// Reads both files. Blocks shortly on the disk: call it before serving.
    pub fn load(settings: &TlsSettings) -> Result<Tls, GatewayError> {
        let content = settings.content();
        let acceptor = settings.acceptor()?;
        Ok(Tls { settings: settings.clone(), current: Arc::new(Mutex::new(Current { acceptor, content })) })
    }

    /// For a connection that begins now.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.current.lock().acceptor.clone()
    }

    /// Reloads the files when they change. Never ends.
    pub async fn follow(self) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let tls = self.clone();
            // An error would be a panic. The next round tries again.
            let _ = tokio::task::spawn_blocking(move || tls.reload()).await;
        }
    }

    /// Uses the files if they have changed. If they cannot be used, warns once and keeps the certificate that was in use.
    /// Blocks shortly on the disk.
    pub fn reload(&self) {
        let content = self.settings.content();
        if self.current.lock().content == content {
            return;
        }
        let outcome = self.settings.acceptor();
        let mut current = self.current.lock();
        current.content = content;
        match outcome {
            Ok(acceptor) => {
                current.acceptor = acceptor;
                tracing::info!(certificate = %self.settings.certificate.display(), "the TLS certificate was renewed");
            }
            Err(error) => tracing::warn!(%error, "the TLS files have changed; the certificate from before serves on"),
        }
    }
}

/// Ring's algorithms. None of them is meant for the time after quantum computers, hence the deprecation; those that are build for minutes.
#[allow(deprecated)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl TlsSettings {
    fn content(&self) -> FileContent {
        [&self.certificate, &self.key].map(|path| fs::read(path).ok())
    }

    fn acceptor(&self) -> Result<TlsAcceptor, GatewayError> {
        let TlsSettings { certificate, key } = self;
        let bad_certificate = |reason: String| GatewayError::Certificate { path: certificate.clone(), reason };
        let chain = CertificateDer::pem_file_iter(certificate)
            .and_then(|certificates| certificates.collect::<Result<Vec<_>, _>>())
            .map_err(|error| bad_certificate(error.to_string()))?;
        if chain.is_empty() {
            return Err(bad_certificate("there is no certificate in it".into()));
        }
        let private_key = PrivateKeyDer::from_pem_file(key)
            .map_err(|error| GatewayError::Key { path: key.clone(), reason: error.to_string() })?;
        let unusable = |error: rustls::Error| GatewayError::Pair {
            certificate: certificate.clone(),
            key: key.clone(),
            reason: error.to_string(),
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_no_client_auth()
            .with_single_cert(chain, private_key)
            .map_err(unusable)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{ClientConfig, RootCertStore};
    use rustls_pki_types::ServerName;
    use tokio_rustls::TlsConnector;

    /// Writes a new certificate and, unless it is to be left out, its key.
    fn renew(settings: &TlsSettings, with_key: bool) -> CertificateDer<'static> {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".into()]).expect("a certificate");
        fs::write(&settings.certificate, made.cert.pem()).expect("written");
        if with_key {
            fs::write(&settings.key, made.signing_key.serialize_pem()).expect("written");
        }
        made.cert.der().clone()
    }

    /// Whether a client that trusts this certificate only is served.
    async fn serves_with(tls: &Tls, certificate: &CertificateDer<'static>) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).expect("a root");
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the usual versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let (client, server) = tokio::io::duplex(1 << 16);
        let name = ServerName::try_from("localhost").expect("a name");
        let connector = TlsConnector::from(Arc::new(config));
        let (client, _) = tokio::join!(connector.connect(name, client), tls.acceptor().accept(server));
        client.is_ok()
    }

    #[tokio::test]
    async fn a_renewed_certificate_is_taken_up_and_a_broken_one_is_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let settings =
            TlsSettings { certificate: directory.path().join("cert.pem"), key: directory.path().join("key.pem") };
        let first = renew(&settings, true);
        let tls = Tls::load(&settings).expect("both are there");
        tls.reload();
        assert!(serves_with(&tls, &first).await);

        // In the midst of a renewal the new certificate is beside the old key.
        renew(&settings, false);
        tls.reload();
        assert!(serves_with(&tls, &first).await);
        fs::remove_file(&settings.key).expect("it is there");
        tls.reload();
        assert!(serves_with(&tls, &first).await);

        let second = renew(&settings, true);
        tls.reload();
        assert!(serves_with(&tls, &second).await && !serves_with(&tls, &first).await);
    }
}
