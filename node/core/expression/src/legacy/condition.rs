//! Converts the legacy condition parameters: `Expected`, `QueryFilter`, `ScanFilter` and `KeyConditions`.

use super::LegacyError;
use crate::{
    check::is_ordered,
    evaluate::order,
    parser::OPERATORS_MAX,
    plan::{
        condition::{Comparator, Condition, Operand, Test},
        key_condition::{KeyCondition, KeyTest},
        path::Path,
    },
};
use stator_item::Value;
use std::{collections::BTreeMap, fmt};

/// The legacy `ComparisonOperator` parameter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operator {
    /// `EQ`, `NE`, `LT`, `LE`, `GT` or `GE`.
    Compare(Comparator),
    /// `BETWEEN`: the attribute is within two inclusive bounds.
    Between,
    /// `IN`: the attribute equals one of the values.
    In,
    /// `NULL`: the attribute does not exist.
    Null,
    /// `NOT_NULL`: the attribute exists.
    NotNull,
    /// `CONTAINS`: the attribute contains the value as a substring or element.
    Contains,
    /// `NOT_CONTAINS`: the attribute exists and does not contain the value.
    NotContains,
    /// `BEGINS_WITH`: the value is a prefix of the attribute.
    BeginsWith,
}

/// The legacy `ConditionalOperator` parameter, which combines the conditions on several attributes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConditionalOperator {
    /// All conditions must be true.
    And,
    /// At least one condition must be true.
    Or,
}

/// The condition on one attribute in `QueryFilter`, `ScanFilter` or `KeyConditions`.
#[derive(Clone, PartialEq, Debug)]
pub struct AttributeCondition {
    /// The request's `ComparisonOperator` field.
    pub operator: Operator,
    /// The request's `AttributeValueList` field.
    pub values: Vec<Value>,
}

/// The condition on one attribute in the legacy `Expected` parameter.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ExpectedAttribute {
    /// The request's `Value` field.
    pub value: Option<Value>,
    /// The request's `Exists` field.
    pub exists: Option<bool>,
    /// The request's `ComparisonOperator` field.
    pub operator: Option<Operator>,
    /// The request's `AttributeValueList` field.
    pub values: Option<Vec<Value>>,
}

const OPERATORS: [(&str, Operator); 13] = [
    ("EQ", Operator::Compare(Comparator::Equal)),
    ("NE", Operator::Compare(Comparator::NotEqual)),
    ("LT", Operator::Compare(Comparator::Less)),
    ("LE", Operator::Compare(Comparator::LessOrEqual)),
    ("GT", Operator::Compare(Comparator::Greater)),
    ("GE", Operator::Compare(Comparator::GreaterOrEqual)),
    ("BETWEEN", Operator::Between),
    ("IN", Operator::In),
    ("NULL", Operator::Null),
    ("NOT_NULL", Operator::NotNull),
    ("CONTAINS", Operator::Contains),
    ("NOT_CONTAINS", Operator::NotContains),
    ("BEGINS_WITH", Operator::BeginsWith),
];

impl Operator {
    /// Parses an operator from its API name, such as `EQ`.
    pub fn named(name: &str) -> Option<Operator> {
        OPERATORS.iter().find(|(known, _)| *known == name).map(|(_, operator)| *operator)
    }

    fn accepts_count(self, values_count: usize) -> bool {
        match self {
            Operator::Null | Operator::NotNull => values_count == 0,
            Operator::Between => values_count == 2,
            Operator::In => values_count > 0,
            _ => values_count == 1,
        }
    }

    fn accepts_type(self, value: &Value) -> bool {
        match self {
            Operator::Compare(Comparator::Equal | Comparator::NotEqual) => true,
            Operator::BeginsWith => matches!(value, Value::String(_) | Value::Binary(_)),
            _ => is_ordered(value),
        }
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(OPERATORS.iter().find(|(_, operator)| operator == self).map_or("", |(name, _)| name))
    }
}

/// Converts `QueryFilter` or `ScanFilter` into a condition. Returns `None` if the parameter is empty.
pub fn filter(
    conditions: BTreeMap<String, AttributeCondition>,
    joined: Option<ConditionalOperator>,
) -> Result<Option<Condition>, LegacyError> {
    let conditions = conditions.into_iter().map(|(name, condition)| condition.into_condition(name));
    join(conditions.collect::<Result<_, _>>()?, joined)
}

/// Converts `Expected` into a condition. Returns `None` if the parameter is empty.
pub fn expected(
    attributes: BTreeMap<String, ExpectedAttribute>,
    joined: Option<ConditionalOperator>,
) -> Result<Option<Condition>, LegacyError> {
    let conditions = attributes.into_iter().map(|(name, expected)| expected.into_condition(name));
    join(conditions.collect::<Result<_, _>>()?, joined)
}

/// Converts `KeyConditions` into a key condition. [`KeyCondition::resolve`] later matches it to the key schema.
pub fn key_condition(conditions: BTreeMap<String, AttributeCondition>) -> Result<KeyCondition, LegacyError> {
    if conditions.is_empty() {
        return Err(LegacyError::KeyConditionsMissing);
    }
    let tests = conditions.into_iter().map(|(name, condition)| Ok((name, condition.into_key_test()?)));
    Ok(KeyCondition { tests: tests.collect::<Result<_, _>>()? })
}

