//! The FunctionEventInvokeConfig operations (Put, Update, Get, Delete and List), which configure retries and
//! destinations for asynchronous invocations.

use super::{
    ChangeRequest, Destination,
    destination::{Member, check_destination},
    page, to_u32,
};
use crate::{
    api::{FunctionReference, LambdaError, function_arn, generated::*},
    state::{EventInvokeConfig, EventInvokeConfigUpdate, Function, FunctionChangeKind, FunctionRefusal},
};
use stator_aws::{arn::Owner, model::Timestamp};

/// Validates a PutFunctionEventInvokeConfig request, which `replaces` the whole configuration, or an
/// UpdateFunctionEventInvokeConfig request, which changes only the settings that it contains.
pub fn configure_events(
    input: PutFunctionEventInvokeConfigRequest,
    replaces: bool,
    owner: &Owner,
) -> Result<ChangeRequest, LambdaError> {
    let function = FunctionReference::with_qualifier(&input.function_name, input.qualifier.as_deref())?;
    let destinations = input.destination_config.unwrap_or_default();
    // A destination without an ARN becomes the empty string, which removes the currently configured destination.
    let on_success = destinations.on_success.map(|target| target.destination.unwrap_or_default());
    let on_failure = destinations.on_failure.map(|target| target.destination.unwrap_or_default());
    check_destination(Member::OnSuccess, on_success.as_deref(), owner)?;
    check_destination(Member::OnFailure, on_failure.as_deref(), owner)?;
    if [&on_success, &on_failure].into_iter().flatten().any(|arn| is_same_function(arn, &function, owner)) {
        return Err(LambdaError::invalid("You can't specify the function as a destination for itself."));
    }
    let retries_max = input.maximum_retry_attempts.map(to_u32);
    let age_s_max = input.maximum_event_age_in_seconds.map(to_u32);
    if replaces && retries_max.is_none() && age_s_max.is_none() && on_success.is_none() && on_failure.is_none() {
        return Err(LambdaError::invalid("You must specify at least one of error handling or destination setting."));
    }
    let update = EventInvokeConfigUpdate { retries_max, age_s_max, on_success, on_failure, replaces };
    let qualifier = function.qualifier_or_latest().to_owned();
    Ok(ChangeRequest::new(function, FunctionChangeKind::PutEventInvokeConfig { qualifier, update }))
}

/// Returns whether a destination's ARN names the same function and qualifier as `function`.
fn is_same_function(arn: &str, function: &FunctionReference, owner: &Owner) -> bool {
    let Some(Destination::Function(other)) = Destination::parse(arn, owner) else { return false };
    other.name == function.name && other.qualifier_or_latest() == function.qualifier_or_latest()
}

/// Returns the catalog change for a DeleteFunctionEventInvokeConfig request.
pub fn delete_event_config(function: FunctionReference) -> ChangeRequest {
    let qualifier = function.qualifier_or_latest().to_owned();
    ChangeRequest::new(function, FunctionChangeKind::DeleteEventInvokeConfig { qualifier })
}

/// Describes the asynchronous invocation settings of a version or alias. Fails if it has none.
pub fn get_event_config(
    function: &Function,
    qualifier: &str,
    owner: &Owner,
) -> Result<FunctionEventInvokeConfig, LambdaError> {
    let missing =
        || FunctionRefusal::NoEventInvokeConfig { function: function.name.clone(), qualifier: qualifier.to_owned() };
    Ok(describe(function, qualifier, function.event_invoke_configs.get(qualifier).ok_or_else(missing)?, owner))
}

/// Returns one page of a function's asynchronous invocation settings.
pub fn list_event_configs(
    input: ListFunctionEventInvokeConfigsRequest,
    function: &Function,
    owner: &Owner,
) -> ListFunctionEventInvokeConfigsResponse {
    let all = function.event_invoke_configs.iter();
    let rows = all.map(|(qualifier, config)| (qualifier.clone(), describe(function, qualifier, config, owner)));
    let (function_event_invoke_configs, next_marker) = page(rows, input.marker, input.max_items);
    ListFunctionEventInvokeConfigsResponse { function_event_invoke_configs, next_marker }
}

fn describe(of: &Function, qualifier: &str, config: &EventInvokeConfig, owner: &Owner) -> FunctionEventInvokeConfig {
    FunctionEventInvokeConfig {
        last_modified: Some(Timestamp(config.modified_ms)),
        function_arn: Some(function_arn(owner, &of.name, Some(qualifier))),
        destination_config: Some(DestinationConfig {
            on_success: Some(OnSuccess { destination: config.on_success.clone() }),
            on_failure: Some(OnFailure { destination: config.on_failure.clone() }),
        }),
        maximum_retry_attempts: config.retries_max.map(u64::from),
        maximum_event_age_in_seconds: config.age_s_max.map(u64::from),
    }
}
