//! The list of AWS services that a node's gateway (its client-facing HTTP server) serves.

mod forwarding;
mod other_services;
#[cfg(test)]
mod tests;

pub use forwarding::ForwardedRequests;

use crate::Workflows;
use forwarding::LinkForwarder;
use other_services::OtherServices;
use stator_acm_service::handler::Acm;
use stator_api_gateway_service::control::ApiGateway;
use stator_auto_scaling_service::handler::AutoScaling;
use stator_backup_service::{Archive, handler::BackupOperations};
use stator_cluster::{Accelerators, PartitionClient};
use stator_dax_service::handler::DaxControl;
use stator_dynamodb_service::handler::{DynamoDb, DynamoDbEndpoint};
use stator_eventbridge_service::handler::EventBridge;
use stator_firehose_service::handler::Firehose;
use stator_gateway::{Gateway, GatewayDeps, Services};
use stator_global_tables_service::Links;
use stator_iam_service::handler::IamService;
use stator_kinesis_service::{destination::DestinationOperations, handler::Kinesis};
use stator_kms_service::handler::Kms;
use stator_lambda_service::{Functions, handler::Lambda};
use stator_logs_service::{Logs, handler::LogsService};
use stator_messaging::Messages;
use stator_object_events_service::handler::S3;
use stator_oidc::Verifier;
use stator_scheduler_service::handler::Scheduler;
use stator_sns_service::{AllowedHosts, handler::Sns};
use stator_sqs_service::handler::Sqs;
use stator_step_functions_service::handler::StepFunctions;
use stator_sts_service::handler::Sts;
use stator_transactions::Coordinator;
use std::sync::Arc;

/// The parts of a node that execute the services' requests.
pub struct Backends {
    pub partition_client: Arc<dyn PartitionClient>,
    /// The partition client for PartiQL statements, whose reads bypass the cache.
    pub statement_partition_client: Arc<dyn PartitionClient>,
    pub accelerators: Arc<Accelerators>,
    /// The Lambda backend. If `None`, every Lambda operation is reported as unknown.
    pub functions: Option<Arc<Functions>>,
    /// The CloudWatch Logs backend. If `None`, every Logs operation is reported as unknown.
    pub logs: Option<Arc<Logs>>,
    /// The links to other regions, or `None` if there are no other regions.
    pub links: Option<Arc<Links>>,
    /// The backup archive. If `None`, backups, exports and imports are unavailable.
    pub archive: Option<Arc<Archive>>,
    /// The verifier of web identity tokens. If `None`, AssumeRoleWithWebIdentity is unavailable.
    pub oidc: Option<Verifier>,
    /// The hosts that HTTP subscriptions of SNS may name.
    pub webhook_hosts: AllowedHosts,
    /// Whether the node has an ACME directory, which RequestCertificate needs.
    pub has_acme: bool,
    pub sqs: stator_sqs_service::handler::Settings,
    /// The Step Functions backend. If `None`, Step Functions is unavailable.
    pub workflows: Option<Workflows>,
}

impl Backends {
    /// Returns backends that use one partition client for all requests, without Lambda, CloudWatch Logs, other regions
    /// or a backup archive.
    pub fn new(partition_client: Arc<dyn PartitionClient>, accelerators: Arc<Accelerators>) -> Backends {
        Backends {
            statement_partition_client: partition_client.clone(),
            partition_client,
            accelerators,
            functions: None,
            logs: None,
            links: None,
            archive: None,
            oidc: None,
            webhook_hosts: AllowedHosts::default(),
            has_acme: false,
            sqs: Default::default(),
            workflows: None,
        }
    }
}

/// Creates a gateway with all AWS services. `extend` adds the caller's own services, such as the admin API.
pub fn build(deps: GatewayDeps, backends: Backends, extend: impl FnOnce(Services) -> Services) -> DynamoDbEndpoint {
    let Backends {
        partition_client,
        statement_partition_client,
        accelerators,
        functions,
        logs,
        links,
        archive,
        oidc,
        webhook_hosts,
        has_acme,
        sqs,
        workflows,
    } = backends;
    let messages = Messages::new(partition_client.clone(), deps.tables.clone(), deps.environment.clone());
    let (replies_bytes_max, shutdown) = (deps.settings.replies_bytes_max, sqs.shutdown.clone());
    let kinesis = Kinesis::new(messages.clone(), replies_bytes_max, shutdown, &mut deps.probes.registry.lock());
    let sqs = Sqs::new(messages.clone(), sqs, &mut deps.probes.registry.lock());
    let firehose = Firehose { messages: messages.clone(), buckets: archive.as_ref().map(|it| it.buckets.clone()) };
    let s3 = S3::new(messages.clone(), archive.as_ref().map(|archive| archive.buckets.clone()));
    let api_gateway = ApiGateway::new(partition_client.clone());
    let dynamodb = Arc::new(DynamoDb {
        coordinator: Coordinator::new(partition_client.clone(), deps.tables.clone(), deps.environment.clone()),
        partition_client,
        statement_partition_client,
        links: links.clone(),
        extensions: vec![Box::new(BackupOperations(archive)), Box::new(AutoScaling), Box::new(DestinationOperations)],
    });
    let services = Services::new(dynamodb.clone())
        .with(Arc::new(DaxControl(accelerators)))
        .with(Arc::new(AutoScaling))
        .with(Arc::new(LogsService(logs.clone())))
        // S3 must precede the services that go by the path, because its paths start with the names of buckets.
        .with(Arc::new(s3))
        .with(Arc::new(Lambda(functions.clone())))
        .with(Arc::new(Kms))
        .with(Arc::new(Acm { has_acme }))
        .with(Arc::new(EventBridge::new(messages.clone())))
        // API Gateway must precede Scheduler, which claims all unsigned requests for `/tags`.
        .with(Arc::new(api_gateway))
        .with(Arc::new(Scheduler(messages.clone())))
        .with(Arc::new(firehose))
        .with(Arc::new(sqs))
        .with(Arc::new(kinesis))
        .with(Arc::new(StepFunctions(workflows.as_ref().map(|workflows| workflows.executions.clone()))))
        // SNS must precede STS, which claims all unsigned query requests, because a SubscribeURL is unsigned.
        .with(Arc::new(Sns::new(messages.clone(), webhook_hosts)))
        // STS must precede IAM: both claim unsigned query requests, and AssumeRoleWithWebIdentity is unsigned.
        .with(Arc::new(Sts(oidc)))
        .with(Arc::new(IamService));
    let services = match links {
        Some(links) => extend(services).with_forwarder(Arc::new(LinkForwarder(links))),
        None => extend(services),
    };
    let others = Arc::new(OtherServices { served: services.signing_names().to_vec() });
    let gateway = Gateway::new(deps, services.with(others));
    if let Some(Workflows { tasks, invoker, .. }) = workflows {
        tasks.connect(&gateway, logs, functions.is_none().then_some(invoker));
    }
    DynamoDbEndpoint { gateway, service: dynamodb }
}
