//! Filter policies, which select the messages that a subscription receives. Their syntax is that of event patterns.
//!
//! Source: Amazon SNS Developer Guide, "Amazon SNS message filtering" and "Filter policy constraints".

use crate::{
    api::message::{AttributeKind, Message},
    state::{Protocol, Subscription, attribute},
};
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use stator_lambda_model::trigger::filter::{Filter, PATTERN_CHARACTERS_MAX};
use std::cell::OnceCell;

pub use stator_lambda_model::trigger::filter::Budget;

const KEYS_MAX: usize = 5;
const COMBINATIONS_MAX: usize = 150;
/// The most comparisons of one policy with one message. Long arrays in a message could otherwise occupy a thread.
const MATCH_STEPS_MAX: u64 = 100_000;
const OR: &str = "$or";

/// A validated filter policy.
#[derive(Clone, PartialEq, Debug)]
pub struct FilterPolicy {
    pattern: Filter,
    applies_to_body: bool,
    /// The top-level keys of all alternatives.
    names: Vec<String>,
}

/// A message's body or attributes as JSON.
enum Parsed {
    /// An object, and the names of the attributes that it lacks because they are unrepresentable.
    Object(Value, Vec<String>),
    /// Valid JSON that a [`Value`] cannot hold: it has an unpaired surrogate, a huge number or too many levels.
    Unrepresentable,
    /// No attributes, or a body that is not a JSON object.
    Absent,
}

/// A message in the forms that filter policies match. Each form is built at most once.
pub struct FilterInput<'a> {
    message: &'a Message,
    attributes: OnceCell<Parsed>,
    default_body: OnceCell<Parsed>,
    /// The bodies of a message with a text for each protocol, indexed by the protocol.
    bodies: [OnceCell<Parsed>; Protocol::ALL.len()],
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
        let names = names(&object);
        let compact = Value::from(object).to_string();
        if compact.chars().count() > PATTERN_CHARACTERS_MAX {
            return Err(format!("a filter policy may have {PATTERN_CHARACTERS_MAX} characters, without white space"));
        }
        let pattern = Filter::parse([compact.as_str()]).map_err(|error| error.to_string())?;
        Ok(FilterPolicy { pattern, applies_to_body, names })
    }

    /// Parses the subscription's policy, if it has one.
    pub fn of(subscription: &Subscription) -> Result<Option<FilterPolicy>, String> {
        let scope = subscription.attribute(attribute::FILTER_POLICY_SCOPE);
        subscription.attribute(attribute::FILTER_POLICY).map(|text| FilterPolicy::parse(text, scope)).transpose()
    }

    /// Returns whether a subscription with this protocol receives the message. As in AWS, no policy matches a message
    /// without attributes, or a body that is not a JSON object. A message that takes too many comparisons matches, so
    /// that it is not lost. So does one for which the policy needs valid JSON that a [`Value`] cannot hold.
    pub fn matches(&self, input: &FilterInput<'_>, protocol: Protocol) -> bool {
        self.matches_within(input, protocol, &mut Budget(u64::MAX)) != Some(false)
    }

    /// Like [`matches`](FilterPolicy::matches), but subtracts its comparisons from a budget that policies share.
    /// Returns `None` once that is spent.
    pub fn matches_within(&self, input: &FilterInput<'_>, protocol: Protocol, shared: &mut Budget) -> Option<bool> {
        let message = input.message;
        let parse = || parse_body(message.text_for(protocol));
        let json = match self.applies_to_body {
            true if message.texts.contains_key(&protocol) => input.bodies[protocol as usize].get_or_init(parse),
            true => input.default_body.get_or_init(parse),
            false => input.attributes.get_or_init(|| attribute_values(message)),
        };
        let json = match json {
            Parsed::Object(json, omitted) if !self.names.iter().any(|name| omitted.contains(name)) => json,
            Parsed::Object(..) | Parsed::Unrepresentable => return Some(true),
            Parsed::Absent => return Some(false),
        };
        let limit = MATCH_STEPS_MAX.min(shared.0);
        let mut own = Budget(limit);
        let is_match = self.pattern.matches_within(json, &mut own) != Some(false);
        shared.0 -= limit - own.0;
        (shared.0 > 0).then_some(is_match)
    }
}

impl<'a> FilterInput<'a> {
    /// Wraps a message.
    pub fn new(message: &'a Message) -> FilterInput<'a> {
        FilterInput { message, attributes: OnceCell::new(), default_body: OnceCell::new(), bodies: Default::default() }
    }
}

/// Returns whether a text is valid JSON that starts with `bracket`.
fn is_json(text: &str, bracket: char) -> bool {
    text.trim_start().starts_with(bracket) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fn parse_body(text: &str) -> Parsed {
    match serde_json::from_str(text) {
        Ok(object) => Parsed::Object(Value::Object(object), Vec::new()),
        Err(_) if is_json(text, '{') => Parsed::Unrepresentable,
        Err(_) => Parsed::Absent,
    }
}

/// Returns the attributes as a JSON object, without binary values and malformed arrays.
fn attribute_values(message: &Message) -> Parsed {
    let mut omitted = Vec::new();
    let values = message.attributes.iter().filter_map(|(name, attribute)| {
        let text = std::str::from_utf8(&attribute.value).ok()?;
        let value = match attribute.kind()? {
            AttributeKind::String => text.into(),
            AttributeKind::StringArray => {
                let array = serde_json::from_str::<Vec<Value>>(text).ok();
                if array.is_none() && is_json(text, '[') {
                    omitted.push(name.clone());
                }
                Value::Array(array?)
            }
            AttributeKind::Number => {
                serde_json::from_str(text).ok().or_else(|| text.parse::<f64>().ok().map(Value::from))?
            }
            AttributeKind::Binary => return None,
        };
        Some((name.clone(), value))
    });
    let object = Value::Object(values.collect());
    if message.attributes.is_empty() { Parsed::Absent } else { Parsed::Object(object, omitted) }
}

/// Returns the policies that a `$or` member lists.
fn alternatives(object: &Map<String, Value>) -> impl Iterator<Item = &Map<String, Value>> {
    object.get(OR).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
}

fn names(object: &Map<String, Value>) -> Vec<String> {
    object.keys().cloned().chain(alternatives(object).flat_map(names)).collect()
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
