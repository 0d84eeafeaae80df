//! The list of services. `docs/design/services.md` explains how to add one.

use crate::{AllSettings, JobBackends, Workflows, backends::Backends};
use prometheus_client::registry::Registry;
use stator_acm_service::handler::Acm;
use stator_api_gateway_service::{
    Connections, ManagementApi,
    control::{ApiGateway, Inspector},
};
use stator_auto_scaling_service::handler::AutoScaling;
use stator_backup_service::{Archive, handler::BackupOperations};
use stator_cloudwatch_service::{CustomMetrics, handler::CloudWatch};
use stator_cluster::{Accelerators, Node, PartitionClient, Tables};
use stator_cognito_service::{Cognito, handler::CognitoApi, public::OAuthApi};
use stator_dax_service::handler::DaxControl;
use stator_dynamodb_service::handler::Extension;
use stator_environment::Buckets;
use stator_eventbridge_service::handler::EventBridge;
use stator_firehose_service::handler::Firehose;
use stator_gateway::{GatewayDeps, Guarded, Probes, Services, Settings};
use stator_iam_service::handler::IamService;
use stator_jobs::Jobs;
use stator_kinesis_service::{destination, handler::Kinesis};
use stator_kms_service::handler::Kms;
use stator_lambda_service::{Functions, handler::Lambda};
use stator_logs_service::{Logs, handler::LogsService};
use stator_messaging::{Messages, Messaging};
use stator_object_events_service::handler::S3;
use stator_oidc::Verifier;
use stator_s3_store::ObjectStore;
use stator_scheduler_service::handler::Scheduler;
use stator_sns_service::{AllowedHosts, handler::Sns};
use stator_sqs_service::handler::Sqs;
use stator_step_functions_service::{executions::Executions, handler::StepFunctions, tasks::GatewayTasks};
use stator_sts_service::handler::Sts;
use stator_tagging_service::handler::Tagging;
use std::sync::Arc;

/// Everything that a service adds to a node.
pub(crate) struct ServiceDefinition {
    /// Registers the service's sections of the catalog. Each [`Section`](stator_catalog::section::Section) names its
    /// policies and its backup, so IAM and cluster backups know every service that is listed here.
    pub register_sections: Option<fn()>,
    pub start_jobs: Option<fn(JobContext<'_>)>,
    /// Adds the handler of the service's own API.
    pub add_handler: Option<fn(Services, &HandlerContext<'_>) -> Services>,
    /// Returns the handler of the service's operations in DynamoDB's API.
    pub dynamodb_extension: Option<NewExtension>,
}

type NewExtension = fn(&HandlerContext<'_>) -> Box<dyn Extension>;

pub(crate) struct JobContext<'a> {
    pub node: &'a Arc<Node>,
    pub settings: &'a AllSettings,
    pub backends: &'a JobBackends,
    pub jobs: &'a mut Jobs,
    pub messaging: &'a mut Messaging,
    pub registry: &'a mut Registry,
    /// Receives the parts that the jobs of Step Functions share with its handler.
    pub workflows: &'a mut Option<Workflows>,
}

/// What a handler is built from. Whatever can read stored data or change something is guarded. [`Backends`] describes
/// the fields.
pub(crate) struct HandlerContext<'a> {
    messages: Guarded<Messages>,
    pub partition_client: Guarded<Arc<dyn PartitionClient>>,
    accelerators: Guarded<Arc<Accelerators>>,
    functions: Option<Guarded<Arc<Functions>>>,
    logs: Option<Guarded<Arc<Logs>>>,
    metrics: Option<Guarded<Arc<CustomMetrics>>>,
    archive: Option<Guarded<Arc<Archive>>>,
    objects: Option<Guarded<Arc<ObjectStore>>>,
    tables: Guarded<Arc<dyn Tables>>,
    executions: Option<Guarded<Arc<Executions>>>,
    public_apis: Option<(Guarded<Arc<Connections>>, Arc<Inspector>)>,
    cognito: Option<Guarded<Arc<Cognito>>>,
    oidc: Option<Arc<Verifier>>,
    webhook_hosts: &'a AllowedHosts,
    has_acme: bool,
    sqs: &'a stator_sqs_service::handler::Settings,
    settings: &'a Settings,
    probes: &'a Probes,
}

impl<'a> HandlerContext<'a> {
    pub fn new(deps: &'a GatewayDeps, backends: &'a Backends) -> HandlerContext<'a> {
        let client = &backends.partition_client;
        HandlerContext {
            messages: Guarded::new(Messages::new(client.clone(), deps.tables.clone(), deps.environment.clone())),
            partition_client: Guarded::new(client.clone()),
            accelerators: Guarded::new(backends.accelerators.clone()),
            functions: backends.functions.clone().map(Guarded::new),
            logs: backends.logs.clone().map(Guarded::new),
            metrics: backends.metrics.clone().map(Guarded::new),
            archive: backends.archive.clone().map(Guarded::new),
            objects: backends.objects.clone().map(Guarded::new),
            tables: Guarded::new(deps.tables.clone()),
            executions: backends.workflows.as_ref().map(|workflows| Guarded::new(workflows.executions.clone())),
            public_apis: backends.public_apis.clone().map(|(open, inspector)| (Guarded::new(open), inspector)),
            cognito: backends.cognito.clone().map(Guarded::new),
            oidc: backends.oidc.clone(),
            webhook_hosts: &backends.webhook_hosts,
            has_acme: backends.has_acme,
            sqs: &backends.sqs,
            settings: &deps.settings,
            probes: &deps.probes,
        }
    }

