//! Encodes the events of InvokeWithResponseStream in AWS's event-stream framing.
//!
//! Source: <https://smithy.io/2.0/aws/amazon-eventstream.html>

use aws_smithy_eventstream::frame::write_message_to;
use aws_smithy_types::event_stream::{Header, HeaderValue, Message};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde_json::{Map, Value};

/// The content type of a response that consists of events.
pub const CONTENT_TYPE: &str = "application/vnd.amazon.eventstream";

/// Room for the headers and checksums, so that a large message does not double its buffer.
const OVERHEAD_BYTES: usize = 160;

/// Encodes a `PayloadChunk` event. SDKs accept payloads of up to 16 MiB.
pub fn payload_chunk(payload: &[u8]) -> Bytes {
    event("PayloadChunk", "application/octet-stream", payload)
}

/// Encodes the final `InvokeComplete` event. `error` is the error object of a failed invocation, whose `errorType`
/// becomes the `ErrorCode`.
pub fn invoke_complete(error: Option<&[u8]>, log_tail: Option<&[u8]>) -> Bytes {
    /// Skips all other members, so that a large error object is not parsed into a tree.
    #[derive(serde::Deserialize)]
    struct ErrorObject {
        #[serde(rename = "errorType")]
        error_type: String,
    }
    let mut members = Map::new();
    if let Some(error) = error {
        let code = serde_json::from_slice::<ErrorObject>(error).map(|object| object.error_type).ok();
        // Clients detect a failure by a non-empty code.
        let code = code.filter(|code| !code.is_empty()).unwrap_or_else(|| "Unhandled".to_owned());
        members.insert("ErrorCode".to_owned(), code.into());
        members.insert("ErrorDetails".to_owned(), String::from_utf8_lossy(error).into());
    }
    members.extend(log_tail.map(|tail| ("LogResult".to_owned(), STANDARD.encode(tail).into())));
    event("InvokeComplete", "application/json", Value::Object(members).to_string().as_bytes())
}

/// Encodes an event of any service.
pub fn event(name: &str, content_type: &str, payload: &[u8]) -> Bytes {
    message(&[(":event-type", name), (":content-type", content_type), (":message-type", "event")], payload)
}

/// Encodes an exception, which ends a stream of events.
pub fn exception(name: &str, content_type: &str, payload: &[u8]) -> Bytes {
    message(&[(":exception-type", name), (":content-type", content_type), (":message-type", "exception")], payload)
}

fn message(headers: &[(&'static str, &str)], payload: &[u8]) -> Bytes {
    let headers = headers.iter().map(|&(name, value)| Header::new(name, HeaderValue::String(value.to_owned().into())));
    let mut encoded = Vec::with_capacity(payload.len() + OVERHEAD_BYTES);
    write_message_to(&Message::new_from_parts(headers.collect(), payload.to_vec()), &mut encoded)
        .expect("the headers are short constants, and every payload is far below the format's 4 GiB");
    encoded.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Buf;
    use proptest::prelude::*;
    use serde_json::json;

    /// Checks the lengths and checksums of a message, and returns its event type and its payload.
    fn decode(message: &Bytes) -> (Bytes, Bytes) {
        let mut rest = message.clone();
        assert_eq!(rest.get_u32() as usize, message.len());
        let header_bytes = rest.get_u32() as usize;
        assert_eq!(rest.get_u32(), crc32fast::hash(&message[..8]));
        let mut headers = rest.split_to(header_bytes);
        assert_eq!(headers.split_to(13), b"\x0b:event-type\x07"[..]);
        let length = usize::from(headers.get_u16());
        let payload = rest.split_to(rest.len() - 4);
        assert_eq!(rest.get_u32(), crc32fast::hash(&message[..message.len() - 4]));
        (headers.split_to(length), payload)
    }

    #[test]
    fn empty_message_has_only_lengths_and_checksums() {
        assert_eq!(hex::encode(message(&[], b"")), "000000100000000005c248eb7d98c8ff");
    }

    #[test]
    fn invoke_complete_has_an_error_code_only_for_a_failure() {
        let members = |error: Option<&str>, log_tail| {
            let (name, payload) = decode(&invoke_complete(error.map(str::as_bytes), log_tail));
            assert_eq!(name, "InvokeComplete");
            serde_json::from_slice::<Value>(&payload).unwrap()
        };
        assert_eq!(members(None, None), json!({}));
        assert_eq!(members(None, Some(&b"END"[..])), json!({"LogResult": "RU5E"}));
        for (error, code) in
            [(r#"{"errorType":"Own"}"#, "Own"), (r#"{"errorType":""}"#, "Unhandled"), ("1", "Unhandled")]
        {
            assert_eq!(members(Some(error), None), json!({"ErrorCode": code, "ErrorDetails": error}));
        }
    }

    proptest! {
        #[test]
        fn payload_chunk_decodes_to_its_payload(payload in any::<Vec<u8>>()) {
            prop_assert_eq!(decode(&payload_chunk(&payload)), (Bytes::from("PayloadChunk"), Bytes::from(payload)));
        }
    }
}
