//! User pools on the public listener: the unsigned operations, the keys, and the token endpoint.
//!
//! Every request passes the gateway's pipeline as an unsigned one, so no signed operation is reachable.

mod limits;
mod oauth;

pub use limits::{AddressLimits, ClientAddress};
pub(crate) use limits::{Admission, Network, REQUESTS_MAX};
pub use oauth::{OAuthApi, fuzz_token_request};

use crate::{Cognito, handler::CognitoApi};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, header, request::Parts};
use oauth::{OAuthRequest, TOKEN_PATH};
use stator_catalog::Catalog;
use stator_cognito_model::state::{UserPool, UserPools};
use stator_gateway::{Gateway, Guarded, Peer, PublicEndpoint, ReplyBody, Service, reply};
use std::sync::Arc;

/// The maximum size of a request's body, as for unsigned requests on the API port.
pub const BODY_BYTES_MAX: usize = 32 << 10;
const API_LABEL: &str = "cognito-idp";
const AWS_API_DOMAIN: &str = "amazonaws.com";
const AWS_AUTH_DOMAIN: &str = "amazoncognito.com";
const NOT_FOUND: &str = r#"{"message":"Not found. Stator has no hosted login pages"}"#;

/// The extension of a request that the public listener received. Its peer is the client, not a proxy.
#[derive(Clone, Copy)]
struct FromPublicListener;

/// A host name of user pools.
#[derive(PartialEq, Debug)]
pub enum PublicHost {
    /// `cognito-idp.REGION.DOMAIN`, which serves all pools.
    Api,
    /// `PREFIX.auth.REGION.DOMAIN`, with a pool's domain prefix.
    Domain(String),
}

/// The user pools' part of the public listener.
pub struct PublicApi {
    gateway: Arc<Gateway>,
    api: CognitoApi,
    oauth: OAuthApi,
    /// The host in the URL of the pools' issuers, if that is not AWS's.
    issuer_host: Option<String>,
}

impl PublicApi {
    /// Creates the handler.
    pub fn new(gateway: Arc<Gateway>, cognito: Arc<Cognito>) -> PublicApi {
        let issuer_url = cognito.issuer_url.as_ref().and_then(|url| url.parse::<http::Uri>().ok());
        let issuer_host = issuer_url.and_then(|url| url.host().map(str::to_owned));
        let cognito = Guarded::new(cognito);
        PublicApi { gateway, api: CognitoApi(cognito.clone()), oauth: OAuthApi(cognito), issuer_host }
    }

    /// Returns the host of a request for user pools, or `None` if it is for something else. It runs for every request.
    pub fn claim(&self, head: &Parts) -> Option<PublicHost> {
        let PublicEndpoint::Enabled { domain, .. } = &self.gateway.settings.public_endpoint else { return None };
        let host = head.headers.get(header::HOST)?.to_str().ok()?.split(':').next()?;
        let host = host.strip_suffix('.').unwrap_or(host);
        // The issuer's host may also be a custom domain, which keeps its other paths.
        if self.issuer_host.as_ref().is_some_and(|issuer| issuer.eq_ignore_ascii_case(host))
            && OAuthRequest::well_known(head).is_some()
        {
            return Some(PublicHost::Api);
        }
        let (parsed, region) = parse_host(host, domain)?;
        region.eq_ignore_ascii_case(&self.gateway.tables.catalog().identity()?.region).then_some(parsed)
    }

    /// Answers a claimed request whose body has at most [`BODY_BYTES_MAX`]. `peer` is the client.
    pub async fn serve(&self, host: PublicHost, (mut head, body): (Parts, Bytes), peer: Peer) -> Response<Bytes> {
        head.extensions.insert(FromPublicListener);
        let mut response = self.route(host, (&head, body), peer).await;
        add_cors_headers(&head, response.headers_mut());
        response.map(|body| body.chunks().map(|chunk| &chunk[..]).collect::<Vec<_>>().concat().into())
    }

