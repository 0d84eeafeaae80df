//! Parses a request's expressions and placeholders, and reports errors in the same order as DynamoDB.

use super::{attributes, legacy};
use crate::api::error_table::{ApiError, InvalidValue};
use stator_aws::reader::Members;
use stator_expression::{
    Condition, Expressions, KeyCondition, Kind, Placeholders, Projection, SearchCondition, Update, check_names,
    check_values,
};
use stator_item::{
    Item,
    json::{Json, ValueError},
};
use std::collections::BTreeMap;

/// Describes which expression parameters an operation accepts.
pub struct Grammar {
    /// Member names of all expressions that the operation accepts.
    pub expressions: &'static [&'static str],
    /// Member names of the legacy parameters that the expressions replace. A request cannot mix the two kinds.
    pub legacy: &'static [&'static str],
    /// End of the error message for a request that has `ExpressionAttributeValues` but no expression. `None` if the
    /// operation accepts no values.
    pub unused_values_suffix: Option<&'static str>,
}

/// A request's `ExpressionAttributeNames` and `ExpressionAttributeValues`, validated independently of the expressions.
#[derive(Debug, Default)]
pub struct ExpressionAttributes {
    /// The attribute name for each `#name` placeholder.
    pub names: BTreeMap<String, String>,
    /// The value for each `:value` placeholder.
    pub values: Item,
}

impl ExpressionAttributes {
    /// Reads `ExpressionAttributeNames` and `ExpressionAttributeValues`. Returns a validation error if they, or the
    /// request's expression fields, violate `grammar`.
    pub fn read(members: Members<'_>, grammar: &Grammar) -> Result<ExpressionAttributes, ApiError> {
        legacy::refuse_mixed(members, grammar.legacy, grammar.expressions)?;
        let present = grammar.expressions.iter().any(|name| members.has(name));
        let expressions = if present { Expressions::Present } else { Expressions::Absent };
        let mut expression_attributes = ExpressionAttributes::default();
        if let Some(names) = members.map("ExpressionAttributeNames") {
            let text = |json: &Json<'_>| json.as_str().unwrap_or_default().to_owned();
            expression_attributes.names = names.iter().map(|(key, json)| (key.to_owned(), text(json))).collect();
            check_names(&expression_attributes.names, expressions)?;
        }
        if let (Some(values), Some(unused_values_suffix)) =
            (members.map("ExpressionAttributeValues"), grammar.unused_values_suffix)
        {
            if !present {
                return Err(ApiError::Validation(format!(
                    "ExpressionAttributeValues can only be specified when using expressions{unused_values_suffix}"
                )));
            }
            for (key, json) in values.iter() {
                let value = attributes::value(json).map_err(|error| match error {
                    // The error for an invalid attribute name inside a value does not mention the value's
                    // `:placeholder`.
                    ValueError::Name(error) => error.into(),
                    error => ApiError::InvalidValue(InvalidValue { error, placeholder: Some(key.to_owned()) }),
                })?;
                expression_attributes.values.insert(key.to_owned(), value);
            }
            check_values(&expression_attributes.values, &expression_attributes.names, expressions)?;
        }
        Ok(expression_attributes)
    }

    /// Returns a resolver for parsing expressions. It records which placeholders they use.
    pub fn placeholders(&self) -> Placeholders<'_> {
        Placeholders::new(&self.names, &self.values)
    }
}

/// Parses the request's condition or filter expression, as `kind` selects. Returns `None` if there is none.
pub fn condition(
    members: Members<'_>,
    kind: Kind,
    placeholders: &Placeholders<'_>,
) -> Result<Option<Condition>, ApiError> {
    parse(members, kind.parameter_name(), |text| Condition::parse(text, kind, placeholders))
}

pub(super) fn search_condition(
    members: Members<'_>,
    placeholders: &Placeholders<'_>,
) -> Result<Option<SearchCondition>, ApiError> {
    parse(members, "SearchConditionExpression", |text| SearchCondition::parse(text, placeholders))
}

/// Parses `ProjectionExpression`, or else the legacy `AttributesToGet`.
pub(super) fn projection(
    members: Members<'_>,
    placeholders: &Placeholders<'_>,
) -> Result<Option<Projection>, ApiError> {
    match parse(members, "ProjectionExpression", |text| Projection::parse(text, placeholders))? {
        None => legacy::attributes_to_get(members),
        projection => Ok(projection),
    }
}

/// Parses `UpdateExpression`, or else the legacy `AttributeUpdates`.
pub(super) fn update(members: Members<'_>, placeholders: &Placeholders<'_>) -> Result<Option<Update>, ApiError> {
    match parse(members, "UpdateExpression", |text| Update::parse(text, placeholders))? {
        None => legacy::attribute_updates(members),
        update => Ok(update),
    }
}

/// Parses `UpdateExpression` for operations that require it and have no legacy alternative.
pub(super) fn update_expression(members: Members<'_>, placeholders: &Placeholders<'_>) -> Result<Update, ApiError> {
    Ok(Update::parse(members.text("UpdateExpression").unwrap_or_default(), placeholders)?)
}

/// Parses `KeyConditionExpression`, or else the legacy `KeyConditions`.
pub(super) fn key_condition(
    members: Members<'_>,
    placeholders: &Placeholders<'_>,
) -> Result<Option<KeyCondition>, ApiError> {
    match parse(members, "KeyConditionExpression", |text| KeyCondition::parse(text, placeholders))? {
        None => legacy::key_conditions(members),
        condition => Ok(condition),
    }
}

fn parse<T, E: Into<ApiError>>(
    members: Members<'_>,
    name: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, ApiError> {
    members.text(name).map(parse).transpose().map_err(Into::into)
}
