//! The state of one request after routing, and its `$context` variables.
//!
//! Source: API Gateway Developer Guide, "Variables for data transformations" and "Variables for access logging".

use crate::{
    protocol::{GatewayError, Request, integration::BackendError, path},
    state::{ApiKind, ControlError, DEFAULT, Route, StringMap},
};
use serde_json::{Map, Value};
use std::{borrow::Cow, sync::Arc};

/// The variables that templates see, apart from `authorizer`.
const TEMPLATE_VARIABLES: &str = "accountId apiId deploymentId domainName domainPrefix extendedRequestId httpMethod \
    path protocol requestId requestTime resourceId resourcePath stage identity.accessKey identity.accountId \
    identity.apiKey identity.apiKeyId identity.caller identity.sourceIp identity.user identity.userAgent \
    identity.userArn error.message error.messageString error.responseType error.validationErrorString \
    identity.vpceId connectedAt connectionId eventType messageDirection messageId";
/// The other names that [`Context::variable`] knows, apart from those below `authorizer`.
const OTHER_VARIABLES: &str = "operationName requestTimeEpoch routeKey status responseLength responseLatency \
    integrationLatency integrationStatus integrationErrorMessage integration.latency integration.status \
    integration.integrationStatus integration.error disconnectStatusCode disconnectReason";
/// The variables of features that Stator lacks. They have no value at AWS either, unless the feature is in use.
const EMPTY_VARIABLES: &str = "identity.cognitoAuthenticationProvider identity.cognitoAuthenticationType \
    identity.cognitoIdentityId identity.cognitoIdentityPoolId identity.principalOrgId identity.vpcId \
    wafResponseCode webaclArn xrayTraceId";

/// Fails for a name after `$context.` that is misspelled or not supported, and so would never have a value.
pub(crate) fn check_variable(name: &str) -> Result<(), ControlError> {
    let mut known = [TEMPLATE_VARIABLES, OTHER_VARIABLES, EMPTY_VARIABLES].into_iter().flat_map(|all| all.split(' '));
    if name.starts_with("authorizer.") || known.any(|known| known == name) {
        return Ok(());
    }
    Err(ControlError::BadRequest(format!(
        "The variable $context.{name:.100} is unknown or not supported. Correct its spelling, or remove it."
    )))
}

/// The product that serves a request. It determines the formats of events and errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EndpointKind {
    /// Also WebSocket APIs.
    #[default]
    Rest,
    Http,
    FunctionUrl,
}

impl From<ApiKind> for EndpointKind {
    fn from(kind: ApiKind) -> EndpointKind {
        match kind {
            ApiKind::Rest | ApiKind::WebSocket => EndpointKind::Rest,
            ApiKind::Http => EndpointKind::Http,
        }
    }
}

/// The values that all requests to a stage share. A function URL has its id as `api_id`, and the name `$default`.
#[derive(Clone, Debug, Default)]
pub struct StageContext {
    pub kind: EndpointKind,
    pub region: String,
    pub account_id: String,
    pub api_id: String,
    pub name: String,
    pub deployment_id: String,
    pub variables: StringMap,
    /// REST: the deployment's `binaryMediaTypes`.
    pub binary_media_types: Vec<String>,
}

/// The signer of a request to a route with IAM authorization.
#[derive(Clone, Debug)]
pub struct IamIdentity {
    pub access_key: String,
    /// The value of `aws:userid`.
    pub user_id: String,
    pub user_arn: String,
}

/// The API key with which a request was admitted.
#[derive(Clone, Debug)]
pub struct ApiKeyIdentity {
    pub id: String,
    pub value: String,
}

/// The values that an authorizer passes to the backend.
#[derive(Clone, PartialEq, Debug)]
pub enum AuthorizerOutput {
    Lambda {
        principal_id: Option<String>,
        context: Map<String, Value>,
    },
    /// The claims of a verified token, each as a string, and its scopes.
    Jwt {
        claims: Map<String, Value>,
        scopes: Option<Vec<String>>,
    },
    /// The claims of a user pool's verified token, each as a string.
    Cognito {
        claims: Map<String, Value>,
    },
}

/// The result of a request, as far as it is known.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub status: Option<u16>,
    pub response_bytes: Option<u64>,
    pub latency_ms: Option<u64>,
    pub authorizer_latency_ms: Option<u64>,
    pub integration_status: Option<u16>,
    pub integration_latency_ms: Option<u64>,
    pub backend_error: Option<BackendError>,
    pub error: Option<GatewayError>,
}