    fn buckets(&self) -> Option<Guarded<Arc<dyn Buckets>>> {
        Some(self.archive.clone()?.map(|archive| archive.buckets.clone()))
    }
}

/// A request is offered to the handlers in this order, and to DynamoDB's last.
pub(crate) const SERVICES: &[ServiceDefinition] = &[
    DYNAMODB,
    FAULTS,
    GLOBAL_TABLES,
    DAX,
    AUTO_SCALING,
    BACKUP,
    STREAM_ARCHIVE,
    CLUSTER_BACKUP,
    LOGS,
    TAGGING,
    // Cognito must precede S3, which could take a pool's id in a path for the name of a bucket.
    COGNITO,
    // S3 must precede the services that go by the path, because its paths start with the names of buckets.
    OBJECT_EVENTS,
    // This claims every request that is signed for S3, so it follows the part of the API for notifications.
    BUCKETS,
    LAMBDA,
    KMS,
    ACM,
    CLOUDFRONT,
    EVENTBRIDGE,
    // API Gateway must precede Scheduler, which claims all unsigned requests for `/tags`.
    API_GATEWAY,
    SCHEDULER,
    FIREHOSE,
    // SQS must precede STS, which claims all unsigned query requests.
    SQS,
    KINESIS,
    STEP_FUNCTIONS,
    // SNS must precede STS, which claims all unsigned query requests, because a SubscribeURL is unsigned.
    SNS,
    // STS must precede IAM: both claim unsigned query requests, and AssumeRoleWithWebIdentity is unsigned.
    STS,
    IAM,
    // CloudWatch must follow STS, because it would also claim unsigned query requests.
    CLOUDWATCH,
];

const EMPTY: ServiceDefinition =
    ServiceDefinition { register_sections: None, start_jobs: None, add_handler: None, dynamodb_extension: None };

/// Its handler is the gateway's default service, which [`build`](crate::gateway::build) creates.
const DYNAMODB: ServiceDefinition = ServiceDefinition {
    start_jobs: Some(|on| {
        stator_dynamodb_service::start_jobs(on.jobs, &on.settings.dynamodb, on.backends.faults.clone(), on.registry);
    }),
    ..EMPTY
};

const FAULTS: ServiceDefinition =
    ServiceDefinition { register_sections: Some(stator_faults_service::state::register), ..EMPTY };

const GLOBAL_TABLES: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_global_tables_service::strong::state::register),
    start_jobs: Some(|on| {
        let (settings, faults) = (&on.settings.global_tables, on.backends.faults.clone());
        stator_global_tables_service::start_jobs(on.jobs, settings, faults, on.registry);
    }),
    ..EMPTY
};

const DAX: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_dax_model::state::register),
    add_handler: Some(|all, on| all.with(Arc::new(DaxControl(on.accelerators.clone())))),
    ..EMPTY
};

const AUTO_SCALING: ServiceDefinition = ServiceDefinition {
    start_jobs: Some(|on| stator_auto_scaling_service::start_jobs(on.jobs, &on.settings.auto_scaling)),
    add_handler: Some(|all, _| all.with(Arc::new(AutoScaling))),
    dynamodb_extension: Some(|_| Box::new(AutoScaling)),
    ..EMPTY
};

