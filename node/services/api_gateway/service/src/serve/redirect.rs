//! The requests that arrive on port 80: ACME's http-01 challenges (RFC 8555, section 8.3), and others, which are
//! redirected to HTTPS.

use super::DataPlane;
use crate::listener::{Body, Handler, Request};
use bytes::Bytes;
use http::{Method, Response, StatusCode, header, request::Parts};
use stator_acm_service::state::Certificates;
use stator_api_gateway_model::protocol::{EndpointKind, GatewayError};
use stator_gateway::PublicEndpoint;
use std::sync::Arc;

const CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";

impl DataPlane {
    /// Returns `None` unless the request asks for a pending challenge, so that an API can answer its own challenges.
    pub async fn answer_challenge(&self, head: &Parts) -> Option<Response<Body>> {
        let token = head.uri.path().strip_prefix(CHALLENGE_PREFIX).filter(|_| head.method == Method::GET)?;
        let find = || self.gateway.tables.catalog().section::<Certificates>().challenge(token).map(str::to_owned);
        let body = Bytes::from(self.find_or_refresh(find).await?);
        Response::builder().header(header::CONTENT_TYPE, "application/octet-stream").body(body.into()).ok()
    }
}

/// The handler of `--web-redirect-listen`. It serves no API.
pub struct HttpsRedirect(pub Arc<DataPlane>);

impl HttpsRedirect {
    /// Returns `None` for a host that the cluster does not serve.
    async fn redirect(&self, head: &Parts) -> Option<Response<Body>> {
        let (plane, host) = (&self.0, head.headers.get(header::HOST)?.to_str().ok()?.split(':').next()?);
        if plane.parse_generated_host(host).is_none() {
            plane.find_or_refresh(|| plane.domain(host)).await?;
        }
        let PublicEndpoint::Enabled { port, .. } = plane.gateway.settings.public_endpoint else { return None };
        let port = if port == 443 { String::new() } else { format!(":{port}") };
        let target = head.uri.path_and_query().filter(|target| target.path().starts_with('/'))?;
        let response = Response::builder().status(StatusCode::PERMANENT_REDIRECT);
        response.header(header::LOCATION, format!("https://{host}{port}{target}")).body(Body::default()).ok()
    }
}

impl Handler for HttpsRedirect {
    async fn handle(&self, request: Request) -> Response<Body> {
        if let Some(response) = self.0.answer_challenge(&request.parts).await {
            return response;
        }
        let response = self.redirect(&request.parts).await;
        response.unwrap_or_else(|| GatewayError::UnknownEndpoint.response(EndpointKind::Rest).map(Body::from))
    }
}
