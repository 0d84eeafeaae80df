//! The steps of a request to a stage: routing, authorization, limits, validation, cache, integration, compression,
//! CORS and the access log.

use super::{
    BODY_BYTES_MAX, DataPlane, Received, Result,
    endpoints::{CompiledStage, NO_ROUTE},
    request_body_error, unavailable,
};
use crate::{limits::LimitedRequest, listener::Body};
use http::{HeaderValue, Response};
use stator_api_gateway_model::{
    protocol::{
        Context, EndpointKind, GatewayError,
        authorizer::AuthorizerResponse,
        context::ApiKeyIdentity,
        definition::{Authorization, CompiledRoute},
        request::X_API_KEY,
    },
    state::{Apis, AuthorizationType, Route},
};
use stator_gateway::PublicCaller;
use std::sync::{Arc, OnceLock};

/// The status that AWS logs if the client disconnects before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// A request with its stage.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub plane: &'a DataPlane,
    pub stage: &'a Arc<CompiledStage>,
    pub received: &'a Received,
}

/// A request with its stage and route.
pub(super) struct RoutedCall<'a> {
    pub call: Call<'a>,
    pub route: &'a Route,
    pub compiled: &'a CompiledRoute,
    /// The signer of the request, once IAM has authorized it.
    pub signer: OnceLock<Box<PublicCaller>>,
}

/// Writes the metrics and the access log on drop, so that a client cannot avoid them by disconnecting.
pub(super) struct Recorder<'a> {
    call: Call<'a>,
    route_key: &'a str,
    pub context: Context<'a>,
}

impl<'a> Recorder<'a> {
    pub fn new(call: Call<'a>, route_key: &'a str) -> Recorder<'a> {
        Recorder { call, route_key, context: Context::new(&call.received.request, &call.stage.context) }
    }

    /// Finds the request's route, and records the request under its key.
    pub fn route(&mut self) -> Result<RoutedCall<'a>> {
        let call = self.call;
        let (route, compiled) = call.stage.definition.router.route(&mut self.context)?;
        self.route_key = &compiled.key;
        Ok(RoutedCall { call, route, compiled, signer: OnceLock::new() })
    }

    /// Converts an error to its gateway response, adds the CORS headers, and records the request.
    pub fn finish(mut self, result: Result<Response<Body>>) -> Response<Body> {
        let (stage, context) = (self.call.stage, &mut self.context);
        let mut response = result.unwrap_or_else(|error| {
            log_error(context, &error);
            stage.definition.gateway_responses.respond(context, error).map(Body::from)
        });
        if let Some(cors) = &stage.cors {
            cors.apply(context.request, response.headers_mut());
        }
        context.outcome.status = Some(response.status().as_u16());
        context.outcome.response_bytes = response.body().length();
        response
    }
}

impl Drop for Recorder<'_> {
    fn drop(&mut self) {
        let Call { plane, stage, received } = self.call;
        let latency = plane.now().saturating_sub(received.arrived);
        let status = *self.context.outcome.status.get_or_insert(CLIENT_CLOSED_REQUEST);
        // The client of a WebSocket route may get no reply at all.
        let backend_failure = self.context.outcome.backend_error.as_ref();
        let backend_failure =
            backend_failure.filter(|error| error.is_failure(status) || received.request.socket.is_some());
        if let Some(metrics) = plane.metrics.route(stage, self.route_key) {
            metrics.record(status, latency);
            if backend_failure.is_some() {
                metrics.integration_errors.inc();
            }
        }
        let (id, name) = (&stage.context.api_id, &stage.context.name);
        if let Some(error) = backend_failure {
            let (api, request, reason) = (id.as_str(), received.request.id.as_str(), format!("{:.500}", error.reason));
            tracing::warn!(api, request, status, ?reason, "the backend of an integration returned an error");
            let cause = format!("a backend's error, sent as status {status}, on route {:.200}", self.route_key);
            plane.failures.record(format!("stage {name} of API {id}"), cause, plane.now());
        } else if status >= 500 {
            let (endpoint, cause) = match stage.context.kind {
                EndpointKind::FunctionUrl => (format!("function URL {id}"), format!("status {status}")),
                _ => (format!("stage {name} of API {id}"), format!("status {status} on route {:.200}", self.route_key)),
            };
            plane.failures.record(endpoint, cause, plane.now());
        }
        if let Some(log) = &stage.access_log {
            self.context.outcome.latency_ms = Some(latency.as_millis() as u64);
            let line = log.format.render(&self.context);
            plane.logs.write(&log.group, &log.stream, plane.environment.clock.wall_ms(), vec![line]);
        }
    }
}

/// Logs the reason for an error, which the client does not see. It is a warning if the operator may have to act.
fn log_error(context: &Context<'_>, error: &GatewayError) {
    let (api, request) = (context.stage.api_id.as_str(), context.request.id.as_str());
    match error {
        GatewayError::ApiConfiguration(reason)
        | GatewayError::AuthorizerConfiguration(reason)
        | GatewayError::IntegrationFailure(reason)
        | GatewayError::Unavailable(reason) => {
            tracing::warn!(api, request, reason = ?format!("{reason:.500}"), "a public request failed");
        }
        _ => tracing::debug!(api, request, error = error.response_type(), "a public request got an error"),
    }
}

