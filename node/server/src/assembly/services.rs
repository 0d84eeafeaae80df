//! Starts the services of a node that has joined its cluster.

use super::NodeResources;
use crate::{
    encryption::{Rewriter, RewriterDeps},
    error::ServerError,
    functions::{self, NodeFunctions},
    node_settings::NodeSettings,
    settings::accelerator::start_cache,
    shared_clusters::SharedClusters,
};
use prometheus_client::registry::Registry;
use stator_admin::{Administration, History};
use stator_assembly::{JobBackends, Workflows};
use stator_audit::Audit;
use stator_backup_service::{Archive, ArchiveServer};
use stator_cluster::Node;
use stator_dynamodb_service::tail::TailDeps;
use stator_environment::Rows;
use stator_faults_service::{Faults, admin::FaultCalls};
use stator_gateway::PublicEndpoint;
use stator_global_tables_service::Links;
use stator_s3_store::ObjectStore;
use stator_step_functions_service::jsonata::Evaluators;
use stator_storage::RocksRows;
use stator_transport::TonicNetwork;
use stator_usage_service::Usage;
use std::{net::SocketAddr, sync::Arc};
use tokio_util::sync::CancellationToken;

/// Starts Lambda functions, the backup archive, the background jobs and the read cache. Functions reach the node at
/// `plain_address`.
pub(super) fn start_services(
    node_settings: &NodeSettings,
    opened: &mut NodeResources,
    links: &Arc<Links>,
    network: &Arc<TonicNetwork>,
    audit: &Arc<Audit>,
    objects: Arc<ObjectStore>,
    endpoints: (SocketAddr, &PublicEndpoint),
) -> Result<(Arc<Administration>, NodeFunctions, Workflows), ServerError> {
    let (node, is_tls) = (links.node(), node_settings.clients.tls.is_some());
    let shared = SharedClusters::start(node_settings, links, (network, &opened.rows), &mut opened.registry);
    let (settings, scale) = (node_settings.all_settings(), node_settings.time_scale());
    let function_settings = (&node_settings.functions, node_settings.invocation(is_tls), scale);
    let (data, buckets) = (&node_settings.data, node_settings.stores.buckets(node, objects.clone()));
    let storage = (data.as_path(), opened.rows.space().clone(), &node_settings.encryption);
    let functions =
        functions::open(function_settings, storage, endpoints, links, buckets.clone(), &mut opened.registry)?;
    set_resource_probe(node, node_settings, &opened.rows);
    let (split_bytes, space) = (settings.jobs.balancer.split_bytes, opened.rows.space().clone());
    let archive = node_settings.stores.open(node, buckets, (data, space), split_bytes, scale, &mut opened.registry);
    links.strong_tables().into_iter().for_each(|tables| _ = archive.strong_tables.set(tables.clone()));
    links.serve_archive(Arc::new(ArchiveServer(archive.clone())));
    let stores = (archive.clone(), objects.clone());
    let (workflows, fault_calls) = start_jobs(node_settings, links, network, &functions, stores, &mut opened.registry);
    let cache = start_cache(node, network.clone(), node_settings.memory_budget().accelerator, &mut opened.registry);
    let usage = Usage::start(node, network.clone(), node_settings.events.usage.service(), &mut opened.registry);
    functions.meter(usage.clone());
    // Start this after the functions, which delete their plain code, because it reports the node as encrypted.
    let rewriter = RewriterDeps {
        data: data.clone(),
        log_path: opened.directory.log_path(),
        settings: node_settings.encryption.clone(),
        encryption: node_settings.storage.encryption.clone(),
        node: node.clone(),
        rows: opened.rows.clone(),
        log: opened.log.clone(),
        shared,
        audit: audit.clone(),
    };
    let administration = Arc::new(Administration {
        node: node.clone(),
        links: links.clone(),
        archive,
        objects,
        accelerator: cache.clone(),
        tails: TailDeps::new(node, &mut opened.registry),
        logs: functions.logs.clone(),
        audit: audit.clone(),
        runner: functions.runner.clone(),
        history: History::new(&opened.log_metrics),
        usage,
        faults: fault_calls,
        remote: Default::default(),
        environment: opened.environment.clone(),
        data: node_settings.data.clone(),
        encryption: Rewriter::start(rewriter, &mut opened.registry),
        process: opened.process(node_settings),
        notices: node_settings.notices(endpoints.1),
        isolation: Arc::default(),
        stopping: CancellationToken::new(),
    });
    Ok((administration, functions, workflows))
}

fn start_jobs(
    node_settings: &NodeSettings,
    links: &Arc<Links>,
    network: &Arc<TonicNetwork>,
    functions: &NodeFunctions,
    (archive, objects): (Arc<Archive>, Arc<ObjectStore>),
    registry: &mut Registry,
) -> (Workflows, FaultCalls) {
    let (node, (invoker, log)) = (links.node(), functions.for_jobs());
    let faults = node_settings.clients.allows_faults.then(|| Faults::start(node, registry));
    let fault_calls = FaultCalls::start(node, network.clone(), faults.clone());
    let backends = JobBackends {
        partition_client: stator_global_tables_service::with_strong_tables(links, node.partition_client()),
        network: network.clone(),
        invoker,
        log,
        jsonata: Arc::new(Evaluators::new(registry)),
        archive,
        objects: Some(objects),
        acme: node_settings.clients.web.acme.service(),
        faults,
        is_simulated: false,
    };
    (stator_assembly::start(node, &node_settings.all_settings(), backends, registry), fault_calls)
}

fn set_resource_probe(node: &Node, node_settings: &NodeSettings, rows: &RocksRows) {
    let is_disk_shared = node_settings.peers.as_ref().is_some_and(|peers| peers.is_disk_shared);
    let probe = crate::resources::probe((!is_disk_shared).then(|| node_settings.data.clone()), rows.space().clone());
    stator_cluster::balance::set_probe(node, probe);
}
