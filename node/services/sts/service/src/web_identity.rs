//! AssumeRoleWithWebIdentity, which exchanges an OpenID Connect token for a session of a role.
//!
//! Source: IAM User Guide, "OIDC federation" and "Available keys for AWS OIDC federation".

use crate::{
    api::generated::{
        AssumeRoleWithWebIdentityRequest, AssumeRoleWithWebIdentityResponse,
        errors::{EXPIRED_TOKEN, IDP_COMMUNICATION_ERROR, INVALID_IDENTITY_TOKEN},
    },
    role_request::RoleRequest,
};
use serde_json::Value;
use stator_aws::{Error, query::QueryError};
use stator_gateway::Call;
use stator_iam::{Iam, session::WebIdentity};
use stator_oidc::{Claims, Token, TokenError, Verifier};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// The claim with the session tags. Issuers that cannot nest claims use it as a prefix.
const TAGS_CLAIM: &str = "https://aws.amazon.com/tags";
const SOURCE_IDENTITY_CLAIM: &str = "https://aws.amazon.com/source_identity";
const SOURCE_IDENTITY_BYTES: RangeInclusive<usize> = 2..=256;

pub async fn assume_role(
    call: &Call<'_>,
    verifier: Option<&Verifier>,
    input: AssumeRoleWithWebIdentityRequest,
) -> Result<AssumeRoleWithWebIdentityResponse, QueryError> {
    let mut request = RoleRequest::new(input.role_arn, input.role_session_name, input.duration_seconds);
    let mut response = AssumeRoleWithWebIdentityResponse::default();
    if call.gateway.authenticator.is_enabled() {
        let token = Token::parse(&input.web_identity_token).map_err(token_error)?;
        let (claims, identity) = verify(call, verifier.ok_or_else(Error::unavailable)?, token).await?;
        read_session_claims(&claims, &mut request)?;
        response.audience = identity.claims.get("aud").and_then(|audiences| audiences.first().cloned());
        response.source_identity = request.session.source_identity.clone();
        (response.provider, response.subject_from_web_identity_token) = (Some(claims.issuer), claims.subject);
        request.session.web_identity = Some(identity);
    }
    request.set_policies(input.policy, input.policy_arns.unwrap_or_default())?;
    let (user, issued) = request.assume(call, None)?;
    Ok(AssumeRoleWithWebIdentityResponse {
        assumed_role_user: Some(user),
        credentials: Some(issued.credentials),
        packed_policy_size: Some(issued.token_percent),
        session_token_size: Some(issued.token_bytes),
        session_token_utilization: Some(issued.token_percent),
        ..response
    })
}

async fn verify(call: &Call<'_>, verifier: &Verifier, token: Token<'_>) -> Result<(Claims, WebIdentity), QueryError> {
    if token.unverified_claims().subject.is_none() {
        return Err(token_error(TokenError::InvalidClaim("sub")));
    }
    // Contact only registered issuers, because anybody can write a token that names any URL.
    provider(call, &token.unverified_claims().issuer)?;
    let claims = verifier.verify(token).await.map_err(token_error)?;
    // The session would outlive a revocation that this node has not received yet. Only a verified token may cause a
    // request to the leader.
    call.refresh().await?;
    // The provider may have changed while its keys were fetched.
    let (provider_arn, client_ids) = provider(call, &claims.issuer)?;
    let keys = condition_keys(&claims, &client_ids).ok_or_else(|| invalid("Incorrect token audience"))?;
    Ok((claims, WebIdentity { provider_arn, claims: keys }))
}

/// Returns the ARN and the client ids of the provider whose URL is exactly `issuer`.
fn provider(call: &Call<'_>, issuer: &str) -> Result<(String, Vec<String>), QueryError> {
    let catalog = call.gateway.tables.catalog();
    let provider = catalog.section::<Iam>().provider(issuer).filter(|_| issuer.starts_with("https://"));
    let provider = provider
        .ok_or_else(|| invalid(format!("No OpenIDConnect provider found in your account for {issuer:.255}")))?;
    Ok((provider.meta.arn.clone(), provider.client_ids.clone()))
}

/// Returns the claims that policies can test, or `None` if the token is for none of `client_ids`. As at AWS, `azp`
/// takes the place of `aud` if the token has it, and `oaud` is always the token's `aud`.
fn condition_keys(claims: &Claims, client_ids: &[String]) -> Option<BTreeMap<String, Vec<String>>> {
    let mut audiences = claims.strings(if claims.get("azp").is_some() { "azp" } else { "aud" });
    audiences.retain(|audience| client_ids.iter().any(|id| id == audience));
    if audiences.is_empty() {
        return None;
    }
    let keys = [
        ("aud", audiences),
        ("oaud", claims.strings("aud")),
        ("sub", claims.strings("sub")),
        ("amr", claims.strings("amr")),
        ("email", claims.strings("email")),
    ];
    let keys = keys.into_iter().filter(|(_, values)| !values.is_empty());
    Some(keys.map(|(name, values)| (name.to_owned(), values.into_iter().map(str::to_owned).collect())).collect())
}

/// Reads the session tags and the source identity that the issuer has put into the token.
fn read_session_claims(claims: &Claims, request: &mut RoleRequest) -> Result<(), QueryError> {
    let (tags, transitive_keys) = tags(claims).ok_or_else(|| invalid("The token's session tags are malformed"))?;
    request.set_tags(tags, &transitive_keys)?;
    if let Some(claim) = claims.get(SOURCE_IDENTITY_CLAIM) {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
        let text = claim.as_str().filter(|text| SOURCE_IDENTITY_BYTES.contains(&text.len()));
        let text = text.filter(|text| text.bytes().all(is_allowed));
        request.session.source_identity =
            Some(text.ok_or_else(|| invalid("The token's source identity is malformed"))?.to_owned());
    }
    Ok(())
}

type TagList = Vec<(String, String)>;

/// Returns the tags and the transitive keys from the nested and the flattened claims, or `None` if one is malformed.
fn tags(claims: &Claims) -> Option<(TagList, Vec<String>)> {
    let (mut tags, mut transitive_keys) = (Vec::new(), Vec::new());
    for (name, claim) in claims.iter() {
        match name.strip_prefix(TAGS_CLAIM) {
            Some("") => {
                if let Some(nested) = claim.as_object()?.get("principal_tags") {
                    for (key, value) in nested.as_object()? {
                        tags.push((key.clone(), single_string(value)?));
                    }
                }
                transitive_keys.extend(claim.get("transitive_tag_keys").map_or(Some(Vec::new()), strings)?);
            }
            Some("/transitive_tag_keys") => transitive_keys.extend(strings(claim)?),
            Some(rest) => tags.push((rest.strip_prefix("/principal_tags/")?.to_owned(), single_string(claim)?)),
            None => {}
        }
    }
    Some((tags, transitive_keys))
}

/// Reads a string or a list of strings.
fn strings(value: &Value) -> Option<Vec<String>> {
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    values.iter().map(|value| value.as_str().map(str::to_owned)).collect()
}

fn single_string(value: &Value) -> Option<String> {
    strings(value).filter(|values| values.len() == 1)?.pop()
}

fn token_error(error: TokenError) -> QueryError {
    let exception = match error {
        TokenError::Expired => EXPIRED_TOKEN,
        TokenError::IssuerUnavailable => IDP_COMMUNICATION_ERROR,
        _ => INVALID_IDENTITY_TOKEN,
    };
    QueryError(exception.response(error.to_string()))
}

fn invalid(message: impl Into<String>) -> QueryError {
    QueryError(INVALID_IDENTITY_TOKEN.response(message))
}