fn join(conditions: Vec<Condition>, joined: Option<ConditionalOperator>) -> Result<Option<Condition>, LegacyError> {
    match (joined, conditions.len()) {
        (Some(_), 0) => return Err(LegacyError::OperatorWithoutConditions),
        (Some(_), 1) => return Err(LegacyError::OperatorWithOneCondition),
        (_, conditions_count) if conditions_count > OPERATORS_MAX => {
            return Err(LegacyError::TooManyConditions { conditions_count });
        }
        _ => {}
    }
    let connective = match joined {
        Some(ConditionalOperator::Or) => Condition::or,
        Some(ConditionalOperator::And) | None => Condition::and,
    };
    Ok(conditions.into_iter().reduce(connective))
}

impl AttributeCondition {
    fn check(&self) -> Result<(), LegacyError> {
        let AttributeCondition { operator, values } = self;
        if !operator.accepts_count(values.len()) {
            return Err(LegacyError::ArgumentsCount(*operator));
        }
        if let Some(invalid) = values.iter().find(|value| !operator.accepts_type(value)) {
            return Err(LegacyError::ArgumentType { operator: *operator, value_type: invalid.type_name() });
        }
        if values.windows(2).any(|pair| matches!(pair, [one, two] if one.type_name() != two.type_name())) {
            return Err(LegacyError::ArgumentTypesDiffer);
        }
        match (operator, values.as_slice()) {
            (Operator::Between, [lower, upper]) if order(lower, upper).is_some_and(|order| order.is_gt()) => {
                Err(LegacyError::BoundsReversed)
            }
            _ => Ok(()),
        }
    }

    fn into_condition(self, name: String) -> Result<Condition, LegacyError> {
        self.check()?;
        let path = Path::attribute(name);
        let mut values = self.values.into_iter();
        let mut next = || values.next().map(Operand::Value).ok_or(LegacyError::ArgumentsCount(self.operator));
        let test = match self.operator {
            Operator::Null => Test::NotExists(path),
            Operator::NotNull => Test::Exists(path),
            Operator::Compare(comparator) => Test::Compare(comparator, Operand::Path(path), next()?),
            Operator::Between => Test::Between(Operand::Path(path), next()?, next()?),
            Operator::In => {
                // The `IN` list may have thousands of values, so use a set to avoid a linear search.
                let set = Value::set_of(values.collect()).ok_or(LegacyError::ArgumentTypesDiffer)?;
                Test::Contains(Operand::Value(set), Operand::Path(path))
            }
            Operator::BeginsWith => Test::BeginsWith(Operand::Path(path), next()?),
            Operator::Contains => Test::Contains(Operand::Path(path), next()?),
            Operator::NotContains => {
                let contains = Condition::test(Test::Contains(Operand::Path(path.clone()), next()?));
                return Ok(Condition::test(Test::Exists(path)).and(contains.not()));
            }
        };
        Ok(Condition::test(test))
    }

    fn into_key_test(self) -> Result<KeyTest, LegacyError> {
        self.check()?;
        let mut values = self.values.into_iter();
        let mut next = || values.next().ok_or(LegacyError::ArgumentsCount(self.operator));
        match self.operator {
            Operator::Compare(Comparator::NotEqual) => Err(LegacyError::KeyOperator),
            Operator::Compare(comparator) => Ok(KeyTest::Compare(comparator, next()?)),
            Operator::Between => Ok(KeyTest::Between(next()?, next()?)),
            Operator::BeginsWith => Ok(KeyTest::BeginsWith(next()?)),
            Operator::In | Operator::Null | Operator::NotNull | Operator::Contains | Operator::NotContains => {
                Err(LegacyError::KeyOperator)
            }
        }
    }
}

impl ExpectedAttribute {
    fn into_condition(self, name: String) -> Result<Condition, LegacyError> {
        let ExpectedAttribute { value, exists, operator, values } = self;
        if value.is_some() && values.is_some() {
            return Err(LegacyError::ValueWithList(name));
        }
        let Some(operator) = operator else {
            return if values.is_some() {
                Err(LegacyError::ListWithoutOperator(name))
            } else {
                value_or_exists_condition(name, value, exists)
            };
        };
        if exists.is_some() {
            return Err(LegacyError::ExistsWithOperator(name));
        }
        let values = match (values, value) {
            (Some(values), _) => values,
            (None, Some(value)) => vec![value],
            (None, None) if matches!(operator, Operator::Null | Operator::NotNull) => Vec::new(),
            (None, None) => return Err(LegacyError::OperatorWithoutValue { operator, name }),
        };
        AttributeCondition { operator, values }.into_condition(name)
    }
}

/// Converts an `Expected` entry in the oldest form, which has only `Value` and `Exists` and no operator.
fn value_or_exists_condition(
    name: String,
    value: Option<Value>,
    exists: Option<bool>,
) -> Result<Condition, LegacyError> {
    let missing = |exists| LegacyError::ValueMissing { exists, name: name.clone() };
    match (exists, value) {
        (Some(false), None) => Ok(Condition::test(Test::NotExists(Path::attribute(name)))),
        (Some(false), Some(_)) => Err(LegacyError::ValueNotAllowed(name)),
        (Some(true), None) => Err(missing("true")),
        (None, None) => Err(missing("null")),
        (Some(true) | None, Some(value)) => {
            let path = Operand::Path(Path::attribute(name));
            Ok(Condition::test(Test::Compare(Comparator::Equal, path, Operand::Value(value))))
        }
    }
}
