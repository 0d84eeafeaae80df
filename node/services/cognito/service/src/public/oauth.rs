//! The endpoints of OAuth 2.0 and OpenID Connect: a pool's keys, its discovery document, and tokens for the grant
//! `client_credentials`.
//!
//! Sources: RFC 6749, sections 2.3.1, 4.4 and 5, and Amazon Cognito Developer Guide, "The token issuer endpoint".

use super::Network;
use crate::{Cognito, issuers::pool_region, keys, secrets::is_equal};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderValue, Method, Response, header, request::Parts};
use serde_json::{Map, Value, json};
use stator_aws::{Error, ErrorResponse, rest};
use stator_cognito_model::state::{AppClient, UserPool};
use stator_gateway::{Call, Category, ErrorReply, Gateway, Guarded, Handler, ReplyBody, Service, is_form, reply};
use stator_item::Uuid;
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(super) const TOKEN_PATH: &str = "/oauth2/token";
const INVALID_REQUEST: &str = "invalid_request";

/// Serves the keys and the discovery document on the API port, and also the token endpoint on the public listener.
pub struct OAuthApi(pub Guarded<Arc<Cognito>>);

/// An endpoint, with the pool's id or, for tokens, its domain prefix.
pub enum OAuthRequest {
    Keys(String),
    Discovery(String),
    Token(String),
}

impl OAuthRequest {
    /// Recognizes a request for the keys or the discovery document.
    pub(super) fn well_known(head: &Parts) -> Option<OAuthRequest> {
        let path = head.uri.path().strip_prefix('/').filter(|_| head.method == Method::GET)?;
        match path.split_once('/').filter(|(id, _)| pool_region(id).is_some())? {
            (id, ".well-known/jwks.json") => Some(OAuthRequest::Keys(id.to_owned())),
            (id, ".well-known/openid-configuration") => Some(OAuthRequest::Discovery(id.to_owned())),
            _ => None,
        }
    }
}

/// An error in the format of RFC 6749, section 5.2.
pub struct OAuthError {
    status: u16,
    code: &'static str,
    description: String,
}

fn refusal(code: &'static str, description: &str) -> OAuthError {
    OAuthError { status: 400, code, description: description.to_owned() }
}

impl From<ErrorResponse> for OAuthError {
    fn from(error: ErrorResponse) -> OAuthError {
        let (status, code) = match error.short_name() {
            "TooManyRequestsException" => (429, "slow_down"),
            _ => (503, "temporarily_unavailable"),
        };
        OAuthError { status, code, description: error.short_name().to_owned() }
    }
}

impl From<Error> for OAuthError {
    fn from(error: Error) -> OAuthError {
        match error {
            Error::Unavailable(_) | Error::Internal(_) | Error::Throttled(_) => ErrorResponse::from(error).into(),
            other => refusal(INVALID_REQUEST, &other.to_string()),
        }
    }
}

impl Handler for OAuthApi {
    const NAME: &'static str = "cognito-idp";
    type Request = OAuthRequest;
    type Reply = Response<ReplyBody>;
    type Error = OAuthError;

    fn operation(request: &OAuthRequest) -> Option<Cow<'static, str>> {
        Some(Cow::Borrowed(match request {
            OAuthRequest::Keys(_) => "Jwks_GET",
            OAuthRequest::Discovery(_) => "OpenIdConfiguration_GET",
            OAuthRequest::Token(_) => "Token_POST",
        }))
    }

    fn category(_: &OAuthRequest) -> Category {
        Category::Data
    }

    async fn answer(&self, request: &mut OAuthRequest, call: &Call<'_>) -> Result<Self::Reply, OAuthError> {
        let cognito: &Cognito = self.0.get(call.allow_anyone()?);
        let (network, _admitted) = cognito.addresses.admit(call)?;
        let pool = match &*request {
            OAuthRequest::Keys(id) | OAuthRequest::Discovery(id) => {
                cognito.find_unsigned(network, |pools| pools.get(id).cloned()).await?
            }
            OAuthRequest::Token(domain) => return issue_token(cognito, domain, network, call).await,
        };
        let pool =
            pool.ok_or_else(|| OAuthError { status: 404, ..refusal("not_found", "The user pool does not exist") })?;
        let document = match request {
            OAuthRequest::Keys(_) => keys::wait(cognito, &pool).await?.jwks(),
            _ => discovery(cognito, &pool, call.gateway),
        };
        Ok(reply::typed(200, document, JSON))
    }
}

impl Service for OAuthApi {
    const ACCEPTS_UNSIGNED: bool = true;

    fn claim(&self, head: &Parts) -> Option<OAuthRequest> {
        OAuthRequest::well_known(head)
    }

    fn refuse(_: &OAuthRequest, _: &Gateway, error: OAuthError) -> ErrorReply {
        let body = json!({"error": error.code, "error_description": error.description});
        (error.code.into(), reply::typed(error.status, body.to_string(), JSON))
    }
}

fn discovery(cognito: &Cognito, pool: &UserPool, gateway: &Gateway) -> String {
    let issuer = cognito.issuer(pool);
    let mut document = json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/jwks.json"),
        "id_token_signing_alg_values_supported": ["RS256"],
        "response_types_supported": [],
        "subject_types_supported": ["public"],
    });
    if let Some(origin) = super::domain_origin(&gateway.settings.public_endpoint, pool) {
        document["token_endpoint"] = format!("{origin}{TOKEN_PATH}").into();
        document["token_endpoint_auth_methods_supported"] = json!(["client_secret_basic", "client_secret_post"]);
        document["grant_types_supported"] = json!(["client_credentials"]);
    }
    document.to_string()
}

