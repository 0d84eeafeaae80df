//! The wire layer of the EventBridge API: validates requests, builds events, and transforms them for targets.
//!
//! Parsing terminates and never panics for any input. All code is pure. Source: Amazon EventBridge API Reference and
//! User Guide.

pub mod event;
pub mod generated;
pub mod names;
pub mod rules;
#[cfg(test)]
mod tests;
pub mod transform;

pub use generated::Operation;

use crate::state::{BusRefusal, Buses, Tags};
use generated::{Tag, errors};
use stator_aws::{Error, ErrorResponse, tags, tags::TAGS_MAX};
use stator_catalog::CatalogRefusal;

/// Returns a `ValidationException`.
pub fn invalid(message: impl Into<String>) -> ErrorResponse {
    Error::validation(message).into()
}

/// Returns the error for a change that the catalog has refused.
pub fn refused(refusal: CatalogRefusal) -> ErrorResponse {
    let message = refusal.to_string();
    match refusal.get::<Buses>() {
        Some(BusRefusal::BusExists(_)) => errors::RESOURCE_ALREADY_EXISTS.response(message),
        Some(BusRefusal::NoSuchBus(_) | BusRefusal::NoSuchRule(..)) => errors::RESOURCE_NOT_FOUND.response(message),
        Some(BusRefusal::LimitExceeded(_)) => errors::LIMIT_EXCEEDED.response(message),
        Some(BusRefusal::InUse(_)) | None => invalid(message),
    }
}

/// Validates the tags of a request.
pub fn tags_of(given: &[Tag]) -> Result<Tags, ErrorResponse> {
    if given.len() > TAGS_MAX {
        return Err(errors::LIMIT_EXCEEDED.response(format!("There can be at most {TAGS_MAX} tags on a resource.")));
    }
    let mut all = Tags::new();
    for Tag { key, value } in given {
        let error = |_| invalid(format!("The tag key {key} is repeated or starts with aws:."));
        tags::insert(&mut all, key, value).map_err(error)?;
    }
    Ok(all)
}
