//! Builds a task's HTTP request in its service's protocol.

use crate::{
    integrations::{
        Action, Style,
        model::{Location, Protocol},
        parameters::{self, text_of},
        query::{self, encode},
    },
    language::{Failure, Resource},
};
use bytes::Bytes;
use http::{
    Request,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
    request::Builder,
};
use serde_json::{Map, Value};

/// The attempt of a task that sends a request.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// The task's `Resource`.
    pub resource: &'a Resource,
    /// The ARN of the execution.
    pub execution_arn: &'a str,
    /// The ARN of the execution's state machine.
    pub machine_arn: &'a str,
    /// A UUID that is the same in each repetition of the attempt.
    pub request_id: &'a str,
}

impl Action {
    /// Returns the unsigned request for a task's effective parameters.
    ///
    /// # Errors
    /// `States.Runtime` if the parameters do not fit the operation's input. The service's `SdkClientException` if one
    /// that belongs in the path is null or empty.
    pub fn request(self, parameters: &Value, caller: Caller<'_>) -> Result<Request<Bytes>, Failure> {
        let (head, body) = match caller.resource {
            Resource::Function(arn) => {
                (Request::post(format!("/2015-03-31/functions/{}/invocations", encode(arn))), parameters.to_string())
            }
            _ => self.encode(self.input(parameters, caller)?),
        };
        let invalid = |error: http::Error| format!("A parameter is not valid in an HTTP request: {error}.");
        head.body(body.into()).map_err(|error| self.cannot_call("States.Runtime", &invalid(error)))
    }

    fn cannot_call(self, error: &str, reason: &str) -> Failure {
        Failure::new(error, format!("Cannot call {}: {reason}", self.name))
    }

    fn input(self, parameters: &Value, caller: Caller<'_>) -> Result<Map<String, Value>, Failure> {
        let mut input =
            parameters::convert(self, parameters).map_err(|reason| self.cannot_call("States.Runtime", &reason))?;
        for member in self.service.members(&self.operation.input) {
            if member.is_token {
                input.entry(&member.name).or_insert_with(|| caller.request_id.into());
            }
            // An empty segment would make the path that of another operation.
            if matches!(member.location, Some(Location::Uri(_))) && input.get(&member.name).is_none_or(|it| it == "") {
                let reason = format!("The field '{}' must not be null or empty.", member.sdk_name());
                return Err(self.cannot_call(&format!("{}.SdkClientException", self.error_prefix()), &reason));
            }
        }
        if matches!(self.style, Style::Optimized(_))
            && let Some(Value::Array(entries)) = input.get_mut("Entries")
        {
            for entry in entries.iter_mut().filter_map(Value::as_object_mut) {
                if let Value::Array(resources) = entry.entry("Resources").or_insert_with(|| Value::Array(Vec::new())) {
                    resources.extend([caller.machine_arn.into(), caller.execution_arn.into()]);
                }
            }
        }
        Ok(input)
    }

    fn encode(self, input: Map<String, Value>) -> (Builder, String) {
        let post = |content_type: &str| Request::post("/").header(CONTENT_TYPE, content_type);
        match &self.service.protocol {
            Protocol::Json { target_prefix, content_type } => {
                let head = post(content_type).header("x-amz-target", format!("{target_prefix}.{}", self.name));
                (head, Value::Object(input).to_string())
            }
            Protocol::Query { version } => {
                let mut form = format!("Action={}&Version={version}", self.name);
                query::write(self.service, &self.operation.input, "", &input.into(), &mut form);
                (post("application/x-www-form-urlencoded"), form)
            }
            Protocol::RestJson => {
                let (head, body) = self.encode_rest(input);
                (head.header(CONTENT_TYPE, "application/json"), body)
            }
            Protocol::RestXml => {
                let (mut head, body) = self.encode_rest(input);
                if let Some(headers) = head.headers_mut() {
                    headers.insert(CONTENT_LENGTH, body.len().into());
                }
                (head, body)
            }
        }
    }

    fn encode_rest(self, mut input: Map<String, Value>) -> (Builder, String) {
        let (mut head, mut uri, mut payload) = (Request::builder(), self.operation.uri.replace("+}", "}"), None);
        for member in self.service.members(&self.operation.input) {
            let Some(location) = &member.location else { continue };
            let Some(value) = input.shift_remove(&member.name) else { continue };
            match location {
                Location::Uri(name) => uri = uri.replace(&format!("{{{name}}}"), &encode(&text_of(&value))),
                Location::Querystring(name) => {
                    for item in value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice) {
                        let separator = if uri.contains('?') { '&' } else { '?' };
                        uri = format!("{uri}{separator}{name}={}", encode(&text_of(item)));
                    }
                }
                Location::Header(name) => head = head.header(name, text_of(&value)),
                Location::Headers(prefix) => {
                    for (name, value) in value.as_object().into_iter().flatten() {
                        head = head.header(format!("{prefix}{name}"), text_of(value));
                    }
                }
                Location::Payload => payload = Some(text_of(&value)),
                Location::StatusCode => {}
            }
        }
        let body = payload.or_else(|| (!input.is_empty()).then(|| Value::Object(input).to_string()));
        (head.method(self.operation.method.as_str()).uri(uri), body.unwrap_or_default())
    }
}
