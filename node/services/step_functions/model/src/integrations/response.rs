//! Turns a service's response into a task's result or error.

use crate::{
    integrations::{
        Action, Style,
        model::{Location, Protocol, Shape},
        query,
    },
    language::{Failure, MAX_PAYLOAD_BYTES},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{
    HeaderName, HeaderValue, Response, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE, DATE},
};
use serde_json::{Map, Value, json};
use stator_aws::date_time;
use time::{OffsetDateTime, format_description::well_known::Rfc2822, macros::format_description};

/// The largest response that is parsed. Conversion can shrink a response, so the interpreter checks the exact limit.
pub const BODY_BYTES_MAX: usize = 2 * MAX_PAYLOAD_BYTES;
/// The longest `error` and `cause` in AWS's API model.
const ERROR_CHARACTERS_MAX: usize = 256;
pub(super) const CAUSE_CHARACTERS_MAX: usize = 32_768;

impl Action {
    /// Returns the task's result, with the names of members and errors that AWS uses for its kind of resource.
    pub fn result(self, response: &Response<Bytes>) -> Result<Value, Failure> {
        if !response.status().is_success() {
            return Err(self.failure(response));
        }
        if response.headers().contains_key("x-amz-function-error") && !self.is_sdk() {
            return Err(function_failure(response.body()));
        }
        if response.body().len() > BODY_BYTES_MAX {
            let cause = format!("{} returned more than {MAX_PAYLOAD_BYTES} bytes, the limit of a result.", self.name);
            return Err(Failure::new("States.DataLimitExceeded", cause));
        }
        match self.style {
            Style::Function => Ok(payload(response.body())),
            Style::Sdk => Ok(self.to_sdk(self.output(response)?.into(), &self.operation.output)),
            Style::Optimized(_) if self.name == "PutEvents" => {
                let output = Value::from(self.output(response)?);
                if output["FailedEntryCount"].as_u64().is_some_and(|count| count > 0) {
                    return Err(Failure::new("EventBridge.FailedEntry", output.to_string()));
                }
                Ok(output)
            }
            Style::Optimized(_) => {
                let mut output = self.output(response)?;
                output.extend(metadata(response));
                output.sort_keys();
                Ok(output.into())
            }
        }
    }

    /// Returns whether the request failed because the cluster is briefly unavailable, and can be sent again without a
    /// second effect. The gateway marks the responses to throttled requests, which can be sent again too.
    pub fn should_retry(self, response: &Response<Bytes>) -> bool {
        match response.status() {
            // Stator's services use this status only if the request had no effect.
            StatusCode::SERVICE_UNAVAILABLE => true,
            status if status.is_server_error() => self.is_idempotent(),
            // PutEvents reports an unavailable bus in its entries.
            StatusCode::OK if self.name == "PutEvents" => self.output(response).is_ok_and(|output| {
                let mut entries = output.get("Entries").and_then(Value::as_array).into_iter().flatten();
                entries.any(|entry| entry["ErrorCode"] == "InternalException")
            }),
            status if status.is_success() => false,
            _ => self.error(response).0 == "TransactionInProgressException",
        }
    }

