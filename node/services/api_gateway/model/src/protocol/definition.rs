//! Compiles a whole definition for the data plane.

use crate::{
    protocol::{
        Context, GatewayError, Request, StageContext,
        authorizer::{CognitoAuthorizer, JwtAuthorizer, LambdaAuthorizer},
        integration::{self, CompiledIntegration},
        mapping::{Direction, Expression, GatewayResponses, Message, invalid, misconfigured},
        policy::ResourcePolicy,
        router::Router,
        size::SizeEstimate,
        validation::{Models, Validator},
        websocket::{self, EventType},
    },
    state::{ApiKind, AuthorizationType, Authorizer, AuthorizerType, ControlError, Definition, PayloadFormat, Route},
};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

/// AWS's quota.
const RESULT_TTL_S_MAX: u64 = 3_600;

/// A deployment's definition in the form that serves requests. It does not depend on a stage.
#[derive(Debug)]
pub struct CompiledDefinition {
    pub router: Router<CompiledRoute>,
    pub policy: Option<ResourcePolicy>,
    pub gateway_responses: GatewayResponses,
    pub binary_media_types: Vec<String>,
    pub minimum_compression_size: Option<u64>,
    pub api_key_from_authorizer: bool,
    /// The estimated memory, at most 64 MiB.
    pub bytes: usize,
    /// Only a WebSocket API has one.
    route_selection: Option<Expression>,
}

/// The authorization, validation and integration of a route.
#[derive(Debug)]
pub struct CompiledRoute {
    /// `METHOD /path` or `$default`, as in a stage's route settings.
    pub key: String,
    pub authorization: Authorization,
    pub validator: Validator,
    integration: Option<Arc<CompiledIntegration>>,
}

/// The check that a route applies to its callers. An authorizer's id is the route's `authorizer_id`.
#[derive(Clone, Debug)]
pub enum Authorization {
    None,
    Iam,
    Lambda(Arc<LambdaAuthorization>),
    Jwt(Arc<JwtAuthorizer>),
    Cognito(Arc<CognitoAuthorizer>),
}

/// A Lambda authorizer with its function.
#[derive(Debug)]
pub struct LambdaAuthorization {
    pub authorizer: LambdaAuthorizer,
    /// The ARN of the role that invokes the function.
    pub role: Option<String>,
    function_arn: String,
}

impl LambdaAuthorization {
    /// Returns the function's ARN. Fails if it has a variable that the stage lacks.
    pub fn function_arn(&self, context: &Context<'_>) -> Result<Cow<'_, str>, GatewayError> {
        integration::resolve(&self.function_arn, context)
    }
}

impl CompiledRoute {
    /// Returns the integration, or `ApiConfiguration` if the route has none yet.
    pub fn integration(&self) -> Result<&CompiledIntegration, GatewayError> {
        self.integration.as_deref().ok_or_else(|| misconfigured("The route has no integration"))
    }
}

impl CompiledDefinition {
    pub fn is_websocket(&self) -> bool {
        self.route_selection.is_some()
    }

    /// Directs a WebSocket message to the custom route that its body selects, if there is one.
    pub fn select_route(&self, request: &mut Request, stage: &StageContext) {
        let select =
            |expression: &Expression| expression.values(Message::request(&Context::new(request, stage))).ok()?.pop();
        let key = self.route_selection.as_ref().and_then(select).and_then(|key| String::from_utf8(key).ok());
        if let Some(route_key) = key.filter(|key| !key.starts_with('$') && self.router.by_key(key).is_some())
            && let Some(event) = &mut request.socket
        {
            event.kind = EventType::Message { route_key };
        }
    }

