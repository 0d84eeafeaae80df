//! CreateAlias, GetAlias, UpdateAlias, DeleteAlias and ListAliases.

use super::{ChangeRequest, page, revision_text, version, version_text};
use crate::{
    api::{FunctionReference, LambdaError, function_arn, generated::*, names::LATEST_PUBLISHED},
    state::{Alias, AliasUpdate, Function, FunctionChangeKind, FunctionRefusal},
};
use stator_aws::arn::Owner;

/// Validates a CreateAlias request.
pub fn create_alias(input: &CreateAliasRequest) -> Result<ChangeRequest, LambdaError> {
    let function = FunctionReference::whole(&input.function_name)?;
    let kind = FunctionChangeKind::CreateAlias {
        alias: input.name.clone(),
        version: target_version(&input.function_version)?,
        description: input.description.clone().unwrap_or_default(),
        additional: input.routing_config.as_ref().map(additional_version).transpose()?.flatten(),
    };
    Ok(ChangeRequest::new(function, kind))
}

/// Validates an UpdateAlias request.
pub fn update_alias(input: &UpdateAliasRequest) -> Result<ChangeRequest, LambdaError> {
    let function = FunctionReference::whole(&input.function_name)?;
    let update = AliasUpdate {
        version: input.function_version.as_deref().map(target_version).transpose()?,
        description: input.description.clone(),
        additional: input.routing_config.as_ref().map(additional_version).transpose()?,
    };
    let kind = FunctionChangeKind::UpdateAlias { alias: input.name.clone(), update };
    Ok(ChangeRequest::new(function, kind).if_revision(input.revision_id.as_deref()))
}

/// Parses the `FunctionVersion` that an alias will point to. Returns `None` for `$LATEST`.
fn target_version(text: &str) -> Result<Option<u64>, LambdaError> {
    if text == LATEST_PUBLISHED {
        return Err(LambdaError::unsupported(&format!("FunctionVersion with the value {text}")));
    }
    Ok(version(text))
}

/// Returns the version that `RoutingConfig` lists, with its weight.
fn additional_version(routing: &AliasRoutingConfiguration) -> Result<Option<(u64, f64)>, LambdaError> {
    let mut weights = routing.additional_version_weights.iter().flatten();
    let Some((number, &weight)) = weights.next() else { return Ok(None) };
    if weights.next().is_some() {
        return Err(LambdaError::invalid(
            "Number of items in AdditionalVersionWeights cannot be greater than 1 for an alias.",
        ));
    }
    if !(0.0..=1.0).contains(&weight) {
        let limit = if weight < 0.0 { "value greater than or equal to 0" } else { "value less than or equal to 1" };
        let path = format!("routingConfig.additionalVersionWeights.{number}.member");
        return Err(LambdaError::constraint(weight, &path, limit));
    }
    Ok(version(number).map(|number| (number, weight)))
}

/// Validates a DeleteAlias request.
pub fn delete_alias(input: GetAliasRequest) -> Result<ChangeRequest, LambdaError> {
    let kind = FunctionChangeKind::DeleteAlias { alias: input.name };
    Ok(ChangeRequest::new(FunctionReference::whole(&input.function_name)?, kind))
}

/// Describes an alias. Fails if it does not exist.
pub fn get_alias(function: &Function, name: &str, owner: &Owner) -> Result<AliasConfiguration, LambdaError> {
    let missing = || FunctionRefusal::NoSuchAlias { function: function.name.clone(), alias: name.to_owned() };
    Ok(describe(function, name, function.aliases.get(name).ok_or_else(missing)?, owner))
}

/// Returns one page of a function's aliases, or of those that route to the request's `FunctionVersion`.
pub fn list_aliases(input: ListAliasesRequest, function: &Function, owner: &Owner) -> ListAliasesResponse {
    let matching = function.aliases.iter().filter(|(_, alias)| {
        input.function_version.as_deref().map(version).is_none_or(|version| {
            alias.version == version || alias.additional.is_some_and(|(other, _)| Some(other) == version)
        })
    });
    let rows = matching.map(|(name, alias)| (name.clone(), describe(function, name, alias, owner)));
    let (aliases, next_marker) = page(rows, input.marker, input.max_items);
    ListAliasesResponse { aliases, next_marker }
}

fn describe(function: &Function, name: &str, alias: &Alias, owner: &Owner) -> AliasConfiguration {
    AliasConfiguration {
        alias_arn: Some(function_arn(owner, &function.name, Some(name))),
        name: Some(name.to_owned()),
        function_version: Some(version_text(alias.version)),
        description: Some(alias.description.clone()),
        revision_id: Some(revision_text(alias.revision)),
        routing_config: alias.additional.map(|(number, weight)| AliasRoutingConfiguration {
            additional_version_weights: Some([(number.to_string(), weight)].into()),
        }),
    }
}
