//! Test fixture: a gateway on a real listener, backed by an in-memory cluster.

use crate::gateway::{Backends, build};
use prometheus_client::registry::Registry;
use stator_cluster::Accelerators;
use stator_dynamodb_service::handler::DynamoDbEndpoint;
use stator_environment::Environment;
use stator_gateway::{Authentication, Gateway, GatewayDeps, Port, Probes, Settings};
use stator_item::NodeId;
use stator_lambda_service::Functions;
use stator_logs_service::Logs;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

pub use stator_testkit_cluster::{ACCESS_KEY, FakeCluster, Fault, SECRET};

/// A running gateway under test, with its address and fake cluster.
pub struct Edge {
    pub gateway: Arc<Gateway>,
    pub dynamodb: DynamoDbEndpoint,
    pub address: SocketAddr,
    pub cluster: Arc<FakeCluster>,
    pub shutdown: CancellationToken,
    pub serving: JoinHandle<()>,
    pub ready: watch::Sender<bool>,
}

/// Returns gateway settings with authentication disabled.
pub fn no_auth() -> Settings {
    Settings { authentication: Authentication::Anyone, ..Settings::default() }
}

impl Edge {
    pub async fn start(settings: Settings) -> Edge {
        Edge::start_with(settings, Port::Clients(None)).await
    }

    pub async fn start_with(settings: Settings, port: Port) -> Edge {
        Edge::serve(FakeCluster::new(), None, settings, port).await
    }

    /// Starts a gateway on an existing fake cluster, optionally with a Lambda backend.
    pub async fn serve(
        cluster: Arc<FakeCluster>,
        functions: Option<Arc<Functions>>,
        settings: Settings,
        port: Port,
    ) -> Edge {
        let ready = watch::Sender::new(true);
        let is_ready = ready.subscribe();
        let (partition_client, tables, registry) = (cluster.clone(), cluster.clone(), &mut Registry::default());
        let logs = Logs::new(
            partition_client,
            tables,
            Environment::system(),
            stator_logs_service::Settings::default(),
            registry,
        );
        let check = Arc::new(move || if *is_ready.borrow() { Ok(()) } else { Err("the test says so".into()) });
        let probes = Probes::new(check, Registry::default());
        let deps =
            GatewayDeps { environment: Environment::system(), tables: cluster.clone(), probes, settings, audit: None };
        let backends =
            Backends { functions, logs: Some(logs), ..Backends::new(cluster.clone(), Accelerators::new(NodeId(1))) };
        let dynamodb = build(deps, backends, |services| services);
        let gateway = dynamodb.gateway.clone();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binding a local port should succeed");
        let address = listener.local_addr().expect("the listener should have an address");
        let shutdown = CancellationToken::new();
        let serving = tokio::spawn(gateway.clone().serve(listener, port, shutdown.clone()));
        Edge { gateway, dynamodb, address, cluster, shutdown, serving, ready }
    }
}

/// Awaits `future`, and fails the test if it takes more than 20 seconds.
pub async fn with_timeout<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("the test timed out after 20 seconds")
}
