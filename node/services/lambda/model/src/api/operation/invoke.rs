//! The Invoke operation. The body is the payload, so all other parameters are in the URL or in headers.

use crate::api::{
    FunctionReference, LambdaError,
    generated::{InvocationRequest, InvokeWithResponseStreamRequest},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use stator_aws::{model::Input, rest::HttpRequest};

/// Maximum size in bytes of a request or response payload (6 MB).
pub const PAYLOAD_BYTES_MAX: usize = 6 << 20;
/// Maximum size in bytes of the payload of an asynchronous invocation (1 MB).
pub const EVENT_PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// How a function is invoked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InvocationType {
    /// Synchronous: the response contains the function's result.
    RequestResponse,
    /// Asynchronous: the event is accepted now and delivered to the function later.
    Event,
    /// The request is validated, but the function does not run.
    DryRun,
}

/// A validated Invoke, InvokeAsync or InvokeWithResponseStream request. The payload stays in the request body.
#[derive(Clone, PartialEq, Debug)]
pub struct Invoke {
    /// The function to invoke.
    pub function: FunctionReference,
    /// The mode from the `X-Amz-Invocation-Type` header.
    pub invocation_type: InvocationType,
    /// Whether the response should include the tail of the log (`LogType` is `Tail`).
    pub with_log: bool,
    /// The client context, decoded from base64 into the JSON that the runtime passes to the function.
    pub client_context: Option<String>,
}

impl Invoke {
    /// Parses and validates an Invoke request, including its payload.
    pub fn parse(request: &HttpRequest<'_>) -> Result<Invoke, LambdaError> {
        Invoke::new(InvocationRequest::from_http(request)?, request.body)
    }

    /// Parses and validates an InvokeWithResponseStream request, whose invocation type cannot be `Event`.
    pub fn parse_streamed(request: &HttpRequest<'_>) -> Result<Invoke, LambdaError> {
        let InvokeWithResponseStreamRequest { function_name, qualifier, invocation_type, log_type, client_context } =
            InvokeWithResponseStreamRequest::from_http(request)?;
        let input = InvocationRequest { function_name, qualifier, invocation_type, log_type, client_context };
        Invoke::new(input, request.body)
    }

    fn new(input: InvocationRequest, payload: &[u8]) -> Result<Invoke, LambdaError> {
        let invocation_type = match input.invocation_type.as_deref() {
            Some("Event") => InvocationType::Event,
            Some("DryRun") => InvocationType::DryRun,
            _ => InvocationType::RequestResponse,
        };
        check_payload(payload, invocation_type)?;
        let client_context = input.client_context.as_deref().filter(|context| !context.is_empty()).map(read_context);
        Ok(Invoke {
            function: FunctionReference::with_qualifier(&input.function_name, input.qualifier.as_deref())?,
            invocation_type,
            with_log: input.log_type.as_deref() == Some("Tail"),
            client_context: client_context.transpose()?,
        })
    }

    /// Parses an InvokeAsync request as an invocation of type `Event`.
    pub fn parse_async(request: &HttpRequest<'_>) -> Result<Invoke, LambdaError> {
        let input = InvocationRequest::from_http(request)?;
        check_payload(request.body, InvocationType::Event)?;
        let function = FunctionReference::with_qualifier(&input.function_name, input.qualifier.as_deref())?;
        Ok(Invoke { function, invocation_type: InvocationType::Event, with_log: false, client_context: None })
    }
}

fn check_payload(payload: &[u8], invocation_type: InvocationType) -> Result<(), LambdaError> {
    let bytes_max = match invocation_type {
        InvocationType::Event => EVENT_PAYLOAD_BYTES_MAX,
        InvocationType::RequestResponse | InvocationType::DryRun => PAYLOAD_BYTES_MAX,
    };
    if payload.len() > bytes_max {
        return Err(LambdaError::PayloadTooLarge { bytes: payload.len(), bytes_max });
    }
    // An empty payload is valid: the function receives `{}`.
    if !payload.is_empty() && serde_json::from_slice::<serde::de::IgnoredAny>(payload).is_err() {
        return Err(LambdaError::InvalidRequestContent(
            "Could not parse request body into json: Could not parse payload into json".to_owned(),
        ));
    }
    Ok(())
}

fn read_context(context: &str) -> Result<String, LambdaError> {
    let decoded = STANDARD.decode(context).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let is_json = |text: &String| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
    decoded.filter(is_json).as_deref().map(printable_json).ok_or_else(|| {
        LambdaError::InvalidRequestContent("Client context must be a valid Base64-encoded JSON object.".to_owned())
    })
}

/// Rewrites valid JSON in printable ASCII, because the Runtime API passes the client context in a header.
fn printable_json(json: &str) -> String {
    let mut printable = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(b'\t' | b'\n' | b'\r') => printable.push(' '),
            Ok(byte @ b' '..=b'~') => printable.push(char::from(byte)),
            _ => printable.push_str(&format!("\\u{unit:04x}")),
        }
    }
    printable
}
