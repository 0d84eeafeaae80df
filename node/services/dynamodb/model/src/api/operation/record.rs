//! Validates a record from an import or bulk input file like a PutItem request.

use super::attributes;
use crate::api::error_table::ApiError;
use stator_catalog::TableDescription;
use stator_commands::items::{Put, WriteOptions};
use stator_expression::{Condition, Expressions, Kind, Placeholders, check_names, check_values};
use stator_item::{Item, row::item_encoding};
use std::collections::BTreeMap;

/// The optional condition of a bulk put record, as written in the input file.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RecordCondition {
    /// The record's `ConditionExpression`.
    pub expression: Option<String>,
    /// The record's `ExpressionAttributeNames`.
    pub names: Option<BTreeMap<String, String>>,
    /// The record's `ExpressionAttributeValues`.
    pub values: Option<Item>,
}

/// Validates a record and builds its put command. The item's attribute values must already be valid. The table's status
/// is not checked.
pub fn put_of_record(item: &Item, condition: &RecordCondition, table: &TableDescription) -> Result<Put, ApiError> {
    attributes::check_item_size(item)?;
    let condition = condition.parse()?;
    let key = attributes::key_of_item(item, table)?;
    attributes::refuse_paths_into_keys(condition.iter().flat_map(Condition::paths), table)?;
    Ok(Put { key, item: item_encoding(item).into(), options: WriteOptions { condition, ..WriteOptions::default() } })
}

impl RecordCondition {
    fn parse(&self) -> Result<Option<Condition>, ApiError> {
        let expressions = if self.expression.is_some() { Expressions::Present } else { Expressions::Absent };
        let (no_names, no_values) = (BTreeMap::new(), Item::new());
        let (names, values) = (self.names.as_ref().unwrap_or(&no_names), self.values.as_ref().unwrap_or(&no_values));
        if self.names.is_some() {
            check_names(names, expressions)?;
        }
        if self.values.is_some() {
            check_values(values, names, expressions)?;
        }
        let Some(text) = &self.expression else { return Ok(None) };
        let placeholders = Placeholders::new(names, values);
        let condition = Condition::parse(text, Kind::Condition, &placeholders)?;
        placeholders.unused()?;
        Ok(Some(condition))
    }
}
