//! The only list of a node's services: their metadata in the catalog, their request handlers and their background jobs.
//! The server binary and the simulation both use it, so neither can miss a service.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod gateway;

use prometheus_client::registry::Registry;
use stator_backup_service::{Archive, ErrorLog};
use stator_cluster::Node;
use stator_environment::Network;
use stator_jobs::Jobs;
use stator_lambda_service::Invoker;
use stator_messaging::Messaging;
use stator_step_functions_model::expressions::jsonata::Jsonata;
use stator_step_functions_service::{Executions, tasks::GatewayTasks};
use stator_transactions::Recovery;
use std::sync::Arc;

/// The settings of all crates that make up a node and its background jobs.
#[derive(Clone, Debug)]
pub struct AllSettings {
    pub consensus: stator_consensus::Settings,
    pub replica: stator_replica::Settings,
    pub cluster: stator_cluster::Settings,
    pub transactions: stator_transactions::Settings,
    pub jobs: stator_jobs::Settings,
    pub messaging: stator_messaging::Settings,
    pub dynamodb: stator_dynamodb_service::JobSettings,
    pub stream_archive: stator_stream_archive_service::Settings,
    pub global_tables: stator_global_tables_service::JobSettings,
    pub auto_scaling: stator_auto_scaling_service::JobSettings,
    pub lambda: stator_lambda_service::JobSettings,
    pub sns: stator_sns_service::Settings,
    pub workflows: stator_step_functions_service::Settings,
}

impl Default for AllSettings {
    fn default() -> AllSettings {
        let consensus = stator_consensus::Settings {
            // A Raft log entry must be able to hold the largest set of writes that one command to a partition can
            // produce.
            entry_bytes_max: stator_partition::pack::ENTRY_BYTES_MAX,
            ..stator_consensus::Settings::default()
        };
        AllSettings {
            consensus,
            replica: stator_replica::Settings::default(),
            cluster: stator_cluster::Settings::default(),
            transactions: stator_transactions::Settings::default(),
            jobs: stator_jobs::Settings::default(),
            messaging: stator_messaging::Settings::default(),
            dynamodb: stator_dynamodb_service::JobSettings::default(),
            stream_archive: stator_stream_archive_service::Settings::default(),
            global_tables: stator_global_tables_service::JobSettings::default(),
            auto_scaling: stator_auto_scaling_service::JobSettings::default(),
            lambda: stator_lambda_service::JobSettings::default(),
            sns: stator_sns_service::Settings::default(),
            workflows: stator_step_functions_service::Settings::default(),
        }
    }
}

/// The parts of Step Functions that [`start`] creates. Tasks wait until [`gateway::build`] has received them, because
/// they are requests through the gateway.
#[derive(Clone)]
pub struct Workflows {
    pub executions: Arc<Executions>,
    tasks: Arc<GatewayTasks>,
    /// Runs the functions of tasks if the gateway has no Lambda, as in the simulation.
    invoker: Arc<dyn Invoker>,
}

/// Registers the decoders for the metadata that each service stores in the catalog (its catalog section). Must be
/// called before a node is opened or a catalog is read. Idempotent.
pub fn register_catalog_sections() {
    stator_lambda_model::state::register();
    stator_dax_model::state::register();
    stator_backup_model::state::register();
    stator_cluster_backup_service::state::register();
    stator_sqs_model::state::register();
    stator_sns_model::state::register();
    stator_eventbridge_model::state::register();
    stator_scheduler_service::state::register();
    stator_api_gateway_model::state::register();
    stator_acm_service::state::register();
    stator_cloudfront_model::state::register();
    stator_kinesis_model::state::register();
    stator_firehose_service::state::register();
    stator_object_events_service::state::register();
    stator_step_functions_model::state::register();
    stator_iam::register();
    stator_catalog::section::register::<stator_catalog::encryption::EncryptedNodes>();
}

/// Starts a node's background jobs. They stop when the node closes.
pub fn start(
    node: &Arc<Node>,
    network: Arc<dyn Network>,
    settings: &AllSettings,
    (invoker, log): (Arc<dyn Invoker>, Arc<dyn ErrorLog>),
    jsonata: Arc<dyn Jsonata>,
    archive: &Arc<Archive>,
    registry: &mut Registry,
) -> Workflows {
    node.run("transactions", Recovery::new(node.clone(), settings.transactions.clone(), registry).run());
    let mut jobs = Jobs::start(node, &settings.jobs, registry);
    stator_dynamodb_service::start_jobs(&mut jobs, &settings.dynamodb, registry);
    stator_global_tables_service::start_jobs(&mut jobs, &settings.global_tables, registry);
    stator_auto_scaling_service::start_jobs(&jobs, &settings.auto_scaling);
    stator_backup_service::start_jobs(&mut jobs, archive, network, log, registry);
    let retention = settings.dynamodb.stream_retention();
    stator_stream_archive_service::start_jobs(node, archive, &settings.stream_archive, retention, registry);
    let mut messaging = Messaging::new(&jobs, &settings.messaging, registry);
    let buckets = archive.buckets.clone();
    stator_lambda_service::start_jobs(&mut jobs, &mut messaging, &settings.lambda, invoker.clone(), buckets, registry);
    stator_sqs_service::start_jobs(&mut messaging, registry);
    stator_sns_service::start_jobs(&jobs, &mut messaging, &settings.sns);
    stator_eventbridge_service::start_jobs(&jobs, &mut messaging, registry);
    stator_scheduler_service::start_jobs(&jobs, &mut messaging, registry);
    stator_kinesis_service::shards::start_jobs(&mut jobs, &mut messaging, registry);
    stator_firehose_service::start_jobs(&mut jobs, &mut messaging, archive.buckets.clone(), registry);
    let backlog_bytes_max = stator_kinesis_service::destination::backlog_bytes_max(settings.messaging.quota_bytes);
    stator_kinesis_service::destination::start_jobs(&mut jobs, &messaging.messages, backlog_bytes_max, registry);
    stator_object_events_service::start_jobs(&mut jobs, &mut messaging, archive.buckets.clone(), registry);
    let tasks = GatewayTasks::new(registry);
    let backends = stator_step_functions_service::Backends { tasks: tasks.clone(), jsonata };
    let executions =
        stator_step_functions_service::start_jobs(&mut jobs, &mut messaging, &settings.workflows, backends, registry);
    messaging.start(&mut jobs, registry);
    jobs.start_monitor(registry);
    Workflows { executions, tasks, invoker }
}
