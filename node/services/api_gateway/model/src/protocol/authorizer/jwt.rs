//! The checks of a JWT authorizer, apart from the token's signature.

use super::IdentitySource;
use crate::{
    protocol::{Context, GatewayError, context::AuthorizerOutput, json, policy::one_or_many},
    state::{AuthorizationType, Authorizer, ControlError, Route},
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use http::HeaderValue;
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeMap, ops::Range, sync::Arc};

/// The time by which an issuer's clock may be ahead. It does not extend a token's expiry.
const CLOCK_SKEW_MS: u64 = 5_000;

/// A compiled JWT authorizer.
#[derive(Debug)]
pub struct JwtAuthorizer {
    source: IdentitySource,
    issuer: String,
    audiences: Vec<String>,
}

/// The claims of a token that an authorizer accepted. They can be cached by authorizer and token.
#[derive(Debug)]
pub struct JwtClaims {
    valid_ms: Range<u64>,
    scopes: Vec<String>,
    output: Arc<AuthorizerOutput>,
}

impl JwtAuthorizer {
    /// Compiles an authorizer. Fails unless it has one valid identity source, an issuer and an audience.
    pub fn new(authorizer: &Authorizer) -> Result<JwtAuthorizer, ControlError> {
        let Authorizer { identity_sources, issuer, audiences, .. } = authorizer.clone();
        let ([source], Some(issuer), [_, ..]) = (&identity_sources[..], issuer, &audiences[..]) else {
            let message = "A JWT authorizer needs one identity source, an issuer and at least one audience.";
            return Err(ControlError::BadRequest(message.into()));
        };
        Ok(JwtAuthorizer { source: IdentitySource::parse(source)?, issuer, audiences })
    }

    /// Returns the only issuer whose keys may be fetched for this authorizer.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the request's token without the optional `Bearer`, or fails with `Unauthorized`.
    pub fn token<'c>(&self, context: &'c Context<'_>) -> Result<&'c str, GatewayError> {
        self.source.read_token(context)
    }

    /// Fails with `InvalidToken` unless the token's header names an RSA algorithm. AWS accepts no others.
    pub fn check_algorithm(token: &str) -> Result<(), GatewayError> {
        let header = BASE64_URL_SAFE_NO_PAD.decode(token.trim_ascii().split('.').next().unwrap_or_default());
        let header: Value = serde_json::from_slice(&header.unwrap_or_default()).unwrap_or_default();
        match header["alg"].as_str() {
            Some("RS256" | "RS384" | "RS512") => Ok(()),
            _ => Err(invalid_token("The token is not a JWT with the algorithm RS256, RS384 or RS512")),
        }
    }

    /// Fails with `InvalidToken` unless a token's `iss` is the authorizer's issuer.
    pub fn check_issuer(&self, issuer: &str) -> Result<(), GatewayError> {
        if issuer == self.issuer { Ok(()) } else { Err(invalid_token("The token's issuer is not the authorizer's")) }
    }

    /// Checks the issuer and the audience of a token whose signature is valid, or fails with `InvalidToken`.
    /// `client_id` counts only if the token has no `aud`.
    pub fn accept<'v>(&self, claims: impl Iterator<Item = (&'v str, &'v Value)>) -> Result<JwtClaims, GatewayError> {
        let claims: ClaimMap<'_> = claims.collect();
        self.check_issuer(claims.get("iss").and_then(|issuer| issuer.as_str()).unwrap_or_default())?;
        if !strings(&claims, &["aud", "client_id"]).any(|name| self.audiences.iter().any(|other| other == name)) {
            return Err(invalid_token("The token has none of the authorizer's audiences"));
        }
        JwtClaims::new(&claims, |scopes| AuthorizerOutput::Jwt {
            claims: claims.iter().map(|(&name, value)| (name.to_owned(), claim_text(value).into())).collect(),
            scopes: (!scopes.is_empty()).then(|| scopes.to_vec()),
        })
    }
}

pub(super) type ClaimMap<'v> = BTreeMap<&'v str, &'v Value>;

/// Returns the strings in the first of the named claims that the token has.
pub(super) fn strings<'v>(claims: &ClaimMap<'v>, names: &[&str]) -> impl Iterator<Item = &'v str> + use<'v> {
    let claim = names.iter().find_map(|name| claims.get(*name).copied());
    claim.into_iter().flat_map(one_or_many).filter_map(Value::as_str)
}

impl JwtClaims {
    /// Reads the validity period and the scopes. `output` gets the scopes.
    pub(super) fn new(
        claims: &ClaimMap<'_>,
        output: impl FnOnce(&[String]) -> AuthorizerOutput,
    ) -> Result<JwtClaims, GatewayError> {
        let time_ms = |name: &str| {
            let seconds = claims.get(name).map_or(Some(0.0), |seconds| seconds.as_f64());
            seconds.map(|seconds| (seconds * 1_000.0) as u64).ok_or_else(|| invalid_token("A time is not a number"))
        };
        let valid_ms = time_ms("nbf")?.max(time_ms("iat")?).saturating_sub(CLOCK_SKEW_MS)..time_ms("exp")?;
        let scopes: Vec<String> =
            strings(claims, &["scope", "scp"]).flat_map(str::split_ascii_whitespace).map(Into::into).collect();
        Ok(JwtClaims { valid_ms, output: Arc::new(output(&scopes)), scopes })
    }

    /// Checks that the token is valid at the time of the request and has one of the route's scopes, and then stores the
    /// claims in `context`. Call it for every request, including those with cached claims.
    pub fn authorize(&self, context: &mut Context<'_>) -> Result<(), GatewayError> {
        let now_ms = context.request.metadata.time_ms;
        if !self.valid_ms.contains(&now_ms) {
            let is_expired = now_ms >= self.valid_ms.end;
            return Err(invalid_token(if is_expired { "The token has expired" } else { "The token is not valid yet" }));
        }
        let Route { scopes: required, authorization, .. } = context.route.ok_or(GatewayError::NoRoute)?;
        if !required.is_empty() && !required.iter().any(|scope| self.scopes.contains(scope)) {
            let is_cognito = *authorization == AuthorizationType::Cognito;
            let error = if is_cognito { GatewayError::InvalidToken } else { GatewayError::AccessDenied };
            return Err(error("The token has none of the route's scopes".into()));
        }
        context.authorizer = Some(self.output.clone());
        Ok(())
    }
}

pub(super) fn invalid_token(reason: &str) -> GatewayError {
    GatewayError::InvalidToken(reason.to_owned())
}

/// Returns the `WWW-Authenticate` header for a 401 of a JWT authorizer. Unlike in RFC 6750, it has no commas.
///
/// Source: API Gateway Developer Guide, "Troubleshooting issues with HTTP API JWT authorizers".
pub(crate) fn bearer_challenge(context: &Context<'_>, error: &GatewayError) -> Option<HeaderValue> {
    let route = context.route.filter(|route| route.authorization == AuthorizationType::Jwt)?;
    match error {
        GatewayError::Unauthorized => Some(HeaderValue::from_static("Bearer")),
        GatewayError::InvalidToken(reason) => {
            let scope = route.scopes.join(" ");
            format!(r#"Bearer scope="{scope}" error="invalid_token" error_description="{reason}""#).parse().ok()
        }
        _ => None,
    }
}

/// Formats a claim for events, in which a list looks like `[admin staff]`.
fn claim_text(claim: &Value) -> Cow<'_, str> {
    match claim {
        Value::Array(values) => format!("[{}]", values.iter().map(json::text).collect::<Vec<_>>().join(" ")).into(),
        other => json::text(other),
    }
}
