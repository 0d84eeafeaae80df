//! Filter policies, which select the messages that a subscription receives. Their syntax is that of event patterns.
//!
//! Source: Amazon SNS Developer Guide, "Amazon SNS message filtering" and "Filter policy constraints".

use crate::{
    api::message::{AttributeKind, Message},
    state::{Protocol, Subscription, attribute},
};
use serde_json::{Map, Value};
use stator_patterns::{Budget, Filter, PATTERN_CHARACTERS_MAX};
use std::cell::OnceCell;

const KEYS_MAX: usize = 5;
const COMBINATIONS_MAX: usize = 150;
const OR: &str = "$or";

/// A validated filter policy.
#[derive(Clone, PartialEq, Debug)]
pub struct FilterPolicy {
    pattern: Filter,
    applies_to_body: bool,
}

/// A message in the forms that filter policies match. Each form is built at most once.
pub struct FilterInput<'a> {
    message: &'a Message,
    attributes: OnceCell<Option<Value>>,
    default_body: OnceCell<Option<Value>>,
    /// The bodies of a message with a text for each protocol, indexed by the protocol.
    bodies: [OnceCell<Option<Value>>; Protocol::ALL.len()],
}

impl FilterPolicy {
    /// Parses a policy for a `FilterPolicyScope`, whose default is `MessageAttributes`. The error is the reason.
    pub fn parse(text: &str, scope: Option<&str>) -> Result<FilterPolicy, String> {
        let object: Map<String, Value> = serde_json::from_str(text).map_err(|_| "failed to parse JSON")?;
        let applies_to_body = scope == Some("MessageBody");
        if !applies_to_body && is_nested(&object) {
            return Err("Filter policy scope MessageAttributes does not support nested filter policy".to_owned());
        }
        if keys(&object) > KEYS_MAX {
            return Err(format!("Filter policy can not have more than {KEYS_MAX} keys"));
        }
        if combinations(&object, 1) > COMBINATIONS_MAX {
            return Err(format!("Filter policy is too complex: it may have {COMBINATIONS_MAX} combinations of values"));
        }
        let compact = Value::from(object).to_string();
        if compact.chars().count() > PATTERN_CHARACTERS_MAX {
            return Err(format!("a filter policy may have {PATTERN_CHARACTERS_MAX} characters, without white space"));
        }
        let pattern = Filter::parse([compact.as_str()]).map_err(|error| error.to_string())?;
        Ok(FilterPolicy { pattern, applies_to_body })
    }

    /// Parses the subscription's policy, if it has one.
    pub fn of(subscription: &Subscription) -> Result<Option<FilterPolicy>, String> {
        let scope = subscription.attribute(attribute::FILTER_POLICY_SCOPE);
        subscription.attribute(attribute::FILTER_POLICY).map(|text| FilterPolicy::parse(text, scope)).transpose()
    }

    /// Returns whether a subscription with this protocol receives the message. As in AWS, no policy matches a message
    /// without attributes, or a body that is not a JSON object.
    pub fn matches(&self, input: &FilterInput<'_>, protocol: Protocol) -> bool {
        self.matches_within(input, protocol, &mut Budget { ..Budget::UNLIMITED }) != Some(false)
    }

    /// Like [`matches`](FilterPolicy::matches), but subtracts its comparisons from a budget that policies share.
    /// Returns `None` once that is spent.
    pub fn matches_within(&self, input: &FilterInput<'_>, protocol: Protocol, shared: &mut Budget) -> Option<bool> {
        let message = input.message;
        let parse = || stator_patterns::read(message.text_for(protocol)).filter(Value::is_object);
        let json = match self.applies_to_body {
            true if message.texts.contains_key(&protocol) => input.bodies[protocol as usize].get_or_init(parse),
            true => input.default_body.get_or_init(parse),
            false => input.attributes.get_or_init(|| attribute_values(message)),
        };
        json.as_ref().map_or(Some(false), |json| self.pattern.matches_within(json, shared))
    }
}

