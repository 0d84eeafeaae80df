//! Gateway responses: the errors that an API returns without a response from its backend.

use crate::{
    state::{Api, ControlError, GatewayResponse},
    v1::{error::Result, generated as wire, patch},
};

/// The response types by their default status. Source: the Developer Guide, "Gateway response types".
const TYPES: &[(Option<u16>, &[&str])] = &[
    (None, &["DEFAULT_4XX", "DEFAULT_5XX"]),
    (Some(400), &["BAD_REQUEST_BODY", "BAD_REQUEST_PARAMETERS"]),
    (Some(401), &["UNAUTHORIZED"]),
    (Some(403), &["ACCESS_DENIED", "EXPIRED_TOKEN", "INVALID_API_KEY", "INVALID_SIGNATURE"]),
    (Some(403), &["MISSING_AUTHENTICATION_TOKEN", "WAF_FILTERED"]),
    (Some(404), &["RESOURCE_NOT_FOUND"]),
    (Some(413), &["REQUEST_TOO_LARGE"]),
    (Some(415), &["UNSUPPORTED_MEDIA_TYPE"]),
    (Some(429), &["QUOTA_EXCEEDED", "THROTTLED"]),
    (Some(500), &["API_CONFIGURATION_ERROR", "AUTHORIZER_CONFIGURATION_ERROR", "AUTHORIZER_FAILURE"]),
    (Some(504), &["INTEGRATION_FAILURE", "INTEGRATION_TIMEOUT"]),
];

/// Returns whether `name` is a type of gateway response, such as `DEFAULT_4XX`.
pub(crate) fn is_gateway_response_type(name: &str) -> bool {
    TYPES.iter().any(|(_, names)| names.contains(&name))
}

fn find_or_default(api: &Api, name: &str) -> GatewayResponse {
    api.definition.gateway_responses.get(name).cloned().unwrap_or_else(|| GatewayResponse {
        status: TYPES.iter().find(|(_, names)| names.contains(&name)).and_then(|(status, _)| *status),
        templates: [("application/json".into(), r#"{"message":$context.error.messageString}"#.into())].into(),
        ..GatewayResponse::default()
    })
}

fn parse_status(text: String) -> Result<u16> {
    let status = text.parse::<u16>().ok().filter(|status| (100..600).contains(status));
    status.ok_or_else(|| ControlError::BadRequest("A status code must be between 100 and 599".into()))
}

pub fn put(api: &mut Api, input: wire::PutGatewayResponseRequest) -> Result<wire::GatewayResponse> {
    let response = GatewayResponse {
        status: input.status_code.map(parse_status).transpose()?,
        parameters: input.response_parameters.unwrap_or_default(),
        templates: input.response_templates.unwrap_or_default(),
    };
    api.definition.gateway_responses.insert(input.response_type.clone(), response);
    Ok(describe(api, &input.response_type))
}

pub fn get(api: &Api, input: wire::GetGatewayResponseRequest) -> Result<wire::GatewayResponse> {
    Ok(describe(api, &input.response_type))
}

/// Lists all types. AWS does not paginate this list.
pub fn list(api: &Api, _: wire::GetGatewayResponsesRequest) -> Result<wire::GatewayResponses> {
    let items = TYPES.iter().flat_map(|(_, names)| *names).map(|name| describe(api, name)).collect();
    Ok(wire::GatewayResponses { items: Some(items), position: None })
}

pub fn update(api: &mut Api, input: wire::UpdateGatewayResponseRequest) -> Result<wire::GatewayResponse> {
    let mut response = find_or_default(api, &input.response_type);
    for patch in patch::parse(input.patch_operations)? {
        match patch.split() {
            ("statusCode", "") => response.status = patch.optional().map(parse_status).transpose()?,
            ("responseParameters", _) => patch.apply_to_map(&mut response.parameters)?,
            ("responseTemplates", _) => patch.apply_to_map(&mut response.templates)?,
            _ => return Err(patch.invalid_path()),
        }
    }
    api.definition.gateway_responses.insert(input.response_type.clone(), response);
    Ok(describe(api, &input.response_type))
}

pub fn delete(api: &mut Api, input: wire::DeleteGatewayResponseRequest) -> Result<()> {
    let removed = api.definition.gateway_responses.remove(&input.response_type);
    removed.map(drop).ok_or_else(|| ControlError::NotFound("Gateway response type not defined on api".into()))
}

fn describe(api: &Api, name: &str) -> wire::GatewayResponse {
    let response = find_or_default(api, name);
    wire::GatewayResponse {
        default_response: Some(!api.definition.gateway_responses.contains_key(name)),
        response_parameters: Some(response.parameters),
        response_templates: Some(response.templates),
        response_type: Some(name.into()),
        status_code: response.status.map(|status| status.to_string()),
    }
}
