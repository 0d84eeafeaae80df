//! Translates between Task states and the HTTP requests of Stator's services. See `docs/services/workflow-tasks.md`.
//!
//! [`check`] validates a task when its state machine is created. [`Action::request`] builds the request from the task's
//! parameters, and [`Action::result`] turns the response into the task's result or error. This crate does no I/O.
//!
//! Source: Step Functions Developer Guide, "Integrating optimized services" and "AWS SDK service integrations".

pub mod api_gateway;
mod model;
mod parameters;
mod query;
mod request;
mod response;
#[cfg(test)]
mod tests;

pub use request::Caller;
pub use response::{BODY_BYTES_MAX, add_http_headers, metadata};

use crate::language::{Integration, Pattern, Resource};
use model::{Operation, Service};
use serde_json::Value;

/// The operation that a task calls.
#[derive(Clone, Copy)]
pub struct Action {
    service: &'static Service,
    /// The operation's name in the API model, such as `GetItem`.
    name: &'static str,
    operation: &'static Operation,
    style: Style,
}

/// The kind of a task's `Resource`, which decides the names in results and errors.
#[derive(Clone, Copy)]
enum Style {
    /// The ARN of a function.
    Function,
    Optimized(&'static Optimized),
    Sdk,
}

/// A service with optimized integrations, whose resources have no `aws-sdk:`.
struct Optimized {
    /// The service's name in the resource.
    name: &'static str,
    /// The service's name in `aws-sdk:` resources.
    sdk_name: &'static str,
    actions: &'static [&'static str],
    error_prefix: &'static str,
    /// The name of an error that is not in the API model.
    other_error: &'static str,
}

static OPTIMIZED: [Optimized; 6] = [
    Optimized::new(("lambda", "lambda"), &["invoke"], "Lambda", "AWSLambdaException"),
    Optimized::new(
        ("dynamodb", "dynamodb"),
        &["getItem", "putItem", "updateItem", "deleteItem"],
        "DynamoDB",
        "AmazonDynamoDBException",
    ),
    Optimized::new(("sqs", "sqs"), &["sendMessage"], "SQS", "AmazonSQSException"),
    Optimized::new(("sns", "sns"), &["publish"], "SNS", "AmazonSNSException"),
    Optimized::new(("events", "eventbridge"), &["putEvents"], "EventBridge", "AmazonEventBridgeException"),
    Optimized::new(("states", "sfn"), &["startExecution"], "StepFunctions", "AWSStepFunctionsException"),
];

impl Optimized {
    const fn new(
        (name, sdk_name): (&'static str, &'static str),
        actions: &'static [&'static str],
        error_prefix: &'static str,
        other_error: &'static str,
    ) -> Optimized {
        Optimized { name, sdk_name, actions, error_prefix, other_error }
    }
}

/// Checks that Stator supports a task's resource, and the names of its parameters as far as the definition shows them.
/// `parameters` is the state's `Parameters` or `Arguments` before evaluation. The error names the unsupported part.
pub fn check(resource: &Resource, parameters: Option<&Value>) -> Result<(), String> {
    let Resource::Integration(integration) = resource else { return Ok(()) };
    if api_gateway::is_invoke(resource) {
        return api_gateway::check(integration.pattern, parameters);
    }
    let action = Action::of_integration(integration)?;
    parameters.map_or(Ok(()), |parameters| parameters::check(action, parameters))
}

impl Action {
    /// Returns the operation of a resource, or the reason why there is none.
    pub fn of(resource: &Resource) -> Result<Action, String> {
        match resource {
            Resource::Function(_) => Action::find("lambda", "invoke", Style::Function),
            Resource::Integration(integration) => Action::of_integration(integration),
            Resource::Activity(arn) => Err(format!("The activity {arn} is not a service integration.")),
        }
    }

    /// Returns the service's name in request signatures, such as `dynamodb`.
    pub fn signing_name(self) -> &'static str {
        &self.service.signing_name
    }

    /// Returns whether the operation is Lambda's Invoke.
    pub fn is_invoke(self) -> bool {
        self.name == "Invoke"
    }

    fn of_integration(Integration { service, action, is_sdk, pattern }: &Integration) -> Result<Action, String> {
        let found = if *is_sdk {
            Action::find(service, action, Style::Sdk)?
        } else {
            let is_match = |one: &&Optimized| one.name == service && one.actions.contains(&action.as_str());
            let optimized = OPTIMIZED.iter().find(is_match).ok_or_else(|| unsupported(service, action))?;
            Action::find(optimized.sdk_name, action, Style::Optimized(optimized))?
        };
        let suffix = match pattern {
            Pattern::Sync | Pattern::Sync2 if *is_sdk || service != "states" => ".sync",
            Pattern::WaitForTaskToken if !*is_sdk && service == "dynamodb" => ".waitForTaskToken",
            _ => return Ok(found),
        };
        Err(format!("The integration {service}:{action} does not support the pattern {suffix}."))
    }

    fn find(service_name: &str, action: &str, style: Style) -> Result<Action, String> {
        let service = model::SERVICES.get(service_name).ok_or_else(|| {
            let known = Vec::from_iter(model::SERVICES.keys().map(String::as_str)).join(", ");
            format!("Stator does not support aws-sdk:{service_name}:{action}. The supported services are {known}.")
        })?;
        let operation = service.operations.get(action);
        let operation = operation.ok_or_else(|| format!("Stator does not support aws-sdk:{service_name}:{action}."))?;
        Ok(Action { service, name: &operation.name, operation, style })
    }

    /// Returns the part of an error's name before the period.
    fn error_prefix(self) -> &'static str {
        match self.style {
            Style::Function => "Lambda",
            Style::Optimized(optimized) => optimized.error_prefix,
            Style::Sdk => &self.service.error_prefix,
        }
    }

    fn is_sdk(self) -> bool {
        matches!(self.style, Style::Sdk)
    }

    /// Returns whether a second request with the same request id and origin has no further effect.
    fn is_idempotent(self) -> bool {
        const READS: [&str; 10] =
            ["BatchGet", "Describe", "Filter", "Get", "Head", "List", "Query", "Scan", "TransactGet", "Validate"];
        // Services store these once, by the request's origin.
        const SENDS: [&str; 6] =
            ["Publish", "PublishBatch", "PutEvents", "PutRecord", "SendMessage", "SendMessageBatch"];
        // These have a `ClientRequestToken`.
        const TRANSACTIONS: [&str; 2] = ["ExecuteTransaction", "TransactWriteItems"];
        READS.iter().any(|verb| self.name.starts_with(verb))
            || SENDS.contains(&self.name)
            // An execution stores the id of the request that started it.
            || self.name == "StartExecution"
            || TRANSACTIONS.contains(&self.name)
    }
}

fn unsupported(service: &str, action: &str) -> String {
    let all = OPTIMIZED.iter().flat_map(|one| one.actions.iter().map(|action| format!("{}:{action}", one.name)));
    let known = Vec::from_iter(all.chain(["apigateway:invoke".to_owned()])).join(", ");
    format!(
        "Stator does not support the integration {service}:{action}. Use one of {known}, or an aws-sdk: integration."
    )
}
