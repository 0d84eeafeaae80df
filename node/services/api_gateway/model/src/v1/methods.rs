//! The methods of resources, and the responses that they declare.

use crate::{
    state::{ANY_METHOD, Api, AuthorizationType, MethodResponse, Part, Route, Transaction, method_id},
    v1::{
        error::{Result, conflict_if, not_found, require},
        generated as wire, integrations, models, patch, resources,
        values::{Names, non_empty, non_empty_map, one_of},
    },
};

pub const HTTP_METHODS: &[&str] = &["GET", "PUT", "POST", "DELETE", "PATCH", "OPTIONS", "HEAD", ANY_METHOD];
pub const AUTHORIZATION_TYPES: Names<AuthorizationType> = Names(&[
    ("NONE", AuthorizationType::None),
    ("AWS_IAM", AuthorizationType::Iam),
    ("CUSTOM", AuthorizationType::Custom),
    ("COGNITO_USER_POOLS", AuthorizationType::Cognito),
]);
pub const STATUS_CODE: &str = "Response status code";
const METHOD: &str = "Method identifier";

pub fn find<'a>(api: &'a Api, resource_id: &str, method: &str) -> Result<&'a Route> {
    resources::path_of(api, resource_id)?;
    api.definition.routes.get(&method_id(resource_id, method)).ok_or_else(|| not_found(METHOD))
}

pub fn find_mut<'a>(api: &'a mut Api, resource_id: &str, method: &str) -> Result<&'a mut Route> {
    resources::path_of(api, resource_id)?;
    api.definition.routes.get_mut(&method_id(resource_id, method)).ok_or_else(|| not_found(METHOD))
}

pub fn put(api: &mut Api, input: wire::PutMethodRequest, transaction: &Transaction) -> Result<wire::Method> {
    let id = method_id(&input.resource_id, &input.http_method);
    conflict_if(api.definition.routes.contains_key(&id), "Method already exists for this resource")?;
    let route = Route {
        method: one_of(&input.http_method, HTTP_METHODS)?,
        path: resources::path_of(api, &input.resource_id)?.clone(),
        resource_id: Some(input.resource_id),
        authorization: AUTHORIZATION_TYPES.parse(&input.authorization_type)?,
        authorizer_id: non_empty(input.authorizer_id),
        scopes: input.authorization_scopes.unwrap_or_default(),
        api_key_required: input.api_key_required.unwrap_or_default(),
        operation_name: non_empty(input.operation_name),
        request_parameters: input.request_parameters.unwrap_or_default(),
        request_models: input.request_models.unwrap_or_default(),
        validator_id: non_empty(input.request_validator_id),
        ..Route::default()
    };
    store(api, id, route, transaction)
}

pub fn get(api: &Api, input: wire::GetMethodRequest, transaction: &Transaction) -> Result<wire::Method> {
    Ok(describe(api, find(api, &input.resource_id, &input.http_method)?, transaction))
}

pub fn update(api: &mut Api, input: wire::UpdateMethodRequest, transaction: &Transaction) -> Result<wire::Method> {
    let mut route = find(api, &input.resource_id, &input.http_method)?.clone();
    for patch in patch::parse(input.patch_operations)? {
        match patch.split() {
            ("authorizationType", "") => route.authorization = AUTHORIZATION_TYPES.parse(&patch.value)?,
            ("authorizerId", "") => route.authorizer_id = patch.optional(),
            ("authorizationScopes", "") => patch.apply_value_to_list(&mut route.scopes),
            ("apiKeyRequired", "") => route.api_key_required = patch.boolean()?,
            ("operationName", "") => route.operation_name = patch.optional(),
            ("requestParameters", _) => patch.apply_to_flags(&mut route.request_parameters)?,
            ("requestModels", _) => patch.apply_to_map(&mut route.request_models)?,
            ("requestValidatorId", "") => route.validator_id = patch.optional(),
            _ => return Err(patch.invalid_path()),
        }
    }
    store(api, method_id(&input.resource_id, &input.http_method), route, transaction)
}

pub fn delete(api: &mut Api, input: wire::DeleteMethodRequest) -> Result<()> {
    find(api, &input.resource_id, &input.http_method)?;
    let id = method_id(&input.resource_id, &input.http_method);
    api.definition.routes.remove(&id);
    api.definition.integrations.remove(&id);
    Ok(())
}

