//! Validates an item's secondary index keys, with DynamoDB's error texts.

use crate::reply::Refusal;
use stator_catalog::{KeyAttribute, TableDescription};
use stator_item::{Item, KeyPart, size};
use stator_rows::vector;

const UPDATED_TOO_LARGE: &str =
    "The update expression attempted to update the secondary index key beyond allowed size limits";

/// The kind of write that supplied an index key. It selects the error text for an invalid key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// The write replaces the whole item.
    Put,
    /// The write applies an update expression.
    Update,
}

impl WriteKind {
    /// Builds the validation error with the text for this kind of write, because puts and updates report invalid index
    /// keys differently.
    fn refusal(self, of_update: &str, of_put: impl FnOnce() -> String) -> Refusal {
        Refusal::Invalid(match self {
            WriteKind::Put => of_put(),
            WriteKind::Update => of_update.to_owned(),
        })
    }
}

/// Refuses an item if any of its local or global index key attributes has the wrong type, is empty or is too large.
pub fn check_keys(table: &TableDescription, item: &Item, write_kind: WriteKind) -> Result<(), Refusal> {
    for index in &table.local_indexes {
        let range = key_bytes(&index.name, std::slice::from_ref(&index.range), item, write_kind)?;
        check_range_bytes(range, write_kind)?;
    }
    for index in table.global_indexes.iter().filter(|index| index.is_maintained()) {
        let hash = key_bytes(&index.name, &index.hash, item, write_kind)?;
        let range = key_bytes(&index.name, &index.range, item, write_kind)?;
        if hash > size::HASH_KEY_BYTES_MAX {
            return Err(write_kind.refusal(UPDATED_TOO_LARGE, || {
                format!(
                    "One or more parameter values were invalid: Size of hashkey has exceeded the maximum size limit \
                     of{} bytes",
                    size::HASH_KEY_BYTES_MAX,
                )
            }));
        }
        check_range_bytes(range, write_kind)?;
        if let Some(schema) = &index.vector {
            vector::check(&index.name, schema, item).map_err(Refusal::Invalid)?;
        }
    }
    Ok(())
}

/// Validates an item's index keys before it is sent to a partition. Returns the same refusal that a put of the item
/// would get.
pub fn check_index_keys(table: &TableDescription, item: &Item) -> Result<(), Refusal> {
    check_keys(table, item, WriteKind::Put)
}

fn check_range_bytes(bytes: usize, write_kind: WriteKind) -> Result<(), Refusal> {
    if bytes <= size::RANGE_KEY_BYTES_MAX {
        return Ok(());
    }
    Err(write_kind.refusal(UPDATED_TOO_LARGE, || {
        format!(
            "One or more parameter values were invalid: Aggregated size of all range keys has exceeded the size limit \
             of {} bytes",
            size::RANGE_KEY_BYTES_MAX,
        )
    }))
}

/// Validates the key attributes that are present in the item, and returns their total size in bytes.
fn key_bytes(
    index_name: &str,
    attributes: &[KeyAttribute],
    item: &Item,
    write_kind: WriteKind,
) -> Result<usize, Refusal> {
    let mut bytes = 0;
    for attribute in attributes {
        let Some(value) = item.get(&attribute.name) else { continue };
        let Some(part) = KeyPart::from_value(value).filter(|part| part.key_type() == attribute.key_type) else {
            return Err(Refusal::Invalid(format!(
                "One or more parameter values were invalid: Type mismatch for Index Key {} Expected: {} Actual: {} \
                 IndexName: {index_name}",
                attribute.name,
                attribute.key_type.name(),
                value.type_name(),
            )));
        };
        if part.is_empty() {
            return Err(Refusal::Invalid(empty_key(index_name, &attribute.name, &part, write_kind)));
        }
        bytes += part.size();
    }
    Ok(bytes)
}

fn empty_key(index_name: &str, attribute: &str, part: &KeyPart, write_kind: WriteKind) -> String {
    let kind = if matches!(part, KeyPart::Binary(_)) { "binary" } else { "string" };
    match write_kind {
        WriteKind::Put => format!(
            "One or more parameter values are not valid. A value specified for a secondary index key is not supported. \
             The AttributeValue for a key attribute cannot contain an empty {kind} value. IndexName: {index_name}, \
             IndexKey: {attribute}"
        ),
        WriteKind::Update => format!(
            "One or more parameter values are not valid. The update expression attempted to update a secondary index \
             key to a value that is not supported. The AttributeValue for a key attribute cannot contain an empty \
             {kind} value."
        ),
    }
}
