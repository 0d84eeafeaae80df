//! Runs edge functions. Every failure ends the request, because a function may be the only access check.

use super::{Error, Result, pipeline::Call};
use crate::functions::RunError;
use bytes::Bytes;
use http::{HeaderValue, Response, header};
use stator_api_gateway_service::listener::Body;
use stator_cloudfront_model::{
    events::{self as events, CustomOrigin, Event, Outcome, Request, function, lambda},
    state::{Association, Behavior, Distributions, EventType},
};
use stator_item::Uuid;
use stator_lambda_service::{HttpEvent, HttpInvokeError};
use std::{mem, time::Duration};

/// The limit on a request's body with `IncludeBody`, which buffers it.
const INCLUDED_BODY_BYTES_MAX: usize = 10 << 20;
/// AWS's quota for a Lambda@Edge function. Here it includes the wait for an instance.
const LAMBDA_TIMEOUT: Duration = Duration::from_secs(30);

impl Call<'_> {
    /// Runs the function of a request event, if there is one. Applies its changes, or returns its response.
    pub async fn on_request(
        &self,
        (behavior, event_type): (&Behavior, EventType),
        request: &mut Request,
        origin: Option<&mut CustomOrigin>,
        body: &mut Body,
    ) -> Result<Option<Response<Body>>> {
        let Some(association) = behavior.associations.get(&event_type) else { return Ok(None) };
        let mut event = self.event(event_type, request.clone(), origin.as_deref().cloned());
        if matches!(association, Association::Lambda { include_body: true, .. }) {
            let bytes = mem::take(body).read(INCLUDED_BODY_BYTES_MAX, &self.budget).await?;
            *body = Body::from(bytes.clone());
            event.body = Some(bytes);
        }
        match self.run(association, event).await? {
            Outcome::Response { response, body } => Ok(Some(respond(response, body.unwrap_or_default().into()))),
            Outcome::Request { request: new_request, origin: new_origin, body: new_body } => {
                *request = new_request;
                if let Some((origin, new_origin)) = origin.zip(new_origin) {
                    *origin = *new_origin;
                }
                if let Some(bytes) = new_body {
                    request.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(bytes.len()));
                    *body = Body::from(self.budget.track(bytes)?);
                }
                Ok(None)
            }
        }
    }

    /// Runs the function of a response event, if there is one.
    pub async fn on_response(
        &self,
        (behavior, event_type): (&Behavior, EventType),
        request: Request,
        origin: Option<CustomOrigin>,
        response: Response<Body>,
    ) -> Result<Response<Body>> {
        let Some(association) = behavior.associations.get(&event_type) else { return Ok(response) };
        let (head, mut original) = response.into_parts();
        // The listener counts a buffered body only after the function has run.
        if let Some(bytes) = original.as_full().cloned() {
            original = Body::from(self.budget.track(bytes)?);
        }
        let mut event = self.event(event_type, request, origin);
        event.response = Some(events::Response { status: head.status, headers: head.headers });
        match self.run(association, event).await? {
            Outcome::Response { response, body } => Ok(respond(response, body.map_or(original, Body::from))),
            Outcome::Request { .. } => Err(Error::Execution { event_type, reason: "it returned a request".into() }),
        }
    }

    fn event(&self, event_type: EventType, request: Request, origin: Option<CustomOrigin>) -> Event {
        Event { event_type, context: self.context.clone(), request, origin, body: None, response: None }
    }

    async fn run(&self, association: &Association, event: Event) -> Result<Outcome> {
        let (event_type, is_lambda) = (event.event_type, matches!(association, Association::Lambda { .. }));
        self.edge.metrics.invocations.get_or_create(&[("event_type", event_type.name())]).inc();
        let encode = if is_lambda { lambda::encode } else { function::encode };
        let decode = if is_lambda { lambda::decode } else { function::decode };
        let (head_bytes, body_bytes) = (event.head_cost_bytes(), event.body.as_ref().map_or(0, Bytes::len));
        let (payload, event) = self.convert(head_bytes + body_bytes, move || (encode(&event), event)).await?;
        let payload = self.budget.track(payload.into())?;
        let result = match association {
            Association::Function { name } => self.run_function(name, payload).await,
            Association::Lambda { arn, .. } => self.invoke_lambda(arn, payload).await,
        };
        let result = self.budget.track(result.map_err(|reason| Error::Execution { event_type, reason })?)?;
        let outcome = self.convert(head_bytes + result.len(), move || decode(&event, &result)).await?;
        outcome.map_err(|error| Error::Validation { event_type, error })
    }

    async fn convert<T: Send + 'static>(&self, bytes: usize, job: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        self.edge
            .deps
            .apis
            .convert((&self.distribution.id, bytes), job)
            .await
            .map_err(|error| Error::Unavailable(error.to_string()))
    }

    async fn run_function(&self, name: &str, event: Bytes) -> Result<Bytes, String> {
        let deps = &self.edge.deps;
        let stored = deps.gateway.tables.catalog().section::<Distributions>().function(name).cloned();
        let live = stored.as_ref().and_then(|stored| stored.live.as_ref());
        let live = live.ok_or_else(|| format!("{name} is not published"))?;
        let (result, lines) = match deps.engine.run(name, Some(self.context.viewer_ip), &live.code, event).await {
            Ok(output) => (Ok(output.result_json), output.logs),
            Err(RunError::Function { message, logs, .. }) => (Err(message), logs),
            Err(error) => (Err(error.to_string()), Vec::new()),
        };
        self.log(&format!("/aws/cloudfront/function/{name}"), &lines);
        result
    }

    async fn invoke_lambda(&self, arn: &str, payload: Bytes) -> Result<Bytes, String> {
        let (functions, environment) = (&self.edge.deps.functions, &self.edge.deps.gateway.environment);
        let target = functions.http_target(arn).ok_or_else(|| format!("{arn} does not exist"))?;
        functions.authorize_edge(&target)?;
        let random = environment.random.next_u128();
        let trace_id = format!("Root=1-{:08x}-{:024x}", environment.clock.wall_ms() / 1_000, random >> 32);
        let event = HttpEvent { request_id: Uuid::random(random).to_string(), trace_id, payload };
        let invoking = Box::pin(functions.invoke_http(&target, event));
        match environment.timeout(LAMBDA_TIMEOUT, invoking).await {
            Some(Err(HttpInvokeError::Failed(error))) => Err(format!("{:.1000}", String::from_utf8_lossy(&error))),
            Some(result) => result.map_err(|error| error.to_string()),
            None => Err(format!("it did not return within {LAMBDA_TIMEOUT:?}")),
        }
    }
}

fn respond(head: events::Response, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = head.status;
    *response.headers_mut() = head.headers;
    response
}
