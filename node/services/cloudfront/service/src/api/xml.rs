//! The REST-XML protocol. Both directions go through the JSON tree that the other protocols use.
//!
//! Source: the Smithy specification, "AWS restXml protocol".

use crate::api::{Answer, error, generated::errors, unsupported};
use serde_json::{Map, Value, json};
use stator_aws::{
    Error,
    model::{Input, Json, ToJson},
    query::QueryError,
    reader::{Shape, Structure, Support},
    rest::HttpRequest,
    xml::{Reader, Token, escape},
};

/// The XML namespace of responses and errors.
pub const NAMESPACE: &str = "http://cloudfront.amazonaws.com/doc/2020-05-31/";

/// The names and the order of the elements inside an element of a response.
pub(crate) enum Layout {
    Scalar,
    List(&'static str, &'static Layout),
    Structure(&'static [(&'static str, &'static Layout)]),
}

/// A structure that is the body of a response.
pub(crate) trait Document: ToJson {
    const ROOT: &'static str;
    const LAYOUT: &'static Layout;
}

fn malformed(reason: impl std::fmt::Display) -> QueryError {
    Error::Serialization(Some(format!("The XML of the request is invalid: {reason}."))).into()
}

/// An unknown element is an error, because it could be a restriction from a later version of the API.
fn member_shape(structure: &Structure, name: &str) -> Answer<&'static Shape> {
    match structure.members.iter().find(|member| member.name == name) {
        Some(member) if member.support == Support::NotYet => Err(unsupported(name)),
        Some(member) => Ok(member.shape),
        None => Err(malformed(format!("{} has no element {name:.100}", structure.name))),
    }
}

/// Reads an element after its start tag. The depth is bounded by that of `shape`, because no shape contains itself.
fn read_element(reader: &mut Reader<'_>, shape: &Shape) -> Answer<Value> {
    let (mut text, mut items, mut members) = (String::new(), Vec::new(), Map::new());
    loop {
        match (reader.next_token(), shape) {
            (Some(Token::Text(part)), _) => text.push_str(&part),
            (Some(Token::Start(_)), Shape::List { of, .. }) => items.push(read_element(reader, of)?),
            (Some(Token::Start(name)), Shape::Structure(structure)) if !members.contains_key(&name) => {
                let value = read_element(reader, member_shape(structure, &name)?)?;
                members.insert(name, value);
            }
            (Some(Token::End), _) => break,
            _ => return Err(malformed("an element is malformed, repeated or unexpected")),
        }
    }
    let count = members.get("Items").and_then(Value::as_array).map_or(0, Vec::len);
    if members.get("Quantity").is_some_and(|quantity| quantity.as_u64() != Some(count as u64)) {
        return Err(error(errors::INCONSISTENT_QUANTITIES, "A Quantity differs from the number of its Items."));
    }
    Ok(match shape {
        Shape::Structure(_) => members.into(),
        Shape::List { .. } => items.into(),
        Shape::Boolean => text.trim().parse::<bool>().map_err(malformed)?.into(),
        Shape::Integer { .. } | Shape::Long { .. } => text.trim().parse::<i64>().map_err(malformed)?.into(),
        _ => text.into(),
    })
}

/// Reads and validates a request. The root element is the input structure, or the member that is its payload.
pub(crate) fn read<T: Input>(request: &HttpRequest<'_>) -> Answer<T> {
    let (mut reader, mut root) =
        (Reader::new(request.body).ok_or_else(|| malformed("it is not UTF-8"))?, None::<Value>);
    loop {
        match reader.next_token() {
            Some(Token::Text(text)) if text.trim().is_empty() => {}
            Some(Token::Start(name)) if root.is_none() && name == T::STRUCTURE.name => {
                root = Some(read_element(&mut reader, &Shape::Structure(T::STRUCTURE))?);
            }
            Some(Token::Start(name)) if root.is_none() => {
                let payload = read_element(&mut reader, member_shape(T::STRUCTURE, &name)?)?;
                root = Some(json!({ name: payload }));
            }
            Some(Token::Eof) => break,
            _ => return Err(malformed("it must have one root element and no DTD")),
        }
    }
    let body = root.map(|root| root.to_string()).unwrap_or_default();
    Ok(T::from_http(&HttpRequest { body: body.as_bytes(), ..*request })?)
}

/// Returns the body of a response. Characters that XML 1.0 cannot represent become U+FFFD.
pub(crate) fn write<T: Document>(document: &T) -> Answer<Vec<u8>> {
    let (json, mut out) = (document.to_json(), format!("<{} xmlns=\"{NAMESPACE}\">", T::ROOT));
    write_content(&Json::parse(&json).ok_or_else(Error::internal)?, T::LAYOUT, &mut out);
    out.extend(["</", T::ROOT, ">"]);
    Ok(out.into_bytes())
}

fn write_element(name: &str, json: &Json<'_>, layout: &Layout, out: &mut String) {
    out.extend(["<", name, ">"]);
    write_content(json, layout, out);
    out.extend(["</", name, ">"]);
}

fn write_content(json: &Json<'_>, layout: &Layout, out: &mut String) {
    match (layout, json) {
        (Layout::Structure(fields), Json::Object(members)) => {
            for (name, layout) in *fields {
                if let Some(json) = members.get(name) {
                    write_element(name, json, layout, out);
                }
            }
        }
        (Layout::List(name, of), Json::Array(items)) => items.iter().for_each(|one| write_element(name, one, of, out)),
        (_, Json::String(text)) => out.push_str(&escape(text)),
        (_, Json::Number(number)) => out.push_str(&number.to_string()),
        (_, Json::Bool(flag)) => out.push_str(&flag.to_string()),
        (_, Json::Null | Json::Array(_) | Json::Object(_)) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::generated::CreateFunctionRequest;

    fn read_config(content: &str) -> Result<String, &'static str> {
        let body = format!(
            "<CreateFunctionRequest><Name>f</Name><FunctionCode>eA==</FunctionCode><FunctionConfig>\
             <Runtime>cloudfront-js-2.0</Runtime>{content}</FunctionConfig></CreateFunctionRequest>"
        );
        let headers = Vec::<(String, String)>::new();
        let request = HttpRequest { path: &[], query: &[], header: &headers, body: body.as_bytes() };
        let input = read::<CreateFunctionRequest>(&request).map_err(|error| error.0.type_name)?;
        Ok(input.function_config.comment)
    }

    #[test]
    fn read_resolves_references_and_keeps_white_space() {
        assert_eq!(read_config("<Comment> &lt;&#65;<![CDATA[&]]></Comment>").as_deref(), Ok(" <A&"));
    }

    #[test]
    fn read_refuses_unknown_repeated_nested_and_unclosed_elements() {
        for content in ["<Other/>", "<Comment/><Comment/>", "<Comment><a/></Comment>", "<Comment>"] {
            assert_eq!(read_config(content), Err("MalformedInput"), "{content}");
        }
    }
}