const BACKUP: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_backup_model::state::register),
    start_jobs: Some(|on| {
        let JobBackends { archive, network, log, .. } = on.backends;
        stator_backup_service::start_jobs(on.jobs, archive, network.clone(), log.clone(), on.registry);
    }),
    dynamodb_extension: Some(|on| Box::new(BackupOperations(on.archive.clone()))),
    ..EMPTY
};

const STREAM_ARCHIVE: ServiceDefinition = ServiceDefinition {
    start_jobs: Some(|on| {
        let (settings, retention) = (&on.settings.stream_archive, on.settings.dynamodb.stream_retention());
        stator_stream_archive_service::start_jobs(on.node, &on.backends.archive, settings, retention, on.registry);
    }),
    ..EMPTY
};

const CLUSTER_BACKUP: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_cluster_backup_service::state::register),
    start_jobs: Some(|on| {
        if !on.backends.is_simulated {
            stator_cluster_backup_service::start_jobs(on.node, &on.backends.archive, on.registry);
        }
        if let Some(objects) = &on.backends.objects {
            objects.set_retention(stator_cluster_backup_service::RetainedObjects::new(on.node, &on.backends.archive));
        }
    }),
    ..EMPTY
};

const LOGS: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_logs_service::state::register),
    start_jobs: Some(|on| stator_logs_service::add_target(on.node, on.messaging)),
    add_handler: Some(|all, on| all.with(Arc::new(LogsService(on.logs.clone())))),
    ..EMPTY
};

const CLOUDWATCH: ServiceDefinition = ServiceDefinition {
    add_handler: Some(|all, on| match on.metrics.clone() {
        Some(metrics) => all.with(Arc::new(CloudWatch(metrics))),
        None => all,
    }),
    ..EMPTY
};

const TAGGING: ServiceDefinition =
    ServiceDefinition { add_handler: Some(|all, on| all.with(Arc::new(Tagging::new(on.logs.clone())))), ..EMPTY };

const OBJECT_EVENTS: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_object_events_service::state::register),
    start_jobs: Some(|on| {
        let buckets = (on.backends.archive.buckets.clone(), on.backends.objects.as_deref());
        stator_object_events_service::start_jobs(on.jobs, on.messaging, buckets, on.registry);
    }),
    add_handler: Some(|all, on| {
        all.with(Arc::new(S3::new(
            on.messages.clone(),
            on.partition_client.clone(),
            on.buckets(),
            on.settings.allowed_hosts.clone(),
        )))
    }),
    ..EMPTY
};

const BUCKETS: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_s3_model::state::register),
    add_handler: Some(|all, on| {
        let (Some(objects), tables) = (on.objects.clone(), on.tables.clone()) else { return all };
        let (catalog, hosts) = (Box::new(move || tables.catalog()), on.settings.allowed_hosts.clone());
        all.with(Arc::new(stator_s3_service::handler::S3 { objects, outside: on.buckets(), catalog, hosts }))
    }),
    ..EMPTY
};

const LAMBDA: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_lambda_model::state::register),
    start_jobs: Some(|on| {
        let destinations = (on.backends.partition_client.clone(), on.backends.archive.buckets.clone());
        let (settings, invoker, faults) =
            (&on.settings.lambda, on.backends.invoker.clone(), on.backends.faults.clone());
        stator_lambda_service::start_jobs(on.jobs, on.messaging, settings, invoker, destinations, faults, on.registry);
    }),
    add_handler: Some(|all, on| all.with(Arc::new(Lambda(on.functions.clone())))),
    ..EMPTY
};

const COGNITO: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_cognito_model::state::register),
    start_jobs: Some(|on| stator_cognito_service::start_jobs(on.jobs)),
    add_handler: Some(|all, on| match on.cognito.clone() {
        Some(cognito) => all.with(Arc::new(CognitoApi(cognito.clone()))).with(Arc::new(OAuthApi(cognito))),
        None => all,
    }),
    ..EMPTY
};

const KMS: ServiceDefinition = ServiceDefinition { add_handler: Some(|all, _| all.with(Arc::new(Kms))), ..EMPTY };

const ACM: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_acm_service::state::register),
    start_jobs: Some(|on| {
        if !on.backends.is_simulated {
            stator_acm_service::start_jobs(on.node, on.backends.acme.clone(), on.registry);
        }
    }),
    add_handler: Some(|all, on| all.with(Arc::new(Acm { has_acme: on.has_acme }))),
    ..EMPTY
};