    /// Compiles a definition, including the integrations and authorizers that no route uses. The error names the first
    /// part that could not be enforced.
    pub fn compile(kind: ApiKind, definition: &Definition) -> Result<CompiledDefinition, ControlError> {
        let mut size = SizeEstimate::of(definition)?;
        if kind == ApiKind::WebSocket {
            let text = definition.route_selection.as_deref().unwrap_or_default();
            // AWS's console omits the `$`.
            let text = if text.starts_with("request.") { format!("${text}") } else { text.to_owned() };
            let route_selection = Some(Expression::parse(&text, kind, Direction::Request)?);
            let compiled = CompiledDefinition::compile(ApiKind::Rest, &websocket::to_rest(definition)?)?;
            return Ok(CompiledDefinition { route_selection, ..compiled });
        }
        if kind == ApiKind::Http && definition.policy.is_some() {
            return Err(ControlError::unsupported("resource policies in HTTP APIs"));
        }
        let (mut integrations, mut authorizers, mut routes) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for (id, integration) in &definition.integrations {
            let compiled = CompiledIntegration::compile(integration, kind).map_err(|error| {
                let route = definition.routes.values().find(|route| route.integration_id.as_ref() == Some(id));
                locate(error, "Integration", &route.map_or(id.clone(), Route::key))
            });
            integrations.insert(id, Arc::new(compiled?));
        }
        for (id, authorizer) in &definition.authorizers {
            let compiled = compile_authorizer(authorizer, kind);
            authorizers.insert(id, compiled.map_err(|error| locate(error, "Authorizer", &authorizer.name))?);
        }
        let models = Arc::new(Models::compile(definition, &mut size)?);
        for route in definition.routes.values() {
            let in_route = |error| locate(error, "Route", &route.key());
            let compiled = CompiledRoute {
                key: route.key(),
                authorization: authorization(route, kind, &authorizers).map_err(in_route)?,
                validator: Validator::compile(route, definition, &models).map_err(in_route)?,
                integration: route.integration_id.as_ref().and_then(|id| integrations.get(id)).cloned(),
            };
            routes.push((route.clone(), compiled));
        }
        Ok(CompiledDefinition {
            router: Router::new(routes)?,
            policy: definition.policy.as_deref().map(ResourcePolicy::new).transpose()?,
            gateway_responses: GatewayResponses::compile(definition)?,
            binary_media_types: definition.binary_media_types.clone(),
            minimum_compression_size: definition.minimum_compression_size,
            api_key_from_authorizer: definition.api_key_from_authorizer,
            bytes: size.0,
            route_selection: None,
        })
    }
}

/// Prefixes an error with the part that caused it, because an import changes many parts at once.
pub(crate) fn locate(error: ControlError, part: &str, name: &str) -> ControlError {
    invalid(format!("{part} {name}: {error}"))
}

fn compile_authorizer(authorizer: &Authorizer, kind: ApiKind) -> Result<Authorization, ControlError> {
    if authorizer.kind != AuthorizerType::Cognito && !authorizer.provider_arns.is_empty() {
        return Err(invalid("Provider ARNs need the type COGNITO_USER_POOLS."));
    }
    match (kind, authorizer.kind) {
        (ApiKind::Http, AuthorizerType::Cognito) => Err(ControlError::unsupported("Cognito authorizers in HTTP APIs")),
        (ApiKind::Rest, AuthorizerType::Jwt) => Err(ControlError::unsupported("JWT authorizers in REST APIs")),
        (ApiKind::Http, AuthorizerType::Token) => Err(ControlError::unsupported("TOKEN authorizers in HTTP APIs")),
        (ApiKind::Http, AuthorizerType::Jwt) => {
            let compiled = JwtAuthorizer::new(authorizer)?;
            if !compiled.issuer().parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https")) {
                return Err(invalid("The issuer must be a URL that starts with https://."));
            }
            if authorizer.identity_validation_expression.as_ref().is_some_and(|pattern| !pattern.is_empty()) {
                return Err(ControlError::unsupported("validation expressions in JWT authorizers"));
            }
            Ok(Authorization::Jwt(Arc::new(compiled)))
        }
        _ if authorizer.result_ttl_s > RESULT_TTL_S_MAX => {
            Err(invalid(format!("The result TTL can be at most {RESULT_TTL_S_MAX} seconds.")))
        }
        (_, AuthorizerType::Cognito) => Ok(Authorization::Cognito(Arc::new(CognitoAuthorizer::new(authorizer)?))),
        _ if authorizer.simple_responses && authorizer.payload_format != PayloadFormat::V2 => {
            Err(invalid("Simple responses need the payload format version 2.0."))
        }
        _ => {
            let function_arn = authorizer.uri.as_deref().and_then(integration::function_arn);
            Ok(Authorization::Lambda(Arc::new(LambdaAuthorization {
                function_arn: function_arn.ok_or_else(|| invalid("The URI must name a Lambda function."))?.into(),
                role: integration::parse_role(authorizer.credentials.as_deref())?,
                authorizer: LambdaAuthorizer::new(authorizer)?,
            })))
        }
    }
}

fn authorization(
    route: &Route,
    kind: ApiKind,
    authorizers: &BTreeMap<&String, Authorization>,
) -> Result<Authorization, ControlError> {
    if kind == ApiKind::Http && route.api_key_required {
        return Err(ControlError::unsupported("API keys in HTTP APIs"));
    }
    if !route.scopes.is_empty() && !matches!(route.authorization, AuthorizationType::Jwt | AuthorizationType::Cognito) {
        return Err(invalid("Authorization scopes need a JWT or Cognito authorizer."));
    }
    match (route.authorization, route.authorizer_id.as_ref().map(|id| authorizers.get(id))) {
        (AuthorizationType::None, None) => Ok(Authorization::None),
        (AuthorizationType::Iam, None) => Ok(Authorization::Iam),
        (AuthorizationType::Custom, Some(Some(found @ Authorization::Lambda(_))))
        | (AuthorizationType::Cognito, Some(Some(found @ Authorization::Cognito(_))))
        | (AuthorizationType::Jwt, Some(Some(found @ Authorization::Jwt(_)))) => Ok(found.clone()),
        _ => Err(invalid(
            "The authorization type and the authorizer disagree: CUSTOM needs an existing Lambda authorizer, JWT an \
             existing JWT authorizer, COGNITO_USER_POOLS an existing Cognito authorizer, and other types none.",
        )),
    }
}
