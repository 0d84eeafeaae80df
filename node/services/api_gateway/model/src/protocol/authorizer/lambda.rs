//! The events and responses of Lambda authorizers.

use super::{IdentitySource, validation_pattern};
use crate::{
    protocol::{
        Context, EndpointKind, GatewayError,
        context::AuthorizerOutput,
        event,
        json::{self, Object},
        policy::{AnonymousPolicy, Decision, ResourcePolicy},
    },
    state::{Authorizer, AuthorizerType, ControlError, PayloadFormat},
};
use regex_lite::Regex;
use serde_json::{Map, Value};
use stator_aws::raw_json::quote_large_integers;
use std::{borrow::Cow, sync::Arc, time::Duration};

/// The maximum size of a function's response. It bounds an entry of the authorizer cache.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A compiled `TOKEN` or `REQUEST` authorizer.
#[derive(Debug)]
pub struct LambdaAuthorizer {
    definition: Authorizer,
    sources: Vec<IdentitySource>,
    token_pattern: Option<Regex>,
}

/// A function's valid response. It can be cached by stage, authorizer and identity.
#[derive(Debug)]
pub struct AuthorizerResponse {
    /// The API key, for a REST API that takes keys from its authorizer.
    pub usage_identifier_key: Option<String>,
    permission: Permission,
    output: Arc<AuthorizerOutput>,
}

#[derive(Debug)]
enum Permission {
    Simple { is_authorized: bool },
    Policy(AnonymousPolicy),
}

impl LambdaAuthorizer {
    /// Compiles an authorizer. Fails if its identity sources or its validation expression are invalid.
    pub fn new(authorizer: &Authorizer) -> Result<LambdaAuthorizer, ControlError> {
        let sources = authorizer.identity_sources.iter().map(|source| IdentitySource::parse(source));
        let (sources, is_token) = (sources.collect::<Result<Vec<_>, _>>()?, authorizer.kind == AuthorizerType::Token);
        if is_token && !matches!(sources[..], [IdentitySource::Header(_)]) {
            return Err(ControlError::BadRequest("A TOKEN authorizer needs one header as its identity source.".into()));
        }
        let token_pattern = validation_pattern(authorizer)?;
        if token_pattern.is_some() && !is_token {
            return Err(ControlError::unsupported("validation expressions in REQUEST authorizers"));
        }
        Ok(LambdaAuthorizer { definition: authorizer.clone(), sources, token_pattern })
    }

