//! Translates between SQS's query protocol, which integrations use, and its JSON protocol, which Stator serves.
//!
//! Source: Amazon SQS API Reference.

use crate::protocol::{GatewayError, mapping::APPLICATION_JSON};
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use quick_xml::escape::escape;
use serde_json::{Map, Value, json};
use stator_aws::{
    model::Json,
    query::{
        Envelope, Field,
        Layout::{self, Boolean, Integer, Structure, Text},
        Parameters, QueryError,
    },
};

const NAMESPACE: &str = "http://queue.amazonaws.com/doc/2012-11-05/";
const ACTIONS_WITH_RESULT: [&str; 6] =
    ["SendMessage", "SendMessageBatch", "ReceiveMessage", "DeleteMessageBatch", "GetQueueAttributes", "GetQueueUrl"];
const ACTIONS_WITHOUT_RESULT: [&str; 3] = ["DeleteMessage", "ChangeMessageVisibility", "PurgeQueue"];

const fn list(of: &'static Layout) -> Layout {
    Layout::List { element: None, of }
}

const fn map(of: &'static Layout) -> Layout {
    Layout::Map { entry: None, key: "Name", value: "Value", of }
}

const fn text(name: &'static str) -> Field {
    Field::new(name, &Text)
}

const ATTRIBUTES: Layout = map(&Structure(&[text("DataType"), text("StringValue"), text("BinaryValue")]));

/// The members of all supported inputs and of their batch entries. SQS ignores those that an action does not have.
static INPUT: Layout = Structure(&[
    text("Action"),
    text("Id"),
    text("MessageBody"),
    text("MessageDeduplicationId"),
    text("MessageGroupId"),
    text("QueueName"),
    text("QueueOwnerAWSAccountId"),
    text("QueueUrl"),
    text("ReceiptHandle"),
    text("ReceiveRequestAttemptId"),
    Field::new("DelaySeconds", &Integer),
    Field::new("MaxNumberOfMessages", &Integer),
    Field::new("VisibilityTimeout", &Integer),
    Field::new("WaitTimeSeconds", &Integer),
    Field::renamed("AttributeNames", "AttributeName", &list(&Text)),
    Field::renamed("MessageAttributeNames", "MessageAttributeName", &list(&Text)),
    Field::renamed("MessageSystemAttributeNames", "MessageSystemAttributeName", &list(&Text)),
    Field::renamed("MessageAttributes", "MessageAttribute", &ATTRIBUTES),
    Field::renamed("MessageSystemAttributes", "MessageSystemAttribute", &ATTRIBUTES),
    Field::renamed("Entries", "SendMessageBatchRequestEntry", &INPUTS),
    Field::renamed("Entries", "DeleteMessageBatchRequestEntry", &INPUTS),
]);
static INPUTS: Layout = Layout::List { element: None, of: &INPUT };

/// The members of all supported outputs, and of their messages and batch entries.
static OUTPUT: Layout = Structure(&[
    text("Id"),
    text("MessageId"),
    text("ReceiptHandle"),
    text("Body"),
    text("MD5OfBody"),
    text("MD5OfMessageBody"),
    text("MD5OfMessageAttributes"),
    text("MD5OfMessageSystemAttributes"),
    text("SequenceNumber"),
    text("QueueUrl"),
    text("Code"),
    text("Message"),
    Field::new("SenderFault", &Boolean),
    Field::renamed("Attributes", "Attribute", &map(&Text)),
    Field::renamed("MessageAttributes", "MessageAttribute", &ATTRIBUTES),
    Field::renamed("Messages", "Message", &OUTPUTS),
    Field::renamed("Successful", "SendMessageBatchResultEntry", &OUTPUTS),
    Field::renamed("Failed", "BatchResultErrorEntry", &OUTPUTS),
]);
static OUTPUTS: Layout = Layout::List { element: None, of: &OUTPUT };
static DELETE_BATCH_OUTPUT: Layout = Structure(&[
    Field::renamed("Successful", "DeleteMessageBatchResultEntry", &OUTPUTS),
    Field::renamed("Failed", "BatchResultErrorEntry", &OUTPUTS),
]);

