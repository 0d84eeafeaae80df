//! Parses the items and keys in requests, and validates keys against the table's key schema.

use crate::api::error_table::ApiError;
use stator_catalog::{KeyAttribute, KeySchema, TableDescription};
use stator_commands::items::{WriteKind, check_keys};
use stator_expression::Path;
use stator_item::{
    Item, Key, KeyPart, NameError, Value,
    json::{Entries, ErrorKind, Json, ValueError, encoded_value_from_json},
    size::{HASH_KEY_BYTES_MAX, ITEM_BYTES_MAX, RANGE_KEY_BYTES_MAX, item_size, value_size},
    value::check_name,
};
use std::collections::BTreeSet;

/// DynamoDB's error message for a key whose attributes do not match the table's key schema.
const SCHEMA_MISMATCH: &str = "The provided key element does not match the schema";

/// Converts an attribute value whose JSON types the request reader has already checked. A list, map or set becomes a
/// [`Value::Encoded`].
pub(super) fn value(json: &Json<'_>) -> Result<Value, ValueError> {
    // JSON null passes the request parser's type check but is not an attribute value, so report it as an empty
    // attribute value.
    encoded_value_from_json(json).map_err(|error| match error.kind() {
        ErrorKind::Validation => error,
        ErrorKind::Serialization => ValueError::Empty,
    })
}

/// Converts an attribute value, for callers whose error need not say which value was invalid.
pub(super) fn valid_value(json: &Json<'_>) -> Result<Value, ApiError> {
    Ok(value(json)?)
}

/// Parses and validates the attributes of an item or a key.
pub(super) fn item(json: &Entries<'_>) -> Result<Item, ApiError> {
    let mut attributes = Vec::with_capacity(json.len());
    for (name, json) in json.iter() {
        check_name(name)?;
        attributes.push((name.to_owned(), valid_value(json)?));
    }
    // The attribute names are already sorted, so the item's map is built in one pass.
    Ok(Item::from_iter(attributes))
}

impl From<NameError> for ApiError {
    fn from(error: NameError) -> ApiError {
        ApiError::Validation(error.to_string())
    }
}

/// Rejects document paths that descend into a key attribute of the table or of an index, because keys are scalars.
pub fn refuse_paths_into_keys<'p>(
    paths: impl IntoIterator<Item = &'p Path>,
    table: &TableDescription,
) -> Result<(), ApiError> {
    let entered: BTreeSet<&str> =
        paths.into_iter().filter(|path| !path.steps().is_empty()).map(|path| path.name()).collect();
    if entered.is_empty() {
        return Ok(());
    }
    let of_table = std::iter::once(&table.key.hash).chain(&table.key.range);
    let of_indexes = index_keys(table).map(|attribute| ("IndexKey", attribute));
    let mut keys = of_table.map(|attribute| ("Key", attribute)).chain(of_indexes);
    match keys.find(|(_, attribute)| entered.contains(attribute.name.as_str())) {
        Some((kind, KeyAttribute { name, .. })) => Err(ApiError::Validation(format!(
            "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: {kind}: {name}"
        ))),
        None => Ok(()),
    }
}

/// Returns the key attributes of the table's indexes, possibly with duplicates.
fn index_keys(table: &TableDescription) -> impl Iterator<Item = &KeyAttribute> {
    let of_global = table.global_indexes.iter().filter(|index| index.is_maintained()).flat_map(|index| index.key());
    table.local_indexes.iter().map(|index| &index.range).chain(of_global)
}

/// Rejects a write that sets an index key to an empty or oversized value. `written` returns an attribute's new value,
/// if the request has it. Values of the wrong type pass, because DynamoDB reports those only when it runs the write.
pub(super) fn check_index_key_sizes<'v>(
    written: impl Fn(&str) -> Option<&'v Value>,
    table: &TableDescription,
    write_kind: WriteKind,
) -> Result<(), ApiError> {
    let keys = || {
        index_keys(table).filter_map(|attribute| {
            let value = written(&attribute.name).filter(|value| value.type_name() == attribute.key_type.name())?;
            Some((&attribute.name, value))
        })
    };
    // Fast path without allocations: no value is empty, and all of them together fit the smaller of the two limits.
    let sizes = || keys().map(|(_, value)| value_size(value));
    if sizes().all(|size| size > 0) && sizes().sum::<usize>() <= RANGE_KEY_BYTES_MAX {
        return Ok(());
    }
    let item = Item::from_iter(keys().map(|(name, value)| (name.clone(), value.clone())));
    Ok(check_keys(table, &item, write_kind)?)
}

/// Rejects an item that exceeds the maximum item size.
pub fn check_item_size(item: &Item) -> Result<(), ApiError> {
    if item_size(item) > ITEM_BYTES_MAX {
        return Err(ApiError::validation("Item size has exceeded the maximum allowed size"));
    }
    Ok(())
}

/// Extracts and validates the primary key of a whole item. Also validates the item's index keys.
pub(super) fn key_of_item(item: &Item, table: &TableDescription) -> Result<Key, ApiError> {
    let key = typed_key_of_item(item, &table.key)?;
    check_index_keys(item, table)?;
    check_key(&key, &table.key)?;
    Ok(key)
}

