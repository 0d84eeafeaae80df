//! Serves APIs and function URLs on port 443 of each function's network namespace, because applications call them by
//! host name regardless of `AWS_ENDPOINT_URL`.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use rustls::{
    ServerConfig,
    server::{ClientHello, ResolvesServerCert},
    sign::{CertifiedKey, SigningKey},
};
use rustls_pki_types::PrivatePkcs8KeyDer;
use stator_api_gateway_service::{
    DataPlane, host_names,
    listener::{SandboxServer, Server},
};
use stator_cluster::Node;
use stator_environment::BoxFuture;
use stator_functions::{Endpoint, HttpsEndpoint, Runner};
use stator_gateway::PublicEndpoint;
use std::{io, sync::Arc, time::Duration};
use tokio::{net::TcpStream, sync::watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::BoxError;

const RETRY_DELAY: Duration = Duration::from_secs(5);

type SharedServer = Option<Arc<SandboxServer<DataPlane>>>;

/// Serves functions and keeps their `/etc/hosts` current until it is dropped.
pub struct SandboxHttps {
    tls: TlsAcceptor,
    server: watch::Sender<SharedServer>,
    _stop_guard: DropGuard,
}

impl SandboxHttps {
    /// Creates the CA and enables port 443 for new instances. Returns `None` if the node has no public listener.
    pub fn open(public: &PublicEndpoint, node: &Arc<Node>, runner: &Runner) -> io::Result<Option<SandboxHttps>> {
        let PublicEndpoint::Enabled { domain, .. } = public else { return Ok(None) };
        let (tls, ca_pem) = create_ca().map_err(io::Error::other)?;
        let ((server, receiver), stop) = (watch::channel(None), CancellationToken::new());
        let endpoint = runner.enable_https(&ca_pem, Arc::new(DeferredServer(receiver)))?;
        tokio::spawn(stop.clone().run_until_cancelled_owned(update_hosts(node.clone(), domain.clone(), endpoint)));
        Ok(Some(SandboxHttps { tls, server, _stop_guard: stop.drop_guard() }))
    }

    /// Starts to serve connections. This continues after `public` has shut down.
    pub fn serve(&self, public: &Server, handler: Arc<DataPlane>) {
        self.server.send_replace(Some(Arc::new(SandboxServer::new(public, self.tls.clone(), handler))));
    }
}

impl Drop for SandboxHttps {
    fn drop(&mut self) {
        // The runner and the data plane refer to each other through the channel.
        self.server.send_replace(None);
    }
}

/// Holds connections until the data plane exists, because functions start slightly earlier.
struct DeferredServer(watch::Receiver<SharedServer>);

impl Endpoint for DeferredServer {
    fn serve(&self, connection: TcpStream) -> BoxFuture<'static, ()> {
        let mut receiver = self.0.clone();
        Box::pin(async move {
            let server = receiver.wait_for(Option::is_some).await.ok().and_then(|server| server.clone());
            if let Some(server) = server {
                server.serve(connection).await;
            }
        })
    }
}

async fn update_hosts(node: Arc<Node>, domain: String, endpoint: Arc<HttpsEndpoint>) {
    let (mut changes, mut written) = (node.catalog_changes(), Vec::new());
    loop {
        let names = host_names(&node.catalog(), &domain);
        if names != written {
            if let Err(error) = tokio::task::block_in_place(|| endpoint.set_hosts(&names)) {
                tracing::warn!(%error, "cannot write /etc/hosts for functions, so they cannot resolve new APIs yet");
                node.environment().sleep(RETRY_DELAY).await;
                continue;
            }
            written = names;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns a TLS acceptor and the PEM certificate of its new CA. The keys exist only in memory.
fn create_ca() -> Result<(TlsAcceptor, String), BoxError> {
    let generate = || KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
    let (ca_key, key, provider) = (generate()?, generate()?, stator_gateway::provider());
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Stator sandbox CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let ca_pem = params.self_signed(&ca_key)?.pem();
    let signer = provider.key_provider.load_private_key(PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
    let resolver = Arc::new(IssuingResolver { issuer: Issuer::new(params, ca_key), key, signer });
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok((Arc::new(builder.with_no_client_auth().with_cert_resolver(resolver)).into(), ca_pem))
}

/// Issues a certificate for the server name of each handshake, which costs one signature. Any name is safe, because
/// only clients that can reach no other server trust the CA.
#[derive(Debug)]
struct IssuingResolver {
    issuer: Issuer<'static, KeyPair>,
    /// The key of all issued certificates. `signer` is the same key.
    key: KeyPair,
    signer: Arc<dyn SigningKey>,
}

impl ResolvesServerCert for IssuingResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut params = CertificateParams::new(vec![hello.server_name()?.to_owned()]).ok()?;
        params.distinguished_name.push(DnType::CommonName, "Stator sandbox");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Python requires this extension from version 3.13.
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&self.key, &self.issuer).ok()?;
        Some(Arc::new(CertifiedKey::new(vec![certificate.into()], self.signer.clone())))
    }
}
