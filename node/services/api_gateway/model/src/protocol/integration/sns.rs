//! Converts SNS's replies from XML to the JSON that AWS's query protocol returns for `Accept: application/json`.

use crate::protocol::{GatewayError, mapping::APPLICATION_JSON};
use bytes::Bytes;
use http::{HeaderValue, Response, header};
use serde_json::{Map, Value};
use stator_aws::xml::{Reader, Token};

/// The version of SNS's API. Templates leave it out.
pub const VERSION: &str = "2010-03-31";
/// The lists in SNS's replies. Without a member, their XML is that of an empty string.
const LISTS: [&str; 5] = ["Failed", "Subscriptions", "Successful", "Tags", "Topics"];

#[derive(Default)]
struct Element {
    name: String,
    text: String,
    children: Vec<(String, Value)>,
}

impl Element {
    fn into_json(self) -> Value {
        match self.children.first().map(|(name, _)| name.as_str()) {
            _ if LISTS.contains(&self.name.as_str()) => self.children.into_iter().map(|(_, value)| value).collect(),
            Some("entry") => {
                let entries = self.children.iter().map(|(_, entry)| (entry["key"].as_str(), &entry["value"]));
                entries.map(|(key, value)| (key.unwrap_or_default(), value.clone())).collect()
            }
            Some(_) => Value::Object(Map::from_iter(self.children)),
            None if self.name == "SenderFault" => Value::Bool(self.text == "true"),
            None => Value::String(self.text),
        }
    }
}

/// Returns a reply as JSON: `{"PublishResponse": ...}`, or `{"Error": ..., "RequestId": ...}`. The XML comes from this
/// node's SNS, whose model bounds its depth.
pub fn to_json(xml: &[u8]) -> Option<Value> {
    let (mut reader, mut open) = (Reader::new(xml)?, vec![Element::default()]);
    loop {
        match reader.next_token()? {
            Token::Start(name) => open.push(Element { name, ..Element::default() }),
            Token::Text(text) => open.last_mut()?.text.push_str(&text),
            Token::End => {
                let element = open.pop()?;
                open.last_mut()?.children.push((element.name.clone(), element.into_json()));
            }
            Token::Eof => {
                let (name, root) = open.pop()?.children.pop()?;
                return Some(if name == "ErrorResponse" { root } else { Value::from_iter([(name, root)]) });
            }
        }
    }
}

/// Replaces the XML of a reply with JSON.
pub fn translate(reply: &mut Response<Bytes>) -> Result<(), GatewayError> {
    let json = to_json(reply.body()).ok_or_else(|| GatewayError::BadGateway("The reply of SNS is not XML".into()))?;
    *reply.body_mut() = json.to_string().into();
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(APPLICATION_JSON));
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn to_json_converts_lists_maps_and_escapes() {
        let xml = "<R xmlns=\"n\"><Failed><member><SenderFault>true</SenderFault></member></Failed><Topics/>\
            <Attributes><entry><key>a</key><value>&lt;b&#xD;</value></entry></Attributes></R>\n";
        let expected = json!({"R": {"Failed": [{"SenderFault": true}], "Topics": [], "Attributes": {"a": "<b\r"}}});
        assert_eq!(super::to_json(xml.as_bytes()), Some(expected));
    }
}
