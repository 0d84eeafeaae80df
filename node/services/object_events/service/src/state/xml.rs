//! The XML of a notification configuration. The element names are those of botocore's model.

use crate::state::{Configuration, DestinationKind, Rule, invalid_argument};
use stator_aws::ErrorResponse;
use stator_s3_model::xml::{Element, document, element, malformed, parent};

/// For each kind of destination, the element of its rules and that of its ARN.
const RULE_ELEMENTS: [(DestinationKind, &str, &str); 3] = [
    (DestinationKind::Topic, "TopicConfiguration", "Topic"),
    (DestinationKind::Queue, "QueueConfiguration", "Queue"),
    (DestinationKind::Function, "CloudFunctionConfiguration", "CloudFunction"),
];

/// Returns the code and the message of an error response.
pub fn parse_error_xml(xml: &[u8]) -> Option<(String, String)> {
    let error = Element::parse(xml)?;
    Some((error.child_text("Code")?.to_owned(), error.child_text("Message")?.to_owned()))
}

impl Configuration {
    /// Parses and [checks](Configuration::check) a `NotificationConfiguration` document.
    pub fn from_xml(xml: &[u8]) -> Result<Configuration, ErrorResponse> {
        let root = Element::root(xml, "NotificationConfiguration")?;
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
        let bus = self.sends_to_eventbridge.then(|| "<EventBridgeConfiguration/>".to_owned());
        document("NotificationConfiguration", self.rules.iter().filter_map(rule_xml).chain(bus))
    }
}

fn rule_xml(rule: &Rule) -> Option<String> {
    let kind = DestinationKind::of(&rule.destination)?;
    let (_, name, arn_element) = RULE_ELEMENTS.iter().find(|one| one.0 == kind)?;
    let mut children = vec![element("Id", &rule.id), element(arn_element, &rule.destination)];
    children.extend(rule.events.iter().map(|event| element("Event", event)));
    let filter = |(name, value): (&str, &Option<String>)| {
        Some(parent("FilterRule", [element("Name", name), element("Value", value.as_ref()?)]))
    };
    let filters = Vec::from_iter([("Prefix", &rule.prefix), ("Suffix", &rule.suffix)].into_iter().filter_map(filter));
    children.extend((!filters.is_empty()).then(|| parent("Filter", [parent("S3Key", filters)])));
    Some(parent(name, children))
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
