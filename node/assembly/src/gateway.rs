//! Builds a node's gateway (its client-facing HTTP server) with the handlers of all services.

mod forwarding;
mod other_services;
#[cfg(test)]
mod tests;

pub use forwarding::ForwardedRequests;

use crate::{
    Workflows,
    services::{HandlerContext, SERVICES},
};
use forwarding::LinkForwarder;
use other_services::OtherServices;
use stator_backup_service::Archive;
use stator_cluster::{Accelerators, PartitionClient};
use stator_dynamodb_service::handler::{DynamoDb, DynamoDbEndpoint};
use stator_gateway::{Gateway, GatewayDeps, Services};
use stator_global_tables_service::Links;
use stator_lambda_service::Functions;
use stator_logs_service::Logs;
use stator_messaging::Messages;
use stator_oidc::Verifier;
use stator_sns_service::AllowedHosts;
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
    pub oidc: Option<Arc<Verifier>>,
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
    let client = &backends.partition_client;
    let extensions = SERVICES.iter().filter_map(|service| service.dynamodb_extension);
    let dynamodb = Arc::new(DynamoDb {
        coordinator: Coordinator::new(client.clone(), deps.tables.clone(), deps.environment.clone()),
        partition_client: client.clone(),
        statement_partition_client: backends.statement_partition_client.clone(),
        links: backends.links.clone(),
        extensions: extensions.map(|extension| extension(&backends)).collect(),
    });
    let messages = Messages::new(client.clone(), deps.tables.clone(), deps.environment.clone());
    let context = HandlerContext { deps: &deps, backends: &backends, messages };
    let handlers = SERVICES.iter().filter_map(|service| service.add_handler);
    let services = handlers.fold(Services::new(dynamodb.clone()), |services, add| add(services, &context));
    let Backends { links, workflows, logs, functions, .. } = backends;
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
