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
use http::{Request, header::CONTENT_TYPE, request::Builder};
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
    /// `States.Runtime` if the parameters do not fit the operation's input.
    pub fn request(self, parameters: &Value, caller: Caller<'_>) -> Result<Request<Bytes>, Failure> {
        let built = match caller.resource {
            Resource::Function(arn) => {
                let path = format!("/2015-03-31/functions/{}/invocations", encode(arn));
                Ok((Request::post(path), parameters.to_string()))
            }
            _ => self.input(parameters, caller).map(|input| self.encode(input)),
        };
        let request = built.and_then(|(head, body)| {
            head.body(body.into()).map_err(|error| format!("A parameter is not valid in an HTTP request: {error}."))
        });
        request.map_err(|reason| Failure::new("States.Runtime", format!("Cannot call {}: {reason}", self.name)))
    }

    fn input(self, parameters: &Value, caller: Caller<'_>) -> Result<Map<String, Value>, String> {
        let mut input = parameters::convert(self, parameters)?;
        for member in self.service.members(&self.operation.input) {
            if member.is_token {
                input.entry(&member.name).or_insert_with(|| caller.request_id.into());
            }
            // An empty segment would make the path that of another operation.
            if matches!(member.location, Some(Location::Uri(_))) && input.get(&member.name).is_some_and(|it| it == "") {
                return Err(format!("The field '{}' must not be empty.", member.sdk_name()));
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
            Protocol::RestJson => self.encode_rest(input),
        }
    }

    fn encode_rest(self, mut input: Map<String, Value>) -> (Builder, String) {
        let (mut head, mut uri, mut payload) = (Request::builder(), self.operation.uri.clone(), None);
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
                Location::Payload => payload = Some(text_of(&value)),
                Location::StatusCode => {}
            }
        }
        let body = payload.or_else(|| (!input.is_empty()).then(|| Value::Object(input).to_string()));
        let head = head.method(self.operation.method.as_str()).uri(uri).header(CONTENT_TYPE, "application/json");
        (head, body.unwrap_or_default())
    }
}
