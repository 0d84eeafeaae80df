//! The Lambda API operations, one module for each family. Each operation parses its request, builds the catalog change
//! and renders the response body.

mod aliases;
mod code;
mod concurrency;
mod configuration;
mod destination;
mod events;
mod functions;
mod invoke;
mod mappings;
mod permissions;
mod settings;
mod tags;
#[cfg(test)]
mod tests;
mod versions;

pub use aliases::{AliasReference, CreateAlias, ListAliases, UpdateAlias, alias_json};
pub use code::{CodeKey, UpdateFunctionCode};
pub use concurrency::{PutFunctionConcurrency, concurrency_json};
pub use configuration::{UpdateFunctionConfiguration, VersionView};
pub use destination::Destination;
pub use events::{ConfigureEvents, EventsReference, ListFunctionEventInvokeConfigs, event_invoke_json};
pub use functions::{CreateFunction, FunctionRequest, ListFunctions, get_function_json};
pub use invoke::{EVENT_PAYLOAD_BYTES_MAX, InvocationType, Invoke, PAYLOAD_BYTES_MAX};
pub use mappings::{
    CreateEventSourceMapping, ListEventSourceMappings, MappingReference, UpdateEventSourceMapping, mapping_json,
    mapping_reply,
};
pub use permissions::{AddPermission, RemovePermission, policy_json};
pub use settings::{
    PutFunctionRecursionConfig, PutRuntimeManagementConfig, account_settings_json, recursion_json,
    runtime_management_json,
};
pub use tags::{ChangeTags, ListTags};
pub use versions::{ListVersionsByFunction, PublishVersion};

use crate::{
    error_table::LambdaError,
    names::FunctionReference,
    patterns,
    request::{HttpRequest, QueryMembers, QueryType},
};
use serde_json::{Value, json};
use stator_dynamodb_api::reader::{Member, Members, Shape};
use stator_item::Uuid;

/// A successful HTTP response with a JSON body or no body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply {
    /// The HTTP status code.
    pub status: u16,
    /// The serialized JSON, or empty for no content.
    pub body: Vec<u8>,
}

impl Reply {
    /// Creates a response with a JSON body.
    pub fn json(status: u16, body: &Value) -> Reply {
        Reply { status, body: body.to_string().into_bytes() }
    }

    /// Creates a `204 No Content` response.
    pub fn no_content() -> Reply {
        Reply { status: 204, body: Vec::new() }
    }
}

const FUNCTION: Member = Member::required("FunctionName", &patterns::FUNCTION);
const QUALIFIER: Member = Member::optional("Qualifier", &patterns::QUALIFIER);
const REVISION: Member = Member::optional("RevisionId", &Shape::TEXT);
const MARKER: Member = Member::optional("Marker", &Shape::TEXT);
static PAGE_ITEMS: Shape = Shape::Integer { min: Some(1), max: Some(10_000) };
const MAX_ITEMS: Member = Member::optional("MaxItems", &PAGE_ITEMS);
const IN_QUERY_QUALIFIER: QueryMembers = &[("Qualifier", QueryType::Text)];
const IN_QUERY_PAGE: QueryMembers = &[("Marker", QueryType::Text), ("MaxItems", QueryType::Number)];
/// Maximum number of entries in one page of a list, even if `MaxItems` is higher. Lambda has the same limit.
const PAGE_ITEMS_MAX: usize = 50;

/// Reads the function reference from the `FunctionName` and `Qualifier` fields of a request.
fn function(members: Members<'_>) -> Result<FunctionReference, LambdaError> {
    FunctionReference::with_qualifier(members.text("FunctionName").unwrap_or_default(), members.text("Qualifier"))
}

/// Parses the request's `RevisionId` into its stored form. A malformed id becomes 0, so it matches no revision.
fn revision(members: Members<'_>) -> Option<u128> {
    let text = members.text("RevisionId").filter(|text| !text.is_empty())?;
    Some(parse_revision(text).unwrap_or_default())
}

fn parse_revision(text: &str) -> Option<u128> {
    let digits = text.replace('-', "");
    // `from_str_radix` alone would accept a leading `+`.
    u128::from_str_radix(&digits, 16).ok().filter(|_| !digits.starts_with('+'))
}

/// Formats a stored revision as a `RevisionId`, which is a UUID.
fn revision_text(revision: u128) -> String {
    Uuid(revision).to_string()
}

/// Parses the `FunctionVersion` of an alias. Returns `None` for `$LATEST`.
fn version(text: &str) -> Result<Option<u64>, LambdaError> {
    if text == stator_catalog::LATEST {
        return Ok(None);
    }
    // A number that overflows is mapped to `u64::MAX`, a version that does not exist either.
    Ok(Some(text.parse().unwrap_or(u64::MAX)))
}

/// Formats a version as its number, or as `$LATEST` for `None`.
fn version_text(version: Option<u64>) -> String {
    version.map_or_else(|| stator_catalog::LATEST.to_owned(), |number| number.to_string())
}

/// The pagination parameters of a list request (`Marker` and `MaxItems`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Paging {
    marker: Option<String>,
    items_max: usize,
}

impl Paging {
    fn read(members: Members<'_>) -> Paging {
        let requested = members.unsigned("MaxItems").and_then(|items| usize::try_from(items).ok());
        Paging {
            marker: members.text("Marker").filter(|marker| !marker.is_empty()).map(str::to_owned),
            items_max: requested.unwrap_or(PAGE_ITEMS_MAX).min(PAGE_ITEMS_MAX),
        }
    }

    /// Builds the response body for one page of `all`, which must be sorted by name. The marker is the last name of the
    /// previous page.
    fn page(&self, member: &str, all: impl Iterator<Item = (String, Value)>) -> Value {
        let mut page: Vec<Value> = Vec::new();
        let mut last = None;
        let mut more = false;
        for (name, value) in all.filter(|(name, _)| self.marker.as_ref().is_none_or(|marker| name > marker)) {
            if page.len() == self.items_max {
                more = true;
                break;
            }
            page.push(value);
            last = Some(name);
        }
        let mut body = json!({ member: page });
        if let (true, Some(last), Some(members)) = (more, last, body.as_object_mut()) {
            members.insert("NextMarker".to_owned(), last.into());
        }
        body
    }
}

/// Pads a number with zeros, so that the strings sort in numeric order.
fn sortable(number: u64) -> String {
    format!("{number:020}")
}

/// Reads the function reference of a request that has no body.
fn read_function(
    request: &HttpRequest<'_>,
    in_query: QueryMembers,
    input: &'static stator_dynamodb_api::reader::Structure,
) -> Result<FunctionReference, LambdaError> {
    function(request.read_head(in_query, input)?.members())
}