    /// Returns the time for which responses may be cached. Without identity sources it is `None`, because all clients
    /// would share one entry.
    pub fn cache_ttl(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.definition.result_ttl_s)).filter(|ttl| !ttl.is_zero() && !self.sources.is_empty())
    }

    /// Returns the values of the identity sources. Fails with `Unauthorized` if one is missing, repeated or invalid.
    pub fn identity(&self, context: &Context<'_>) -> Result<Vec<String>, GatewayError> {
        let values = self.sources.iter().map(|source| source.read(context).map(Cow::into_owned));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let is_valid = self.token_pattern.iter().zip(&values).all(|(pattern, token)| pattern.is_match(token));
        if is_valid { Ok(values) } else { Err(GatewayError::Unauthorized) }
    }

    /// Returns the function's JSON event.
    pub fn event(&self, context: &Context<'_>, identity: &[String]) -> Vec<u8> {
        Object::build(event::CAPACITY_BYTES, |out| {
            if self.definition.kind == AuthorizerType::Token {
                out.field("type", "TOKEN");
                out.field("methodArn", context.method_arn());
                out.field("authorizationToken", identity.first());
            } else if self.definition.payload_format == PayloadFormat::V2 {
                out.field("type", "REQUEST");
                out.field("routeArn", context.method_arn());
                out.field("identitySource", identity);
                event::write_v2(out, context);
            } else {
                out.field("type", "REQUEST");
                out.field("methodArn", context.method_arn());
                if context.stage.kind == EndpointKind::Http {
                    out.field("identitySource", identity.join(","));
                    out.field("authorizationToken", identity.join(","));
                }
                event::write_v1(out, context, true);
            }
        })
    }

    /// Parses the function's result, or its error if `is_error`. The error message `Unauthorized` gives a 401; any
    /// other error and a malformed result give a 500.
    pub fn response(
        &self,
        kind: EndpointKind,
        payload: &[u8],
        is_error: bool,
    ) -> Result<AuthorizerResponse, GatewayError> {
        if payload.len() > RESPONSE_BYTES_MAX {
            return Err(malformed(format!("it exceeds {RESPONSE_BYTES_MAX} bytes")));
        }
        let response: Value = serde_json::from_slice(&quote_large_integers(payload)).map_err(malformed)?;
        if response["errorMessage"] == "Unauthorized" {
            return Err(GatewayError::Unauthorized);
        }
        if is_error {
            return Err(GatewayError::AuthorizerFailure(format!("{:.256}", json::text(&response["errorMessage"]))));
        }
        let permission = if self.definition.simple_responses {
            let is_authorized = response["isAuthorized"].as_bool();
            Permission::Simple {
                is_authorized: is_authorized.ok_or_else(|| malformed("isAuthorized must be a boolean"))?,
            }
        } else {
            let document = response.get("policyDocument").ok_or_else(|| malformed("policyDocument is missing"))?;
            Permission::Policy(AnonymousPolicy::new(document.clone()).map_err(malformed)?)
        };
        let text = |name: &str| (!response[name].is_null()).then(|| json::text(&response[name]).into_owned());
        let context = read_context(&response["context"], kind)?;
        let output = Arc::new(AuthorizerOutput::Lambda { principal_id: text("principalId"), context });
        Ok(AuthorizerResponse { usage_identifier_key: text("usageIdentifierKey"), permission, output })
    }
}

impl AuthorizerResponse {
    /// Stores the authorizer's output in `context`, and decides the request. The resource policy can only deny it.
    /// Call it for every request, including those with a cached response.
    pub fn authorize(&self, context: &mut Context<'_>, policy: Option<&ResourcePolicy>) -> Result<(), GatewayError> {
        // Gateway responses can use the output of an authorizer that denies.
        context.authorizer = Some(self.output.clone());
        let own = match &self.permission {
            Permission::Simple { is_authorized: true } => Decision::Allow,
            Permission::Simple { is_authorized: false } => Decision::ExplicitDeny,
            Permission::Policy(policy) => policy.evaluate(context),
        };
        let resource = policy.map(|policy| policy.anonymous.evaluate(context));
        let suffix = match resource.filter(|decision| *decision == Decision::ExplicitDeny).unwrap_or(own) {
            Decision::Allow => return Ok(()),
            Decision::ImplicitDeny => "",
            Decision::ExplicitDeny => " with an explicit deny",
        };
        Err(GatewayError::AccessDenied(format!("User is not authorized to access this resource{suffix}")))
    }
}

fn read_context(context: &Value, kind: EndpointKind) -> Result<Map<String, Value>, GatewayError> {
    let stringify = |(name, value): (&String, &Value)| match value {
        Value::Array(_) | Value::Object(_) => Err(malformed(format!("context.{name:.64} must not be a list or a map"))),
        _ => Ok((name.clone(), Value::from(json::text(value)))),
    };
    match context {
        Value::Null => Ok(Map::new()),
        Value::Object(values) if kind != EndpointKind::Rest => Ok(values.clone()),
        Value::Object(values) => values.iter().filter(|(_, value)| !value.is_null()).map(stringify).collect(),
        _ => Err(malformed("context must be an object")),
    }
}

fn malformed(reason: impl std::fmt::Display) -> GatewayError {
    GatewayError::AuthorizerConfiguration(format!("its response is malformed: {reason}"))
}
