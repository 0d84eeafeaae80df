//! Serves port 443 of each function's network namespace. Applications call APIs and function URLs by host name, and
//! older SDKs call every service so, regardless of `AWS_ENDPOINT_URL`.

use crate::user_pools::WithUserPools;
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
use stator_functions::{Endpoint, ForwardingEndpoint, HttpsEndpoint, Runner};
use stator_gateway::PublicEndpoint;
use stator_s3_model::state::Buckets;
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpStream, sync::watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::BoxError;

const RETRY_DELAY: Duration = Duration::from_secs(5);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The labels before `.REGION.amazonaws.com` in the endpoints of Stator's services. Source: AWS General Reference,
/// "Service endpoints and quotas".
const REGIONAL_ENDPOINTS: &str = "acm apigateway application-autoscaling dax dynamodb events firehose kinesis kms \
    lambda logs monitoring s3 scheduler sns sqs states streams.dynamodb sts sync-states tagging \
    cognito-idp issuer-cognito-idp";
/// Like [`REGIONAL_ENDPOINTS`], for those that start with the account's id.
const ACCOUNT_ENDPOINTS: [&str; 3] = ["control-kinesis", "data-kinesis", "ddb"];
/// The labels before `.amazonaws.com` in the endpoints that have no region. `queue` is the former name of SQS, which
/// botocore uses before version 1.29, also with a region in front.
const GLOBAL_ENDPOINTS: [&str; 5] = ["cloudfront", "iam", "queue", "s3", "sts"];

type SharedServer = Option<Arc<SandboxServer<WithUserPools<DataPlane>>>>;

/// Serves functions and keeps their `/etc/hosts` current until it is dropped.
pub struct SandboxHttps {
    tls: TlsAcceptor,
    server: watch::Sender<SharedServer>,
    _stop_guard: DropGuard,
}

impl SandboxHttps {
    /// Creates the CA and enables port 443 for new instances. The node serves its services at `plain_address`.
    pub fn open(
        public: &PublicEndpoint,
        plain_address: SocketAddr,
        node: &Arc<Node>,
        runner: &Runner,
    ) -> io::Result<SandboxHttps> {
        let domain = if let PublicEndpoint::Enabled { domain, .. } = public { Some(domain.clone()) } else { None };
        let (tls, ca_pem) = create_ca().map_err(io::Error::other)?;
        let ((server, receiver), stop) = (watch::channel(None), CancellationToken::new());
        let apis: Arc<dyn Endpoint> = Arc::new(DeferredServer(domain.is_some().then_some(receiver)));
        let services: Arc<dyn Endpoint> = Arc::new(ServicesServer::new(&tls, plain_address));
        let endpoint = runner.enable_https(&ca_pem, [apis, services])?;
        tokio::spawn(stop.clone().run_until_cancelled_owned(update_hosts(node.clone(), domain, endpoint)));
        Ok(SandboxHttps { tls, server, _stop_guard: stop.drop_guard() })
    }

    /// Starts to serve APIs and function URLs. This continues after `public` has shut down.
    pub fn serve(&self, public: &Server, handler: Arc<WithUserPools<DataPlane>>) {
        self.server.send_replace(Some(Arc::new(SandboxServer::new(public, self.tls.clone(), handler))));
    }
}

impl Drop for SandboxHttps {
    fn drop(&mut self) {
        // The runner and the data plane refer to each other through the channel.
        self.server.send_replace(None);
    }
}

/// Holds connections until the data plane exists, because functions start slightly earlier. With `None`, for a node
/// without a public listener, it closes them.
struct DeferredServer(Option<watch::Receiver<SharedServer>>);

impl Endpoint for DeferredServer {
    fn serve(&self, connection: TcpStream) -> BoxFuture<'static, ()> {
        let receiver = self.0.clone();
        Box::pin(async move {
            let Some(mut receiver) = receiver else { return };
            let server = receiver.wait_for(Option::is_some).await.ok().and_then(|server| server.clone());
            if let Some(server) = server {
                server.serve(connection).await;
            }
        })
    }
}

/// Ends the TLS of a connection to one of AWS's endpoints, and forwards it like one to `AWS_ENDPOINT_URL`.
struct ServicesServer {
    tls: TlsAcceptor,
    address: SocketAddr,
}

impl ServicesServer {
    fn new(tls: &TlsAcceptor, address: SocketAddr) -> ServicesServer {
        let mut config = ServerConfig::clone(tls.config());
        // Some clients of Kinesis offer only HTTP/2.
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
        ServicesServer { tls: Arc::new(config).into(), address }
    }
}

impl Endpoint for ServicesServer {
    fn serve(&self, connection: TcpStream) -> BoxFuture<'static, ()> {
        let (tls, endpoint) = (self.tls.clone(), ForwardingEndpoint(self.address));
        Box::pin(async move {
            let forwarding = async {
                connection.set_nodelay(true)?;
                let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(connection)).await??;
                endpoint.forward(stream).await
            };
            if let Err(error) = forwarding.await {
                tracing::debug!(%error, "a function's HTTPS connection to the node failed");
            }
        })
    }
}

/// Returns AWS's host names for the services of this cluster.
pub fn service_hosts(node: &Node) -> Vec<String> {
    let catalog = node.catalog();
    let Some(identity) = catalog.identity() else { return Vec::new() };
    let of_account = ACCOUNT_ENDPOINTS.map(|label| format!("{}.{label}", identity.account_id));
    let regional = REGIONAL_ENDPOINTS.split(' ').map(str::to_owned).chain(of_account);
    let labels =
        regional.map(|label| format!("{label}.{}", identity.region)).chain(GLOBAL_ENDPOINTS.map(str::to_owned));
    labels.chain([format!("{}.queue", identity.region)]).map(|label| label + ".amazonaws.com").collect()
}

/// Returns AWS's host names for the cluster's own buckets.
fn bucket_hosts(node: &Node) -> Vec<String> {
    let catalog = node.catalog();
    let Some(identity) = catalog.identity() else { return Vec::new() };
    let hosts =
        |name: &str| [format!("{name}.s3.amazonaws.com"), format!("{name}.s3.{}.amazonaws.com", identity.region)];
    catalog.section::<Buckets>().iter().flat_map(|bucket| hosts(&bucket.name)).collect()
}

async fn update_hosts(node: Arc<Node>, domain: Option<String>, endpoint: Arc<HttpsEndpoint>) {
    let (mut changes, mut written) = (node.catalog_changes(), (Vec::new(), Vec::new()));
    loop {
        let sources = [host_names, stator_cognito_service::public::host_names];
        let apis =
            domain.iter().flat_map(|domain| sources.map(|names| names(&node.catalog(), domain)).concat()).collect();
        let names = (apis, [service_hosts(&node), bucket_hosts(&node)].concat());
        if names != written {
            if let Err(error) = tokio::task::block_in_place(|| endpoint.set_hosts(&names.0, &names.1)) {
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
/// the certificate's key never leaves this process, so no destination can present it.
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
