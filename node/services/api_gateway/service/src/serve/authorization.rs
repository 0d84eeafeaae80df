//! IAM authorization, and Lambda, JWT and Cognito authorizers.
//!
//! The caches hold policies and claims, not decisions, so every request is evaluated for its own route and time.

use super::{
    BODY_BYTES_MAX, Result, authorized_target,
    cache::Cache,
    misconfigured,
    pipeline::{Call, RoutedCall},
    request_body_error,
};
use crate::listener::{Body, Upstream};
use bytes::Bytes;
use http::{Uri, header, request::Parts};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use serde::Serialize;
use stator_api_gateway_model::protocol::{
    Context, GatewayError, StageContext,
    authorizer::{AuthorizerResponse, CognitoAuthorizer, JwtAuthorizer, JwtClaims, TrustedIssuer},
    context::IamIdentity,
    definition::LambdaAuthorization,
    policy::INVOKE,
    request::remove_connection_options,
    validation::tree_bytes,
};
use stator_aws::Error;
use stator_environment::{BoxFuture, Environment};
use stator_gateway::{Peer, PublicCaller};
use stator_iam::Iam;
use stator_item::Uuid;
use stator_lambda_service::{HttpEvent, HttpInvokeError};
use stator_oidc::{Fetcher, LocalIssuers, Token, TokenError, Verifier};
use stator_policy::Action;
use std::{sync::Arc, time::Duration};

/// The size of each of the two caches.
const CACHE_BYTES_MAX: u64 = 16 << 20;
/// The time for which a token's signature is not verified again. It delays the withdrawal of an issuer's key.
const TOKEN_TTL: Duration = Duration::from_secs(60);
/// The estimated memory of a token's claims, for each byte of the token.
const CLAIMS_BYTES_PER_TOKEN_BYTE: usize = 4;
/// AWS's quota for the authorizers of HTTP APIs.
const AUTHORIZER_TIMEOUT: Duration = Duration::from_secs(10);

stator_environment::metrics! {
    struct FetchMetrics in "stator_api_jwt" {
        fetches: Counter => "Requests of JWT authorizers for an issuer's discovery document or keys",
        fetch_failures: Counter => "Requests of JWT authorizers that were not allowed, failed or timed out",
    }
}

/// Counts the verifier's requests. Its own metrics cannot be exported, because STS's verifier has their names.
struct CountingFetcher {
    upstream: Upstream,
    metrics: FetchMetrics,
}

impl Fetcher for CountingFetcher {
    fn get(&self, url: Uri, bytes_max: usize) -> BoxFuture<'_, Result<Bytes, String>> {
        self.metrics.fetches.inc();
        Box::pin(async move {
            Fetcher::get(&self.upstream, url, bytes_max).await.inspect_err(|_| _ = self.metrics.fetch_failures.inc())
        })
    }
}

/// The state that all authorizers share.
pub struct Authorizers {
    responses: Cache<AuthorizerResponse>,
    tokens: Cache<JwtClaims>,
    verifier: Verifier,
    local: Arc<dyn LocalIssuers>,
}

impl Authorizers {
    pub fn new(
        environment: Environment,
        upstream: Upstream,
        local: Arc<dyn LocalIssuers>,
        registry: &mut Registry,
    ) -> Authorizers {
        let fetcher = CountingFetcher { upstream, metrics: FetchMetrics::new(registry) };
        let verifier =
            Verifier::new(environment, Box::new(fetcher), &mut Registry::default()).with_local_issuers(local.clone());
        Authorizers { responses: Cache::new(CACHE_BYTES_MAX), tokens: Cache::new(CACHE_BYTES_MAX), verifier, local }
    }

    /// Returns a line for each issuer whose keys cannot be fetched.
    pub fn describe_failures(&self) -> Vec<String> {
        let describe =
            |(issuer, error)| format!("JWT authorizers cannot fetch the keys of {issuer:.200}: {error:.500}");
        self.verifier.failures().into_iter().map(describe).collect()
    }
}

/// Without the issuer's keys, the status is 500, because a client would discard a valid token after a 401.
fn token_error(error: TokenError) -> GatewayError {
    match error {
        TokenError::IssuerUnavailable => GatewayError::AuthorizerFailure(error.to_string()),
        _ => GatewayError::InvalidToken(error.to_string()),
    }
}

/// Returns the head against which a request's signature is verified, or `None` if it certainly has none.
pub fn signed_head(head: &Parts) -> Option<Box<Parts>> {
    let mut head = may_be_signed(head).then(|| Box::new(head.clone()))?;
    // The backend does not get these headers, so a signature that covers one must fail.
    remove_connection_options(&mut head.headers);
    Some(head)
}

fn may_be_signed(head: &Parts) -> bool {
    head.headers.get(header::AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"AWS4-"))
        || head.uri.query().is_some_and(|query| query.contains("X-Amz-Signature"))
}

