//! The `Condition` element of a policy statement, all of whose tests must hold. The tables `KEYS` and `OPERATORS` list
//! the supported condition keys and operators.

mod value;

use crate::{
    PolicyError, Request,
    members::{malformed, one_or_many},
    statement::has_variable,
};
use stator_item::json::{Entries, Json};
use value::{PolicyValue, Relation, RequestValue};

/// A supported condition key, that is, a request property that a condition can test.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Key {
    CurrentTime,
    EpochTime,
    PrincipalAccount,
    PrincipalArn,
    PrincipalType,
    SecureTransport,
    SourceIp,
    UserName,
}

/// How a condition operator parses and compares its values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Comparison {
    Text,
    TextIgnoreCase,
    Pattern,
    Arn,
    Number(Relation),
    Date(Relation),
    Flag,
    Network,
}

/// The supported condition keys by name. Names are case-insensitive.
const KEYS: [(&str, Key); 8] = [
    ("aws:CurrentTime", Key::CurrentTime),
    ("aws:EpochTime", Key::EpochTime),
    ("aws:PrincipalAccount", Key::PrincipalAccount),
    ("aws:PrincipalArn", Key::PrincipalArn),
    ("aws:PrincipalType", Key::PrincipalType),
    ("aws:SecureTransport", Key::SecureTransport),
    ("aws:SourceIp", Key::SourceIp),
    ("aws:username", Key::UserName),
];

/// The supported condition operators: name, comparison, and whether the result is negated.
const OPERATORS: [(&str, Comparison, bool); 25] = [
    ("StringEquals", Comparison::Text, false),
    ("StringNotEquals", Comparison::Text, true),
    ("StringEqualsIgnoreCase", Comparison::TextIgnoreCase, false),
    ("StringNotEqualsIgnoreCase", Comparison::TextIgnoreCase, true),
    ("StringLike", Comparison::Pattern, false),
    ("StringNotLike", Comparison::Pattern, true),
    ("ArnEquals", Comparison::Arn, false),
    ("ArnLike", Comparison::Arn, false),
    ("ArnNotEquals", Comparison::Arn, true),
    ("ArnNotLike", Comparison::Arn, true),
    ("NumericEquals", Comparison::Number(Relation::Equal), false),
    ("NumericNotEquals", Comparison::Number(Relation::Equal), true),
    ("NumericLessThan", Comparison::Number(Relation::Less), false),
    ("NumericLessThanEquals", Comparison::Number(Relation::LessOrEqual), false),
    ("NumericGreaterThan", Comparison::Number(Relation::Greater), false),
    ("NumericGreaterThanEquals", Comparison::Number(Relation::GreaterOrEqual), false),
    ("DateEquals", Comparison::Date(Relation::Equal), false),
    ("DateNotEquals", Comparison::Date(Relation::Equal), true),
    ("DateLessThan", Comparison::Date(Relation::Less), false),
    ("DateLessThanEquals", Comparison::Date(Relation::LessOrEqual), false),
    ("DateGreaterThan", Comparison::Date(Relation::Greater), false),
    ("DateGreaterThanEquals", Comparison::Date(Relation::GreaterOrEqual), false),
    ("Bool", Comparison::Flag, false),
    ("IpAddress", Comparison::Network, false),
    ("NotIpAddress", Comparison::Network, true),
];

/// The operator that tests whether a condition key is absent or present.
const NULL: &str = "Null";
/// The operator suffix that makes a test also hold if the key is absent.
const IF_EXISTS: &str = "IfExists";

/// One test of a `Condition` element: an operator applied to one condition key.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Condition {
    key: Key,
    test: Test,
}

#[derive(Clone, PartialEq, Debug)]
enum Test {
    /// The `Null` operator: `true` requires the key to be absent, `false` requires it to be present.
    IsAbsent(bool),
    Compare {
        /// The values from the policy. The comparison succeeds if any of them matches.
        expected: Vec<PolicyValue>,
        is_negated: bool,
        holds_if_absent: bool,
    },
}

impl Condition {
    pub(crate) fn read_all(json: &Json<'_>) -> Result<Vec<Condition>, PolicyError> {
        let operators = json.as_object().into_iter().flat_map(Entries::iter);
        let keys = operators.flat_map(|(operator, keys)| {
            keys.as_object().into_iter().flat_map(Entries::iter).map(move |(key, values)| (operator, key, values))
        });
        keys.map(|(operator, key, values)| Condition::read(operator, key, values)).collect()
    }

