//! Validates an export's `FilterSpecification`: like a Query if it has a key condition, otherwise like a Scan.

use super::invalid;
use crate::state::export::ExportFilter;
use stator_aws::reader::{Member, Members, Shape, Structure};
use stator_catalog::KeySchema;
use stator_dynamodb_model::api::{
    ApiError,
    operation::{
        attributes,
        expressions::{self, ExpressionAttributes, Grammar},
        model, query,
    },
};
use stator_expression::{Condition, KeyCondition, Kind};

pub(super) static SPECIFICATION: Structure = Structure {
    name: "FilterSpecification",
    members: &[
        model::FILTER_EXPRESSION,
        model::PROJECTION_EXPRESSION,
        Member::optional("KeyConditionExpression", &Shape::TEXT),
        model::EXPRESSION_ATTRIBUTE_NAMES,
        model::EXPRESSION_ATTRIBUTE_VALUES,
    ],
};

const GRAMMAR: Grammar = Grammar {
    expressions: &["ProjectionExpression", "FilterExpression", "KeyConditionExpression"],
    legacy: &[],
    unused_values_suffix: Some(": FilterExpression and KeyConditionExpression are null"),
};

#[derive(Clone, PartialEq, Debug)]
pub(super) struct CheckedFilter {
    pub given: ExportFilter,
    key_condition: Option<KeyCondition>,
    condition: Option<Condition>,
}

impl CheckedFilter {
    pub fn read(members: Members<'_>) -> Result<CheckedFilter, ApiError> {
        if !SPECIFICATION.members.iter().any(|member| members.has(member.name)) {
            return Err(invalid("Invalid FilterSpecification: The specification can not be empty"));
        }
        let expression_attributes = ExpressionAttributes::read(members, &GRAMMAR)?;
        let placeholders = expression_attributes.placeholders();
        let text = |name| members.text(name).map(str::to_owned);
        let (key_text, projection) = (text("KeyConditionExpression"), text("ProjectionExpression"));
        let key_condition = key_text.as_ref().map(|text| KeyCondition::parse(text, &placeholders)).transpose()?;
        let condition = expressions::condition(members, Kind::Filter, &placeholders)?;
        projection.as_ref().map(|text| stator_expression::Projection::parse(text, &placeholders)).transpose()?;
        placeholders.unused()?;
        let ExpressionAttributes { names, values } = expression_attributes;
        let given =
            ExportFilter { key_condition: key_text, condition: text("FilterExpression"), projection, names, values };
        Ok(CheckedFilter { given, key_condition, condition })
    }

    pub fn check(&self, key: &KeySchema) -> Result<(), ApiError> {
        let Some(key_condition) = &self.key_condition else { return Ok(()) };
        let resolved = key_condition.resolve(&key.hash.name, key.range.as_ref().map(|range| range.name.as_str()))?;
        attributes::check_hash_size(&[query::key_value(&resolved.hash, &key.hash)?])?;
        if let Some((condition, attribute)) = resolved.range.as_ref().zip(key.range.as_ref()) {
            query::check_range_condition(condition, attribute)?;
        }
        let filtered = self.condition.as_ref().map(Condition::attribute_names).unwrap_or_default();
        match std::iter::once(&key.hash).chain(&key.range).find(|part| filtered.contains(part.name.as_str())) {
            Some(part) => Err(ApiError::Validation(format!(
                "Filter Expression can only contain non-primary key attributes: Primary key attribute: {}",
                part.name
            ))),
            None => Ok(()),
        }
    }
}