    /// Returns the output's members with their names in the API model.
    fn output(self, response: &Response<Bytes>) -> Result<Map<String, Value>, Failure> {
        let (body, members) = (response.body(), self.service.members(&self.operation.output));
        let has_payload = members.iter().any(|member| matches!(member.location, Some(Location::Payload)));
        let parsed = match self.service.protocol {
            _ if has_payload || body.is_empty() || members.is_empty() => Ok(Map::new()),
            Protocol::Query { .. } => {
                let (xml, path) =
                    (String::from_utf8_lossy(body), ["Response", "Result"].map(|end| [self.name, end].concat()));
                let content = query::find(&xml, &[&path[0], &path[1]]).unwrap_or_default();
                serde_json::from_value(query::read(self.service, &self.operation.output, content))
            }
            Protocol::RestXml => serde_json::from_value(self.read_xml(&self.operation.output, body)),
            Protocol::Json { .. } | Protocol::RestJson => serde_json::from_slice(body),
        };
        let unreadable =
            |error| Failure::new("States.Runtime", format!("Cannot read the result of {}: {error}", self.name));
        let mut output = parsed.map_err(unreadable)?;
        for member in members {
            let value = match &member.location {
                Some(Location::Header(name)) => {
                    header(response, name).map(|text| self.read_header(&member.shape, text))
                }
                Some(Location::Headers(prefix)) => {
                    let all = response.headers().iter();
                    let entry = |(name, value): (&HeaderName, &HeaderValue)| {
                        Some((
                            name.as_str().strip_prefix(prefix)?.to_owned(),
                            String::from_utf8_lossy(value.as_bytes()).into_owned(),
                        ))
                    };
                    Some(all.filter_map(entry).collect())
                }
                Some(Location::Payload) if matches!(self.service.shape(&member.shape), Shape::Structure(_)) => {
                    Some(self.read_xml(&member.shape, body))
                }
                Some(Location::StatusCode) => Some(response.status().as_u16().into()),
                Some(Location::Payload) if self.is_sdk() => Some(BASE64_STANDARD.encode(body).into()),
                Some(Location::Payload) => Some(payload(body)),
                _ => None,
            };
            output.extend(value.map(|value| (member.name.clone(), value)));
        }
        Ok(output)
    }

    fn read_xml(self, shape: &str, body: &[u8]) -> Value {
        query::read(self.service, shape, query::root(&String::from_utf8_lossy(body)))
    }

    /// Converts a header to the JSON that a body would carry.
    fn read_header(self, shape: &str, text: &str) -> Value {
        let value = match self.service.shape(shape) {
            Shape::Timestamp => OffsetDateTime::parse(text, &Rfc2822).ok().map(|time| time.unix_timestamp().into()),
            Shape::Other => serde_json::from_str(text).ok(),
            _ => None,
        };
        value.unwrap_or_else(|| text.into())
    }

    /// Renames members, and converts timestamps to ISO 8601 and blobs to text. The parser has limited the depth.
    fn to_sdk(self, value: Value, shape: &str) -> Value {
        match (self.service.shape(shape), value) {
            (Shape::Structure(members), Value::Object(fields)) => {
                let convert = |(name, value): (String, Value)| match members.iter().find(|member| member.name == name) {
                    Some(member) => (member.sdk_name().to_owned(), self.to_sdk(value, &member.shape)),
                    None => (name, value),
                };
                fields.into_iter().map(convert).collect()
            }
            (Shape::Map { of, .. }, Value::Object(entries)) => {
                entries.into_iter().map(|(key, value)| (key, self.to_sdk(value, of))).collect()
            }
            (Shape::List(of), Value::Array(items)) => items.into_iter().map(|item| self.to_sdk(item, of)).collect(),
            (Shape::Timestamp, Value::Number(seconds)) => {
                let ms = (seconds.as_f64().unwrap_or_default() * 1_000.0).round() as u64;
                let time = if ms.is_multiple_of(1_000) { date_time::seconds(ms) } else { date_time::milliseconds(ms) };
                format!("{time}Z").into()
            }
            (Shape::Blob, Value::String(encoded)) => {
                let text = BASE64_STANDARD.decode(&encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
                text.unwrap_or(encoded).into()
            }
            (_, value) => value,
        }
    }

    /// Returns the code and the message of an error response.
    fn error(self, response: &Response<Bytes>) -> (String, String) {
        if let Protocol::Query { .. } | Protocol::RestXml = self.service.protocol {
            let xml = String::from_utf8_lossy(response.body());
            let xml = query::find(&xml, &["ErrorResponse"]).unwrap_or(&xml);
            let part = |name| query::text(query::find(xml, &["Error", name]).unwrap_or_default());
            return (part("Code"), part("Message"));
        }
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let code = header(response, "x-amzn-errortype").or(body["__type"].as_str()).unwrap_or_default();
        let message = body["message"].as_str().or(body["Message"].as_str()).unwrap_or_default();
        (code.rsplit('#').next().unwrap_or_default().to_owned(), message.to_owned())
    }

    fn failure(self, response: &Response<Bytes>) -> Failure {
        let ((code, message), prefix) = (self.error(response), self.error_prefix());
        let other = match self.style {
            Style::Function => "AWSLambdaException".to_owned(),
            Style::Optimized(optimized) => optimized.other_error.to_owned(),
            Style::Sdk => format!("{prefix}Exception"),
        };
        let (status, id) = (response.status().as_u16(), request_id(response));
        let cause =
            format!("{message:.8000} (Service: {prefix}; Status Code: {status}; Error Code: {code}; Request ID: {id})");
        Failure::new(format!("{prefix}.{}", self.service.errors.get(&code).unwrap_or(&other)), cause)
    }
}

fn header<'r>(response: &'r Response<Bytes>, name: &str) -> Option<&'r str> {
    response.headers().get(name)?.to_str().ok()
}

