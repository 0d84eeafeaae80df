//! Fuzz targets for all code that parses untrusted bytes from clients, other nodes or disk. Each target is a pure
//! function of its input.
//!
//! A target returns if the parser upholds its invariants, whether or not it accepts the input, and panics otherwise.
//! The inputs in `corpus/` run as an ordinary test, and `make fuzz` searches for new ones.

mod buckets;
mod client;
mod cognito;
mod disk;
mod eventbridge;
mod firehose;
mod iam_tools;
mod openapi;
mod peer;
mod query;
mod tokens;
mod vtl;
mod workflows;

/// A fuzz target.
pub struct Target {
    /// The target's name, which is also the name of its directory under `corpus/`.
    pub name: &'static str,
    pub run: fn(&[u8]),
}

pub const TARGETS: &[Target] = &[
    Target { name: "request", run: client::request },
    Target { name: "expression", run: client::expression },
    Target { name: "statement", run: client::statement },
    Target { name: "lambda", run: client::lambda },
    Target { name: "package", run: client::package },
    Target { name: "signature", run: client::signature },
    Target { name: "item", run: client::item },
    Target { name: "filter", run: client::filter },
    Target { name: "logs", run: client::logs },
    Target { name: "sqs", run: stator_sqs_model::api::fuzz::parse_any },
    Target { name: "kinesis", run: stator_kinesis_model::api::fuzz::request },
    Target { name: "kinesis-iterator", run: stator_kinesis_model::api::fuzz::iterator },
    Target { name: "query", run: query::query },
    Target { name: "sns", run: query::sns },
    Target { name: "session", run: tokens::session },
    Target { name: "jwt", run: tokens::jwt },
    Target { name: "oauth-token", run: stator_cognito_service::public::fuzz_token_request },
    Target { name: "kms", run: query::kms },
    Target { name: "eventbridge", run: eventbridge::request },
    Target { name: "schedule", run: eventbridge::schedule },
    Target { name: "firehose", run: firehose::request },
    Target { name: "user-pool", run: cognito::request },
    Target { name: "bucket-request", run: buckets::request },
    Target { name: "bucket-document", run: buckets::document },
    Target { name: "bucket-notification", run: stator_object_events_service::state::fuzz::configuration },
    Target { name: "object-webhook", run: stator_object_events_service::state::fuzz::webhook },
    Target { name: "vtl", run: vtl::template },
    Target { name: "openapi", run: openapi::document },
    Target { name: "cloudfront", run: stator_cloudfront_service::api::fuzz::request },
    Target { name: "cloudwatch", run: stator_cloudwatch_service::api::fuzz::request },
    Target { name: "embedded-metrics", run: stator_cloudwatch_service::api::fuzz::log_line },
    Target { name: "dns-query", run: stator_functions::fuzz_dns_query },
    Target { name: "api-path", run: stator_api_gateway_model::protocol::fuzz::request_path },
    Target { name: "function-response", run: stator_api_gateway_model::protocol::fuzz::function_response },
    Target { name: "edge-result", run: stator_cloudfront_model::events::fuzz::function_result },
    Target { name: "workflow-definition", run: workflows::definition },
    Target { name: "workflow-path", run: workflows::path },
    Target { name: "workflow-intrinsic", run: workflows::intrinsic },
    Target { name: "workflow-jsonata", run: workflows::jsonata },
    Target { name: "pattern", run: client::pattern },
    Target { name: "policy", run: client::policy },
    Target { name: "iam-tools", run: iam_tools::parse_any },
    Target { name: "dax", run: client::dax },
    Target { name: "accelerator", run: client::accelerator },
    Target { name: "import", run: stator_backup_model::import::fuzz::read_any },
    Target { name: "migrate", run: stator_migrate::fuzz::parse_any },
    Target { name: "experiment", run: stator_experiment::fuzz },
    Target { name: "route-hint", run: client::route_hint },
    Target { name: "batch", run: disk::batch },
    Target { name: "row", run: disk::row },
    Target { name: "key", run: disk::key },
    Target { name: "entry", run: disk::entry },
    Target { name: "record", run: disk::record },
    Target { name: "segment", run: disk::segment },
    Target { name: "archive", run: disk::archive },
    Target { name: "encryption", run: stator_encryption::fuzz::parse_any },
    Target { name: "metadata", run: disk::metadata },
    Target { name: "object-store", run: stator_s3_store::fuzz::parse_any },
    Target { name: "frame", run: peer::frame },
];

/// Looks up a fuzz target by name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
