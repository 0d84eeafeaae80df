//! The wire layer of the Cognito user pools API: validates requests and builds responses.
//!
//! Parsing terminates and never panics for any input. All code is pure. Source: Amazon Cognito User Pools API Reference
//! and Developer Guide.

pub mod attributes;
pub mod clients;
pub mod filter;
pub mod generated;
pub mod pools;

pub use generated::Operation;

use generated::errors;
use stator_aws::{ErrorResponse, pagination, tags};
use stator_catalog::CatalogRefusal;
use stator_cognito_model::state::{PoolRefusal, UserPools};
use std::{collections::BTreeMap, sync::Arc};

/// The result of an operation.
pub type Answer<T> = Result<T, ErrorResponse>;

/// The most bytes of a username, which has 128 characters.
pub(crate) const USERNAME_BYTES_MAX: usize = 512;
const PAGE_MAX: usize = 60;

/// Returns whether an operation needs no signature, because it checks a user's or a client's credentials.
pub fn is_unsigned(operation: Operation) -> bool {
    use Operation::*;
    matches!(
        operation,
        ChangePassword
            | ConfirmForgotPassword
            | ConfirmSignUp
            | DeleteUser
            | DeleteUserAttributes
            | ForgotPassword
            | GetTokensFromRefreshToken
            | GetUser
            | GetUserAttributeVerificationCode
            | GlobalSignOut
            | InitiateAuth
            | ResendConfirmationCode
            | RespondToAuthChallenge
            | RevokeToken
            | SignUp
            | UpdateUserAttributes
            | VerifyUserAttribute
    )
}

/// Returns the operation that an `X-Amz-Target` names, or an error that names an unsupported one.
pub fn operation_of(target: &str) -> Answer<Operation> {
    Operation::from_target(target).ok_or_else(|| {
        let name = target.rsplit('.').next().unwrap_or_default();
        errors::UNSUPPORTED_OPERATION.response(format!(
            "Stator does not support the operation {name:.64}. Its user pools have no MFA, passkeys, devices, hosted \
             login, federation, threat protection or import jobs."
        ))
    })
}

/// Stands for AWS's pattern of names, `[\p{L}\p{M}\p{S}\p{N}\p{P}]+`. It also refuses the invisible characters with
/// which one name could pass for another.
pub fn is_name(text: &str) -> bool {
    let is_invisible = |character| {
        matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
            || character == '\u{feff}'
    };
    !text.is_empty() && !text.contains(|one: char| one.is_whitespace() || one.is_control() || is_invisible(one))
}

pub(crate) fn invalid(message: impl Into<String>) -> ErrorResponse {
    errors::INVALID_PARAMETER.response(message)
}

/// Fails with an `InvalidParameterException` unless the condition holds.
pub(crate) fn require(condition: bool, message: &str) -> Answer<()> {
    if condition { Ok(()) } else { Err(invalid(message)) }
}

pub(crate) fn unsupported(feature: &str) -> ErrorResponse {
    invalid(format!("{feature} is not supported by Stator's user pools."))
}

/// Fails for the first of the named features that a request uses.
pub(crate) fn refuse<const N: usize>(features: [(bool, &str); N]) -> Answer<()> {
    features.into_iter().find(|(is_used, _)| *is_used).map_or(Ok(()), |(_, feature)| Err(unsupported(feature)))
}

pub(crate) fn not_authorized(message: impl Into<String>) -> ErrorResponse {
    errors::NOT_AUTHORIZED.response(message)
}

pub(crate) fn user_not_found() -> ErrorResponse {
    errors::USER_NOT_FOUND.response("User does not exist.")
}

/// Returns the error for a change that the catalog has refused.
pub(crate) fn refused(refusal: CatalogRefusal) -> ErrorResponse {
    let exception = match refusal.get::<UserPools>() {
        Some(PoolRefusal::NotFound(_)) => errors::RESOURCE_NOT_FOUND,
        Some(PoolRefusal::GroupExists(_)) => errors::GROUP_EXISTS,
        Some(PoolRefusal::TooMany(..)) => errors::LIMIT_EXCEEDED,
        Some(PoolRefusal::Invalid(_)) | None => errors::INVALID_PARAMETER,
    };
    exception.response(refusal.to_string())
}

pub(crate) fn tags_of(given: &BTreeMap<String, String>) -> Answer<tags::Tags> {
    tags::TagRules::new(|reason| invalid(reason.to_string())).validate(given)
}

pub(crate) fn page_size(limit: Option<u64>) -> usize {
    pagination::limit(limit.filter(|limit| *limit > 0), PAGE_MAX)
}

/// Describes a page of resources that are ordered by key, and returns the token of the next page.
pub(crate) fn page_of<'a, R: 'a, T>(
    all: impl IntoIterator<Item = (&'a String, &'a Arc<R>)>,
    (token, limit): (Option<String>, Option<u64>),
    describe: impl Fn(&str, &R) -> T,
) -> (Vec<T>, Option<String>) {
    let rest = all.into_iter().filter(|(key, _)| Some(*key) > token.as_ref());
    let (page, next) = pagination::page(rest, page_size(limit), |(key, _)| (*key).clone());
    (page.into_iter().map(|(key, resource)| describe(key, resource)).collect(), next)
}

/// Returns `None` for an empty list, which AWS leaves out of responses.
fn unless_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}
