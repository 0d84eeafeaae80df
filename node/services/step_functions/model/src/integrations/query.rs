//! The client's side of AWS's query protocol, which SNS uses: requests are forms, and responses are XML. S3's
//! responses are read in the same way.

use crate::integrations::{
    model::{Member, Service, Shape},
    parameters::text_of,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quick_xml::{Reader, escape::unescape, events::Event};
use serde_json::Value;

/// All characters except those that RFC 3986 calls unreserved.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes a segment of a path, or a value in a query.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Appends a value to a form, as the parameters whose names start with `prefix`.
pub fn write(service: &Service, shape: &str, prefix: &str, value: &Value, form: &mut String) {
    match (service.shape(shape), value) {
        (_, Value::Null) => {}
        (Shape::Structure(members), Value::Object(fields)) => {
            for (member, value) in members.iter().filter_map(|member| Some((member, fields.get(&member.name)?))) {
                let separator = if prefix.is_empty() { "" } else { "." };
                write(service, &member.shape, &format!("{prefix}{separator}{}", member.name), value, form);
            }
        }
        (Shape::List(of), Value::Array(items)) if !items.is_empty() => {
            for (number, item) in (1..).zip(items) {
                write(service, of, &format!("{prefix}.member.{number}"), item, form);
            }
        }
        (Shape::List(_), _) => form.extend(["&", prefix, "="]),
        (Shape::Map { of, key: key_name, value: value_name }, Value::Object(entries)) => {
            for (number, (key, value)) in (1..).zip(entries) {
                form.push_str(&format!("&{prefix}.entry.{number}.{key_name}={}", encode(key)));
                write(service, of, &format!("{prefix}.entry.{number}.{value_name}"), value, form);
            }
        }
        _ => form.extend(["&", prefix, "=", &encode(&text_of(value))]),
    }
}

/// Converts the content of an element to the JSON that the other protocols would carry.
pub fn read(service: &Service, shape: &str, xml: &str) -> Value {
    match service.shape(shape) {
        Shape::Structure(members) => {
            let read_member = |member: &Member| match service.shape(&member.shape) {
                Shape::List(of) if member.is_flattened => {
                    let items = children(xml).filter(|(name, _)| *name == member.name);
                    let items = Vec::from_iter(items.map(|(_, content)| read(service, of, content)));
                    (!items.is_empty()).then(|| items.into())
                }
                _ => Some(read(service, &member.shape, find(xml, &[&member.name])?)),
            };
            members.iter().filter_map(|member| Some((member.name.clone(), read_member(member)?))).collect()
        }
        Shape::List(of) => children(xml).map(|(_, content)| read(service, of, content)).collect(),
        Shape::Map { of, key, value } => {
            let entries = children(xml).filter_map(|(_, entry)| find(entry, &[key]).zip(find(entry, &[value])));
            entries.map(|(key, value)| (text(key), read(service, of, value))).collect()
        }
        Shape::Other => serde_json::from_str(xml).unwrap_or_default(),
        Shape::String | Shape::Blob | Shape::Timestamp => text(xml).into(),
    }
}

/// Returns the content of the element with this path of names.
pub fn find<'x>(xml: &'x str, path: &[&str]) -> Option<&'x str> {
    path.iter()
        .try_fold(xml, |xml, expected| children(xml).find(|(name, _)| name == expected).map(|(_, content)| content))
}

/// Returns the content of a document's root element.
pub fn root(xml: &str) -> &str {
    children(xml).next().map_or("", |(_, content)| content)
}

/// Returns the text of an element without children.
pub fn text(content: &str) -> String {
    unescape(content).map_or_else(|_| content.to_owned(), Into::into)
}

/// Returns the names and contents of the outermost elements. It stops at malformed XML.
fn children(xml: &str) -> impl Iterator<Item = (String, &str)> {
    let mut reader = Reader::from_str(xml);
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(start) => {
                    let span = reader.read_to_end(start.name()).ok()?;
                    let name = String::from_utf8_lossy(start.name().as_ref()).into_owned();
                    return Some((name, xml.get(span.start as usize..span.end as usize)?));
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}
