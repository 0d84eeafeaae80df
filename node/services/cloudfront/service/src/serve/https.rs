//! The certificates of aliases, and redirects to HTTPS.

use super::{Edge, Result, host};
use http::{Method, Response, StatusCode, header, request::Parts};
use rustls::ServerConfig;
use stator_api_gateway_service::{
    DomainCertificates, HttpsRedirect,
    listener::{Body, Handler, Request, TlsSelector},
};
use stator_cloudfront_model::events::RequestError;
use stator_environment::BoxFuture;
use stator_gateway::{PublicEndpoint, Tls};
use std::sync::Arc;

/// The certificates of the public listener: those of aliases, those of custom domains, and the fallback.
pub struct EdgeCertificates {
    edge: Arc<Edge>,
    domains: DomainCertificates,
    fallback: Option<Tls>,
}

impl EdgeCertificates {
    /// `fallback` serves the names without a certificate of their own. The caller reloads it.
    pub fn new(edge: Arc<Edge>, fallback: Option<Tls>) -> EdgeCertificates {
        EdgeCertificates { domains: DomainCertificates::new(edge.deps.apis.clone()), edge, fallback }
    }

    async fn find(&self, server_name: Option<String>) -> Option<Arc<ServerConfig>> {
        let name = server_name?;
        match self.edge.select(&name, "/").await {
            Some(distribution) if name == distribution.domain_name(self.edge.web_domain()) => None,
            Some(distribution) => self.domains.load(distribution.certificate_arn.as_deref()?),
            None => self.domains.find(&name),
        }
    }
}

impl TlsSelector for EdgeCertificates {
    fn select(&self, server_name: Option<String>) -> BoxFuture<'_, Option<Arc<ServerConfig>>> {
        Box::pin(async move {
            self.find(server_name).await.or_else(|| Some(self.fallback.as_ref()?.acceptor().config().clone()))
        })
    }
}

/// The handler of `--web-redirect-listen`. It serves no distribution, whatever the viewer protocol policy.
pub struct EdgeRedirect(pub Arc<Edge>);

impl Handler for EdgeRedirect {
    async fn handle(&self, request: Request) -> Response<Body> {
        let (edge, apis) = (&self.0, &self.0.deps.apis);
        let distribution = edge.select(host(&request.parts), "/").await;
        if distribution.is_none() {
            return HttpsRedirect(apis.clone()).handle(request).await;
        }
        let challenge = apis.answer_challenge(&request.parts).await;
        challenge.unwrap_or_else(|| edge.redirect(&request.parts).unwrap_or_else(|error| error.response()))
    }
}

impl Edge {
    /// Redirects a request for a distribution to HTTPS, with the status that AWS uses for its method.
    pub(super) fn redirect(&self, head: &Parts) -> Result<Response<Body>> {
        let port = match self.deps.gateway.settings.public_endpoint {
            PublicEndpoint::Enabled { is_https: true, port, .. } if port != 443 => format!(":{port}"),
            _ => String::new(),
        };
        let target = head.uri.path_and_query().filter(|target| target.path().starts_with('/'));
        let target = target.ok_or(RequestError::Invalid("The path must start with a slash"))?;
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        let status = if is_read { StatusCode::MOVED_PERMANENTLY } else { StatusCode::TEMPORARY_REDIRECT };
        let location = format!("https://{}{port}{target}", host(head));
        Ok(Response::builder().status(status).header(header::LOCATION, location).body(Body::default())?)
    }
}
