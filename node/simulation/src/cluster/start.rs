//! Starts the services of a simulated node.

use super::{NODE_TIMEOUT, RunningNode, shared::Host};
use crate::{functions::Functions, stores::Stores};
use prometheus_client::registry::Registry;
use stator_assembly::{
    AllSettings, JobBackends, Workflows,
    gateway::{Backends, build},
};
use stator_backup_service::Archive;
use stator_cluster::{Node, NodeDeps, PartitionClient};
use stator_dax_service::{Accelerator, RequestSource};
use stator_dynamodb_service::handler::DynamoDbEndpoint;
use stator_faults_service::{Faults, admin::FaultCalls};
use stator_gateway::{Authentication, GatewayDeps, Probes};
use stator_global_tables_service::{Links, strong};
use stator_step_functions_model::expressions::jsonata::InProcess;
use std::sync::{Arc, atomic::Ordering};

/// Starts a node with its background jobs, cache and gateway.
pub(super) async fn start(
    deps: NodeDeps,
    settings: &AllSettings,
    stores: &Arc<Stores>,
    host: Host,
) -> Result<RunningNode, String> {
    let (id, network) = (deps.node, deps.network.clone());
    let world = host.world.clone();
    stator_assembly::register_catalog_sections();
    let node = Node::start(deps, &mut Registry::default(), |_| ()).await.map_err(|error| error.to_string())?;
    let (links, mut job_metrics) =
        (Links::start(&node, network.clone(), &mut Registry::default()), Registry::default());
    let AllSettings { consensus, replica, cluster, mut jobs, .. } = settings.clone();
    // Nothing would limit the number of partitions under the run's own balancer settings.
    jobs.balancer = Default::default();
    stator_global_tables_service::start_strong_tables(
        &links,
        Arc::new(host),
        strong::Settings { consensus, replica, cluster, jobs },
        &mut job_metrics,
    );
    let archive = stores.open(id, &node);
    links.strong_tables().into_iter().for_each(|tables| _ = archive.strong_tables.set(tables.clone()));
    let faults = world.allows_faults.load(Ordering::Relaxed).then(|| Faults::start(&node, &mut job_metrics));
    let fault_calls = faults.is_some().then(|| FaultCalls::start(&node, network.clone(), faults.clone()));
    let functions = Arc::new(Functions::new(world, &node, archive.buckets.clone()));
    let backends = JobBackends {
        partition_client: stator_global_tables_service::with_strong_tables(&links, node.partition_client()),
        network: network.clone(),
        invoker: functions.clone(),
        log: functions,
        jsonata: Arc::new(InProcess),
        archive: archive.clone(),
        objects: None,
        acme: None,
        faults,
        is_simulated: true,
    };
    let workflows = stator_assembly::start(&node, settings, backends, &mut job_metrics);
    stator_dax_service::serve_cache_watches(&node, &*network);
    let accelerator =
        Accelerator::start(&node, &network, stator_dax_service::Settings::default(), &mut Registry::default());
    let gateway =
        gateway_of(&node, accelerator.partition_client(RequestSource::Http), Some((links.clone(), archive, workflows)));
    Ok(RunningNode { node, links, gateway, job_metrics: Arc::new(job_metrics), fault_calls })
}

/// Creates a node's API gateway, which sends its reads and writes to the partitions through the given client.
pub(crate) fn gateway_of(
    node: &Arc<Node>,
    client: Arc<dyn PartitionClient>,
    services: Option<(Arc<Links>, Arc<Archive>, Workflows)>,
) -> DynamoDbEndpoint {
    let (links, archive, workflows) = services.map_or((None, None, None), |it| (Some(it.0), Some(it.1), Some(it.2)));
    let settings = stator_gateway::Settings {
        authentication: Authentication::Anyone,
        request_timeout: NODE_TIMEOUT,
        ..stator_gateway::Settings::default()
    };
    let (environment, probes) = (node.environment().clone(), Probes::new(Arc::new(|| Ok(())), Registry::default()));
    let deps = GatewayDeps { environment, tables: node.clone(), probes, settings, audit: None };
    let backends = Backends {
        statement_partition_client: node.partition_client(),
        links,
        archive,
        workflows,
        ..Backends::new(client, node.accelerators.clone())
    };
    build(deps, backends, |services| services)
}