/// The server adds the handler, so that the simulation is built without the JavaScript engine.
const CLOUDFRONT: ServiceDefinition =
    ServiceDefinition { register_sections: Some(stator_cloudfront_model::state::register), ..EMPTY };

const EVENTBRIDGE: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_eventbridge_model::state::register),
    start_jobs: Some(|on| stator_eventbridge_service::start_jobs(on.jobs, on.messaging, on.registry)),
    add_handler: Some(|all, on| all.with(Arc::new(EventBridge::new(on.messages.clone())))),
    ..EMPTY
};

const API_GATEWAY: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_api_gateway_model::state::register),
    add_handler: Some(|all, on| {
        let all = all.with(Arc::new(ApiGateway::new(on.partition_client.clone())));
        let Some((connections, inspector)) = on.public_apis.clone() else { return all };
        all.with(inspector).with(Arc::new(ManagementApi(connections)))
    }),
    ..EMPTY
};

const SCHEDULER: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_scheduler_service::state::register),
    start_jobs: Some(|on| stator_scheduler_service::start_jobs(on.jobs, on.messaging, on.registry)),
    add_handler: Some(|all, on| all.with(Arc::new(Scheduler(on.messages.clone())))),
    ..EMPTY
};

const FIREHOSE: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_firehose_service::state::register),
    start_jobs: Some(|on| {
        stator_firehose_service::start_jobs(on.jobs, on.messaging, on.backends.archive.buckets.clone(), on.registry);
    }),
    add_handler: Some(|all, on| all.with(Arc::new(Firehose { messages: on.messages.clone(), buckets: on.buckets() }))),
    ..EMPTY
};

const SQS: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_sqs_model::state::register),
    start_jobs: Some(|on| stator_sqs_service::start_jobs(on.messaging, on.registry)),
    add_handler: Some(|all, on| {
        all.with(Arc::new(Sqs::new(on.messages.clone(), on.sqs.clone(), &mut on.probes.registry.lock())))
    }),
    ..EMPTY
};

const KINESIS: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_kinesis_model::state::register),
    start_jobs: Some(|on| {
        stator_kinesis_service::shards::start_jobs(on.jobs, on.messaging, on.registry);
        let backlog_bytes_max = destination::backlog_bytes_max(on.settings.messaging.quota_bytes);
        destination::start_jobs(on.jobs, &on.messaging.messages, backlog_bytes_max, on.registry);
    }),
    add_handler: Some(|all, on| {
        let (replies_bytes_max, shutdown) = (on.settings.replies_bytes_max, on.sqs.shutdown.clone());
        let registry = &mut on.probes.registry.lock();
        all.with(Arc::new(Kinesis::new(on.messages.clone(), replies_bytes_max, shutdown, registry)))
    }),
    dynamodb_extension: Some(|_| Box::new(destination::DestinationOperations)),
};

const STEP_FUNCTIONS: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_step_functions_model::state::register),
    start_jobs: Some(|on| {
        let (tasks, settings) = (GatewayTasks::new(on.registry), &on.settings.workflows);
        let backends =
            stator_step_functions_service::Backends { tasks: tasks.clone(), jsonata: on.backends.jsonata.clone() };
        let executions =
            stator_step_functions_service::start_jobs(on.jobs, on.messaging, settings, backends, on.registry);
        *on.workflows = Some(Workflows { executions, tasks, invoker: on.backends.invoker.clone() });
    }),
    add_handler: Some(|all, on| {
        all.with(Arc::new(StepFunctions { executions: on.executions.clone(), logs: on.logs.clone() }))
    }),
    ..EMPTY
};

const SNS: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_sns_model::state::register),
    start_jobs: Some(|on| stator_sns_service::start_jobs(on.jobs, on.messaging, &on.settings.sns)),
    add_handler: Some(|all, on| all.with(Arc::new(Sns::new(on.messages.clone(), on.webhook_hosts.clone())))),
    ..EMPTY
};

const STS: ServiceDefinition =
    ServiceDefinition { add_handler: Some(|all, on| all.with(Arc::new(Sts(on.oidc.clone())))), ..EMPTY };

const IAM: ServiceDefinition = ServiceDefinition {
    register_sections: Some(stator_iam::register),
    add_handler: Some(|all, _| all.with(Arc::new(IamService))),
    ..EMPTY
};
