//! The steps of a request to a distribution.
//!
//! Source: Amazon CloudFront Developer Guide, "CloudFront events that can trigger a Lambda@Edge function".

use super::{Edge, Error, REQUEST_ID, Result};
use http::{HeaderValue, Method, Response, header, request::Parts};
use stator_api_gateway_service::listener::{self as listener, Body, BodyError, Budget, Handler, VirtualHost};
use stator_cloudfront_model::{
    events::{Context, CustomOrigin, Request, select_behavior},
    state::{Behavior, Distribution, EventType, ViewerProtocolPolicy},
};
use std::time::Duration;

/// One request to a distribution.
pub(super) struct Call<'a> {
    pub edge: &'a Edge,
    pub distribution: &'a Distribution,
    pub context: Context,
    pub viewer_host: Option<HeaderValue>,
    /// The viewer's spellings, for the events of REST APIs.
    pub header_names: Vec<String>,
    pub budget: Budget,
}

impl Call<'_> {
    pub async fn serve(&self, parts: Parts, mut body: Body) -> Result<Response<Body>> {
        // An isolated node cannot learn that the distribution was disabled, or that a function now denies access.
        self.edge.deps.gateway.check_not_isolated().map_err(|error| Error::Unavailable(error.to_string()))?;
        if !self.distribution.is_enabled {
            return Err(Error::Forbidden("The distribution is disabled"));
        }
        let mut viewer = Request::new(parts.clone())?;
        let behavior = select_behavior(self.distribution, &viewer.path)?;
        if behavior.viewer_protocol_policy == ViewerProtocolPolicy::RedirectToHttps && !self.context.is_https {
            return self.edge.redirect(&parts);
        }
        self.admit(behavior, &viewer)?;
        if matches!(viewer.method, Method::GET | Method::HEAD) {
            body = self.require_empty(body).await?;
        }
        let generated = self.on_request((behavior, EventType::ViewerRequest), &mut viewer, None, &mut body).await?;
        if let Some(response) = generated {
            return Ok(response);
        }

        let (mut request, mut origin) = self.origin_request(behavior, &viewer)?;
        let hook = (behavior, EventType::OriginRequest);
        let generated = self.on_request(hook, &mut request, Some(&mut origin), &mut body).await?;
        let (status, response) = match generated {
            Some(response) => (response.status(), response),
            None => {
                let response = self.send(&request, &origin, body).await?;
                let (status, hook) = (response.status(), (behavior, EventType::OriginResponse));
                (status, self.on_response(hook, request, Some(origin), response).await?)
            }
        };
        if status.as_u16() >= 400 {
            return Ok(response);
        }
        self.on_response((behavior, EventType::ViewerResponse), viewer, None, response).await
    }

    fn admit(&self, behavior: &Behavior, request: &Request) -> Result<()> {
        if behavior.viewer_protocol_policy == ViewerProtocolPolicy::HttpsOnly && !self.context.is_https {
            return Err(Error::Forbidden("This path requires HTTPS"));
        }
        if !behavior.allowed_methods.iter().any(|method| method == request.method.as_str()) {
            return Err(Error::Forbidden("The distribution does not allow this method for this path"));
        }
        let mut proxies = request.headers.get_all(header::VIA).into_iter();
        if proxies.any(|line| String::from_utf8_lossy(line.as_bytes()).contains(&self.context.domain_name)) {
            return Err(Error::Forbidden("The request has already passed through this distribution"));
        }
        Ok(())
    }

    /// AWS refuses a GET with a body. An origin might read the body as a further request, which no function has seen.
    async fn require_empty(&self, body: Body) -> Result<Body> {
        match body.read(0, &self.budget).await {
            Err(BodyError::TooLarge) => Err(Error::Forbidden("A GET or HEAD request must not have a body")),
            result => Ok(result?.into()),
        }
    }

    fn origin_request(&self, behavior: &Behavior, viewer: &Request) -> Result<(Request, CustomOrigin)> {
        let missing = || Error::Origin(format!("the origin {} does not exist", behavior.origin_id));
        let origin = self.distribution.origins.get(&behavior.origin_id).ok_or_else(missing)?;
        let origin = CustomOrigin::new(origin, &self.context)?;
        let mut request = viewer.for_origin(&behavior.forwarding, &origin, &self.context)?;
        if request.path == "/" {
            request.path += self.distribution.default_root_object.as_deref().unwrap_or_default();
        }
        Ok((request, origin))
    }

    /// Sends the request at most once. Both bodies are streamed.
    async fn send(&self, request: &Request, origin: &CustomOrigin, body: Body) -> Result<Response<Body>> {
        let (deps, timeout) = (&self.edge.deps, Duration::from_secs(origin.read_timeout_seconds));
        let builder = http::Request::builder().method(request.method.clone()).uri(origin.url(request));
        let (mut parts, ()) = builder.header(REQUEST_ID, &self.context.request_id).body(())?.into_parts();
        parts.headers.extend(request.headers.clone());
        parts.headers.extend(origin.custom_headers.clone());
        let name = origin.domain_name.as_str();
        if !deps.apis.serves(name, "/") || self.edge.distribution(name).is_some() {
            // A function must not select a virtual host that the operator has not listed.
            if let Some(host) = self.viewer_host.as_ref().filter(|host| parts.headers.get(header::HOST) == Some(*host))
            {
                parts.extensions.insert(VirtualHost(host.clone()));
            }
            return Ok(deps.upstream.send(http::Request::from_parts(parts, body), timeout).await?);
        }
        parts.uri = parts.uri.path_and_query().cloned().map(http::Uri::from).unwrap_or_default();
        parts.headers.insert(header::HOST, HeaderValue::from_str(name).map_err(http::Error::from)?);
        // Policies see the viewer's address and protocol, so a distribution gives a viewer no further access.
        let Context { viewer_ip: source_ip, is_https, .. } = self.context;
        let (header_names, budget) = (self.header_names.clone(), self.budget.clone());
        let request = listener::Request { parts, header_names, source_ip, is_https, body, budget };
        let handling = Box::pin(deps.apis.handle(request));
        deps.gateway.environment.timeout(timeout, handling).await.ok_or(Error::OriginTimeout)
    }

    /// Writes each line after the request id. Lines may quote a viewer, so their control characters are replaced.
    pub fn log(&self, group: &str, lines: &[String]) {
        if lines.is_empty() {
            return;
        }
        let (deps, id) = (&self.edge.deps, &self.context.request_id);
        let lines = lines.iter().map(|line| format!("{id} {line}").replace(char::is_control, " ")).collect();
        let stream = format!("{}/{:016x}", self.distribution.id, self.edge.writer_id);
        deps.logs.write(group, &stream, deps.gateway.environment.clock.wall_ms(), lines);
    }
}