/// Answers a request to a stage of an API.
pub(super) async fn serve(
    plane: &DataPlane,
    stage: &Arc<CompiledStage>,
    received: &Received,
    body: Body,
) -> Response<Body> {
    let call = Call { plane, stage, received };
    let mut recorder = Recorder::new(call, NO_ROUTE);
    let result = match recorder.route() {
        Ok(routed) => routed.run(&mut recorder.context, body).await,
        Err(GatewayError::NoRoute) => call.preflight().ok_or(GatewayError::NoRoute),
        Err(error) => Err(error),
    };
    recorder.finish(result)
}

impl Call<'_> {
    /// Returns the response to a preflight request, if this is one and the stage has a CORS configuration.
    pub fn preflight(&self) -> Option<Response<Body>> {
        Some(self.stage.cors.as_ref()?.preflight(&self.received.request)?.map(Body::from))
    }
}

impl RoutedCall<'_> {
    /// Authorizes the request and counts it against its limits. Returns the body, unread unless a signature covers it.
    pub async fn check_access(&self, context: &mut Context<'_>, body: Body) -> Result<Body> {
        let Call { plane, stage, .. } = self.call;
        let mut body = body.limited(BODY_BYTES_MAX).map_err(request_body_error)?;
        if self.route.authorization != AuthorizationType::None
            || self.route.api_key_required
            || stage.definition.policy.is_some()
        {
            plane.gateway.check_not_isolated().map_err(unavailable)?;
        }
        let mut authorized = None;
        // These futures are boxed, because they would enlarge the future of every request.
        match &self.compiled.authorization {
            Authorization::None => {
                stage.definition.policy.as_ref().map_or(Ok(()), |policy| policy.authorize_anonymous(context))?;
            }
            Authorization::Iam => body = Box::pin(self.authorize_iam(context, body)).await?.into(),
            Authorization::Lambda(lambda) => authorized = Some(Box::pin(self.authorize_lambda(context, lambda)).await?),
            Authorization::Jwt(authorizer) => Box::pin(self.authorize_jwt(context, authorizer)).await?,
            Authorization::Cognito(authorizer) => Box::pin(self.authorize_cognito(context, authorizer)).await?,
        }
        self.admit(context, authorized.as_deref()).await?;
        Ok(body)
    }

    async fn run(&self, context: &mut Context<'_>, body: Body) -> Result<Response<Body>> {
        let (body, received) = (self.check_access(context, body).await?, self.call.received);
        let (integration, validator) = (self.compiled.integration()?, &self.compiled.validator);
        if body.length() == Some(0) {
            return self.respond(context, None).await;
        }
        // A cache key can include the body.
        if !integration.needs_request_body() && !validator.needs_body() && self.cache_settings().is_none() {
            return self.respond(context, Some(body)).await;
        }
        let mut request = Box::new(received.request.clone());
        request.body = body.read(BODY_BYTES_MAX, &received.budget).await.map_err(request_body_error)?;
        self.call.decompress(&mut request).await?;
        let mut with_body = Context { request: &request, ..context.clone() };
        let result = self.respond(&mut with_body, None).await;
        context.outcome = with_body.outcome;
        result
    }

    pub(super) fn limited_request<'r>(&'r self, api_key: Option<&'r [u8]>) -> LimitedRequest<'r> {
        let Call { stage, received, .. } = self.call;
        LimitedRequest {
            api_id: &stage.context.api_id,
            stage_name: &stage.context.name,
            stage: &stage.settings,
            route: self.route,
            method: received.request.method.as_str(),
            api_key,
        }
    }

    /// Checks the API key, the quota and the rate limits.
    async fn admit(&self, context: &mut Context<'_>, authorized: Option<&AuthorizerResponse>) -> Result<()> {
        let Call { plane, stage, received } = self.call;
        let api_key = match stage.definition.api_key_from_authorizer {
            true => authorized.and_then(|response| response.usage_identifier_key.as_deref()).map(str::as_bytes),
            false => received.request.headers.get(X_API_KEY).map(HeaderValue::as_bytes),
        };
        let mut may_refresh = api_key.is_some();
        loop {
            let request = self.limited_request(api_key);
            let catalog = plane.gateway.tables.catalog();
            match plane.limits.admit(catalog.section::<Apis>(), request).await {
                Err(GatewayError::InvalidApiKey) if may_refresh => may_refresh = false,
                result => {
                    context.api_key =
                        result?.map(|key| ApiKeyIdentity { id: key.id.clone(), value: key.value.clone() });
                    return Ok(());
                }
            }
            plane.endpoints.refresh_catalog().await;
        }
    }

    /// Answers an admitted request. `stream` is its body, unless the context has it.
    async fn respond(&self, context: &mut Context<'_>, stream: Option<Body>) -> Result<Response<Body>> {
        if self.compiled.validator.needs_body() {
            self.offload(context, |context, route| route.validator.check(context)).await?;
        } else {
            self.compiled.validator.check(context)?;
        }
        let response = match self.cache_settings() {
            Some(settings) => Box::pin(self.integrate_with_cache(context, settings)).await?,
            None => {
                let may_compress = self.call.stage.definition.minimum_compression_size.is_some();
                self.integrate(context, stream, may_compress).await?
            }
        };
        self.call.compress(response).await
    }

    /// Runs `job` in the CPU pool, with a copy of the context and with the route.
    pub async fn offload<T: Send + 'static>(
        &self,
        context: &Context<'_>,
        job: impl FnOnce(&Context<'_>, &CompiledRoute) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (pool, stage) = (&self.call.plane.cpu_pool, self.call.stage);
        pool.run_with_context(stage, context, move |context, route| job(context, route.ok_or(GatewayError::NoRoute)?))
            .await
    }
}