pub fn is_supported(action: &str) -> bool {
    ACTIONS_WITH_RESULT.contains(&action) || ACTIONS_WITHOUT_RESULT.contains(&action)
}

/// Returns a form's action and its input as JSON. `action` is the URI's action, or empty. Conflicting values are
/// an error, so a body that a template inserts without encoding cannot replace the template's parameters.
pub fn translate_form(action: &str, query: &str, form: &[u8]) -> Result<(String, Map<String, Value>), QueryError> {
    let parameters = Parameters::parse(query, form.trim_ascii())?;
    let Value::Object(mut input) = to_value(&parameters.to_json(&INPUT)?) else {
        return Err(stator_aws::Error::internal().into());
    };
    let named = input.remove("Action").unwrap_or_default();
    let action = if action.is_empty() { named.as_str().unwrap_or_default() } else { action };
    if !is_supported(action) {
        return Err(QueryError::invalid_action(format!(
            "Stator does not support the action '{action:.80}' in a form."
        )));
    }
    Ok((action.to_owned(), input))
}

/// The recursion is bounded by the number of parts that [`Parameters`] allows in a name.
fn to_value(json: &Json<'_>) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => Value::Number(number.clone()),
        Json::String(text) => text.clone().into(),
        Json::Array(items) => items.iter().map(to_value).collect(),
        Json::Object(members) => members.iter().map(|(name, member)| (name, to_value(member))).collect(),
    }
}

/// The format of a reply in the query protocol: XML, or the same envelope as JSON.
#[derive(Debug)]
pub struct ReplyFormat {
    pub action: String,
    pub is_json: bool,
}

impl ReplyFormat {
    /// Translates a reply of the JSON protocol.
    pub fn translate(&self, reply: &Response<Bytes>, request_id: &str) -> Result<Response<Bytes>, GatewayError> {
        let output = Json::parse(if reply.body().is_empty() { b"{}" } else { reply.body() });
        let output = output.ok_or_else(|| GatewayError::BadGateway("The reply of SQS is not JSON".into()))?;
        if !reply.status().is_success() {
            let member = |name| output.as_object()?.get(name)?.as_str();
            let code =
                reply.headers().get("x-amzn-query-error").and_then(|value| value.to_str().ok()?.split(';').next());
            let code = code.or_else(|| member("__type")?.rsplit('#').next()).unwrap_or("InternalFailure");
            let message = member("message").or_else(|| member("Message")).unwrap_or_default();
            return Ok(error_response(reply.status(), code, message, self.is_json, request_id));
        }
        let action = self.action.as_str();
        let envelope = Envelope { action, namespace: NAMESPACE, request_id };
        let has_result = ACTIONS_WITH_RESULT.contains(&action);
        let body = if self.is_json {
            let mut content = json!({"ResponseMetadata": {"RequestId": request_id}});
            let mut result = to_value(&output);
            if action == "ReceiveMessage" {
                result = json!({"messages": result.get("Messages")});
            }
            if has_result {
                content[format!("{action}Result")] = result;
            }
            json!({format!("{action}Response"): content}).to_string().into_bytes()
        } else if has_result {
            envelope.with_json(&output, if action == "DeleteMessageBatch" { &DELETE_BATCH_OUTPUT } else { &OUTPUT })
        } else {
            envelope.without_output()
        };
        Ok(response(reply.status(), self.is_json, body))
    }
}

/// Returns the reply to a form that [`translate_form`] rejected.
pub fn reject(QueryError(error): &QueryError, is_json: bool, request_id: &str) -> Response<Bytes> {
    let message = error.message.as_deref().unwrap_or_default();
    error_response(StatusCode::BAD_REQUEST, error.type_name, message, is_json, request_id)
}

fn error_response(status: StatusCode, code: &str, message: &str, is_json: bool, request_id: &str) -> Response<Bytes> {
    let fault = if status.is_server_error() { "Receiver" } else { "Sender" };
    let body = if is_json {
        json!({"Error": {"Code": code, "Message": message, "Type": fault}, "RequestId": request_id}).to_string()
    } else {
        let (code, message) = (escape(code), escape(message));
        format!(
            "<ErrorResponse xmlns=\"{NAMESPACE}\"><Error><Type>{fault}</Type><Code>{code}</Code>\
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
