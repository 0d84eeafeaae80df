//! The parts of a node that the server or the simulation supplies to the services.

use crate::Workflows;
use stator_acm_service::AcmeSettings;
use stator_api_gateway_service::{Connections, control::Inspector};
use stator_backup_service::{Archive, ErrorLog};
use stator_cloudwatch_service::CustomMetrics;
use stator_cluster::{Accelerators, PartitionClient};
use stator_cognito_service::Cognito;
use stator_environment::Network;
use stator_faults_service::Faults;
use stator_global_tables_service::Links;
use stator_lambda_service::{Functions, Invoker};
use stator_logs_service::Logs;
use stator_oidc::Verifier;
use stator_s3_store::ObjectStore;
use stator_sns_service::AllowedHosts;
use stator_step_functions_model::expressions::jsonata::Jsonata;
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
    /// The CloudWatch backend. If `None`, the node does not serve CloudWatch.
    pub metrics: Option<Arc<CustomMetrics>>,
    /// The links to other regions, or `None` if there are no other regions.
    pub links: Option<Arc<Links>>,
    /// The backup archive. If `None`, backups, exports and imports are unavailable.
    pub archive: Option<Arc<Archive>>,
    /// The objects of the buckets. If `None`, the node stores no objects.
    pub objects: Option<Arc<ObjectStore>>,
    /// The user pools. If `None`, the node does not serve Cognito.
    pub cognito: Option<Arc<Cognito>>,
    /// The verifier of web identity tokens. If `None`, AssumeRoleWithWebIdentity is unavailable.
    pub oidc: Option<Arc<Verifier>>,
    /// The hosts that HTTP subscriptions of SNS may name.
    pub webhook_hosts: AllowedHosts,
    /// Whether the node has an ACME directory, which RequestCertificate needs.
    pub has_acme: bool,
    pub sqs: stator_sqs_service::handler::Settings,
    /// The Step Functions backend. If `None`, Step Functions is unavailable.
    pub workflows: Option<Workflows>,
    /// The open WebSockets, and the console's view of the public listener. `None` if the node serves no APIs.
    pub public_apis: Option<(Arc<Connections>, Arc<Inspector>)>,
    /// The fault rules, or `None` if the node does not allow faults.
    pub faults: Option<Arc<Faults>>,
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
            metrics: None,
            links: None,
            archive: None,
            objects: None,
            cognito: None,
            oidc: None,
            webhook_hosts: AllowedHosts::default(),
            has_acme: false,
            sqs: Default::default(),
            workflows: None,
            public_apis: None,
            faults: None,
        }
    }
}

/// The parts of a node that the services' background jobs use.
pub struct JobBackends {
    /// The client for writes to users' tables, which may be strongly consistent global tables.
    pub partition_client: Arc<dyn PartitionClient>,
    pub network: Arc<dyn Network>,
    pub invoker: Arc<dyn Invoker>,
    /// The log group for the errors of imports.
    pub log: Arc<dyn ErrorLog>,
    pub jsonata: Arc<dyn Jsonata>,
    pub archive: Arc<Archive>,
    /// The objects of the buckets, or `None` if the node stores no objects.
    pub objects: Option<Arc<ObjectStore>>,
    /// The settings of the ACME client, or `None` if the node requests no certificates.
    pub acme: Option<AcmeSettings>,
    /// The fault rules, or `None` if the node does not allow faults.
    pub faults: Option<Arc<Faults>>,
    /// Whether the node is simulated, and therefore orders no certificates and writes no cluster backups.
    pub is_simulated: bool,
}