    async fn route(&self, host: PublicHost, (head, body): (&Parts, Bytes), peer: Peer) -> Response<ReplyBody> {
        if head.method == Method::OPTIONS {
            return reply::plain(204, String::new());
        }
        let request = match host {
            PublicHost::Api => {
                if let Some(request) = self.api.claim(head) {
                    return self.gateway.serve_unsigned(&self.api, request, (head, body), peer).await;
                }
                OAuthRequest::well_known(head)
            }
            PublicHost::Domain(prefix) => (head.uri.path() == TOKEN_PATH).then_some(OAuthRequest::Token(prefix)),
        };
        match request {
            Some(request) => self.gateway.serve_unsigned(&self.oauth, request, (head, body), peer).await,
            None => reply::typed(404, NOT_FOUND.to_owned(), HeaderValue::from_static("application/json")),
        }
    }
}

/// Returns the kind of a host under `domain` or AWS's, and the region that it names.
fn parse_host<'h>(host: &'h str, domain: &str) -> Option<(PublicHost, &'h str)> {
    let (first, rest) = host.split_once('.')?;
    let (second, rest) = rest.split_once('.')?;
    let is_known = |suffix: &str, aws: &str| suffix.eq_ignore_ascii_case(domain) || suffix.eq_ignore_ascii_case(aws);
    if second.eq_ignore_ascii_case("auth") {
        let (region, suffix) = rest.split_once('.')?;
        return is_known(suffix, AWS_AUTH_DOMAIN).then(|| (PublicHost::Domain(first.to_ascii_lowercase()), region));
    }
    let is_api = first.strip_prefix("issuer-").unwrap_or(first).eq_ignore_ascii_case(API_LABEL);
    (is_api && is_known(rest, AWS_API_DOMAIN)).then_some((PublicHost::Api, second))
}

/// Lets every page call, as AWS does. That is safe because no request is authenticated by a cookie or its address.
fn add_cors_headers(request: &Parts, response: &mut HeaderMap) {
    let mut set = |name, value| response.insert(name, HeaderValue::from_static(value));
    set(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*");
    set(header::ACCESS_CONTROL_EXPOSE_HEADERS, "x-amzn-RequestId,x-amzn-ErrorType,x-amzn-ErrorMessage,Date");
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    if request.method == Method::OPTIONS {
        set(header::ACCESS_CONTROL_ALLOW_METHODS, "GET,POST");
        set(header::ACCESS_CONTROL_MAX_AGE, "172800");
        if let Some(names) = request.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            response.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
    }
}

/// Returns the scheme, the host and the port of a pool's domain, if it has one and the node has a public address.
fn domain_origin(endpoint: &PublicEndpoint, pool: &UserPool) -> Option<String> {
    let PublicEndpoint::Enabled { is_https, domain, port } = endpoint else { return None };
    let (scheme, default_port) = if *is_https { ("https", 443) } else { ("http", 80) };
    let port = if *port == default_port { String::new() } else { format!(":{port}") };
    let (prefix, region) = (pool.domain.as_ref()?, crate::issuers::pool_region(&pool.id)?);
    Some(format!("{scheme}://{prefix}.auth.{region}.{domain}{port}"))
}

/// Returns the host names that functions need for [`PublicApi`], in a stable order. AWS's names of the API are not
/// among them, because they lead to the API port.
pub fn host_names(catalog: &Catalog, domain: &str) -> Vec<String> {
    let Some(identity) = catalog.identity() else { return Vec::new() };
    let (pools, region) = (catalog.section::<UserPools>(), &identity.region);
    let names = |prefix: &String| [domain, AWS_AUTH_DOMAIN].map(|suffix| format!("{prefix}.auth.{region}.{suffix}"));
    let domains = pools.iter().filter_map(|pool| pool.domain.as_ref()).flat_map(names);
    domains.chain([format!("{API_LABEL}.{region}.{domain}")]).collect()
}

#[cfg(test)]
mod tests {
    use super::{PublicHost::*, *};

    #[test]
    fn parse_host_accepts_only_the_own_or_aws_domain() {
        for (host, expected) in [
            ("Cognito-IdP.r.Example.com", Some(Api)),
            ("issuer-cognito-idp.r.amazonaws.com", Some(Api)),
            ("Shop.auth.r.example.com", Some(Domain("shop".into()))),
            ("shop.auth.r.amazoncognito.com", Some(Domain("shop".into()))),
            ("shop.auth.r.amazonaws.com", None),
            ("cognito-idp.r.example.com.test", None),
            ("a1.execute-api.r.example.com", None),
        ] {
            assert_eq!(parse_host(host, "example.com"), expected.map(|kind| (kind, "r")), "{host}");
        }
    }
}