impl<'a> FilterInput<'a> {
    /// Wraps a message.
    pub fn new(message: &'a Message) -> FilterInput<'a> {
        FilterInput { message, attributes: OnceCell::new(), default_body: OnceCell::new(), bodies: Default::default() }
    }
}

/// Returns the attributes as a JSON object, without binary values and malformed arrays.
fn attribute_values(message: &Message) -> Option<Value> {
    let values = message.attributes.iter().filter_map(|(name, attribute)| {
        let text = std::str::from_utf8(&attribute.value).ok()?;
        let value = match attribute.kind()? {
            AttributeKind::String => text.into(),
            AttributeKind::StringArray => stator_patterns::read(text).filter(Value::is_array)?,
            AttributeKind::Number => {
                serde_json::from_str(text).ok().or_else(|| text.parse::<f64>().ok().map(Value::from))?
            }
            AttributeKind::Binary => return None,
        };
        Some((name.clone(), value))
    });
    (!message.attributes.is_empty()).then(|| Value::Object(values.collect()))
}

/// Returns the policies that a `$or` member lists.
fn alternatives(object: &Map<String, Value>) -> impl Iterator<Item = &Map<String, Value>> {
    object.get(OR).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
}

fn is_nested(object: &Map<String, Value>) -> bool {
    object.values().any(Value::is_object) || alternatives(object).any(is_nested)
}

/// Returns the most top-level keys that one alternative has.
fn keys(object: &Map<String, Value>) -> usize {
    object.keys().filter(|key| *key != OR).count() + alternatives(object).map(keys).max().unwrap_or(0)
}

/// Returns AWS's measure of complexity: the product of each list's length and depth, with a sum for `$or`.
fn combinations(object: &Map<String, Value>, depth: usize) -> usize {
    let factors = object.iter().map(|(key, value)| match value {
        Value::Array(_) if key == OR => {
            alternatives(object).map(|one| combinations(one, depth)).fold(0, usize::saturating_add)
        }
        Value::Array(values) => values.len().saturating_mul(depth),
        Value::Object(nested) => combinations(nested, depth + 1),
        _ => 1,
    });
    factors.fold(1, |product, factor| product.saturating_mul(factor.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::message::Attribute;

    fn matches(policy: &str, scope: Option<&str>, message: &Message) -> bool {
        FilterPolicy::parse(policy, scope).unwrap().matches(&FilterInput::new(message), Protocol::Sqs)
    }

    #[test]
    fn attribute_policy_matches_by_data_type() {
        let attributes = [("s", "String", "5"), ("n", "Number", "+5.0"), ("a", "String.Array", "[\"x\", 7]")];
        let attributes = attributes.into_iter().chain([("b", "Binary", "x")]).map(|(name, data_type, value)| {
            (name.to_owned(), Attribute { data_type: data_type.to_owned(), value: value.into() })
        });
        let message = Message { attributes: attributes.collect(), ..Message::default() };
        for (policy, expected) in [
            (r#"{"s": ["5"], "n": [5]}"#, true),
            (r#"{"s": [5]}"#, false),
            (r#"{"n": [{"numeric": [">", 4, "<=", 5]}]}"#, true),
            (r#"{"a": [7]}"#, true),
            (r#"{"a": ["y"]}"#, false),
            (r#"{"b": ["x"]}"#, false),
            (r#"{"c": [{"exists": false}]}"#, true),
            (r#"{"$or": [{"s": ["6"]}, {"a": [{"prefix": "x"}]}]}"#, true),
        ] {
            assert_eq!(matches(policy, None, &message), expected, "{policy}");
        }
        assert!(!matches(r#"{"c": [{"exists": false}]}"#, None, &Message::default()));
    }

    #[test]
    fn body_policy_matches_the_text_for_the_protocol() {
        let (policy, scope) = (r#"{"a": {"b": [1]}}"#, Some("MessageBody"));
        let mut message = Message { text: r#"{"a": [{"b": 1}]}"#.to_owned(), ..Message::default() };
        assert!(matches(policy, scope, &message));
        message.texts.insert(Protocol::Sqs, "not JSON".to_owned());
        assert!(!matches(policy, scope, &message));
    }

    #[test]
    fn policy_beyond_a_limit_is_rejected() {
        let list = |length: usize| Value::from_iter(0..length);
        for (policy, scope, reason) in [
            (r#"{"$or": [{"a": {"b": [1]}}, {"c": [1]}]}"#.to_owned(), None, "nested"),
            (r#"{"a": [1], "b": [1], "c": [1], "d": [1], "e": [1], "f": [1]}"#.to_owned(), None, "5 keys"),
            (format!(r#"{{"a": {}, "b": {}}}"#, list(19), list(8)), None, "too complex"),
            (format!(r#"{{"a": {{"b": {}}}}}"#, list(76)), Some("MessageBody"), "too complex"),
            ("[]".to_owned(), None, "JSON"),
        ] {
            assert!(FilterPolicy::parse(&policy, scope).unwrap_err().contains(reason), "{policy}");
        }
        assert!(FilterPolicy::parse(&format!(r#"{{"a": {}, "b": {}}}"#, list(15), list(10)), None).is_ok());
    }
}