/// A request with its stage. Each step of the data plane fills in its own fields.
#[derive(Clone, Debug)]
pub struct Context<'a> {
    pub request: &'a Request,
    pub stage: &'a StageContext,
    /// The percent-encoded path without the stage. It starts with exactly one slash.
    pub path: &'a str,
    /// `None` before routing, and for a function URL.
    pub route: Option<&'a Route>,
    /// The names of the route's variables, without `+`, and their percent-encoded values.
    pub path_parameters: Vec<(&'a str, &'a str)>,
    pub iam: Option<IamIdentity>,
    pub api_key: Option<ApiKeyIdentity>,
    pub authorizer: Option<Arc<AuthorizerOutput>>,
    pub outcome: Outcome,
}

impl<'a> Context<'a> {
    /// Returns the context of a request to the stage that [`crate::protocol::router::select_stage`] chose.
    pub fn new(request: &'a Request, stage: &'a StageContext) -> Context<'a> {
        let path = match &request.mapped_stage {
            Some(mapped) => mapped.path.as_str(),
            None if stage.name == DEFAULT => request.path(),
            None => path::split_first(request.path()).1,
        };
        let (path, path_parameters, outcome) = (path::trim_start(path), Vec::new(), Outcome::default());
        Context {
            request,
            stage,
            path,
            route: None,
            path_parameters,
            iam: None,
            api_key: None,
            authorizer: None,
            outcome,
        }
    }

    /// Returns the percent-encoded value of a path variable.
    pub fn path_parameter(&self, name: &str) -> Option<&'a str> {
        self.path_parameters.iter().find(|(other, _)| *other == name).map(|(_, value)| *value)
    }

    /// Returns the route's path template, or `$default`.
    pub fn resource_path(&self) -> &'a str {
        self.route.map_or(DEFAULT, |route| &route.path)
    }

    /// Returns `METHOD /template`, `$default`, or the key of a WebSocket route.
    pub fn route_key(&self) -> Cow<'a, str> {
        self.route.map_or(DEFAULT.into(), |route| route.key().into())
    }

    /// Returns the path that routes are matched against. REST APIs ignore trailing slashes.
    pub(crate) fn routed_path(&self) -> &'a str {
        if self.stage.kind == EndpointKind::Rest {
            path::trim_start(self.path.trim_end_matches('/'))
        } else {
            self.path
        }
    }

    /// Returns `arn:aws:execute-api:REGION:ACCOUNT:API/STAGE/METHOD/path`.
    ///
    /// The path is decoded, so that an escape cannot avoid a `Deny`. The characters of wildcards and policy variables
    /// are encoded, because authorizers copy this ARN into policies that are cached for other requests.
    pub fn method_arn(&self) -> String {
        self.arn(self.routed_path())
    }

    /// Returns the ARNs on which the caller needs `execute-api:Invoke`: [`Context::method_arn`], and those of the
    /// normalized forms of an ambiguous path.
    pub fn method_arns(&self) -> impl Iterator<Item = String> + use<> {
        let others: Vec<String> = path::normalized_forms(self.routed_path()).map(|path| self.arn(&path)).collect();
        std::iter::once(self.method_arn()).chain(others)
    }

    /// Returns further ARNs that no policy may deny. The backend receives a trailing slash that
    /// [`Context::method_arns`] omits, so a `Deny` of `/admin/*` must cover `/admin/`.
    pub fn trailing_slash_arns(&self) -> impl Iterator<Item = String> + use<> {
        let has_slash = self.path != "/" && path::has_trailing_slash(self.path);
        let arns = has_slash.then(|| self.method_arns()).into_iter().flatten();
        arns.filter(|arn| !arn.ends_with('/')).map(|arn| arn + "/")
    }

    fn arn(&self, path: &str) -> String {
        let StageContext { region, account_id, api_id, name, .. } = self.stage;
        let mut arn = String::with_capacity(96 + path.len());
        arn.extend(["arn:aws:execute-api:", region, ":", account_id, ":", api_id, "/", name, "/"]);
        if let Some(event) = &self.request.socket {
            return arn + event.route_key();
        }
        arn.push_str(self.request.method.as_str());
        for segment in path.split('/').skip(1) {
            arn.push('/');
            path::push_decoded(&mut arn, segment, &['/', '%', '*', '?', '{']);
        }
        arn
    }

    /// Returns a variable by its name after `$context.`, such as `identity.sourceIp`, or `None` if it has no value.
    pub fn variable(&self, name: &str) -> Option<Cow<'_, str>> {
        let (request, stage) = (self.request, self.stage);
        if let Some(value) = request.socket.as_ref().and_then(|event| event.variable(name, request)) {
            return Some(value);
        }
        let text: &str = match name {
            "accountId" => &stage.account_id,
            "apiId" => &stage.api_id,
            "deploymentId" => &stage.deployment_id,
            "domainName" => request.domain_name(),
            "domainPrefix" => request.domain_prefix(),
            "extendedRequestId" | "requestId" => &request.id,
            "httpMethod" => request.method.as_str(),
            "identity.accessKey" => &self.iam.as_ref()?.access_key,
            "identity.accountId" => self.iam.as_ref().map(|_| stage.account_id.as_str())?,
            "identity.apiKey" => &self.api_key.as_ref()?.value,
            "identity.apiKeyId" => &self.api_key.as_ref()?.id,
            "identity.caller" | "identity.user" => &self.iam.as_ref()?.user_id,
            "identity.sourceIp" => &request.source_ip,
            "identity.userAgent" => return request.header_values(http::header::USER_AGENT).next_back(),
            "identity.userArn" => &self.iam.as_ref()?.user_arn,
            "identity.vpceId" => request.vpc_endpoint.as_deref()?,
            "operationName" => self.route?.operation_name.as_deref()?,
            "path" => request.path(),
            "protocol" => request.protocol(),
            "requestTime" => return Some(request.time().into()),
            "requestTimeEpoch" => return Some(request.metadata.time_ms.to_string().into()),
            "resourceId" if stage.kind == EndpointKind::Rest => self.route?.resource_id.as_deref()?,
            "resourceId" | "routeKey" => return self.route.map(|_| self.route_key()),
            "resourcePath" => &self.route?.path,
            "stage" => &stage.name,
            _ => return self.authorizer_variable(name).or_else(|| self.outcome_variable(name)),
        };
        Some(text.into())
    }

    fn authorizer_variable(&self, name: &str) -> Option<Cow<'_, str>> {
        let name = name.strip_prefix("authorizer.")?;
        let value = match self.authorizer.as_deref()? {
            AuthorizerOutput::Lambda { principal_id: Some(id), .. } if name == "principalId" => return Some(id.into()),
            AuthorizerOutput::Lambda { context, .. } => context.get(name)?,
            AuthorizerOutput::Jwt { claims, .. } | AuthorizerOutput::Cognito { claims } => {
                claims.get(name.trim_start_matches("jwt.").strip_prefix("claims.")?)?
            }
        };
        (!value.is_null()).then(|| crate::protocol::json::text(value))
    }

    fn outcome_variable(&self, name: &str) -> Option<Cow<'_, str>> {
        let outcome = &self.outcome;
        let number = match name {
            "status" => outcome.status?.into(),
            "responseLength" => outcome.response_bytes?,
            "responseLatency" => outcome.latency_ms?,
            "authorizer.latency" | "authorizer.integrationLatency" => outcome.authorizer_latency_ms?,
            "integrationLatency" | "integration.latency" => outcome.integration_latency_ms?,
            "integrationStatus" | "integration.status" | "integration.integrationStatus" => {
                outcome.integration_status?.into()
            }
            "integrationErrorMessage" | "integration.error" if outcome.error.is_none() => {
                return Some(outcome.backend_error.as_ref()?.reason.as_str().into());
            }
            _ => return outcome.error.as_ref()?.variable(name, self.stage.kind),
        };
        Some(number.to_string().into())
    }

    /// Returns `$context` of a REST API's templates as a JSON object. Variables without a value are absent.
    pub fn to_json(&self) -> Value {
        let mut json = serde_json::json!({ "requestTimeEpoch": self.request.metadata.time_ms });
        let of_socket =
            self.request.socket.iter().flat_map(|_| ["routeKey", "disconnectStatusCode", "disconnectReason"]);
        for name in TEMPLATE_VARIABLES.split(' ').chain(of_socket) {
            if let Some(value) = self.variable(name) {
                *name.split('.').fold(&mut json, |parent, key| &mut parent[key]) = value.into();
            }
        }
        if let Some(AuthorizerOutput::Lambda { principal_id, context }) = self.authorizer.as_deref() {
            json["authorizer"] = context.clone().into();
            json["authorizer"]["principalId"] = principal_id.clone().into();
        }
        if let Some(AuthorizerOutput::Cognito { claims }) = self.authorizer.as_deref() {
            json["authorizer"]["claims"] = claims.clone().into();
        }
        json
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{ARN, request, stage};

    #[test]
    fn method_arn_is_decoded_and_has_no_wildcards() {
        let stage = stage(EndpointKind::Rest);
        for (path, expected) in [("", "/"), ("//%61dmin/", "/admin"), ("/*/%3f/$%7B/a%2fb", "/%2A/%3F/$%7B/a%2Fb")] {
            let request = request(&format!("GET /prod{path}"), &[]);
            assert_eq!(Context::new(&request, &stage).method_arn(), format!("{ARN}/GET{expected}"));
        }
    }

    #[test]
    fn to_json_nests_dotted_variables_and_omits_missing_ones() {
        let json = Context::new(&request("GET /prod", &[]), &stage(EndpointKind::Rest)).to_json();
        assert_eq!(json["identity"], serde_json::json!({ "sourceIp": "192.0.2.1" }));
        assert_eq!(json["requestTime"], "09/Sep/2001:01:46:40 +0000");
    }
}