async fn issue_token(
    cognito: &Cognito,
    domain: &str,
    network: Network,
    call: &Call<'_>,
) -> Result<Response<ReplyBody>, OAuthError> {
    if call.head.method != Method::POST || !is_form(call.head) {
        return Err(refusal(INVALID_REQUEST, "Send a POST with the type application/x-www-form-urlencoded"));
    }
    let request = TokenRequest::parse(&call.head.headers, &call.admitted()?.body.bytes)?;
    let found = cognito.find_unsigned(network, |pools| {
        let pool = pools.with_domain(domain)?;
        let client = pool.clients.get(&request.client_id)?;
        is_equal(client.secret.as_ref()?.0.as_bytes(), request.secret.as_bytes())
            .then(|| (pool.clone(), client.clone()))
    });
    let (pool, client) = found.await?.ok_or_else(|| refusal("invalid_client", "The client or its secret is wrong"))?;
    if !client.settings.allows_client_credentials() {
        let message = "The client needs AllowedOAuthFlowsUserPoolClient, and client_credentials in AllowedOAuthFlows";
        return Err(refusal("unauthorized_client", message));
    }
    let scope = granted_scopes(&pool, &client, request.scope.as_deref())?;
    let (environment, lifetime_s) = (&call.gateway.environment, client.settings.access_token.seconds);
    let now_s = environment.clock.wall_ms() / 1_000;
    let claims: [(&str, Value); 10] = [
        ("iss", cognito.issuer(&pool).into()),
        ("sub", client.id.clone().into()),
        ("client_id", client.id.clone().into()),
        ("token_use", "access".into()),
        ("scope", scope.clone().into()),
        ("auth_time", now_s.into()),
        ("iat", now_s.into()),
        ("exp", (now_s + lifetime_s).into()),
        ("jti", Uuid::random(environment.random.next_u128()).to_string().into()),
        ("version", 2.into()),
    ];
    let claims: Map<String, Value> = claims.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let _admission = cognito.admit(&pool.id, network)?;
    let token = cognito.sign_access_token(&pool, claims).await?;
    let body = json!({"access_token": token, "expires_in": lifetime_s, "token_type": "Bearer", "scope": scope});
    let mut response = reply::typed(200, body.to_string(), JSON);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Returns the requested scopes that the client may have, or all of those if it requests none, joined by spaces.
fn granted_scopes(pool: &UserPool, client: &AppClient, requested: Option<&str>) -> Result<String, OAuthError> {
    let is_requested = |scope: &str| requested.is_none_or(|list| list.split(' ').any(|other| other == scope));
    let allowed = client.settings.oauth_scopes.iter().map(String::as_str);
    let granted: Vec<&str> = allowed.filter(|scope| pool.has_scope(scope) && is_requested(scope)).collect();
    if granted.is_empty() {
        return Err(refusal("invalid_scope", "The client has none of the requested scopes"));
    }
    Ok(granted.join(" "))
}

/// A request for the grant `client_credentials`. It holds a secret, and so does not implement `Debug`.
struct TokenRequest {
    client_id: String,
    secret: String,
    scope: Option<String>,
}

/// Fuzz target: parses the input's first line as the `Authorization` header, and the rest as the form.
pub fn fuzz_token_request(input: &[u8]) {
    let mut lines = input.splitn(2, |byte| *byte == b'\n');
    let value = lines.next().filter(|line| !line.is_empty()).and_then(|line| HeaderValue::from_bytes(line).ok());
    let headers = value.map(|value| (header::AUTHORIZATION, value)).into_iter().collect();
    std::hint::black_box(TokenRequest::parse(&headers, lines.next().unwrap_or_default()).is_ok());
}

impl TokenRequest {
    /// Parses a form. The client's id and secret are in it or in the `Authorization` header.
    fn parse(headers: &HeaderMap, body: &[u8]) -> Result<TokenRequest, OAuthError> {
        let text = str::from_utf8(body).map_err(|_| refusal(INVALID_REQUEST, "The form is not UTF-8"))?;
        let mut form = BTreeMap::new();
        for (name, value) in rest::query(text).into_iter().filter(|(_, value)| !value.is_empty()) {
            if form.insert(name, value).is_some() {
                return Err(refusal(INVALID_REQUEST, "A parameter is repeated"));
            }
        }
        match form.get("grant_type").map(String::as_str) {
            Some("client_credentials") => {}
            Some(_) => return Err(refusal("unsupported_grant_type", "Stator supports only client_credentials")),
            None => return Err(refusal(INVALID_REQUEST, "The form has no grant_type")),
        }
        let credentials = match (headers.get(header::AUTHORIZATION), form.remove("client_secret")) {
            (Some(_), Some(_)) => return Err(refusal(INVALID_REQUEST, "Send the secret in the header or in the form")),
            (Some(value), None) => basic_credentials(value),
            (None, secret) => form.remove("client_id").zip(secret),
        };
        let missing = || refusal("invalid_client", "The request has no client id with a secret");
        let (client_id, secret) = credentials.ok_or_else(missing)?;
        Ok(TokenRequest { client_id, secret, scope: form.remove("scope") })
    }
}

/// Only some clients apply the form encoding of RFC 6749. Of the characters in ids and secrets, it changes only `+`.
fn basic_credentials(value: &HeaderValue) -> Option<(String, String)> {
    let (_, encoded) =
        value.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let text = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    text.split_once(':').map(|(id, secret)| (id.to_owned(), secret.replace("%2B", "+")))
}
