//! Transport tests that run nodes over real sockets on 127.0.0.1.

mod authentication;
mod calls;
mod faults;
mod joining;
mod pre_release;
mod probing;
mod regions;
mod renewal;
mod shared;

use crate::{
    Admission, CertificateAuthority, Cluster, Credentials, Identity, JoinReply, JoinRequest, Limits, LinkRegionReply,
    LinkRegionRequest, NodeKey, Refusal, TonicNetwork,
};
use bytes::Bytes;
use prometheus_client::registry::Registry;
use stator_environment::{BoxFuture, Environment, Handler, Network, NetworkError, Service};
use stator_item::NodeId;
use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{net::TcpListener, sync::Semaphore};

const CLUSTER: &str = "c1";
/// The CA that test nodes trust by default.
static AUTHORITY: LazyLock<CertificateAuthority> = LazyLock::new(authority);
const LONG_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for calls that are expected to time out or fail.
const SHORT_TIMEOUT: Duration = Duration::from_millis(200);

/// Waits until `condition` holds.
async fn eventually(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    assert!(tokio::time::timeout(LONG_TIMEOUT, waiting).await.is_ok(), "timed out waiting for {description}");
}

/// The configuration of a test node.
#[derive(Clone)]
struct Spec {
    cluster: &'static str,
    node: u64,
    start: u64,
    /// Whether the node includes its address in its hello messages.
    announces: bool,
    credentials: Credentials,
    limits: Limits,
}

impl Spec {
    fn node(node: u64) -> Spec {
        let credentials = credentials(&AUTHORITY, node);
        Spec { cluster: CLUSTER, node, start: 1, announces: false, credentials, limits: Limits::default() }
    }

    fn identity(&self) -> Identity {
        let (cluster, process) = (self.cluster.to_owned(), Environment::system().random.next_u64());
        Identity {
            cluster,
            node: NodeId(self.node),
            start: self.start,
            process,
            history: Vec::new(),
            address: String::new(),
        }
    }

    fn network(&self) -> Arc<TonicNetwork> {
        self.network_at("")
    }

    fn network_at(&self, address: &str) -> Arc<TonicNetwork> {
        let identity = Identity { address: address.to_owned(), ..self.identity() };
        let environment = Environment::system();
        let (credentials, limits) = (self.credentials.clone(), self.limits.clone());
        let network = TonicNetwork::with_limits(identity, environment, credentials, &mut Registry::default(), limits);
        Arc::new(network.expect("the test node's configuration should be valid"))
    }

    /// Starts the node on a free port, with an echo handler for the Raft, forward and snapshot services.
    async fn start(&self) -> Node {
        self.start_at("127.0.0.1:0").await
    }

    async fn start_at(&self, address: &str) -> Node {
        let mut listener = None;
        // Retry, because a connection of another test may be using the port for a moment.
        eventually("a free port", async || {
            listener = TcpListener::bind(address).await.ok();
            listener.is_some()
        })
        .await;
        let listener = listener.expect("the listener should be bound");
        let address = listener.local_addr().expect("the listener should have a local address").to_string();
        let network = if self.announces { self.network_at(&address) } else { self.network() };
        for service in [Service::Raft, Service::Forward, Service::Snapshot] {
            network.serve(service, Arc::new(Echo));
        }
        network.listen(listener, Arc::new(TokenOnly));
        Node { network, address, id: NodeId(self.node) }
    }
}

struct Node {
    network: Arc<TonicNetwork>,
    address: String,
    id: NodeId,
}

impl Node {
    fn introduce(&self, other: &Node) {
        self.network.register_peer(other.id, &other.address);
    }

    async fn call(&self, to: u64, body: &str) -> Result<Bytes, NetworkError> {
        self.call_for(to, body, LONG_TIMEOUT).await
    }

    async fn call_for(&self, to: u64, body: &str, deadline: Duration) -> Result<Bytes, NetworkError> {
        self.network.call(NodeId(to), Service::Forward, Bytes::copy_from_slice(body.as_bytes()), deadline).await
    }

