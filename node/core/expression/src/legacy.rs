//! Converts the legacy parameters that predate expressions into the same parsed form as expressions: `Expected`,
//! `ConditionalOperator`, `AttributeUpdates`, `KeyConditions`, `QueryFilter`, `ScanFilter` and `AttributesToGet`.
//!
//! Invalid parameters are rejected with DynamoDB's messages ([`LegacyError`]). An accepted parameter costs no more to
//! evaluate than the largest allowed expression.

mod condition;
mod update;

pub use condition::{
    AttributeCondition, ConditionalOperator, ExpectedAttribute, Operator, expected, filter, key_condition,
};
pub use update::{Action, AttributeUpdate, update};

use crate::{
    parser::OPERATORS_MAX,
    plan::{path::Path, projection::Projection},
};

/// A validation error in legacy parameters. It displays as DynamoDB's error message.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum LegacyError {
    /// The request has both legacy and expression parameters, which the fields list by name.
    #[error(
        "Can not use both expression and non-expression parameters in the same request: Non-expression parameters: \
         {{{}}} Expression parameters: {{{}}}",
        legacy.join(", "), expressions.join(", ")
    )]
    Mixed {
        /// The names of the legacy parameters in the request.
        legacy: Vec<&'static str>,
        /// The names of the expression parameters in the request.
        expressions: Vec<&'static str>,
    },
    /// `AttributeValueList` has the wrong number of values for the operator.
    #[error("One or more parameter values were invalid: Invalid number of argument(s) for the {0} ComparisonOperator")]
    ArgumentsCount(Operator),
    /// A value has a type that the operator does not accept.
    #[error(
        "One or more parameter values were invalid: ComparisonOperator {operator} is not valid for {value_type} \
         AttributeValue type"
    )]
    ArgumentType {
        /// The operator or function.
        operator: Operator,
        /// The value's type, such as `N`.
        value_type: &'static str,
    },
    /// The values in `AttributeValueList` have different types.
    #[error(
        "One or more parameter values were invalid: AttributeValues inside AttributeValueList must be of same type"
    )]
    ArgumentTypesDiffer,
    /// The lower bound of `BETWEEN` is greater than the upper bound.
    #[error("The BETWEEN condition was provided a range where the lower bound is greater than the upper bound")]
    BoundsReversed,
    /// `ConditionalOperator` is set, but there are no conditions.
    #[error("ConditionalOperator cannot be used without Filter or Expected")]
    OperatorWithoutConditions,
    /// `ConditionalOperator` is set, but there is only one condition.
    #[error("ConditionalOperator can only be used when Filter or Expected has two or more elements")]
    OperatorWithOneCondition,
    /// An `Expected` entry has `AttributeValueList` but no `ComparisonOperator`.
    #[error(
        "One or more parameter values were invalid: AttributeValueList can only be used with a ComparisonOperator for \
         Attribute: {0}"
    )]
    ListWithoutOperator(String),
    /// An `Expected` entry has both `Value` and `AttributeValueList`.
    #[error(
        "One or more parameter values were invalid: Value and AttributeValueList cannot be used together for \
         Attribute: {0}"
    )]
    ValueWithList(String),
    /// An `Expected` entry has both `Exists` and `ComparisonOperator`.
    #[error(
        "One or more parameter values were invalid: Exists and ComparisonOperator cannot be used together for \
         Attribute: {0}"
    )]
    ExistsWithOperator(String),
    /// An `Expected` entry has a `ComparisonOperator` that needs a value, but no value.
    #[error(
        "One or more parameter values were invalid: Value or AttributeValueList must be used with ComparisonOperator: \
         {operator} for Attribute: {name}"
    )]
    OperatorWithoutValue {
        /// The operator or function.
        operator: Operator,
        /// The attribute's name.
        name: String,
    },
    /// An `Expected` entry has no `Value`, although `Exists` is true or unset.
    #[error(
        "One or more parameter values were invalid: Value must be provided when Exists is {exists} for Attribute: \
         {name}"
    )]
    ValueMissing {
        /// The value of `Exists`, as the message prints it.
        exists: &'static str,
        /// The attribute's name.
        name: String,
    },
    /// An `Expected` entry has a `Value`, although `Exists` is false.
    #[error("One or more parameter values were invalid: Value cannot be used when Exists is false for Attribute: {0}")]
    ValueNotAllowed(String),
    /// A `PUT` or `ADD` action has no value.
    #[error(
        "One or more parameter values were invalid: Only DELETE action is allowed when no attribute value is specified"
    )]
    ActionWithoutValue,
    /// The value of an `ADD` action is not a number, set or list.
    #[error("One or more parameter values were invalid: ADD action is not supported for the type {0}")]
    AddType(&'static str),
    /// The value of a `DELETE` action is not a set.
    #[error("One or more parameter values were invalid: DELETE action with value is not supported for the type {0}")]
    DeleteType(&'static str),
    /// `KeyConditions` is empty.
    #[error("Conditions can be of length 1 or 2 only")]
    KeyConditionsMissing,
    /// `KeyConditions` uses an operator that does not select a key range.
    #[error("Attempted conditional constraint is not an indexable operation")]
    KeyOperator,
    /// `AttributesToGet` lists the same name twice.
    #[error("One or more parameter values were invalid: Duplicate value in attribute name: {0}")]
    DuplicateName(String),
    /// The request has more conditions than an expression may have operators. This limit is Stator's own, because every
    /// condition is evaluated for every item.
    #[error("The request has too many conditions; number of conditions: {conditions_count}, limit: {OPERATORS_MAX}")]
    TooManyConditions {
        /// The number of conditions found.
        conditions_count: usize,
    },
}

/// Rejects a request that has both legacy and expression parameters. Pass the names of the parameters that are present,
/// in the order in which DynamoDB's error message lists them.
pub fn refuse_mixed(legacy: Vec<&'static str>, expressions: Vec<&'static str>) -> Result<(), LegacyError> {
    if legacy.is_empty() || expressions.is_empty() {
        return Ok(());
    }
    Err(LegacyError::Mixed { legacy, expressions })
}

/// Converts `AttributesToGet` into a projection. Rejects duplicate names.
pub fn attributes_to_get<'n>(names: impl IntoIterator<Item = &'n str>) -> Result<Projection, LegacyError> {
    let mut seen = std::collections::BTreeSet::new();
    let mut paths = Vec::new();
    for name in names {
        if !seen.insert(name) {
            return Err(LegacyError::DuplicateName(name.to_owned()));
        }
        paths.push(Path::attribute(name));
    }
    Ok(Projection::of(paths))
}
