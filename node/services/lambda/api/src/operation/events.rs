//! The FunctionEventInvokeConfig operations (Put, Update, Get, Delete and List), which configure retries and
//! destinations for asynchronous invocations.

use super::{
    FUNCTION, IN_QUERY_PAGE, IN_QUERY_QUALIFIER, MARKER, Paging, QUALIFIER, destination::check_destination, function,
};
use crate::{error_table::LambdaError, names::FunctionReference, patterns, request::HttpRequest};
use serde_json::{Value, json};
use stator_catalog::{
    EventInvokeConfig, EventInvokeConfigUpdate, Function, FunctionChange, FunctionChangeKind, LATEST,
};
use stator_dynamodb_api::{
    arn::Owner,
    reader::{Member, Members, Shape, Structure},
};

static RETRIES: Shape = Shape::Integer { min: Some(0), max: Some(2) };
static AGE: Shape = Shape::Integer { min: Some(60), max: Some(21_600) };
static ITEMS: Shape = Shape::Integer { min: Some(1), max: Some(50) };
static TARGET: Shape = Shape::Structure(&Structure {
    name: "OnSuccess",
    members: &[Member::optional("Destination", &patterns::DESTINATION_ARN)],
});
static DESTINATIONS: Shape = Shape::Structure(&Structure {
    name: "DestinationConfig",
    members: &[Member::optional("OnSuccess", &TARGET), Member::optional("OnFailure", &TARGET)],
});
static INPUT: Structure = Structure {
    name: "PutFunctionEventInvokeConfigRequest",
    members: &[
        FUNCTION,
        QUALIFIER,
        Member::optional("MaximumRetryAttempts", &RETRIES),
        Member::optional("MaximumEventAgeInSeconds", &AGE),
        Member::optional("DestinationConfig", &DESTINATIONS),
    ],
};
static REFERENCE: Structure =
    Structure { name: "GetFunctionEventInvokeConfigRequest", members: &[FUNCTION, QUALIFIER] };
static LIST: Structure = Structure {
    name: "ListFunctionEventInvokeConfigsRequest",
    members: &[FUNCTION, MARKER, Member::optional("MaxItems", &ITEMS)],
};

fn qualifier(function: &FunctionReference) -> String {
    function.qualifier.clone().unwrap_or_else(|| LATEST.to_owned())
}

/// A validated PutFunctionEventInvokeConfig or UpdateFunctionEventInvokeConfig request.
#[derive(Clone, PartialEq, Debug)]
pub struct ConfigureEvents {
    /// The function that the request refers to.
    pub function: FunctionReference,
    update: EventInvokeConfigUpdate,
}

impl ConfigureEvents {
    /// Parses a PutFunctionEventInvokeConfig request, which replaces the whole configuration.
    pub fn parse_put(request: &HttpRequest<'_>, owner: &Owner) -> Result<ConfigureEvents, LambdaError> {
        let input = ConfigureEvents::parse(request, owner, true)?;
        let EventInvokeConfigUpdate { retries_max, age_s_max, on_success, on_failure, .. } = &input.update;
        if retries_max.is_none() && age_s_max.is_none() && on_success.is_none() && on_failure.is_none() {
            return Err(LambdaError::invalid(
                "You must specify at least one of error handling or destination setting.",
            ));
        }
        Ok(input)
    }

    /// Parses an UpdateFunctionEventInvokeConfig request, which changes only the settings that it contains.
    pub fn parse_update(request: &HttpRequest<'_>, owner: &Owner) -> Result<ConfigureEvents, LambdaError> {
        ConfigureEvents::parse(request, owner, false)
    }

    fn parse(request: &HttpRequest<'_>, owner: &Owner, replaces: bool) -> Result<ConfigureEvents, LambdaError> {
        let read = request.read(IN_QUERY_QUALIFIER, &INPUT)?;
        let members = read.members();
        let function = function(members)?;
        let number = |name: &str| members.unsigned(name).and_then(|number| u32::try_from(number).ok());
        let destinations = members.structure("DestinationConfig");
        let target = |name: &str| read_target(destinations, name, owner);
        let update = EventInvokeConfigUpdate {
            retries_max: number("MaximumRetryAttempts"),
            age_s_max: number("MaximumEventAgeInSeconds"),
            on_success: target("OnSuccess")?,
            on_failure: target("OnFailure")?,
            replaces,
        };
        Ok(ConfigureEvents { function, update })
    }

