//! Translates the requests and replies of integrations in SQS's query protocol, because a direct call uses JSON.
//!
//! Source: Amazon SQS API Reference.

use crate::protocol::{GatewayError, mapping::APPLICATION_JSON};
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Map, Value, json};
use stator_aws::{query::Parameters, xml::escape};
use stator_sqs_model::api::{Operation, SqsError, query};

/// Returns a form's operation and its input as JSON. `action` is the URI's action, or empty. Conflicting values are
/// an error, so a body that a template inserts without encoding cannot replace the template's parameters.
pub fn translate_form(action: &str, query: &str, form: &[u8]) -> Result<(Operation, Map<String, Value>), SqsError> {
    let parameters = Parameters::parse(query, form.trim_ascii())?;
    let operation = query::operation(if action.is_empty() { parameters.get("Action") } else { Some(action) })?;
    Ok((operation, query::input(operation, "/", &parameters)?))
}

/// The format of a reply in the query protocol: XML, or the same envelope as JSON.
#[derive(Debug)]
pub struct ReplyFormat {
    pub operation: Operation,
    pub is_json: bool,
}

impl ReplyFormat {
    /// Translates a reply of the JSON protocol.
    pub fn translate(&self, reply: &Response<Bytes>, request_id: &str) -> Result<Response<Bytes>, GatewayError> {
        let json: &[u8] = if reply.body().is_empty() { b"{}" } else { reply.body() };
        let unreadable = || GatewayError::BadGateway("The reply of SQS is not JSON".into());
        if reply.status().is_success() && !self.is_json {
            let xml = query::response(self.operation, json, request_id).map_err(|_| unreadable())?;
            return Ok(response(reply.status(), false, xml));
        }
        let mut output: Value = serde_json::from_slice(json).map_err(|_| unreadable())?;
        if !reply.status().is_success() {
            let member = |name: &str| output.get(name)?.as_str();
            let code =
                reply.headers().get("x-amzn-query-error").and_then(|value| value.to_str().ok()?.split(';').next());
            let code = code.or_else(|| member("__type")?.rsplit('#').next()).unwrap_or("InternalFailure");
            let message = member("message").or_else(|| member("Message")).unwrap_or_default();
            return Ok(error_response(reply.status(), code, message, self.is_json, request_id));
        }
        if self.operation == Operation::ReceiveMessage {
            output = json!({"messages": output.get("Messages")});
        }
        let (action, mut content) = (self.operation.name(), json!({"ResponseMetadata": {"RequestId": request_id}}));
        if self.operation.output_layout().is_some() {
            content[format!("{action}Result")] = output;
        }
        Ok(response(reply.status(), true, json!({format!("{action}Response"): content}).to_string().into_bytes()))
    }
}

/// Returns the reply to a form that [`translate_form`] rejected.
pub fn reject(error: &SqsError, is_json: bool, request_id: &str) -> Response<Bytes> {
    error_response(StatusCode::BAD_REQUEST, error.code, &error.message, is_json, request_id)
}

fn error_response(status: StatusCode, code: &str, message: &str, is_json: bool, request_id: &str) -> Response<Bytes> {
    let fault = if status.is_server_error() { "Receiver" } else { "Sender" };
    let body = if is_json {
        json!({"Error": {"Code": code, "Message": message, "Type": fault}, "RequestId": request_id}).to_string()
    } else {
        let (namespace, code, message) = (Operation::XML_NAMESPACE, escape(code), escape(message));
        format!(
            "<ErrorResponse xmlns=\"{namespace}\"><Error><Type>{fault}</Type><Code>{code}</Code>\
             <Message>{message}</Message></Error><RequestId>{request_id}</RequestId></ErrorResponse>"
        )
    };
    response(status, is_json, body.into_bytes())
}

fn response(status: StatusCode, is_json: bool, body: Vec<u8>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    let content_type = HeaderValue::from_static(if is_json { APPLICATION_JSON } else { "text/xml" });
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}