fn request_id(response: &Response<Bytes>) -> &str {
    header(response, "x-amzn-requestid").unwrap_or_default()
}

/// Returns a function's response, as a string unless it is JSON.
pub(super) fn payload(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_else(|_| String::from_utf8_lossy(body).into())
}

/// Returns the failure for a function's error object, whose `errorType` is the error's name.
fn function_failure(body: &[u8]) -> Failure {
    #[derive(serde::Deserialize)]
    struct ErrorObject {
        #[serde(rename = "errorType")]
        name: String,
    }
    let name = serde_json::from_slice::<ErrorObject>(body).ok().map(|error| error.name).filter(|name| !name.is_empty());
    // AWS writes the object again without white space, which matters to `StringMatches`.
    let object = (body.len() <= BODY_BYTES_MAX).then(|| serde_json::from_slice::<Value>(body).ok()).flatten();
    let cause = object.map_or_else(|| String::from_utf8_lossy(body).into_owned(), |object| object.to_string());
    let name = name.as_deref().unwrap_or("Lambda.Unknown");
    Failure::new(format!("{name:.ERROR_CHARACTERS_MAX$}"), format!("{cause:.CAUSE_CHARACTERS_MAX$}"))
}

/// Adds the headers that a response gets only when it is sent over HTTP, because results show them.
pub fn add_http_headers(response: &mut Response<Bytes>, now_ms: u64) {
    let format =
        format_description!("[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT");
    let date = OffsetDateTime::from_unix_timestamp((now_ms / 1_000) as i64).ok().and_then(|it| it.format(format).ok());
    let (length, headers) = (response.body().len(), response.headers_mut());
    // The response to HEAD has the length of a body that it omits.
    headers.entry(CONTENT_LENGTH).or_insert(length.into());
    headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
    if let Some(date) = date.and_then(|date| HeaderValue::try_from(date).ok()) {
        headers.insert(DATE, date);
    }
}

/// Returns AWS's spelling of a header's name, because paths are case-sensitive.
pub(super) fn spelling(name: &HeaderName) -> &str {
    let spelled = ["Content-Length", "Content-Type", "Date", "X-Amz-Executed-Version", "x-amzn-RequestId"];
    spelled.into_iter().find(|known| name == *known).unwrap_or(name.as_str())
}

/// Returns `SdkHttpMetadata` and `SdkResponseMetadata`, which optimized integrations add to a result.
pub fn metadata(response: &Response<Bytes>) -> [(String, Value); 2] {
    let (mut all, mut first) = (Map::new(), Map::new());
    for (name, value) in response.headers() {
        let (name, value) = (spelling(name), String::from_utf8_lossy(value.as_bytes()));
        all.insert(name.to_owned(), json!([value]));
        first.insert(name.to_owned(), value.into());
    }
    let status = response.status().as_u16().into();
    let http = [("AllHttpHeaders", Value::Object(all)), ("HttpHeaders", first.into()), ("HttpStatusCode", status)];
    [
        ("SdkHttpMetadata".to_owned(), http.into_iter().collect()),
        ("SdkResponseMetadata".to_owned(), json!({ "RequestId": request_id(response) })),
    ]
}