/// Returns the signer of a request, or `None` for an anonymous caller.
pub fn iam_identity(caller: &PublicCaller) -> Option<IamIdentity> {
    let (access_key, principal) = (caller.access_key()?.to_owned(), caller.principal());
    Some(IamIdentity { access_key, user_id: principal.user_id(), user_arn: principal.arn().to_owned() })
}

impl Call<'_> {
    pub fn peer(&self) -> Peer {
        let request = &self.received.request;
        Peer { address: request.public_source(), is_secure: request.metadata.is_secure, ..Peer::default() }
    }

    /// Verifies the request's signature.
    pub fn authenticate(&self, body: &[u8], signing_name: &str) -> Result<PublicCaller> {
        let head = self.received.signed_head.as_deref().ok_or(GatewayError::MissingAuthenticationToken)?;
        let caller = PublicCaller::authenticate(&self.plane.gateway, (head, body), signing_name, self.peer());
        caller.map_err(|error| match error {
            Error::MissingAuthenticationToken => GatewayError::MissingAuthenticationToken,
            Error::ExpiredToken => GatewayError::ExpiredToken,
            Error::Unavailable(reason) | Error::Internal(reason) => GatewayError::Unavailable(reason),
            other => GatewayError::InvalidSignature(other.to_string()),
        })
    }

    /// Decides an action on the request's path, with the caller's policies and the API's resource policy.
    pub fn authorize(&self, context: &Context<'_>, caller: &PublicCaller, action: Action<'_>) -> Result<()> {
        let policy = self.stage.definition.policy.as_ref().map(|policy| &policy.signed);
        let denial_of = |arn: String| {
            caller.authorize_tagged(action, (arn.as_str(), policy), context.request, &self.stage.tag_keys).err()
        };
        // An `Allow` of `/a` need not cover `/a/`, but a `NotResource` must not exclude it. Only an exclusion refuses
        // the final slash and yet allows an impossible character in its place, because wildcards match both.
        let exclusion = context.trailing_slash_arns().find_map(|arn| {
            let sibling = format!("{}\0", arn.trim_end_matches('/'));
            denial_of(arn).filter(|denial| denial.is_explicit || denial_of(sibling).is_none())
        });
        let denial = exclusion.or_else(|| context.method_arns().find_map(denial_of));
        denial.map_or(Ok(()), |denial| Err(GatewayError::AccessDenied(denial.message)))
    }
}