    /// Calls node `to` repeatedly until a call succeeds.
    async fn wait_until_reachable(&self, to: u64) {
        eventually("a successful call", async || self.call_for(to, "are you there", SHORT_TIMEOUT).await.is_ok()).await;
    }

    /// Asserts that a call to node `to` fails as unreachable, and returns the reason.
    async fn unreachable(&self, to: u64) -> String {
        match self.call(to, "are you there").await {
            Err(NetworkError::Unreachable(node, reason) | NetworkError::NotSent(node, reason))
                if node == NodeId(to) =>
            {
                reason
            }
            other => panic!("expected the node to be unreachable, got {other:?}"),
        }
    }
}

/// Starts two nodes that know each other's address.
async fn pair(one: Spec, two: Spec) -> (Node, Node) {
    let (one, two) = (one.start().await, two.start().await);
    one.introduce(&two);
    two.introduce(&one);
    (one, two)
}

/// A handler that responds with the request body.
struct Echo;

impl Handler for Echo {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(async { Ok(body) })
    }
}

/// An echo handler that blocks until the test releases it, and counts the requests that it has started.
struct Gate {
    started: Arc<std::sync::atomic::AtomicUsize>,
    open: Arc<Semaphore>,
}

impl Gate {
    fn closed() -> Arc<Gate> {
        Arc::new(Gate { started: Arc::default(), open: Arc::new(Semaphore::new(0)) })
    }

    fn started(&self) -> usize {
        self.started.load(std::sync::atomic::Ordering::SeqCst)
    }

    fn open(&self) {
        self.open.add_permits(1_000_000);
    }
}

impl Handler for Gate {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.started.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        let open = self.open.clone();
        Box::pin(async move {
            let _permit = open.acquire().await.map_err(|error| error.to_string())?;
            Ok(body)
        })
    }
}

/// An admission policy that accepts any request with the token "open sesame".
struct TokenOnly;

impl Admission for TokenOnly {
    fn admit(
        &self,
        request: JoinRequest,
        _: Option<std::net::IpAddr>,
    ) -> BoxFuture<'static, Result<JoinReply, Refusal>> {
        Box::pin(async move {
            match &*request.zone {
                _ if request.token != "open sesame" => Err(Refusal::WrongToken),
                "full" => Err(Refusal::Rejected("the zone is full".to_owned())),
                "busy" => Err(Refusal::Unavailable("no leader yet".to_owned())),
                _ => Ok(JoinReply {
                    cluster_id: CLUSTER.to_owned(),
                    node_id: 7,
                    // This fake replies with the CA certificate that the test has put in the request's `version` field.
                    ca_pem: request.version,
                    ..JoinReply::default()
                }),
            }
        })
    }

    fn admit_region(
        &self,
        request: LinkRegionRequest,
        _: Option<std::net::IpAddr>,
    ) -> BoxFuture<'static, Result<LinkRegionReply, Refusal>> {
        Box::pin(async move {
            match &*request.account_id {
                _ if request.token != "open sesame" => Err(Refusal::WrongToken),
                "other" => Err(Refusal::Rejected("the accounts differ".to_owned())),
                // This fake replies with the CA certificate that the test has put in the request's `account_id` field.
                _ => {
                    let cluster = Cluster { ca_pem: request.account_id, ..Cluster::default() };
                    Ok(LinkRegionReply { clusters: vec![cluster], ..LinkRegionReply::default() })
                }
            }
        })
    }
}

fn authority() -> CertificateAuthority {
    CertificateAuthority::create(CLUSTER).expect("the cluster id should be valid")
}

/// Returns new credentials for a node, signed by the given CA.
fn credentials(authority: &CertificateAuthority, node: u64) -> Credentials {
    let key = NodeKey::generate().expect("key generation should succeed");
    let certificate_pem = authority.sign(NodeId(node), &key.public_key).expect("the CA should sign a P-256 key");
    Credentials { ca_pem: authority.certificate_pem().to_owned(), certificate_pem, key_pem: key.key_pem }
}
