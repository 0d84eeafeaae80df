//! The checks of a REST API's Cognito authorizer, apart from the token's signature.
//!
//! Source: API Gateway Developer Guide, "Control access to REST APIs using Amazon Cognito user pools as an authorizer".

use super::{
    IdentitySource,
    jwt::{ClaimMap, JwtClaims, invalid_token, strings},
    validation_pattern,
};
use crate::{
    protocol::{Context, GatewayError, context::AuthorizerOutput, json},
    state::{Authorizer, ControlError},
};
use regex_lite::Regex;
use serde_json::Value;
use time::OffsetDateTime;

/// AWS's quota.
const PROVIDERS_MAX: usize = 1_000;

/// A compiled Cognito authorizer.
#[derive(Debug)]
pub struct CognitoAuthorizer {
    source: IdentitySource,
    providers: Vec<Provider>,
    client_pattern: Option<Regex>,
}

#[derive(Debug)]
enum Provider {
    UserPool {
        region: String,
        id: String,
    },
    /// An OpenID Connect provider of IAM, with its issuer's URL. AWS has no such option.
    OpenId(String),
}

/// The kind of issuer that an authorizer's provider ARNs name.
#[derive(Clone, Copy, Debug)]
pub enum TrustedIssuer<'a> {
    UserPool,
    /// An OpenID Connect provider, with the client ids that IAM lists for it.
    OpenId(&'a [String]),
}

impl Provider {
    fn parse(arn: &str) -> Option<Provider> {
        let is_name = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", "aws", "cognito-idp", region, _, resource] => {
                let id = resource.strip_prefix("userpool/")?;
                let is_valid = id.split_once('_').is_some_and(|(prefix, rest)| prefix == region && is_name(rest));
                (is_valid && is_name(region)).then(|| Provider::UserPool { region: region.into(), id: id.into() })
            }
            ["arn", "aws", "iam", "", _, resource] => {
                Some(Provider::OpenId(format!("https://{}", resource.strip_prefix("oidc-provider/")?)))
            }
            _ => None,
        }
    }
}

impl CognitoAuthorizer {
    /// Compiles an authorizer. Fails unless it has one header as its identity source, and valid provider ARNs.
    pub fn new(authorizer: &Authorizer) -> Result<CognitoAuthorizer, ControlError> {
        let invalid = |message: String| ControlError::BadRequest(message);
        if !(1..=PROVIDERS_MAX).contains(&authorizer.provider_arns.len()) {
            return Err(invalid(format!("A Cognito authorizer needs 1 to {PROVIDERS_MAX} providerARNs.")));
        }
        let parse = |arn: &String| {
            Provider::parse(arn).ok_or_else(|| {
                invalid(format!("{arn:.200} is not the ARN of a user pool or an OpenID Connect provider."))
            })
        };
        let providers = authorizer.provider_arns.iter().map(parse).collect::<Result<_, _>>()?;
        let source = match &authorizer.identity_sources[..] {
            [source] => Some(IdentitySource::parse(source)?),
            _ => None,
        };
        let Some(source @ IdentitySource::Header(_)) = source else {
            return Err(invalid("A Cognito authorizer needs one header as its identity source.".into()));
        };
        Ok(CognitoAuthorizer { source, providers, client_pattern: validation_pattern(authorizer)? })
    }

    /// Returns the request's token without the optional `Bearer`, or fails with `Unauthorized`.
    pub fn token<'c>(&self, context: &'c Context<'_>) -> Result<&'c str, GatewayError> {
        self.source.read_token(context)
    }

    /// Returns whether `issuer` is one of the two URLs that AWS gives to a user pool of this authorizer.
    pub fn has_user_pool(&self, issuer: &str) -> bool {
        let Some(issuer) = issuer.strip_prefix("https://") else { return false };
        let issuer = issuer.strip_prefix("issuer-").unwrap_or(issuer);
        let named = issuer.strip_prefix("cognito-idp.").and_then(|rest| rest.split_once(".amazonaws.com/"));
        self.providers.iter().any(|provider| match provider {
            Provider::UserPool { region, id } => named == Some((region, id)),
            Provider::OpenId(_) => false,
        })
    }

