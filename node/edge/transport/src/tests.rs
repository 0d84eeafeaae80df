//! Nodes over real sockets of 127.0.0.1.

mod calls;
mod faults;
mod joining;
mod probing;
mod proof;
mod regions;
mod renewal;

use crate::{
    Admission, Authority, Cluster, Credentials, Identity, JoinReply, JoinRequest, Limits, MeetReply, MeetRequest,
    NodeKey, Refusal, TonicNetwork,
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
/// Whom the nodes of tests trust, unless a test says otherwise.
static AUTHORITY: LazyLock<Authority> = LazyLock::new(authority);
const AMPLE: Duration = Duration::from_secs(20);
/// In which calls that must fail by themselves are made.
const SHORT: Duration = Duration::from_millis(200);

/// Waits until `condition` holds.
async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    assert!(tokio::time::timeout(AMPLE, waiting).await.is_ok(), "never came: {what}");
}

/// How a node of a test is started.
#[derive(Clone)]
struct Spec {
    cluster: &'static str,
    node: u64,
    start: u64,
    /// Whether its hellos have its address.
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
        Arc::new(network.expect("the specification is valid"))
    }

    /// Listens on a port of its own, and echoes on every service but the catalog.
    async fn start(&self) -> Node {
        self.start_at("127.0.0.1:0").await
    }

    async fn start_at(&self, address: &str) -> Node {
        let mut listener = None;
        // A connection of another test may have the port for a moment.
        eventually("a free port", async || {
            listener = TcpListener::bind(address).await.ok();
            listener.is_some()
        })
        .await;
        let listener = listener.expect("it is bound");
        let address = listener.local_addr().expect("it is bound").to_string();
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
        self.network.introduce(other.id, &other.address);
    }

    async fn call(&self, to: u64, body: &str) -> Result<Bytes, NetworkError> {
        self.call_for(to, body, AMPLE).await
    }

    async fn call_for(&self, to: u64, body: &str, deadline: Duration) -> Result<Bytes, NetworkError> {
        self.network.call(NodeId(to), Service::Forward, Bytes::copy_from_slice(body.as_bytes()), deadline).await
    }

    /// Calls until an answer comes.
    async fn reach(&self, to: u64) {
        eventually("an answer", async || self.call_for(to, "are you there", SHORT).await.is_ok()).await;
    }

    /// The reason why `to` is unreachable.
    async fn unreachable(&self, to: u64) -> String {
        match self.call(to, "are you there").await {
            Err(NetworkError::Unreachable(node, reason) | NetworkError::NotSent(node, reason))
                if node == NodeId(to) =>
            {
                reason
            }
            other => panic!("not unreachable: {other:?}"),
        }
    }
}

/// Two nodes that know each other.
async fn pair(one: Spec, two: Spec) -> (Node, Node) {
    let (one, two) = (one.start().await, two.start().await);
    one.introduce(&two);
    two.introduce(&one);
    (one, two)
}

/// Answers with the message.
struct Echo;

impl Handler for Echo {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(async { Ok(body) })
    }
}

/// Answers with the message as soon as it is let; counts what it has begun.
struct Gate {
    begun: Arc<std::sync::atomic::AtomicUsize>,
    open: Arc<Semaphore>,
}

impl Gate {
    fn closed() -> Arc<Gate> {
        Arc::new(Gate { begun: Arc::default(), open: Arc::new(Semaphore::new(0)) })
    }

    fn begun(&self) -> usize {
        self.begun.load(std::sync::atomic::Ordering::SeqCst)
    }

    fn open(&self) {
        self.open.add_permits(1_000_000);
    }
}

impl Handler for Gate {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.begun.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        let open = self.open.clone();
        Box::pin(async move {
            let _permit = open.acquire().await.map_err(|error| error.to_string())?;
            Ok(body)
        })
    }
}

/// Admits who knows the word.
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
                "full" => Err(Refusal::Impossible("the zone is full".to_owned())),
                "busy" => Err(Refusal::Later("no leader yet".to_owned())),
                _ => Ok(JoinReply {
                    cluster_id: CLUSTER.to_owned(),
                    node_id: 7,
                    // What a test wants back as the authority's certificate.
                    ca_pem: request.version,
                    ..JoinReply::default()
                }),
            }
        })
    }

    fn meet(
        &self,
        request: MeetRequest,
        _: Option<std::net::IpAddr>,
    ) -> BoxFuture<'static, Result<MeetReply, Refusal>> {
        Box::pin(async move {
            match &*request.account_id {
                _ if request.token != "open sesame" => Err(Refusal::WrongToken),
                "other" => Err(Refusal::Impossible("the accounts differ".to_owned())),
                // What a test wants back as the authority's certificate.
                _ => {
                    let asked = Cluster { ca_pem: request.account_id, ..Cluster::default() };
                    Ok(MeetReply { clusters: vec![asked], ..MeetReply::default() })
                }
            }
        })
    }
}

fn authority() -> Authority {
    Authority::create(CLUSTER).expect("the cluster's id is allowed")
}

/// The credentials of a node whom `authority` knows.
fn credentials(authority: &Authority, node: u64) -> Credentials {
    let key = NodeKey::generate().expect("the key is made");
    let certificate_pem = authority.sign(NodeId(node), &key.public_key).expect("the key is one of P-256");
    Credentials { ca_pem: authority.certificate_pem().to_owned(), certificate_pem, key_pem: key.key_pem }
}