impl RoutedCall<'_> {
    /// Authorizes a signed request, and returns its body.
    pub async fn authorize_iam(&self, context: &mut Context<'_>, body: Body) -> Result<Bytes> {
        if self.call.received.signed_head.is_none() {
            return Err(GatewayError::MissingAuthenticationToken);
        }
        let body = body.read(BODY_BYTES_MAX, &self.call.received.budget).await.map_err(request_body_error)?;
        let caller = self.call.authenticate(&body, INVOKE.service)?;
        context.iam = iam_identity(&caller);
        self.call.authorize(context, &caller, INVOKE)?;
        // A private API's own decision has no `aws:SourceIp`. The backend's must, or it would avoid a `Deny`.
        self.signer.get_or_init(|| Box::new(caller.with_address(context.request.metadata.source)));
        Ok(body)
    }

    pub async fn authorize_jwt(&self, context: &mut Context<'_>, authorizer: &JwtAuthorizer) -> Result<()> {
        let (authorizers, now) = (&self.call.plane.authorizers, self.call.received.arrived);
        let text = authorizer.token(context)?;
        let (key, bytes) = (self.authorizer_key(text)?, CLAIMS_BYTES_PER_TOKEN_BYTE * text.len());
        if let Some(claims) = authorizers.tokens.get(&key, now) {
            return claims.authorize(context);
        }
        JwtAuthorizer::check_algorithm(text)?;
        let token = Token::parse(text).map_err(token_error)?;
        // The verifier fetches keys from the issuer that the token names.
        authorizer.check_issuer(&token.unverified_claims().issuer)?;
        let verified = authorizers.verifier.verify(token).await.map_err(token_error)?;
        let claims = Arc::new(authorizer.accept(verified.iter())?);
        authorizers.tokens.insert(key, claims.clone(), bytes, now + TOKEN_TTL);
        claims.authorize(context)
    }

    /// As at AWS, a resource policy must allow the request too.
    pub async fn authorize_cognito(&self, context: &mut Context<'_>, authorizer: &CognitoAuthorizer) -> Result<()> {
        let (tokens, now) = (&self.call.plane.authorizers.tokens, self.call.received.arrived);
        let (text, has_scopes) = (authorizer.token(context)?, !self.route.scopes.is_empty());
        let mut key = self.authorizer_key(has_scopes)?;
        key.extend_from_slice(text.as_bytes());
        let claims = match tokens.get(&key, now) {
            Some(claims) => claims,
            None => {
                let claims = Arc::new(Box::pin(self.verify_cognito_token(authorizer, text, has_scopes)).await?);
                tokens.insert(key, claims.clone(), CLAIMS_BYTES_PER_TOKEN_BYTE * text.len(), now + TOKEN_TTL);
                claims
            }
        };
        claims.authorize(context)?;
        self.call.stage.definition.policy.as_ref().map_or(Ok(()), |policy| policy.authorize_anonymous(context))
    }

    async fn verify_cognito_token(
        &self,
        authorizer: &CognitoAuthorizer,
        text: &str,
        has_scopes: bool,
    ) -> Result<JwtClaims> {
        let (plane, token) = (self.call.plane, Token::parse(text).map_err(token_error)?);
        // The verifier fetches keys from the issuer that the token names.
        let url = &token.unverified_claims().issuer;
        let is_user_pool = authorizer.has_user_pool(url)
            || (authorizer.has_user_pool_id(url) && plane.authorizers.local.keys(url).await.is_some());
        let client_ids = if is_user_pool {
            None
        } else if authorizer.has_openid_provider(url) {
            let find = || Some(plane.gateway.tables.catalog().section::<Iam>().provider(url)?.client_ids.clone());
            let missing = || GatewayError::AuthorizerConfiguration(format!("IAM has no OpenID Connect provider {url}"));
            Some(plane.find_or_refresh(find).await.ok_or_else(missing)?)
        } else {
            return Err(GatewayError::InvalidToken("The token's issuer is not among the authorizer's".into()));
        };
        let issuer = client_ids.as_deref().map_or(TrustedIssuer::UserPool, TrustedIssuer::OpenId);
        let verified = plane.authorizers.verifier.verify(token).await.map_err(token_error)?;
        authorizer.accept(verified.iter(), issuer, has_scopes)
    }

    /// Returns the authorizer's response, if it allows the request and the resource policy does not deny it.
    pub async fn authorize_lambda(
        &self,
        context: &mut Context<'_>,
        lambda: &LambdaAuthorization,
    ) -> Result<Arc<AuthorizerResponse>> {
        let (plane, policy) = (self.call.plane, self.call.stage.definition.policy.as_ref());
        if let Some(policy) = policy {
            policy.check_before_authorizer(context)?;
        }
        let (identity, started) = (lambda.authorizer.identity(context)?, plane.now());
        let key = self.authorizer_key(&identity)?;
        let response = match plane.authorizers.responses.get(&key, started) {
            Some(response) => response,
            None => {
                plane.limits.admit_authorizer(self.limited_request(None)).await?;
                let result = self.invoke_authorizer(context, lambda, &identity).await;
                context.outcome.authorizer_latency_ms = Some(plane.elapsed_ms(started));
                let (response, bytes) = result?;
                if let Some(ttl) = lambda.authorizer.cache_ttl() {
                    plane.authorizers.responses.insert(key, response.clone(), bytes, started + ttl);
                }
                response
            }
        };
        response.authorize(context, policy)?;
        Ok(response)
    }

    /// Returns the function's response with its estimated size in memory.
    async fn invoke_authorizer(
        &self,
        context: &Context<'_>,
        lambda: &LambdaAuthorization,
        identity: &[String],
    ) -> Result<(Arc<AuthorizerResponse>, usize)> {
        let (plane, StageContext { kind, region, account_id, api_id, .. }) = (self.call.plane, context.stage);
        let id = self.route.authorizer_id.as_deref().unwrap_or_default();
        let source_arn = format!("arn:aws:execute-api:{region}:{account_id}:{api_id}/authorizers/{id}");
        let target = authorized_target(
            &self.call.plane.functions,
            &lambda.function_arn(context)?,
            &source_arn,
            lambda.role.as_deref(),
        );
        let target = target.map_err(GatewayError::AuthorizerConfiguration)?;
        let payload = self.call.received.track(lambda.authorizer.event(context, identity))?;
        // The integration's invocation has the request's own id.
        let event = HttpEvent { request_id: Uuid::random(plane.next_id()).to_string(), ..self.call.event(payload) };
        let invoked = plane.environment.timeout(AUTHORIZER_TIMEOUT, plane.functions.invoke_http(&target, event)).await;
        let parse = |payload: Bytes, is_error: bool| {
            let response = lambda.authorizer.response(*kind, &payload, is_error);
            response.map(|response| (Arc::new(response), tree_bytes(&payload)))
        };
        let result = match invoked {
            Some(Ok(payload)) => parse(payload, false),
            Some(Err(HttpInvokeError::Failed(payload))) => parse(payload, true),
            Some(Err(error)) => Err(GatewayError::AuthorizerFailure(error.to_string())),
            None => Err(GatewayError::AuthorizerFailure(format!("no response within {AUTHORIZER_TIMEOUT:?}"))),
        };
        result.inspect_err(|error| self.call.log_to_function(&target, error))
    }

    /// Returns the cache key of an identity for the route's authorizer, in this revision of the stage.
    fn authorizer_key(&self, identity: impl Serialize) -> Result<Vec<u8>> {
        let stage = self.call.stage;
        let key = (&stage.context.api_id, &stage.context.name, stage.revision, &self.route.authorizer_id, identity);
        serde_json::to_vec(&key).map_err(misconfigured)
    }
}
