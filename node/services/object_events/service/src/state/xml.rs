//! S3's REST-XML, for its one supported document and for errors. The element names are those of botocore's model.

use crate::state::{Configuration, DestinationKind, Rule, invalid_argument};
use quick_xml::{Reader, escape::resolve_predefined_entity, events::Event};
use stator_aws::ErrorResponse;

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
/// The depth of a filter rule's value, counted from the document.
const DEPTH_MAX: usize = 7;
/// For each kind of destination, the element of its rules and that of its ARN.
const RULE_ELEMENTS: [(DestinationKind, &str, &str); 3] = [
    (DestinationKind::Topic, "TopicConfiguration", "Topic"),
    (DestinationKind::Queue, "QueueConfiguration", "Queue"),
    (DestinationKind::Function, "CloudFunctionConfiguration", "CloudFunction"),
];

#[derive(Default)]
struct Element {
    name: String,
    text: String,
    children: Vec<Element>,
}

impl Element {
    /// Returns the root of a document, or `None` if the document is malformed, is nested too deeply or has a DTD.
    fn parse(xml: &[u8]) -> Option<Element> {
        let (mut reader, mut open) = (Reader::from_str(str::from_utf8(xml).ok()?), vec![Element::default()]);
        reader.config_mut().expand_empty_elements = true;
        loop {
            let text = match reader.read_event().ok()? {
                Event::Start(start) if open.len() < DEPTH_MAX => {
                    let name = str::from_utf8(start.local_name().into_inner()).ok()?.to_owned();
                    open.push(Element { name, ..Element::default() });
                    continue;
                }
                Event::End(_) => {
                    let closed = open.pop()?;
                    open.last_mut()?.children.push(closed);
                    continue;
                }
                Event::Text(text) => text.xml10_content().ok()?.into_owned(),
                Event::CData(text) => text.xml10_content().ok()?.into_owned(),
                Event::GeneralRef(reference) => match reference.resolve_char_ref().ok()? {
                    Some(character) => character.to_string(),
                    None => resolve_predefined_entity(&reference.decode().ok()?)?.to_owned(),
                },
                Event::Comment(_) | Event::Decl(_) | Event::PI(_) => continue,
                Event::Eof => break,
                Event::Start(_) | Event::Empty(_) | Event::DocType(_) => return None,
            };
            open.last_mut()?.text.push_str(text.chars().all(is_allowed).then_some(&text)?);
        }
        let mut document = open.pop().filter(|document| open.is_empty() && document.children.len() == 1)?;
        document.children.pop()
    }

    fn child_text(&self, name: &str) -> Option<&str> {
        self.children.iter().find(|child| child.name == name).map(|child| child.text.as_str())
    }
}

/// Returns whether XML 1.0 can represent the character.
fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

fn element(name: &str, text: &str) -> String {
    let text = text.replace(|character| !is_allowed(character), "\u{fffd}");
    // A parser would turn a literal carriage return into a line feed.
    format!("<{name}>{}</{name}>", quick_xml::escape::partial_escape(text).replace('\r', "&#xD;"))
}

fn malformed() -> ErrorResponse {
    let message = "The XML you provided was not well-formed or did not validate against our published schema";
    ErrorResponse::new(400, "MalformedXML", message)
}

/// Returns the body of an error response.
pub fn error_xml(code: &str, message: &str, request_id: &str) -> String {
    let fields = [element("Code", code), element("Message", message), element("RequestId", request_id)];
    format!("{DECLARATION}<Error>{}</Error>", fields.concat())
}

/// Returns the code and the message of an error response.
pub fn parse_error_xml(xml: &[u8]) -> Option<(String, String)> {
    let error = Element::parse(xml)?;
    Some((error.child_text("Code")?.to_owned(), error.child_text("Message")?.to_owned()))
}

impl Configuration {
    /// Parses and [checks](Configuration::check) a `NotificationConfiguration` document.
    pub fn from_xml(xml: &[u8]) -> Result<Configuration, ErrorResponse> {
        let root = Element::parse(xml).filter(|root| root.name == "NotificationConfiguration").ok_or_else(malformed)?;
        let mut configuration = Configuration::default();
        for child in &root.children {
            match RULE_ELEMENTS.iter().find(|(_, name, _)| child.name == *name) {
                Some((kind, _, arn_element)) => configuration.rules.push(parse_rule(child, *kind, arn_element)?),
                None if child.name == "EventBridgeConfiguration" => configuration.sends_to_eventbridge = true,
                None => return Err(malformed()),
            }
        }
        configuration.check().map(|()| configuration)
    }

    /// Returns the `NotificationConfiguration` document. It leaves out rules whose destination is of no known kind.
    pub fn to_xml(&self) -> String {
        let mut xml =
            format!("{DECLARATION}<NotificationConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
        for rule in &self.rules {
            let kind = DestinationKind::of(&rule.destination);
            let Some((_, name, arn_element)) = RULE_ELEMENTS.iter().find(|one| Some(one.0) == kind) else { continue };
            xml.extend([format!("<{name}>"), element("Id", &rule.id), element(arn_element, &rule.destination)]);
            xml.extend(rule.events.iter().map(|event| element("Event", event)));
            let mut filters = String::new();
            for (name, value) in [("Prefix", &rule.prefix), ("Suffix", &rule.suffix)] {
                let Some(value) = value else { continue };
                filters.extend(["<FilterRule>", &element("Name", name), &element("Value", value), "</FilterRule>"]);
            }
            if !filters.is_empty() {
                xml.extend(["<Filter><S3Key>", &filters, "</S3Key></Filter>"]);
            }
            xml.extend(["</", name, ">"]);
        }
        if self.sends_to_eventbridge {
            xml.push_str("<EventBridgeConfiguration/>");
        }
        xml + "</NotificationConfiguration>"
    }
}

fn parse_rule(element: &Element, kind: DestinationKind, arn_element: &str) -> Result<Rule, ErrorResponse> {
    let mut rule = Rule::default();
    for child in &element.children {
        match child.name.as_str() {
            "Id" => rule.id.clone_from(&child.text),
            "Event" => rule.events.push(child.text.clone()),
            "Filter" if child.children.iter().all(|key| key.name == "S3Key") => {
                child.children.iter().flat_map(|key| &key.children).try_for_each(|one| parse_filter(one, &mut rule))?;
            }
            name if name == arn_element => rule.destination.clone_from(&child.text),
            _ => return Err(malformed()),
        }
    }
    if rule.events.is_empty() {
        return Err(malformed());
    }
    if DestinationKind::of(&rule.destination) != Some(kind) {
        return Err(invalid_argument(format!("The ARN is not valid for a {arn_element}: {:.400}", rule.destination)));
    }
    Ok(rule)
}

fn parse_filter(element: &Element, rule: &mut Rule) -> Result<(), ErrorResponse> {
    let name = element.child_text("Name").filter(|_| element.name == "FilterRule");
    let (name, value) = name.map(str::to_ascii_lowercase).zip(element.child_text("Value")).ok_or_else(malformed)?;
    let filter = match name.as_str() {
        "prefix" => &mut rule.prefix,
        "suffix" => &mut rule.suffix,
        _ => return Err(invalid_argument("filter rule name must be either prefix or suffix")),
    };
    match filter.replace(value.to_owned()) {
        Some(_) => Err(invalid_argument(format!("Cannot specify more than one {name} rule in a filter."))),
        None => Ok(()),
    }
}
