//! Starts the services of a simulated node.

use super::{NODE_TIMEOUT, RunningNode, shared::Host};
use crate::{functions::Functions, stores::Stores, world::World};
use prometheus_client::registry::Registry;
use stator_assembly::{
    AllSettings, JobBackends,
    gateway::{Backends, build},
};
use stator_cluster::{Node, NodeDeps, PartitionClient, system_tables::SystemItems};
use stator_cognito_service::{Cognito, Dependencies, public::AddressLimits};
use stator_dax_service::{Accelerator, RequestSource};
use stator_dynamodb_service::handler::DynamoDbEndpoint;
use stator_faults_service::{Faults, admin::FaultCalls};
use stator_gateway::{Authentication, GatewayDeps, Probes};
use stator_global_tables_service::{Links, strong};
use stator_mail::Mailer;
use stator_s3_store::ObjectStore;
use stator_step_functions_model::expressions::jsonata::InProcess;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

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
    let services = *world.services.lock();
    let objects = services.object_grace_period.map(|it| start_object_store(&node, stores, it, &mut job_metrics));
    let cognito = services.has_user_pools.then(|| user_pools(&node, world.clone(), &mut job_metrics));
    if services.has_cluster_backups {
        stator_cluster_backup_service::start_jobs(&node, &archive, &mut job_metrics);
    }
    let functions = Arc::new(Functions::new(world, &node, archive.buckets.clone()));
    let backends = JobBackends {
        partition_client: stator_global_tables_service::with_strong_tables(&links, node.partition_client()),
        network: network.clone(),
        invoker: functions.clone(),
        log: functions,
        jsonata: Arc::new(InProcess),
        archive: archive.clone(),
        objects: objects.clone(),
        acme: None,
        faults,
        is_simulated: true,
    };
    let workflows = stator_assembly::start(&node, settings, backends, &mut job_metrics);
    stator_dax_service::serve_cache_watches(&node, &*network);
    let accelerator =
        Accelerator::start(&node, &network, stator_dax_service::Settings::default(), &mut Registry::default());
    let gateway = gateway_of(&node, accelerator.partition_client(RequestSource::Http), |backends| Backends {
        links: Some(links.clone()),
        archive: Some(archive),
        workflows: Some(workflows),
        objects,
        cognito,
        ..backends
    });
    Ok(RunningNode { node, links, gateway, job_metrics: Arc::new(job_metrics), fault_calls })
}

fn system_items(node: &Arc<Node>) -> SystemItems {
    SystemItems { partition_client: node.partition_client(), tables: node.clone() }
}

fn start_object_store(
    node: &Arc<Node>,
    stores: &Arc<Stores>,
    grace_period: Duration,
    registry: &mut Registry,
) -> Arc<ObjectStore> {
    let collection_interval = grace_period / 10;
    let settings = stator_s3_store::Settings { collection_interval, grace_period, ..Default::default() };
    let (environment, objects) = (node.environment().clone(), stores.open_objects(node.id()));
    let store = ObjectStore::new(system_items(node), environment, objects, settings, registry);
    store.start_collector(node);
    store
}

fn user_pools(node: &Arc<Node>, world: Arc<World>, registry: &mut Registry) -> Arc<Cognito> {
    let mailer = Mailer::local(move |mail| drop(world.mails.lock().insert(mail.to.to_owned(), mail.body.to_owned())));
    let dependencies = Dependencies {
        environment: node.environment().clone(),
        items: system_items(node),
        functions: None,
        mailer: Arc::new(mailer),
        issuer_url: None,
        addresses: AddressLimits::new(node.environment().clone(), Box::new(|_, peer| Some(peer)), registry),
    };
    Arc::new(Cognito::new(dependencies, registry))
}

/// Creates a node's API gateway, which sends its reads and writes to the partitions through the given client. `extend`
/// adds the backends of further services.
pub(crate) fn gateway_of(
    node: &Arc<Node>,
    client: Arc<dyn PartitionClient>,
    extend: impl FnOnce(Backends) -> Backends,
) -> DynamoDbEndpoint {
    let settings = stator_gateway::Settings {
        authentication: Authentication::Anyone,
        request_timeout: NODE_TIMEOUT,
        ..stator_gateway::Settings::default()
    };
    let (environment, probes) = (node.environment().clone(), Probes::new(Arc::new(|| Ok(())), Registry::default()));
    let deps = GatewayDeps { environment, tables: node.clone(), probes, settings, audit: None };
    let backends = Backends {
        statement_partition_client: node.partition_client(),
        ..Backends::new(client, node.accelerators.clone())
    };
    build(deps, extend(backends), |services| services)
}
