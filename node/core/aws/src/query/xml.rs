//! Writes the XML of responses.

use super::{Field, HasLayout, Layout};
use crate::{Error, date_time, model::ToJson, xml::escape};
use quick_xml::events::{BytesStart, BytesText, Event};
use stator_item::json::Json;

type Writer = quick_xml::Writer<Vec<u8>>;

/// The parts of a successful response that surround the operation's output.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    /// The operation's name.
    pub action: &'a str,
    /// The XML namespace of the service.
    pub namespace: &'a str,
    /// The id that is also sent in the `x-amzn-RequestId` header.
    pub request_id: &'a str,
}

impl Envelope<'_> {
    /// Returns the response body of an operation that has an output. Fails with an internal error if the output nests
    /// deeper than the JSON tree allows.
    pub fn with_output<T: ToJson + HasLayout>(self, output: &T) -> Result<Vec<u8>, Error> {
        let json = output.to_json();
        Ok(self.with_json(&Json::parse(&json).ok_or_else(Error::internal)?, T::LAYOUT))
    }

    /// Like [`Envelope::with_output`], for an output that is given as a JSON tree.
    pub fn with_json(self, output: &Json<'_>, layout: &Layout) -> Vec<u8> {
        self.around(|out| value(&format!("{}Result", self.action), output, layout, out))
    }

    /// Returns the response body of an operation that has no output.
    pub fn without_output(self) -> Vec<u8> {
        self.around(|_| {})
    }

    fn around(self, result: impl FnOnce(&mut Writer)) -> Vec<u8> {
        document(&format!("{}Response", self.action), self.namespace, |out| {
            result(out);
            element("ResponseMetadata", out, |out| text("RequestId", self.request_id, out));
        })
    }
}

pub(super) fn document(root: &str, namespace: &str, content: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut out = Writer::new(Vec::new());
    enclose(BytesStart::new(root).with_attributes([("xmlns", namespace)]), &mut out, content);
    write_event(Event::Text(BytesText::new("\n")), &mut out);
    out.into_inner()
}

pub(super) fn element(name: &str, out: &mut Writer, content: impl FnOnce(&mut Writer)) {
    enclose(BytesStart::new(name), out, content);
}

fn enclose(start: BytesStart<'_>, out: &mut Writer, content: impl FnOnce(&mut Writer)) {
    write_event(Event::Start(start.borrow()), out);
    content(out);
    write_event(Event::End(start.to_end()), out);
}

fn write_event(event: Event<'_>, out: &mut Writer) {
    out.write_event(event).expect("writing to a Vec cannot fail");
}

pub(super) fn text(name: &str, text: &str, out: &mut Writer) {
    element(name, out, |out| write_event(Event::Text(BytesText::from_escaped(escape(text))), out));
}

/// Writes `json` as the element `name`, or as several such elements if it is a flattened list or map.
fn value(name: &str, json: &Json<'_>, layout: &Layout, out: &mut Writer) {
    match (layout, json) {
        (Layout::Structure(fields), Json::Object(members)) => element(name, out, |out| {
            for Field { member, name, layout } in *fields {
                if let Some(json) = members.get(member) {
                    value(name, json, layout, out);
                }
            }
        }),
        (Layout::List { element: inner, of }, Json::Array(elements)) => repeated(name, *inner, out, |name, out| {
            elements.iter().for_each(|json| value(name, json, of, out));
        }),
        (Layout::Map { entry, key: key_name, value: value_name, of }, Json::Object(entries)) => {
            repeated(name, *entry, out, |name, out| {
                for (key, json) in entries.iter() {
                    element(name, out, |out| {
                        text(key_name, key, out);
                        value(value_name, json, of, out);
                    });
                }
            });
        }
        (Layout::Timestamp, Json::Number(seconds)) => {
            let ms = (seconds.as_f64().unwrap_or_default() * 1_000.0).round() as u64;
            let time = if ms.is_multiple_of(1_000) { date_time::seconds(ms) } else { date_time::milliseconds(ms) };
            text(name, &format!("{time}Z"), out);
        }
        (_, Json::String(string)) => text(name, string, out),
        (_, Json::Number(number)) => text(name, &number.to_string(), out),
        (_, Json::Bool(flag)) => text(name, &flag.to_string(), out),
        (_, Json::Null | Json::Array(_) | Json::Object(_)) => {}
    }
}

/// Calls `write` with the name of each element of a list or map, inside the element `name` unless it is flattened.
fn repeated(name: &str, inner: Option<&str>, out: &mut Writer, write: impl FnOnce(&str, &mut Writer)) {
    match inner {
        Some(inner) => element(name, out, |out| write(inner, out)),
        None => write(name, out),
    }
}
