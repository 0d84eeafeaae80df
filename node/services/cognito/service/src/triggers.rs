//! Invokes a pool's Lambda triggers.
//!
//! Source: Amazon Cognito Developer Guide, "Customizing user pool workflows with Lambda triggers".

use crate::{
    api::{Answer, generated::errors},
    operations::Context,
    unavailable,
};
use serde_json::{Value, json};
use stator_aws::{ErrorResponse, arn::Owner};
use stator_cluster::Deadline;
use stator_cognito_model::{state::pool_arn, users::User};
use stator_lambda_service::{InvokeError, InvokeOutcome, Invoker};
use std::time::Duration;

/// The service principal that a function's policy must allow, and to which a group's role is passed.
pub(crate) const PRINCIPAL: &str = "cognito-idp.amazonaws.com";
/// AWS makes three attempts of five seconds. Stator makes one.
const TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// The parts of an event that differ between triggers.
pub(crate) struct Event<'a> {
    /// `triggerSource`, such as `PreSignUp_SignUp`.
    pub source: &'a str,
    pub username: &'a str,
    pub request: Value,
    /// The response with its defaults, which the function changes.
    pub response: Value,
}

impl<'a> Event<'a> {
    /// Returns an event about an existing user.
    pub fn about(source: &'a str, user: &'a User) -> Event<'a> {
        let mut attributes = json!(user.attributes);
        attributes["sub"] = json!(user.sub);
        attributes["cognito:user_status"] = json!(user.status.name());
        Event { source, username: &user.username, request: json!({"userAttributes": attributes}), response: json!({}) }
    }

    /// Invokes the function, and returns the member `response` of its result. That is null if there is no function.
    pub async fn invoke(self, cx: &Context<'_>, function: &Option<String>) -> Answer<Value> {
        let Some(function) = function else { return Ok(Value::Null) };
        let _admitted = cx.with_outside_call(true)?;
        let name = self.source.split('_').next().unwrap_or_default();
        let name = if name == "TokenGeneration" { "PreTokenGeneration" } else { name };
        let catalog = cx.cognito.items.tables.catalog();
        let owner = catalog.identity().map(|identity| Owner::new(&identity.region, &identity.account_id));
        let owner = owner.ok_or_else(|| unavailable("the cluster has no identity"))?;
        let outcome = call(cx, &owner, function, self.json(cx, &owner)).await.map_err(|(summary, reason)| {
            cx.cognito.metrics.trigger_failures.inc();
            cx.cognito.record_trigger_failure(&cx.pool.id, name, &reason);
            tracing::warn!(pool = cx.pool.id, function, reason, "cannot invoke the trigger of a user pool");
            errors::UNEXPECTED_LAMBDA.response(format!("{name} invocation failed due to error {summary}."))
        })?;
        match outcome {
            InvokeOutcome::Succeeded { payload, .. } => {
                let mut result = parse(&payload).filter(Value::is_object).ok_or_else(invalid_response)?;
                Ok(result["response"].take())
            }
            InvokeOutcome::Failed { error, .. } => {
                let error = parse(&error).unwrap_or_default();
                let message = error["errorMessage"].as_str().unwrap_or("Unknown");
                Err(errors::USER_LAMBDA_VALIDATION.response(format!("{name} failed with error {message}.")))
            }
        }
    }

    fn json(mut self, cx: &Context<'_>, owner: &Owner) -> Value {
        let is_second_version = self.response.get("claimsAndScopeOverrideDetails").is_some();
        if let Some(metadata) = &cx.metadata {
            self.request["clientMetadata"] = json!(metadata);
        }
        let client_id = cx.client.as_ref().map_or("CLIENT_ID_NOT_APPLICABLE", |client| &client.id);
        json!({
            "version": if is_second_version { "2" } else { "1" },
            "region": owner.region,
            "userPoolId": cx.pool.id,
            "userName": self.username,
            "callerContext": {"awsSdkVersion": "aws-sdk-unknown-unknown", "clientId": client_id},
            "triggerSource": self.source,
            "request": self.request,
            "response": self.response,
        })
    }
}

fn parse(payload: &[u8]) -> Option<Value> {
    (payload.len() <= RESPONSE_BYTES_MAX).then(|| serde_json::from_slice(payload).ok())?
}

fn invalid_response() -> ErrorResponse {
    errors::INVALID_LAMBDA_RESPONSE.response("Unrecognizable lambda output")
}

/// The error has a word for the client, and the reason for the log.
async fn call(
    cx: &Context<'_>,
    owner: &Owner,
    arn: &str,
    event: Value,
) -> Result<InvokeOutcome, (&'static str, String)> {
    let missing = || ("ResourceNotFoundException", InvokeError::NoSuchFunction.to_string());
    let functions = cx.cognito.functions.as_ref().ok_or_else(missing)?;
    let (target, source_arn) = (functions.http_target(arn).ok_or_else(missing)?, pool_arn(owner, &cx.pool.id));
    let decision = functions.authorize_service(&target, (PRINCIPAL, &source_arn), None);
    decision.map_err(|denial| ("AccessDeniedException", denial))?;
    let deadline = Deadline(cx.cognito.environment.clock.elapsed() + TIMEOUT);
    let outcome = Invoker::invoke(&**functions, arn, event.to_string().into(), cx.lineage, deadline).await;
    outcome.map_err(|error| match error {
        InvokeError::Throttled => ("TooManyRequestsException", error.to_string()),
        _ => ("ServiceException", error.to_string()),
    })
}
