//! The events of Lambda proxy integrations and function URLs.
//!
//! Source: API Gateway Developer Guide, "Input format of a Lambda function for proxy integration" and "Payload format
//! version". An empty member is `null` in format 1.0 and absent in format 2.0; adapters depend on both.

#[cfg(test)]
mod tests;

use crate::{
    protocol::{
        Context, EndpointKind, Request,
        context::AuthorizerOutput,
        json::{Array, Object},
        media, path,
        websocket::{EventType, SocketEvent},
    },
    state::PayloadFormat,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::header;
use std::{borrow::Cow, collections::BTreeMap};

/// The initial size of an event's buffer, apart from the body. It fits a browser's request.
pub(crate) const CAPACITY_BYTES: usize = 4_096;

/// Returns the JSON event of a request. REST APIs use format 1.0, and function URLs format 2.0.
pub fn encode(context: &Context<'_>, format: PayloadFormat) -> Vec<u8> {
    let body = &context.request.body;
    let text = match context.stage.kind {
        _ if !body.is_empty() && media::is_request_binary(context) => None,
        EndpointKind::Rest => Some(String::from_utf8_lossy(body)),
        _ => str::from_utf8(body).ok().map(Cow::Borrowed),
    };
    Object::build(CAPACITY_BYTES + body.len() / 3 * 4, |event| {
        match format {
            PayloadFormat::V1 => write_v1(event, context, false),
            PayloadFormat::V2 => write_v2(event, context),
        }
        event.field("isBase64Encoded", text.is_none());
        let socket = context.request.socket.as_ref().map(|socket| &socket.kind);
        if !body.is_empty() || matches!(socket, Some(EventType::Message { .. })) {
            event.field("body", text.unwrap_or_else(|| BASE64_STANDARD.encode(body).into()));
        } else if format == PayloadFormat::V1 && socket.is_none() {
            event.field("body", ());
        }
    })
}

/// Writes format 1.0 without the body. Authorizers get `{}` instead of `null` for an empty map.
pub(crate) fn write_v1(event: &mut Object, context: &Context<'_>, is_for_authorizer: bool) {
    let (request, is_rest) = (context.request, context.stage.kind == EndpointKind::Rest);
    if let Some(socket) = &request.socket {
        return write_websocket(event, context, socket, is_for_authorizer);
    }
    if !is_rest {
        event.field("version", "1.0");
    }
    event.field("resource", context.resource_path());
    let rest_path = if request.mapped_stage.is_some() { request.path() } else { context.path };
    event.field("path", if is_rest { rest_path.into() } else { path::decode_for_event(request.path()) });
    event.field("httpMethod", request.method.as_str());
    write_headers_v1(event, request, is_rest);
    let (query, parameters, variables) = (query_by_name(request), path_parameters(context), &context.stage.variables);
    if query.is_empty() && !is_for_authorizer {
        event.raw(r#""queryStringParameters":null,"multiValueQueryStringParameters":null"#);
    } else {
        write_query_v1(event, query);
    }
    event.field("pathParameters", (is_for_authorizer || !parameters.is_empty()).then_some(parameters));
    event.field("stageVariables", (is_for_authorizer || !variables.is_empty()).then_some(variables));
    event.object("requestContext", |out| write_request_context_v1(out, context));
}

fn write_headers_v1(event: &mut Object, request: &Request, is_rest: bool) {
    let names = request.headers.keys().filter(|name| !is_rest || **name != header::CONTENT_LENGTH);
    let names: Vec<_> =
        names.map(|name| (name, if is_rest { request.spelling(name) } else { name.as_str() })).collect();
    event.object("headers", |headers| {
        names.iter().for_each(|&(name, spelling)| headers.entry(spelling, request.header_values(name).next_back()));
    });
    event.object("multiValueHeaders", |headers| {
        names.iter().for_each(|&(name, spelling)| headers.entry(spelling, Array(|| request.header_values(name))));
    });
}

fn write_query_v1(event: &mut Object, query: BTreeMap<&str, Vec<&str>>) {
    event.object("queryStringParameters", |out| query.iter().for_each(|(name, all)| out.entry(name, all.last())));
    event.field("multiValueQueryStringParameters", query);
}

/// Writes the event of a WebSocket connection without the body. Only authorizers get empty maps.
fn write_websocket(event: &mut Object, context: &Context<'_>, socket: &SocketEvent, is_for_authorizer: bool) {
    if !matches!(socket.kind, EventType::Message { .. }) {
        write_headers_v1(event, context.request, true);
    }
    if is_for_authorizer || !context.request.query.is_empty() {
        write_query_v1(event, query_by_name(context.request));
    }
    if is_for_authorizer || !context.stage.variables.is_empty() {
        event.field("stageVariables", &context.stage.variables);
    }
    event.object("requestContext", |out| {
        write_variables(out, context, &["apiId", "connectionId", "domainName", "eventType", "routeKey", "stage"]);
        write_variables(out, context, &["extendedRequestId", "requestId", "requestTime"]);
        write_variables(out, context, &["disconnectReason", "messageDirection", "messageId"]);
        out.field("connectedAt", socket.connection.connected_ms());
        out.field("requestTimeEpoch", context.request.metadata.time_ms);
        if let EventType::Disconnect { code, .. } = socket.kind {
            out.field("disconnectStatusCode", code);
        }
        write_caller_v1(out, context);
    });
}

fn write_request_context_v1(out: &mut Object, context: &Context<'_>) {
    write_variables(out, context, &["accountId", "apiId", "deploymentId", "domainName", "domainPrefix", "stage"]);
    write_variables(out, context, &["extendedRequestId", "httpMethod", "path", "protocol", "requestId", "requestTime"]);
    write_variables(out, context, &["operationName", "resourceId", "resourcePath"]);
    out.field("requestTimeEpoch", context.request.metadata.time_ms);
    write_caller_v1(out, context);
}

fn write_caller_v1(out: &mut Object, context: &Context<'_>) {
    out.object("identity", |out| {
        let iam = context.iam.as_ref();
        out.field("sourceIp", &context.request.source_ip);
        out.field("userAgent", context.variable("identity.userAgent"));
        out.field("accessKey", iam.map(|iam| &iam.access_key));
        out.field("accountId", iam.map(|_| &context.stage.account_id));
        out.field("caller", iam.map(|iam| &iam.user_id));
        out.field("user", iam.map(|iam| &iam.user_id));
        out.field("userArn", iam.map(|iam| &iam.user_arn));
        out.raw(r#""cognitoAuthenticationProvider":null,"cognitoAuthenticationType":null"#);
        out.raw(r#""cognitoIdentityId":null,"cognitoIdentityPoolId":null,"principalOrgId":null"#);
        if let Some(id) = context.request.vpc_endpoint.as_deref() {
            out.field("vpceId", id);
        }
        if let Some(key) = &context.api_key {
            out.field("apiKey", &key.value);
            out.field("apiKeyId", &key.id);
        }
    });
    let Some(output) = context.authorizer.as_deref() else { return };
    out.object("authorizer", |out| match output {
        AuthorizerOutput::Lambda { principal_id, context: values } => {
            let values =
                values.iter().filter(|(name, _)| !matches!(name.as_str(), "principalId" | "integrationLatency"));
            values.for_each(|(name, value)| out.entry(name, value));
            out.field("principalId", principal_id);
            out.field("integrationLatency", context.outcome.authorizer_latency_ms.unwrap_or(0));
        }
        AuthorizerOutput::Jwt { claims, scopes } => {
            out.field("claims", claims);
            out.field("scopes", scopes);
        }
        AuthorizerOutput::Cognito { claims } => out.field("claims", claims),
    });
}

/// Writes format 2.0 without the body.
pub(crate) fn write_v2(event: &mut Object, context: &Context<'_>) {
    let (request, is_url) = (context.request, context.stage.kind == EndpointKind::FunctionUrl);
    // In this format, AWS reports the path that the request would have without the custom domain.
    let unmapped = request.mapped_stage.as_ref().map(|stage| match stage.name.as_str() {
        crate::state::DEFAULT => context.path.to_owned(),
        name => format!("/{name}{}", context.path),
    });
    let (route_key, decoded_path) =
        (context.route_key(), path::decode_for_event(unmapped.as_deref().unwrap_or(request.path())));
    event.field("version", "2.0");
    event.field("routeKey", &route_key);
    event.field("rawPath", if is_url { request.path() } else { &*decoded_path });
    event.field("rawQueryString", request.raw_query());
    if let Some(cookies) = request.header(header::COOKIE).filter(|cookies| !cookies.is_empty()) {
        event.field("cookies", Array(|| cookies.split(';').map(str::trim).filter(|cookie| !cookie.is_empty())));
    }
    event.object("headers", |headers| {
        let names = request.headers.keys().filter(|name| is_url || **name != header::COOKIE);
        names.for_each(|name| headers.entry(name.as_str(), request.join(name, ",")));
    });
    if !request.query.is_empty() {
        let query = query_by_name(request);
        event
            .object("queryStringParameters", |out| query.iter().for_each(|(name, all)| out.entry(name, all.join(","))));
    }
    if !context.path_parameters.is_empty() {
        event.field("pathParameters", path_parameters(context));
    }
    if !context.stage.variables.is_empty() {
        event.field("stageVariables", &context.stage.variables);
    }
    event.object("requestContext", |out| {
        out.field("accountId", if is_url && context.iam.is_none() { "anonymous" } else { &context.stage.account_id });
        write_variables(out, context, &["apiId", "domainName", "domainPrefix", "requestId", "stage"]);
        out.object("http", |out| {
            out.field("method", request.method.as_str());
            out.field("path", decoded_path);
            out.field("protocol", request.protocol());
            out.field("sourceIp", &request.source_ip);
            out.field("userAgent", context.variable("identity.userAgent").unwrap_or_default());
        });
        out.field("routeKey", route_key);
        out.field("time", request.time());
        out.field("timeEpoch", request.metadata.time_ms);
        if context.iam.is_some() || context.authorizer.is_some() {
            out.object("authorizer", |out| write_authorizer_v2(out, context));
        }
    });
}

fn write_authorizer_v2(out: &mut Object, context: &Context<'_>) {
    match (context.authorizer.as_deref(), &context.iam) {
        (Some(AuthorizerOutput::Lambda { context, .. }), _) => out.field("lambda", context),
        (Some(AuthorizerOutput::Jwt { claims, scopes }), _) => out.object("jwt", |out| {
            out.field("claims", claims);
            out.field("scopes", scopes);
        }),
        (None, Some(iam)) => out.object("iam", |out| {
            out.field("accessKey", &iam.access_key);
            out.field("accountId", &context.stage.account_id);
            out.field("callerId", &iam.user_id);
            out.field("userArn", &iam.user_arn);
            out.field("userId", &iam.user_id);
            out.raw(r#""cognitoIdentity":null,"principalOrgId":null"#);
        }),
        (None, None) | (Some(AuthorizerOutput::Cognito { .. }), _) => {}
    }
}

/// Writes those of the `$context` variables that have a value.
fn write_variables(out: &mut Object, context: &Context<'_>, names: &[&'static str]) {
    for name in names {
        if let Some(value) = context.variable(name) {
            out.field(name, value);
        }
    }
}

fn query_by_name(request: &Request) -> BTreeMap<&str, Vec<&str>> {
    let mut query: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in &request.query {
        query.entry(name).or_default().push(value);
    }
    query
}

fn path_parameters<'a>(context: &Context<'a>) -> BTreeMap<&'a str, Cow<'a, str>> {
    let convert =
        |value: &'a str| if context.stage.kind == EndpointKind::Rest { value.into() } else { path::decode(value) };
    context.path_parameters.iter().map(|&(name, value)| (name, convert(value))).collect()
}
