//! The parsed form of a ConditionExpression or FilterExpression: predicates and boolean operators in postfix order.

use crate::{error::Problem, plan::path::Path};
use serde::{Deserialize, Serialize};
use stator_item::Value;
use std::collections::BTreeSet;

/// A boolean condition on one item. Create it by parsing, or by combining predicates with [`Condition::and`],
/// [`Condition::or`] and [`Condition::not`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Condition {
    pub(crate) steps: Vec<ConditionStep>,
}

/// One step of a condition in postfix order. The steps operate on a stack of booleans.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ConditionStep<T = Test> {
    /// Pushes the result of a predicate.
    Test(T),
    /// Replaces the top two booleans with their logical AND.
    And,
    /// Replaces the top two booleans with their logical OR.
    Or,
    /// Negates the top boolean.
    Not,
}

/// A single predicate of a condition, which is true or false for an item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Test {
    /// `attribute_exists(path)`.
    Exists(Path),
    /// `attribute_not_exists(path)`.
    NotExists(Path),
    /// `attribute_type(path, type)`.
    HasType(Path, ValueType),
    /// `begins_with(operand, prefix)`.
    BeginsWith(Operand, Operand),
    /// `contains(operand, part)`.
    Contains(Operand, Operand),
    /// A comparison of two operands, such as `a < b`.
    Compare(Comparator, Operand, Operand),
    /// `operand BETWEEN lower AND upper`. Both bounds are inclusive.
    Between(Operand, Operand, Operand),
    /// `operand IN (list)`.
    In(Operand, Vec<Operand>),
}

/// An operand of a predicate.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Operand {
    /// The item's value at a document path.
    Path(Path),
    /// A literal value.
    Value(Value),
    /// `size(path)`: the size of the item's value at a document path.
    Size(Path),
}

/// A comparison operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Comparator {
    /// The `=` operator.
    Equal,
    /// The `<>` operator.
    NotEqual,
    /// The `<` operator.
    Less,
    /// The `<=` operator.
    LessOrEqual,
    /// The `>` operator.
    Greater,
    /// The `>=` operator.
    GreaterOrEqual,
}

impl Comparator {
    /// Returns the operator as it is written in an expression.
    pub fn symbol(self) -> &'static str {
        match self {
            Comparator::Equal => "=",
            Comparator::NotEqual => "<>",
            Comparator::Less => "<",
            Comparator::LessOrEqual => "<=",
            Comparator::Greater => ">",
            Comparator::GreaterOrEqual => ">=",
        }
    }

    /// Returns the equivalent comparator for swapped operands, such as `>` for `<`.
    pub fn mirrored(self) -> Comparator {
        match self {
            Comparator::Less => Comparator::Greater,
            Comparator::LessOrEqual => Comparator::GreaterOrEqual,
            Comparator::Greater => Comparator::Less,
            Comparator::GreaterOrEqual => Comparator::LessOrEqual,
            Comparator::Equal | Comparator::NotEqual => self,
        }
    }
}

/// An attribute type, as tested by the `attribute_type` function.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ValueType {
    /// Type `S`.
    String,
    /// Type `N`.
    Number,
    /// Type `B`.
    Binary,
    /// Type `BOOL`.
    Bool,
    /// Type `NULL`.
    Null,
    /// Type `L`.
    List,
    /// Type `M`.
    Map,
    /// Type `SS`.
    StringSet,
    /// Type `NS`.
    NumberSet,
    /// Type `BS`.
    BinarySet,
}

impl ValueType {
    /// Parses a DynamoDB type descriptor, such as `S` or `NS`.
    pub fn named(name: &str) -> Option<ValueType> {
        Some(match name {
            "S" => ValueType::String,
            "N" => ValueType::Number,
            "B" => ValueType::Binary,
            "BOOL" => ValueType::Bool,
            "NULL" => ValueType::Null,
            "L" => ValueType::List,
            "M" => ValueType::Map,
            "SS" => ValueType::StringSet,
            "NS" => ValueType::NumberSet,
            "BS" => ValueType::BinarySet,
            _ => return None,
        })
    }

    /// Parses the type named by the second operand of `attribute_type`, which must be a string literal.
    pub fn from_operand(operand: &Operand) -> Result<ValueType, Problem> {
        match operand {
            Operand::Value(Value::String(name)) => {
                ValueType::named(name).ok_or_else(|| Problem::UnknownType(name.to_owned()))
            }
            Operand::Value(value) => {
                Err(Problem::OperandType { operator: "attribute_type", operand_type: value.type_name() })
            }
            Operand::Path(_) | Operand::Size(_) => {
                Err(Problem::OperandType { operator: "attribute_type", operand_type: "{NS,SS,L,BS,N,M,B,S}" })
            }
        }
    }

    /// Returns the type of `value`.
    pub fn of(value: &Value) -> ValueType {
        match value {
            Value::String(_) => ValueType::String,
            Value::Number(_) => ValueType::Number,
            Value::Binary(_) => ValueType::Binary,
            Value::Bool(_) => ValueType::Bool,
            Value::Null => ValueType::Null,
            Value::List(_) => ValueType::List,
            Value::Map(_) => ValueType::Map,
            Value::StringSet(_) => ValueType::StringSet,
            Value::NumberSet(_) => ValueType::NumberSet,
            Value::BinarySet(_) => ValueType::BinarySet,
            Value::Encoded(encoded) => ValueType::of(&encoded.empty()),
        }
    }
}

impl Condition {
    /// Creates a condition that consists of a single predicate.
    pub fn test(test: Test) -> Condition {
        Condition { steps: vec![ConditionStep::Test(test)] }
    }