fn store(api: &mut Api, id: String, mut route: Route, transaction: &Transaction) -> Result<wire::Method> {
    if matches!(route.authorization, AuthorizationType::Custom | AuthorizationType::Cognito) {
        let exists = route.authorizer_id.as_ref().is_some_and(|id| api.definition.authorizers.contains_key(id));
        require(exists, "Invalid authorizer ID specified. This authorization type needs an authorizer")?;
    } else {
        // The authorizer would not run, so refuse a new one, and drop the one of the method's earlier type.
        let earlier = api.definition.routes.get(&id).and_then(|earlier| earlier.authorizer_id.as_ref());
        let is_new = route.authorizer_id.is_some() && route.authorizer_id.as_ref() != earlier;
        require(!is_new, "An authorizer needs the authorization type CUSTOM or COGNITO_USER_POOLS")?;
        route.authorizer_id = None;
    }
    if route.authorization != AuthorizationType::Cognito {
        // Nothing would check the scopes, so treat them like such an authorizer.
        let earlier = api.definition.routes.get(&id).map_or(&[][..], |earlier| &earlier.scopes[..]);
        let is_new = route.scopes.iter().any(|scope| !earlier.contains(scope));
        require(!is_new, "Authorization scopes need the authorization type COGNITO_USER_POOLS")?;
        route.scopes.clear();
    }
    let has_validator = route.validator_id.as_ref().is_none_or(|id| api.definition.validators.contains_key(id));
    require(has_validator, "Invalid Request Validator identifier specified")?;
    models::check_references(api, &route.request_models)?;
    check_parameters(
        route.request_parameters.keys(),
        &[
            "method.request.header.",
            "method.request.path.",
            "method.request.querystring.",
            "method.request.multivalueheader.",
            "method.request.multivaluequerystring.",
        ],
    )?;
    let output = describe(api, &route, transaction);
    api.definition.routes.insert(id, route);
    Ok(output)
}

fn check_parameters<'a>(mut names: impl Iterator<Item = &'a String>, prefixes: &[&str]) -> Result<()> {
    names.try_for_each(|name| {
        let is_valid = prefixes.iter().any(|prefix| name.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty()));
        require(is_valid, &format!("Invalid mapping expression specified: {name}"))
    })
}

pub fn describe(api: &Api, route: &Route, transaction: &Transaction) -> wire::Method {
    let integration_id = route.integration_id.as_ref().filter(|id| transaction.may_show(api, Part::Integration, id));
    let integration = integration_id.and_then(|id| api.definition.integrations.get(id));
    let resource_id = route.resource_id.as_deref().unwrap_or_default();
    let responses = route.responses.iter().map(|(code, response)| (code.clone(), describe_response(code, response)));
    wire::Method {
        api_key_required: Some(route.api_key_required),
        authorization_scopes: Some(route.scopes.clone()).filter(|scopes| !scopes.is_empty()),
        authorization_type: AUTHORIZATION_TYPES.name(route.authorization),
        authorizer_id: route.authorizer_id.clone(),
        http_method: Some(route.method.clone()),
        method_integration: integration.map(|integration| integrations::describe(resource_id, integration)),
        method_responses: non_empty_map(&responses.collect()),
        operation_name: route.operation_name.clone(),
        request_models: non_empty_map(&route.request_models),
        request_parameters: non_empty_map(&route.request_parameters),
        request_validator_id: route.validator_id.clone(),
    }
}

pub fn put_response(api: &mut Api, input: wire::PutMethodResponseRequest) -> Result<wire::MethodResponse> {
    let exists = find(api, &input.resource_id, &input.http_method)?.responses.contains_key(&input.status_code);
    conflict_if(exists, "Response already exists for this resource")?;
    let response = MethodResponse {
        parameters: input.response_parameters.unwrap_or_default(),
        models: input.response_models.unwrap_or_default(),
    };
    store_response(api, &input.resource_id, &input.http_method, input.status_code, response)
}

pub fn get_response(api: &Api, input: wire::GetMethodResponseRequest) -> Result<wire::MethodResponse> {
    let response = find(api, &input.resource_id, &input.http_method)?.responses.get(&input.status_code);
    Ok(describe_response(&input.status_code, response.ok_or_else(|| not_found(STATUS_CODE))?))
}

pub fn update_response(api: &mut Api, input: wire::UpdateMethodResponseRequest) -> Result<wire::MethodResponse> {
    let response = find(api, &input.resource_id, &input.http_method)?.responses.get(&input.status_code);
    let mut response = response.ok_or_else(|| not_found(STATUS_CODE))?.clone();
    for patch in patch::parse(input.patch_operations)? {
        match patch.split().0 {
            "responseParameters" => patch.apply_to_flags(&mut response.parameters)?,
            "responseModels" => patch.apply_to_map(&mut response.models)?,
            _ => return Err(patch.invalid_path()),
        }
    }
    store_response(api, &input.resource_id, &input.http_method, input.status_code, response)
}

pub fn delete_response(api: &mut Api, input: wire::DeleteMethodResponseRequest) -> Result<()> {
    let route = find_mut(api, &input.resource_id, &input.http_method)?;
    route.responses.remove(&input.status_code).map(drop).ok_or_else(|| not_found(STATUS_CODE))
}

fn store_response(
    api: &mut Api,
    resource_id: &str,
    method: &str,
    code: String,
    response: MethodResponse,
) -> Result<wire::MethodResponse> {
    models::check_references(api, &response.models)?;
    check_parameters(response.parameters.keys(), &["method.response.header."])?;
    let output = describe_response(&code, &response);
    find_mut(api, resource_id, method)?.responses.insert(code, response);
    Ok(output)
}

fn describe_response(code: &str, response: &MethodResponse) -> wire::MethodResponse {
    wire::MethodResponse {
        response_models: non_empty_map(&response.models),
        response_parameters: non_empty_map(&response.parameters),
        status_code: Some(code.into()),
    }
}