    fn read(operator: &str, name: &str, values: &Json<'_>) -> Result<Condition, PolicyError> {
        let key = KEYS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, key)| *key);
        let key = key.ok_or_else(|| PolicyError::Unsupported(format!("The condition key {name}")))?;
        let values: Vec<String> = one_or_many(values).iter().filter_map(text_of).collect();
        if let Some(value) = values.iter().find(|value| has_variable(value)) {
            return Err(PolicyError::Unsupported(format!("The policy variable in {value}")));
        }
        let invalid = |value: &str| malformed(format!("Invalid value for {operator} of {name}: {value}"));
        if operator == NULL {
            let [value] = &values[..] else { return Err(malformed(format!("{NULL} of {name} must have one value"))) };
            let is_absent = value.parse().map_err(|_| invalid(value))?;
            return Ok(Condition { key, test: Test::IsAbsent(is_absent) });
        }
        let plain = operator.strip_suffix(IF_EXISTS);
        let found = OPERATORS.iter().find(|(known, ..)| *known == plain.unwrap_or(operator));
        let (_, comparison, is_negated) =
            *found.ok_or_else(|| PolicyError::Unsupported(format!("The condition operator {operator}")))?;
        if !key.supports(comparison) {
            return Err(PolicyError::Unsupported(format!("The condition operator {operator} of {name}")));
        }
        let read = |value: &String| PolicyValue::read(comparison, value).ok_or_else(|| invalid(value));
        let expected = values.iter().map(read).collect::<Result<_, _>>()?;
        // A condition key that is absent from the request matches no value, so negated operators such as
        // `StringNotEquals` are true.
        let test = Test::Compare { expected, is_negated, holds_if_absent: plain.is_some() || is_negated };
        Ok(Condition { key, test })
    }

    pub(crate) fn holds(&self, request: &Request<'_>) -> bool {
        match (&self.test, self.key.request_value(request)) {
            (Test::IsAbsent(is_absent), request_value) => request_value.is_none() == *is_absent,
            (Test::Compare { holds_if_absent, .. }, None) => *holds_if_absent,
            (Test::Compare { expected, is_negated, .. }, Some(request_value)) => {
                expected.iter().any(|expected| expected.is_satisfied_by(&request_value)) != *is_negated
            }
        }
    }
}

impl Key {
    fn supports(self, comparison: Comparison) -> bool {
        match comparison {
            Comparison::Text | Comparison::TextIgnoreCase | Comparison::Pattern => {
                matches!(self, Key::PrincipalAccount | Key::PrincipalArn | Key::PrincipalType | Key::UserName)
            }
            Comparison::Arn => self == Key::PrincipalArn,
            Comparison::Number(_) => self == Key::EpochTime,
            Comparison::Date(_) => matches!(self, Key::CurrentTime | Key::EpochTime),
            Comparison::Flag => self == Key::SecureTransport,
            Comparison::Network => self == Key::SourceIp,
        }
    }

    /// Returns the value of this condition key for `request`, or `None` if the key is absent.
    fn request_value<'r>(self, request: &Request<'r>) -> Option<RequestValue<'r>> {
        let caller = request.caller;
        Some(match self {
            Key::CurrentTime => RequestValue::Timestamp(request.now_ms),
            Key::EpochTime => RequestValue::Timestamp(request.now_ms / 1_000 * 1_000),
            Key::PrincipalAccount => RequestValue::Text(&caller.account),
            Key::PrincipalArn => RequestValue::Text(&caller.principal_arn),
            Key::PrincipalType => RequestValue::Text(caller.kind),
            Key::SecureTransport => RequestValue::Flag(request.is_secure),
            Key::SourceIp => RequestValue::Address(request.source?.to_canonical()),
            Key::UserName => RequestValue::Text(caller.user_name.as_deref()?),
        })
    }
}

/// Checks the structure of a `Condition` element (operators, then keys, then values), without checking that they are
/// supported.
pub(crate) fn check_structure(json: &Json<'_>) -> Result<(), PolicyError> {
    let wrong =
        || malformed("A statement's Condition must map each operator to condition keys and their values".to_owned());
    for (_, keys) in json.as_object().ok_or_else(wrong)?.iter() {
        for (_, values) in keys.as_object().ok_or_else(wrong)?.iter() {
            let values = one_or_many(values);
            if values.is_empty() || values.iter().any(|value| text_of(value).is_none()) {
                return Err(wrong());
            }
        }
    }
    Ok(())
}

/// Converts a scalar condition value to text. Policies may write numbers and booleans without quotes.
fn text_of(json: &Json<'_>) -> Option<String> {
    match json {
        Json::String(text) => Some(text.to_string()),
        Json::Number(number) => Some(number.to_string()),
        Json::Bool(flag) => Some(flag.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}
