//! Request validators.

use crate::{
    state::{Api, RequestValidator, Transaction},
    v1::{
        error::{Result, conflict_if, not_found},
        generated as wire, patch,
        values::{non_empty, page},
    },
};

const VALIDATOR: &str = "Request Validator identifier";

pub fn create(
    api: &mut Api,
    input: wire::CreateRequestValidatorRequest,
    transaction: &mut Transaction,
) -> Result<wire::RequestValidator> {
    let id = transaction.new_id();
    let validator = RequestValidator {
        name: input.name.unwrap_or_default(),
        validates_body: input.validate_request_body.unwrap_or_default(),
        validates_parameters: input.validate_request_parameters.unwrap_or_default(),
    };
    let output = describe(&id, &validator);
    api.definition.validators.insert(id, validator);
    Ok(output)
}

pub fn get(api: &Api, input: wire::GetRequestValidatorRequest) -> Result<wire::RequestValidator> {
    let id = &input.request_validator_id;
    Ok(describe(id, api.definition.validators.get(id).ok_or_else(|| not_found(VALIDATOR))?))
}

pub fn list(api: &Api, input: wire::GetRequestValidatorsRequest) -> Result<wire::RequestValidators> {
    let (items, position) = page(&api.definition.validators, input.position, input.limit, describe);
    Ok(wire::RequestValidators { items: Some(items), position })
}

pub fn update(api: &mut Api, input: wire::UpdateRequestValidatorRequest) -> Result<wire::RequestValidator> {
    let id = &input.request_validator_id;
    let validator = api.definition.validators.get_mut(id).ok_or_else(|| not_found(VALIDATOR))?;
    for patch in patch::parse(input.patch_operations)? {
        match patch.path.as_str() {
            "name" => validator.name = patch.text()?,
            "validateRequestBody" => validator.validates_body = patch.boolean()?,
            "validateRequestParameters" => validator.validates_parameters = patch.boolean()?,
            _ => return Err(patch.invalid_path()),
        }
    }
    Ok(describe(id, validator))
}

pub fn delete(api: &mut Api, input: wire::DeleteRequestValidatorRequest) -> Result<()> {
    let id = &input.request_validator_id;
    let is_used = api.definition.routes.values().any(|route| route.validator_id.as_ref() == Some(id));
    conflict_if(is_used, "Cannot delete request validator: remove it from the methods that use it first")?;
    api.definition.validators.remove(id).map(drop).ok_or_else(|| not_found(VALIDATOR))
}

fn describe(id: &str, validator: &RequestValidator) -> wire::RequestValidator {
    wire::RequestValidator {
        id: Some(id.into()),
        name: non_empty(Some(validator.name.clone())),
        validate_request_body: Some(validator.validates_body),
        validate_request_parameters: Some(validator.validates_parameters),
    }
}