    /// Returns whether `issuer` ends with the id of a user pool of this authorizer. Any URL can do that.
    pub fn has_user_pool_id(&self, issuer: &str) -> bool {
        let last = issuer.rsplit('/').next();
        self.providers.iter().any(|provider| matches!(provider, Provider::UserPool { id, .. } if last == Some(id)))
    }

    /// Returns whether `issuer` is the URL of an OpenID Connect provider of this authorizer.
    pub fn has_openid_provider(&self, issuer: &str) -> bool {
        self.providers.iter().any(|provider| matches!(provider, Provider::OpenId(url) if url == issuer))
    }

    /// Checks the kind and the client of a token whose signature is valid, or fails with `InvalidToken`. A method with
    /// scopes takes a user pool's access tokens, and one without takes its ID tokens.
    pub fn accept<'v>(
        &self,
        claims: impl Iterator<Item = (&'v str, &'v Value)>,
        issuer: TrustedIssuer<'_>,
        has_scopes: bool,
    ) -> Result<JwtClaims, GatewayError> {
        let claims: ClaimMap<'_> = claims.collect();
        let mut clients: Vec<&str> = strings(&claims, &["aud", "client_id"]).collect();
        match issuer {
            TrustedIssuer::UserPool => {
                let (usage, refusal) = match has_scopes {
                    true => ("access", "A method with scopes needs an access token"),
                    false => ("id", "A method without scopes needs an ID token"),
                };
                if !strings(&claims, &["token_use"]).eq([usage]) {
                    return Err(invalid_token(refusal));
                }
            }
            TrustedIssuer::OpenId(client_ids) => {
                clients.retain(|client| client_ids.iter().any(|id| id == client));
                if clients.is_empty() {
                    return Err(invalid_token("The token is for none of the provider's client ids"));
                }
            }
        }
        if self.client_pattern.as_ref().is_some_and(|pattern| !clients.iter().any(|id| pattern.is_match(id))) {
            return Err(invalid_token("The token's audience does not match the validation expression"));
        }
        let texts = claims.iter().map(|(&name, value)| (name.to_owned(), claim_text(name, value).into())).collect();
        JwtClaims::new(&claims, |_| AuthorizerOutput::Cognito { claims: texts })
    }
}

/// Formats a claim for events, in which a list looks like `admin,staff`.
fn claim_text(name: &str, claim: &Value) -> String {
    let date = claim.as_i64().filter(|_| matches!(name, "exp" | "iat")).and_then(date_text);
    date.unwrap_or_else(|| match claim {
        Value::Array(values) => values.iter().map(json::text).collect::<Vec<_>>().join(","),
        other => json::text(other).into_owned(),
    })
}

/// Formats Unix seconds as Java's `Date` does: `Sun Sep 09 01:46:40 UTC 2001`.
fn date_text(seconds: i64) -> Option<String> {
    let time = OffsetDateTime::from_unix_timestamp(seconds).ok()?;
    let (weekday, month, (hour, minute, second)) =
        (time.weekday().to_string(), time.month().to_string(), time.to_hms());
    Some(format!("{weekday:.3} {month:.3} {:02} {hour:02}:{minute:02}:{second:02} UTC {}", time.day(), time.year()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn claim_text_formats_only_expiry_and_issue_time_as_dates() {
        assert_eq!(claim_text("exp", &json!(1_000_000_000)), "Sun Sep 09 01:46:40 UTC 2001");
        assert_eq!(claim_text("auth_time", &json!(1_000_000_000)), "1000000000");
        assert_eq!(claim_text("iat", &json!(i64::MAX)), i64::MAX.to_string());
    }
}
