//! Sets up function execution on this node: the runner, the invocation service and the function logs.

use crate::{
    error::ServerError,
    sandbox_https::SandboxHttps,
    settings::{encryption::EncryptionSettings, functions::FunctionSettings},
};
use prometheus_client::registry::Registry;
use stator_api_gateway_service::listener::Dialer;
use stator_backup_service::ErrorLog;
use stator_catalog::TimeScale;
use stator_cloudwatch_service::CustomMetrics;
use stator_environment::{BoxFuture, Buckets, Space, Task};
use stator_functions::{
    Connector, FolderSpace, ForwardingEndpoint, MemoryFolder, Runner, RunnerSettings, check_destinations,
};
use stator_gateway::PublicEndpoint;
use stator_global_tables_service::Links;
use stator_lambda_service::{FunctionCredentials, FunctionOutput, Functions, FunctionsDeps, Invoker, StoredCode};
use stator_logs_service::Logs;
use stator_usage_service::Usage;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    sync::Arc,
};
use tokio::net::TcpStream;

/// The node's function services and their background tasks, which run until they are closed.
pub struct NodeFunctions {
    pub functions: Arc<Functions>,
    pub logs: Arc<Logs>,
    pub metrics: Arc<CustomMetrics>,
    pub runner: Arc<Runner>,
    pub https: SandboxHttps,
    tasks: Vec<Task>,
    log_tasks: Vec<Task>,
    _memory_folder: Option<MemoryFolder>,
}

/// Writes import errors to the log service.
struct LogWriter(Arc<Logs>);

impl ErrorLog for LogWriter {
    fn write<'a>(&'a self, group: &'a str, stream: &'a str, lines: Vec<String>) -> BoxFuture<'a, ()> {
        Box::pin(self.0.store(group, stream, lines))
    }
}

struct DestinationConnector(Dialer);

impl Connector for DestinationConnector {
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, Result<TcpStream, String>> {
        Box::pin(async move {
            // An address must not wait for the lookups of names.
            let found = if let Ok(address) = host.parse() { vec![address] } else { self.0.resolve(host).await? };
            Dialer::connect(&Vec::from_iter(found.into_iter().map(|address| SocketAddr::new(address, port)))).await
        })
    }
}

/// Creates the function services. No function runs until the first event arrives.
pub fn open(
    (function_settings, settings, time_scale): (&FunctionSettings, stator_lambda_service::Settings, TimeScale),
    (data, space, encryption): (&Path, Arc<Space>, &EncryptionSettings),
    (plain_address, public): (SocketAddr, &PublicEndpoint),
    links: &Links,
    buckets: Arc<dyn Buckets>,
    registry: &mut Registry,
) -> Result<NodeFunctions, ServerError> {
    let (node, environment) = (links.node(), links.node().environment());
    let mut runner_settings = RunnerSettings::new(data.to_path_buf());
    runner_settings.space = FolderSpace(Some(space));
    function_settings.apply_to(&mut runner_settings);
    check_destinations(&runner_settings.network.destinations).map_err(ServerError::Usage)?;
    runner_settings.secrets.extend(encryption.secret_files());
    let tmpfs = &encryption.functions_tmpfs;
    let memory_folder = encryption.master.is_some().then(|| MemoryFolder::create(tmpfs, &mut runner_settings));
    let memory_folder = memory_folder.transpose().map_err(|error| encryption.tmpfs_error(error))?;
    if let Some(identity) = node.catalog().identity() {
        runner_settings.region = identity.region.clone();
    }
    let code = StoredCode::new(node.partition_client(), node.clone(), environment.clone());
    let logs =
        Logs::new(node.partition_client(), node.clone(), environment.clone(), function_settings.logs(), registry);
    let credentials = FunctionCredentials::new(node.clone(), environment.clone());
    let metrics = CustomMetrics::new(environment.clone(), time_scale, registry);
    let sinks = (logs.clone(), metrics.clone());
    let output = FunctionOutput::new(sinks, node.clone(), environment.clone(), settings.policies_are_enforced);
    let runner = Runner::new(
        runner_settings,
        environment.clone(),
        registry,
        Arc::new(code),
        Arc::new(credentials),
        Arc::new(output),
        Arc::new(ForwardingEndpoint(local_address(plain_address))),
    );
    let runner = Arc::new(runner.map_err(ServerError::io("cannot create the directory for functions"))?);
    runner.enable_destinations(Arc::new(DestinationConnector(crate::webhooks::dialer())));
    let https = SandboxHttps::open(public, local_address(plain_address), node, &runner);
    let https = https.map_err(ServerError::io("cannot set up HTTPS for functions"))?;
    let deps = FunctionsDeps {
        environment: environment.clone(),
        partition_client: stator_global_tables_service::with_strong_tables(links, node.partition_client()),
        tables: node.clone(),
        membership: node.clone(),
        runner: runner.clone(),
        buckets,
        settings,
    };
    let functions = Functions::new(deps, registry);
    let tasks = functions.start();
    let log_tasks = logs.start();
    Ok(NodeFunctions { functions, logs, metrics, runner, https, tasks, log_tasks, _memory_folder: memory_folder })
}

impl NodeFunctions {
    pub fn for_jobs(&self) -> (Arc<dyn Invoker>, Arc<dyn ErrorLog>) {
        (self.functions.clone(), Arc::new(LogWriter(self.logs.clone())))
    }

    /// Counts each further invocation in `usage`.
    pub fn meter(&self, usage: Arc<Usage>) {
        let observer = move |function: &str, is_arm, mb_ms| usage.record_invocation(function, is_arm, mb_ms);
        self.functions.observer.get_or_init(|| Box::new(observer));
    }

    /// Stops all running functions. Accepted events are processed again later, on this node or another.
    pub async fn close(self) {
        for task in &self.tasks {
            task.stop();
        }
        self.runner.close().await;
        // Flush the last log lines of the stopped functions.
        self.logs.flush().await;
        for task in &self.log_tasks {
            task.stop();
        }
    }
}

/// Returns the address at which this machine can reach a listener: a wildcard IP is replaced with loopback.
fn local_address(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}
