//! The conditions of Choice rules.

use stator_aws::wildcard;
use std::cmp::Ordering::{self, Equal, Greater, Less};

use serde_json::Value;

use super::{
    Field,
    fields::{Fields, Language},
    parser::Parser,
};
use crate::language::timestamp;

const MAX_LABEL_BYTES: usize = 60;

#[derive(Debug)]
pub(crate) enum Condition {
    And(Vec<Condition>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    /// A test of the value that `Variable` selects.
    Data(Field, Test),
    /// `Condition`, in JSONata mode.
    Expression(Field),
}

#[derive(Debug)]
pub(crate) enum Test {
    /// True if both sides have the type and their order is one of those listed.
    Compare(ValueType, &'static [Ordering], Operand),
    /// `StringMatches`, as the literal parts between the wildcards.
    Matches(Vec<String>),
    HasType(ValueType, bool),
    IsPresent(bool),
}

#[derive(Debug)]
pub(crate) enum Operand {
    Constant(Value),
    Path(Field),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    Null,
    Boolean,
    Numeric,
    String,
    Timestamp,
}

impl ValueType {
    const NAMES: [(&str, Self); 5] = [
        ("Null", Self::Null),
        ("Boolean", Self::Boolean),
        ("Numeric", Self::Numeric),
        ("String", Self::String),
        ("Timestamp", Self::Timestamp),
    ];

    pub fn includes(self, value: &Value) -> bool {
        match self {
            Self::Null => value.is_null(),
            Self::Boolean => value.is_boolean(),
            Self::Numeric => value.is_number(),
            Self::String => value.is_string(),
            Self::Timestamp => value.as_str().and_then(timestamp::parse).is_some(),
        }
    }

    /// Splits the name of a type off the start of `text`.
    fn split(text: &str) -> Option<(Self, &str)> {
        Self::NAMES.into_iter().find_map(|(name, value_type)| Some((value_type, text.strip_prefix(name)?)))
    }
}

/// The name of a data test, such as `NumericLessThanPath`.
enum Operator {
    Compare { value_type: ValueType, orders: &'static [Ordering], is_path: bool },
    Matches,
    HasType(ValueType),
    IsPresent,
}

impl Operator {
    fn parse(name: &str) -> Option<Self> {
        match (name, name.strip_prefix("Is").and_then(ValueType::split)) {
            ("StringMatches", _) => return Some(Self::Matches),
            ("IsPresent", _) => return Some(Self::IsPresent),
            (_, Some((value_type, ""))) => return Some(Self::HasType(value_type)),
            _ => {}
        }
        let (name, is_path) = name.strip_suffix("Path").map_or((name, false), |name| (name, true));
        let (value_type, relation) = ValueType::split(name)?;
        let orders: &[Ordering] = match (value_type, relation) {
            (ValueType::Null, _) => return None,
            (_, "Equals") => &[Equal],
            (ValueType::Boolean, _) => return None,
            (_, "LessThan") => &[Less],
            (_, "GreaterThan") => &[Greater],
            (_, "LessThanEquals") => &[Less, Equal],
            (_, "GreaterThanEquals") => &[Greater, Equal],
            _ => return None,
        };
        Some(Self::Compare { value_type, orders, is_path })
    }
}

/// Parses the condition of a rule, and returns it with a short description.
pub(super) fn condition(parser: &mut Parser, fields: &mut Fields<'_>) -> Option<(Condition, String)> {
    let is_operator = |name: &&str| matches!(*name, "And" | "Or" | "Not") || Operator::parse(name).is_some();
    let operators: Vec<&str> = fields.names().filter(is_operator).collect();
    for name in operators.iter().chain(&["Variable"]) {
        parser.only_in(Language::JsonPath, fields, name);
    }
    let expression = parser.only_in(Language::Jsonata, fields, "Condition");
    let (condition, mut label) = if parser.language == Language::Jsonata {
        parser.require(fields, &["Condition"]);
        let field = parser.scalar(fields, "Condition", "true, false or a JSONata expression", Value::is_boolean)?;
        (Condition::Expression(field), expression.map(|it| it.as_str().map_or_else(|| it.to_string(), Into::into))?)
    } else if let [operator] = operators[..] {
        match Operator::parse(operator) {
            Some(parsed) => data_test(parser, fields, operator, parsed)?,
            None => combination(parser, fields, operator)?,
        }
    } else {
        parser.invalid("", "A Choice rule must have exactly one comparison operator, or one of And, Or and Not");
        return None;
    };
    if label.len() > MAX_LABEL_BYTES {
        label = format!("{}...", &label[..label.floor_char_boundary(MAX_LABEL_BYTES)]);
    }
    Some((condition, label))
}

fn combination(parser: &mut Parser, fields: &mut Fields<'_>, operator: &str) -> Option<(Condition, String)> {
    if fields.has("Variable") {
        parser.invalid("Variable", format!("A rule with '{operator}' cannot have 'Variable'"));
    }
    if operator == "Not" {
        let value = fields.get("Not")?;
        let (inner, label) = parser.within("Not", |parser| parser.object(value, condition))??;
        return Some((Condition::Not(Box::new(inner)), format!("not ({label})")));
    }
    let parts = parser.objects(fields, operator, |parser, fields, _| condition(parser, fields));
    let (parts, labels): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
    Some(match operator {
        "And" => (Condition::And(parts), format!("({})", labels.join(" and "))),
        _ => (Condition::Or(parts), format!("({})", labels.join(" or "))),
    })
}

fn data_test(
    parser: &mut Parser,
    fields: &mut Fields<'_>,
    name: &str,
    operator: Operator,
) -> Option<(Condition, String)> {
    parser.require(fields, &["Variable"]);
    let (variable, operand) = (fields.get("Variable")?, fields.get(name)?);
    let field = parser.path("Variable", variable)?;
    let test = match operator {
        Operator::Compare { value_type, orders, is_path: true } => {
            Test::Compare(value_type, orders, Operand::Path(parser.path(name, operand)?))
        }
        Operator::Compare { value_type, orders, is_path: false } => {
            let constant = value_type.includes(operand).then(|| Operand::Constant(operand.clone()));
            Test::Compare(value_type, orders, parser.expect(name, &format!("a {value_type:?} value"), constant)?)
        }
        Operator::Matches => {
            let expected = "a string in which each backslash is followed by * or by a backslash";
            Test::Matches(parser.expect(name, expected, operand.as_str().and_then(wildcard::parse))?)
        }
        Operator::HasType(it) => Test::HasType(it, parser.expect(name, "true or false", operand.as_bool())?),
        Operator::IsPresent => Test::IsPresent(parser.expect(name, "true or false", operand.as_bool())?),
    };
    Some((Condition::Data(field, test), format!("{} {name} {operand}", variable.as_str()?)))
}
