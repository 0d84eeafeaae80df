//! Lambda, JWT and Cognito authorizers. The caller invokes functions, verifies signatures and caches the results.
//!
//! Source: API Gateway Developer Guide, "Use API Gateway Lambda authorizers" and "Control access to HTTP APIs".

mod cognito;
mod jwt;
mod lambda;
#[cfg(test)]
mod tests;

pub use cognito::{CognitoAuthorizer, TrustedIssuer};
pub(crate) use jwt::bearer_challenge;
pub use jwt::{JwtAuthorizer, JwtClaims};
pub use lambda::{AuthorizerResponse, LambdaAuthorizer};

use crate::{
    protocol::{Context, GatewayError, context::check_variable, request::are_header_aliases},
    state::{Authorizer, ControlError},
};
use http::HeaderName;
use regex_lite::{Regex, RegexBuilder};
use std::borrow::Cow;

/// The maximum size of a compiled validation expression. It bounds the work for each byte of a token.
const REGEX_BYTES_MAX: usize = 64 << 10;

/// A part of a request that identifies the client.
#[derive(Debug)]
enum IdentitySource {
    Header(HeaderName),
    Query(String),
    Path(String),
    Context(String),
    StageVariable(String),
}

impl IdentitySource {
    /// Parses an expression in the syntax of either REST APIs or HTTP APIs.
    fn parse(expression: &str) -> Result<IdentitySource, ControlError> {
        let text = expression.trim();
        let text = text.strip_prefix('$').or(text.strip_prefix("method.")).unwrap_or(text);
        let name = |prefix: &str| text.strip_prefix(prefix).filter(|name| !name.is_empty()).map(str::to_owned);
        name("context.").as_deref().map(check_variable).transpose()?;
        name("request.header.")
            .and_then(|name| name.parse().ok().map(IdentitySource::Header))
            .or_else(|| name("request.querystring.").map(IdentitySource::Query))
            .or_else(|| name("request.path.").map(IdentitySource::Path))
            .or_else(|| name("context.").map(IdentitySource::Context))
            .or_else(|| name("stageVariables.").map(IdentitySource::StageVariable))
            .ok_or_else(|| ControlError::BadRequest(format!("Invalid identity source expression: {expression}")))
    }

    /// Fails if the value is missing or empty. Also fails if it is not UTF-8, or is repeated, even with `_` for `-` in
    /// a header's name, because the backend might then read another value than the one that was authorized.
    fn read<'c>(&self, context: &'c Context<'_>) -> Result<Cow<'c, str>, GatewayError> {
        let has_alias = |name| context.request.headers.keys().any(|other| are_header_aliases(other, name));
        let value = match self {
            IdentitySource::Header(name) if has_alias(name) => None,
            IdentitySource::Header(name) => exactly_one(context.request.headers.get_all(name).iter())
                .and_then(|value| str::from_utf8(value.as_bytes()).ok())
                .map(Cow::from),
            IdentitySource::Query(name) => exactly_one(context.request.query_values(name)).map(Cow::from),
            IdentitySource::Path(name) => context.path_parameter(name).map(Cow::from),
            IdentitySource::Context(name) => context.variable(name),
            IdentitySource::StageVariable(name) => context.stage.variables.get(name).map(Cow::from),
        };
        value
            .filter(|value| !value.is_empty() && !value.contains(char::REPLACEMENT_CHARACTER))
            .ok_or(GatewayError::Unauthorized)
    }

    /// Like [`read`](IdentitySource::read), for a token with an optional `Bearer`, which it removes.
    fn read_token<'c>(&self, context: &'c Context<'_>) -> Result<&'c str, GatewayError> {
        // An owned value has replacement characters or is computed, so it is not a token.
        let Cow::Borrowed(value) = self.read(context)? else { return Err(GatewayError::Unauthorized) };
        let bearer = value.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        Ok(bearer.map_or(value, |(_, token)| token))
    }
}

/// Compiles the authorizer's validation expression, if it has one, to match a whole text.
fn validation_pattern(authorizer: &Authorizer) -> Result<Option<Regex>, ControlError> {
    let pattern = authorizer.identity_validation_expression.as_ref().filter(|pattern| !pattern.is_empty());
    pattern
        .map(|pattern| RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(REGEX_BYTES_MAX).build())
        .transpose()
        .map_err(|error| ControlError::BadRequest(format!("Invalid identity validation expression: {error}")))
}

fn exactly_one<T>(mut values: impl Iterator<Item = T>) -> Option<T> {
    values.next().filter(|_| values.next().is_none())
}