    /// Returns `self AND other`.
    pub fn and(self, other: Condition) -> Condition {
        self.join(other, ConditionStep::And)
    }

    /// Returns `self OR other`.
    pub fn or(self, other: Condition) -> Condition {
        self.join(other, ConditionStep::Or)
    }

    /// Returns `NOT self`.
    #[expect(clippy::should_implement_trait, reason = "an inherent method, for consistency with `and` and `or`")]
    pub fn not(mut self) -> Condition {
        self.steps.push(ConditionStep::Not);
        self
    }

    fn join(mut self, other: Condition, connective: ConditionStep) -> Condition {
        self.steps.extend(other.steps);
        self.steps.push(connective);
        self
    }

    /// Combines the conditions with `AND`. Returns `None` if there are none.
    pub fn all(conditions: impl IntoIterator<Item = Condition>) -> Option<Condition> {
        conditions.into_iter().reduce(Condition::and)
    }

    /// Creates a condition from steps in postfix order. Returns `None` if the steps are malformed.
    pub fn from_steps(steps: Vec<ConditionStep>) -> Option<Condition> {
        let mut stack_depth: usize = 0;
        for step in &steps {
            stack_depth = match step {
                ConditionStep::Test(_) => stack_depth + 1,
                ConditionStep::Not => stack_depth.checked_sub(1)? + 1,
                ConditionStep::And | ConditionStep::Or => stack_depth.checked_sub(2)? + 1,
            };
        }
        (stack_depth == 1).then_some(Condition { steps })
    }

    /// Returns the steps in postfix order.
    pub fn steps(&self) -> &[ConditionStep] {
        &self.steps
    }

    /// Splits the condition at its top-level `AND` operators, and returns the parts from left to right. The condition
    /// is true if and only if all parts are true.
    pub fn into_conjuncts(mut self) -> Vec<Condition> {
        let starts = self.starts();
        let mut conjuncts = Vec::new();
        // Stack of the subconditions still to split, rightmost on top. Each entry is the exclusive end index of the
        // subcondition's steps.
        let mut ends = vec![self.steps.len()];
        while let Some(end) = ends.pop() {
            let (last, before) = (end.wrapping_sub(1), end.wrapping_sub(2));
            match (self.steps.get(last), starts.get(before)) {
                (Some(ConditionStep::And), Some(right_start)) => {
                    self.steps.truncate(last);
                    ends.extend([*right_start, last]);
                }
                _ => {
                    let start = starts.get(last).copied().unwrap_or(0).min(self.steps.len());
                    conjuncts.push(Condition { steps: self.steps.split_off(start) });
                }
            }
        }
        conjuncts.reverse();
        conjuncts
    }

    /// Returns, for each step, the start index of the subcondition that ends with that step.
    fn starts(&self) -> Vec<usize> {
        let mut starts = Vec::with_capacity(self.steps.len());
        let mut open: Vec<usize> = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            let start = match step {
                ConditionStep::Test(_) => Some(index),
                ConditionStep::Not => open.pop(),
                ConditionStep::And | ConditionStep::Or => open.pop().and_then(|_| open.pop()),
            };
            // A subcondition lacks a start index only if the whole condition is malformed. Such a condition always
            // evaluates to false, and so do the parts that it is split into.
            let start = start.unwrap_or(0);
            open.push(start);
            starts.push(start);
        }
        starts
    }

    /// Returns the predicates in source order.
    pub fn tests(&self) -> impl Iterator<Item = &Test> {
        self.steps.iter().filter_map(|step| match step {
            ConditionStep::Test(test) => Some(test),
            ConditionStep::And | ConditionStep::Or | ConditionStep::Not => None,
        })
    }

    /// Returns the document paths in source order, including duplicates.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.tests().flat_map(Test::paths)
    }

    /// Returns the names of the top-level attributes that the condition reads.
    pub fn attribute_names(&self) -> BTreeSet<&str> {
        self.paths().map(Path::name).collect()
    }
}

impl Test {
    /// Validates the operands and returns the predicate. The parser already does this, so it is only useful for
    /// predicates that are built directly.
    pub fn checked(self) -> Result<Test, Problem> {
        crate::check::test(&self).map(|()| self)
    }

    /// Returns the name of the first top-level attribute that the predicate reads, or an empty string if it reads none.
    pub(crate) fn attribute_name(&self) -> &str {
        self.paths().first().map_or("", |path| path.name())
    }

    pub(crate) fn paths(&self) -> Vec<&Path> {
        match self {
            Test::Exists(path) | Test::NotExists(path) | Test::HasType(path, _) => vec![path],
            _ => self.operands().into_iter().filter_map(Operand::path).collect(),
        }
    }

    /// Returns the literal operands from left to right.
    pub(crate) fn values(&self) -> Vec<&Value> {
        self.operands().into_iter().filter_map(Operand::value).collect()
    }

    pub(crate) fn operands(&self) -> Vec<&Operand> {
        match self {
            Test::Exists(_) | Test::NotExists(_) | Test::HasType(..) => Vec::new(),
            Test::BeginsWith(first, second) | Test::Contains(first, second) | Test::Compare(_, first, second) => {
                vec![first, second]
            }
            Test::Between(operand, lower, upper) => vec![operand, lower, upper],
            Test::In(operand, list) => std::iter::once(operand).chain(list).collect(),
        }
    }
}

impl Operand {
    /// Returns the document path that the operand reads, or `None` for a literal.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Operand::Path(path) | Operand::Size(path) => Some(path),
            Operand::Value(_) => None,
        }
    }

    fn value(&self) -> Option<&Value> {
        match self {
            Operand::Value(value) => Some(value),
            Operand::Path(_) | Operand::Size(_) => None,
        }
    }
}
