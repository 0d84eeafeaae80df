//! Converts `ExclusiveStartKey` to a position in the table or index, and checks that the request can resume there.

use super::{
    attributes::{check_part_not_empty, parse_key, typed},
    page_members::IndexView,
    paging::{PagingError, is_table_key},
    query::KeySelection,
};
use crate::api::error_table::ApiError;
use stator_catalog::{KeyAttribute, TableDescription};
use stator_commands::items::Position;
use stator_expression::RangeCondition;
use stator_item::{Item, KeyPart, Value};
use std::collections::BTreeSet;

const INVALID: &str = "The provided starting key is invalid";
const SCHEMA_MISMATCH: &str =
    "The provided starting key is invalid: The provided key element does not match the schema";

/// Converts a Query's `ExclusiveStartKey` to the position after which it resumes.
pub(super) fn of_query(key: &Item, table: &TableDescription, view: &IndexView<'_>) -> Result<Position, PagingError> {
    let attributes = attributes(table, view);
    if key.len() != attributes.len() || attributes.into_iter().any(|name| !key.contains_key(name)) {
        return Err(PagingError::start_key(INVALID));
    }
    of_scan(key, table, view)
}

/// Converts a Scan's `ExclusiveStartKey` to the position after which it resumes.
pub(super) fn of_scan(key: &Item, table: &TableDescription, view: &IndexView<'_>) -> Result<Position, PagingError> {
    let mismatch = || PagingError::start_key(SCHEMA_MISMATCH);
    let part = |attribute: &KeyAttribute| {
        let part = key.get(&attribute.name).and_then(|value| typed(value, attribute)).ok_or_else(mismatch)?;
        check_part_not_empty(&part, attribute).map_err(start_key_error)?;
        Ok::<_, PagingError>(part)
    };
    let index_range = view.index.map(|index| part(&index.range)).transpose()?;
    let index_key = match view.global {
        Some(index) => index.key().map(part).collect::<Result<_, _>>()?,
        None => Vec::new(),
    };
    if key.len() != attributes(table, view).len() {
        return Err(mismatch());
    }
    let primary = key.iter().filter(|(name, _)| is_table_key(table, name)).map(|(n, v)| (n.clone(), v.clone()));
    let key = parse_key(&primary.collect(), &table.key).map_err(start_key_error)?;
    Ok(Position { key, index_range, index_key })
}

/// Rewords a key validation error as an error about the starting key.
fn start_key_error(error: ApiError) -> PagingError {
    match error {
        ApiError::Validation(text) => PagingError::StartKey(format!("{INVALID}: {text}")),
        error => error.into(),
    }
}

/// Returns the names of the attributes that an `ExclusiveStartKey` must have: those of the table's key and of the
/// index's key.
fn attributes<'t>(table: &'t TableDescription, view: &IndexView<'t>) -> BTreeSet<&'t str> {
    let index = view.hash().iter().chain(view.ranges());
    let own = std::iter::once(&table.key.hash).chain(&table.key.range);
    own.chain(index).map(|attribute| attribute.name.as_str()).collect()
}

/// Rejects a start key that does not satisfy the Query's key condition.
pub(super) fn check_boundaries(
    position: &Position,
    selection: &KeySelection,
    view: &IndexView<'_>,
) -> Result<(), PagingError> {
    let outside =
        || PagingError::start_key("The provided starting key is outside query boundaries based on provided conditions");
    let predicate = || PagingError::start_key("The provided starting key does not match the range key predicate");
    let (hash, ranges): (&[KeyPart], &[KeyPart]) = if view.global.is_some() {
        position.index_key.split_at_checked(selection.hash.len()).ok_or_else(outside)?
    } else {
        let range = if view.index.is_some() { &position.index_range } else { &position.key.range };
        (std::slice::from_ref(&position.key.hash), range.as_slice())
    };
    if hash != selection.hash {
        return Err(outside());
    }
    let (equal, rest) = ranges.split_at_checked(selection.equal.len()).ok_or_else(predicate)?;
    match (&selection.range, rest.first()) {
        _ if equal != selection.equal => Err(predicate()),
        (Some(condition), Some(range)) if !holds(condition, range) => Err(predicate()),
        _ => Ok(()),
    }
}

fn holds(condition: &RangeCondition, range: &KeyPart) -> bool {
    let order = |value: &Value| KeyPart::from_value(value).map(|bound| range.cmp(&bound));
    match condition {
        RangeCondition::Equal(value) => order(value).is_some_and(|order| order.is_eq()),
        RangeCondition::Less(value) => order(value).is_some_and(|order| order.is_lt()),
        RangeCondition::LessOrEqual(value) => order(value).is_some_and(|order| order.is_le()),
        RangeCondition::Greater(value) => order(value).is_some_and(|order| order.is_gt()),
        RangeCondition::GreaterOrEqual(value) => order(value).is_some_and(|order| order.is_ge()),
        RangeCondition::Between(lower, upper) => {
            order(lower).is_some_and(|order| order.is_ge()) && order(upper).is_some_and(|order| order.is_le())
        }
        RangeCondition::BeginsWith(Value::String(start)) => {
            matches!(range, KeyPart::String(text) if text.starts_with(start.as_str()))
        }
        RangeCondition::BeginsWith(Value::Binary(start)) => {
            matches!(range, KeyPart::Binary(bytes) if bytes.starts_with(start))
        }
        RangeCondition::BeginsWith(_) => false,
    }
}
