//! Validates definitions, and tests single states.

use super::{
    Answer,
    request::{IamResource, Request, action, payload},
};
use crate::{executions::TestRequest, tasks};
use stator_aws::{ErrorResponse, memory};
use stator_environment::Holder;
use stator_gateway::{ANY_RESOURCE, Action, Allowed, RequestMemory, WithAnyTags};
use stator_step_functions_model::{
    api::{
        arns::{Named, activity_name, check_role},
        generated::*,
        invalid,
        machines::is_express,
        page_size,
    },
    language::{Definition, Diagnostic, InspectionLevel, MachineType, Resource, StateTest, TaskDefinition},
    state::{Workflows, activity_arn},
};
use std::collections::BTreeSet;

/// The most diagnostics in the message of an `InvalidDefinition` error.
const QUOTED_DIAGNOSTICS_MAX: usize = 10;
/// One more than the largest `maxResults`, which suffices to tell whether the list is truncated.
const DIAGNOSTICS_MAX: usize = 101;

/// Returns an error if Stator cannot run the task.
fn check_task(task: TaskDefinition<'_>) -> Option<Diagnostic> {
    let reason = tasks::check(task.resource, task.parameters).err()?;
    Some(Diagnostic::schema(format!("State {}: {reason}", task.state_name), format!("{}/Resource", task.location)))
}

fn invalid_definition(diagnostics: &[Diagnostic]) -> ErrorResponse {
    let quoted: Vec<String> = diagnostics.iter().take(QUOTED_DIAGNOSTICS_MAX).map(Diagnostic::to_string).collect();
    errors::INVALID_DEFINITION.response(format!("Invalid State Machine Definition: '{}'", quoted.join(", ")))
}

/// Returns the errors of a definition.
/// Returns the errors of a definition, and the ARNs of its activities.
async fn diagnose(
    request: &Request<'_>,
    allowed: Allowed,
    text: &str,
    is_express: bool,
    memory: &mut RequestMemory<'_>,
) -> Answer<(Vec<Diagnostic>, BTreeSet<String>)> {
    memory.reserve(memory::of_json(text.as_bytes())).await?;
    let (text, kind) = (text.to_owned(), if is_express { MachineType::Express } else { MachineType::Standard });
    let parse = move || match Definition::parse(&text, kind) {
        Ok(definition) => {
            let activity = |task: TaskDefinition<'_>| {
                if let Resource::Activity(arn) = task.resource { Some(arn.clone()) } else { None }
            };
            let diagnostics = definition.tasks().filter_map(check_task).take(DIAGNOSTICS_MAX).collect();
            (diagnostics, definition.tasks().filter_map(activity).collect())
        }
        Err(diagnostics) => (diagnostics, BTreeSet::new()),
    };
    Ok(request.executions.get(allowed).offload(Holder::of("definitions"), request.deadline(), parse).await?)
}

/// Fails with `InvalidDefinition` if the definition has an error, or uses a feature that Stator lacks. Fails with
/// `AccessDenied` if it has an activity whose tasks the caller is denied, because no role is checked for those.
pub(super) async fn check_definition(
    request: &Request<'_>,
    allowed: Allowed,
    text: &str,
    is_express: bool,
    memory: &mut RequestMemory<'_>,
) -> Answer<()> {
    let (diagnostics, activities) = diagnose(request, allowed, text, is_express, memory).await?;
    for name in activities.iter().filter_map(|arn| activity_name(&request.owner, arn).ok()) {
        let action = Action { service: "states", name: "GetActivityTask" };
        match request.call.gateway.tables.catalog().section::<Workflows>().activities.contains_key(name) {
            true => request.call.check_not_denied(action, &IamResource(Named::Activity(name)), &())?,
            false => request.call.check_not_denied(action, &WithAnyTags(activity_arn(&request.owner, name)), &())?,
        }
    }
    if diagnostics.is_empty() { Ok(()) } else { Err(invalid_definition(&diagnostics)) }
}

/// All diagnostics are errors, so both values of `severity` select the same ones.
pub(super) async fn validate(
    request: &Request<'_>,
    input: ValidateStateMachineDefinitionInput,
    memory: &mut RequestMemory<'_>,
) -> Answer<ValidateStateMachineDefinitionOutput> {
    let allowed = request.authorize(&ANY_RESOURCE, &()).await?.allowed;
    let (all, _) = diagnose(request, allowed, &input.definition, is_express(input.r#type.as_deref()), memory).await?;
    let (result, count_max) = (if all.is_empty() { "OK" } else { "FAIL" }, page_size(input.max_results));
    let to_wire = |diagnostic: Diagnostic| ValidateStateMachineDefinitionDiagnostic {
        code: diagnostic.code.to_owned(),
        location: Some(diagnostic.location).filter(|location| !location.is_empty()),
        message: diagnostic.message,
        severity: "ERROR".to_owned(),
    };
    Ok(ValidateStateMachineDefinitionOutput {
        result: result.to_owned(),
        truncated: Some(all.len() > count_max),
        diagnostics: all.into_iter().take(count_max).map(to_wire).collect(),
    })
}

/// Returns the JSON of the reply.
pub(super) async fn test_state(
    request: &Request<'_>,
    input: TestStateInput,
    mut memory: RequestMemory<'_>,
) -> Answer<Vec<u8>> {
    let TestStateInput { definition, input, inspection_level, reveal_secrets, role_arn, state_name, variables } = input;
    let allowed = request.authorize(&ANY_RESOURCE, &()).await?.allowed;
    if reveal_secrets == Some(true) {
        request.call.authorize(action("RevealSecrets"), &ANY_RESOURCE)?;
    }
    if let Some(role_arn) = &role_arn {
        check_role(role_arn)?;
        request.call.authorize_pass_role(role_arn, tasks::SERVICE_PRINCIPAL, ANY_RESOURCE)?;
    }
    let input = payload(input.as_deref(), errors::INVALID_EXECUTION_INPUT, &mut memory).await?;
    let variables = payload(variables.as_deref(), errors::VALIDATION, &mut memory).await?;
    let variables = variables.value().as_object().ok_or_else(|| invalid("variables must be a JSON object."))?.clone();
    memory.reserve(memory::of_json(definition.as_bytes())).await?;
    let parse = move || {
        let test = StateTest::parse(&definition, state_name.as_deref())?;
        let unsupported = test.task().and_then(check_task);
        unsupported.map_or(Ok(test), |diagnostic| Err(vec![diagnostic]))
    };
    let parsed = request.executions.get(allowed).offload(Holder::of("definitions"), request.deadline(), parse).await?;
    let test = parsed.map_err(|diagnostics| invalid_definition(&diagnostics))?;
    let ((trace_id, lineage), _permit) = (request.trace(), request.begin_wait("TestState", memory).await?);
    let result = request
        .executions
        .get(allowed)
        .test_state(test, TestRequest { input, variables, role_arn, lineage, trace_id })
        .await?;
    let level = match inspection_level.as_deref() {
        Some("DEBUG") => InspectionLevel::Debug,
        Some("TRACE") => InspectionLevel::Trace,
        _ => InspectionLevel::Info,
    };
    Ok(result.to_json(level).to_string().into_bytes())
}