/// Extracts the primary key of a whole item. Checks only that the key attributes exist and have the schema's types.
pub(super) fn typed_key_of_item(item: &Item, schema: &KeySchema) -> Result<Key, ApiError> {
    let hash = key_part_of_item(item, &schema.hash)?;
    let range = schema.range.as_ref().map(|range| key_part_of_item(item, range)).transpose()?;
    Ok(Key { hash, range })
}

/// Rejects an item whose attributes are invalid as keys of one of the table's indexes. Runs the same check as the
/// partition, so that a batch finds every invalid item before it writes any.
pub(super) fn check_index_keys(item: &Item, table: &TableDescription) -> Result<(), ApiError> {
    Ok(stator_commands::items::check_index_keys(table, item)?)
}

/// Rejects an item that lacks the table's key attributes. Uses the error message of batch writes, which check the key
/// before the rest of the item.
pub(super) fn check_has_key(item: &Item, schema: &KeySchema) -> Result<(), ApiError> {
    let has =
        |attribute: &KeyAttribute| item.get(&attribute.name).is_some_and(|value| typed(value, attribute).is_some());
    if has(&schema.hash) && schema.range.as_ref().is_none_or(has) {
        return Ok(());
    }
    Err(ApiError::validation(SCHEMA_MISMATCH))
}

fn key_part_of_item(item: &Item, attribute: &KeyAttribute) -> Result<KeyPart, ApiError> {
    let KeyAttribute { name, key_type } = attribute;
    let Some(value) = item.get(name) else {
        return Err(ApiError::Validation(format!(
            "One or more parameter values were invalid: Missing the key {name} in the item"
        )));
    };
    typed(value, attribute).ok_or_else(|| {
        ApiError::Validation(format!(
            "One or more parameter values were invalid: Type mismatch for key {name} expected: {} actual: {}",
            key_type.name(),
            value.type_name()
        ))
    })
}

/// Converts and validates a request's `Key` member, which must contain exactly the key attributes.
pub(super) fn parse_key(key: &Item, schema: &KeySchema) -> Result<Key, ApiError> {
    let key = parse_typed_key(key, schema)?;
    check_key(&key, schema)?;
    Ok(key)
}

/// Converts a request's `Key` member. Checks its attribute names and types, but not for empty or oversized values.
pub(super) fn parse_typed_key(key: &Item, schema: &KeySchema) -> Result<Key, ApiError> {
    let mismatch = || ApiError::validation(SCHEMA_MISMATCH);
    let hash = key.get(&schema.hash.name).and_then(|value| typed(value, &schema.hash)).ok_or_else(mismatch)?;
    let range = match &schema.range {
        Some(range) => Some(key.get(&range.name).and_then(|value| typed(value, range)).ok_or_else(mismatch)?),
        None => None,
    };
    if key.len() != 1 + usize::from(range.is_some()) {
        return Err(mismatch());
    }
    Ok(Key { hash, range })
}

/// Returns the value as a component of a key, or `None` if it does not have the key attribute's type.
pub(super) fn typed(value: &Value, attribute: &KeyAttribute) -> Option<KeyPart> {
    KeyPart::from_value(value).filter(|part| part.key_type() == attribute.key_type)
}

/// Rejects a key with an empty or oversized value.
pub(super) fn check_key(key: &Key, schema: &KeySchema) -> Result<(), ApiError> {
    check_part_not_empty(&key.hash, &schema.hash)?;
    if let (Some(part), Some(attribute)) = (&key.range, &schema.range) {
        check_part_not_empty(part, attribute)?;
    }
    check_hash_size(std::slice::from_ref(&key.hash))?;
    check_range_size(key.range.as_slice())
}

pub(super) fn check_part_not_empty(part: &KeyPart, attribute: &KeyAttribute) -> Result<(), ApiError> {
    if !part.is_empty() {
        return Ok(());
    }
    Err(ApiError::Validation(format!(
        "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty {} \
         value. Key: {}",
        kind_of_empty(part),
        attribute.name
    )))
}

fn kind_of_empty(part: &KeyPart) -> &'static str {
    match part {
        KeyPart::Binary(_) => "binary",
        KeyPart::String(_) | KeyPart::Number(_) => "string",
    }
}

/// Rejects a hash key whose attribute values together exceed the size limit.
pub fn check_hash_size(hash: &[KeyPart]) -> Result<(), ApiError> {
    if hash.iter().map(KeyPart::size).sum::<usize>() > HASH_KEY_BYTES_MAX {
        return Err(ApiError::Validation(format!(
            "One or more parameter values were invalid: Size of hashkey has exceeded the maximum size limit \
             of{HASH_KEY_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// Rejects a sort key whose attribute values together exceed the size limit.
pub(super) fn check_range_size(range: &[KeyPart]) -> Result<(), ApiError> {
    if range.iter().map(KeyPart::size).sum::<usize>() > RANGE_KEY_BYTES_MAX {
        return Err(ApiError::Validation(format!(
            "One or more parameter values were invalid: Aggregated size of all range keys has exceeded the size limit \
             of {RANGE_KEY_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}