    /// Returns the ARNs of the destinations. The caller must check that the destinations exist.
    pub fn destinations(&self) -> impl Iterator<Item = &str> {
        let all = [&self.update.on_success, &self.update.on_failure];
        all.into_iter().flatten().map(String::as_str).filter(|arn| !arn.is_empty())
    }

    /// Returns the catalog change that stores the configuration.
    pub fn change(&self, revision: u128) -> FunctionChange {
        let kind = FunctionChangeKind::PutEventInvokeConfig {
            qualifier: qualifier(&self.function),
            update: self.update.clone(),
        };
        FunctionChange { function: self.function.name.clone(), kind, revision, expected_revision: None }
    }
}

/// Reads the ARN of the destination `name` (`OnSuccess` or `OnFailure`). Returns an empty string if the request has
/// that field but no ARN in it.
fn read_target(destinations: Option<Members<'_>>, name: &str, owner: &Owner) -> Result<Option<String>, LambdaError> {
    let Some(target) = destinations.and_then(|destinations| destinations.structure(name)) else { return Ok(None) };
    let arn = target.text("Destination").unwrap_or_default();
    if !arn.is_empty() {
        check_destination(&format!("DestinationConfig.{name}"), arn, owner)?;
    }
    Ok(Some(arn.to_owned()))
}

/// A validated GetFunctionEventInvokeConfig or DeleteFunctionEventInvokeConfig request.
#[derive(Clone, PartialEq, Debug)]
pub struct EventsReference {
    /// The function that the request refers to.
    pub function: FunctionReference,
}

impl EventsReference {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<EventsReference, LambdaError> {
        Ok(EventsReference { function: super::read_function(request, IN_QUERY_QUALIFIER, &REFERENCE)? })
    }

    /// Returns the version or alias of the request, or `$LATEST` if it has none.
    pub fn qualifier(&self) -> String {
        qualifier(&self.function)
    }

    /// Returns the catalog change that deletes the configuration.
    pub fn delete(&self, revision: u128) -> FunctionChange {
        let kind = FunctionChangeKind::DeleteEventInvokeConfig { qualifier: self.qualifier() };
        FunctionChange { function: self.function.name.clone(), kind, revision, expected_revision: None }
    }
}

/// A validated ListFunctionEventInvokeConfigs request.
#[derive(Clone, PartialEq, Debug)]
pub struct ListFunctionEventInvokeConfigs {
    /// The function that the request refers to.
    pub function: FunctionReference,
    paging: Paging,
}

impl ListFunctionEventInvokeConfigs {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<ListFunctionEventInvokeConfigs, LambdaError> {
        let read = request.read_head(IN_QUERY_PAGE, &LIST)?;
        let members = read.members();
        let function = function(members)?.unqualified()?;
        Ok(ListFunctionEventInvokeConfigs { function, paging: Paging::read(members) })
    }

    /// Returns the response body with one page of the function's configurations.
    pub fn json(&self, function: &Function, owner: &Owner) -> Value {
        let all = function.event_invoke_configs.iter();
        let rows =
            all.map(|(qualifier, events)| (qualifier.clone(), event_invoke_json(function, qualifier, events, owner)));
        self.paging.page("FunctionEventInvokeConfigs", rows)
    }
}

/// Renders a configuration as Lambda's `FunctionEventInvokeConfig` JSON.
pub fn event_invoke_json(function: &Function, qualifier: &str, events: &EventInvokeConfig, owner: &Owner) -> Value {
    let target = |arn: &Option<String>| match arn {
        Some(arn) => json!({ "Destination": arn }),
        None => json!({}),
    };
    let mut body = json!({
        // The protocol encodes timestamps as seconds since the Unix epoch.
        "LastModified": events.modified_ms as f64 / 1_000.0,
        "FunctionArn": owner.function_arn(&function.name, Some(qualifier)),
        "DestinationConfig": { "OnSuccess": target(&events.on_success), "OnFailure": target(&events.on_failure) },
    });
    if let Some(members) = body.as_object_mut() {
        if let Some(retries) = events.retries_max {
            members.insert("MaximumRetryAttempts".to_owned(), retries.into());
        }
        if let Some(age) = events.age_s_max {
            members.insert("MaximumEventAgeInSeconds".to_owned(), age.into());
        }
    }
    body
}
