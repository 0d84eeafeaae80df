//! Infers a Parquet schema from schemaless items. All items are scanned first, so that all files of an export have the
//! same schema.

use crate::export::{FileError, ItemChange, ion::write_all};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_catalog::KeySchema;
use stator_item::{Item, KeyType, Number, Value, json::write_string, number::DIGITS_MAX, row::decode_item};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of attributes that get their own column. Further attributes, and those whose names exceed
/// `NAME_BYTES_MAX`, share the column [`OTHER`].
const COLUMNS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 255;
const OTHER: &str = "_other";

/// The narrowest type that holds all values of an attribute exactly. NULL counts as absent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ColumnType {
    /// The attribute was NULL wherever it occurred.
    Unknown,
    /// All values are booleans.
    Bool,
    /// All values are strings.
    String,
    /// All values are binary.
    Binary,
    /// All values are numbers that fit one decimal type of at most 38 digits.
    Number {
        /// The maximum number of digits before the decimal point.
        integer_digits: u32,
        /// The maximum number of digits after the decimal point.
        scale: u32,
    },
    /// Values are written as JSON. Used for lists, maps, sets, mixed types, and numbers that do not fit one decimal
    /// type.
    Json,
}

impl ColumnType {
    fn of(value: &Value) -> ColumnType {
        match value {
            Value::Null => ColumnType::Unknown,
            Value::Bool(_) => ColumnType::Bool,
            Value::String(_) => ColumnType::String,
            Value::Binary(_) => ColumnType::Binary,
            Value::Number(number) => {
                let exponent = number.parts().2;
                ColumnType::number(number.digits().saturating_add_signed(exponent), exponent.min(0).unsigned_abs())
            }
            _ => ColumnType::Json,
        }
    }

    fn number(integer_digits: u32, scale: u32) -> ColumnType {
        if integer_digits + scale <= DIGITS_MAX {
            ColumnType::Number { integer_digits, scale }
        } else {
            ColumnType::Json
        }
    }

    fn join(self, other: ColumnType) -> ColumnType {
        match (self, other) {
            (ColumnType::Unknown, known) | (known, ColumnType::Unknown) => known,
            (
                ColumnType::Number { integer_digits, scale },
                ColumnType::Number { integer_digits: other_integer_digits, scale: other_scale },
            ) => ColumnType::number(integer_digits.max(other_integer_digits), scale.max(other_scale)),
            _ if self == other => self,
            _ => ColumnType::Json,
        }
    }
}

/// A column of a Parquet export.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Column {
    /// The column's name. It is unique even if case is ignored, because DuckDB and Spark ignore case.
    pub name: String,
    /// The attribute that the column holds. `None` for the column with a map of all remaining attributes.
    pub attribute: Option<String>,
    /// The type that holds all of the column's values.
    pub column_type: ColumnType,
}

/// Collects the names and types of a table's attributes, to derive the Parquet columns from them.
pub struct SchemaInference {
    key_names: Vec<String>,
    types: BTreeMap<String, ColumnType>,
    has_others: bool,
}

impl SchemaInference {
    /// Starts with only the table's key attributes.
    pub fn new(key: &KeySchema) -> SchemaInference {
        let parts = || std::iter::once(&key.hash).chain(&key.range);
        let of = |key_type| match key_type {
            KeyType::String => ColumnType::String,
            KeyType::Number => ColumnType::number(0, 0),
            KeyType::Binary => ColumnType::Binary,
        };
        SchemaInference {
            key_names: parts().map(|part| part.name.clone()).collect(),
            types: parts().map(|part| (part.name.clone(), of(part.key_type))).collect(),
            has_others: false,
        }
    }

    /// Records the attribute names and types of one exported item (the entry's new image).
    pub fn observe(&mut self, entry: &ItemChange) -> Result<(), FileError> {
        for (name, value) in entry.new.as_deref().map(decode_item).transpose()?.unwrap_or_default() {
            let can_add_column = self.types.len() < COLUMNS_MAX && name.len() <= NAME_BYTES_MAX;
            match self.types.get_mut(&name) {
                Some(seen) => *seen = seen.join(ColumnType::of(&value)),
                None if can_add_column => drop(self.types.insert(name, ColumnType::of(&value))),
                None => self.has_others = true,
            }
        }
        Ok(())
    }

    /// Returns the columns: key attributes first, then the others by name. Underscores are appended to a name that is
    /// already in use.
    pub fn columns(mut self) -> Vec<Column> {
        let keys: Vec<_> = self.key_names.iter().filter_map(|name| self.types.remove_entry(name)).collect();
        let named = keys.into_iter().chain(self.types).map(|(name, column_type)| (Some(name), column_type));
        let mut taken = BTreeSet::new();
        let column = |(attribute, column_type): (Option<String>, _)| {
            let mut name = attribute.as_deref().unwrap_or(OTHER).to_owned();
            while !taken.insert(name.to_lowercase()) {
                name.push('_');
            }
            Column { name, attribute, column_type }
        };
        named.chain(self.has_others.then_some((None, ColumnType::Json))).map(column).collect()
    }
}

/// Returns `number` times 10^`scale` as an integer, or `None` if the result has a fraction or overflows.
pub fn scaled(number: &Number, scale: u32) -> Option<i128> {
    let (is_negative, coefficient, exponent) = number.parts();
    let factor = 10_i128.checked_pow(scale.checked_add_signed(exponent)?)?;
    let magnitude = i128::try_from(coefficient).ok()?.checked_mul(factor)?;
    Some(if is_negative { -magnitude } else { magnitude })
}

/// Writes a value as JSON without DynamoDB's type descriptors, as SQL's JSON functions expect. Sets become arrays,
/// binary values become base64, and numbers keep all their digits.
pub fn write_plain_json(value: &Value, out: &mut Vec<u8>) {
    let binary = |bytes: &[u8], out: &mut Vec<u8>| write_string(&STANDARD.encode(bytes), out);
    match value {
        Value::String(text) => write_string(text, out),
        Value::Number(number) => number.write_text(out),
        Value::Binary(bytes) => binary(bytes, out),
        Value::Bool(flag) => out.extend_from_slice(if *flag { b"true" } else { b"false" }),
        Value::Null => out.extend_from_slice(b"null"),
        Value::List(values) => write_all("[", values, b']', out, write_plain_json),
        Value::Map(map) => write_map(map, out),
        Value::StringSet(set) => write_all("[", set, b']', out, |text, out| write_string(text, out)),
        Value::NumberSet(set) => write_all("[", set, b']', out, Number::write_text),
        Value::BinarySet(set) => write_all("[", set, b']', out, |bytes, out| binary(bytes, out)),
        Value::Encoded(encoded) => write_plain_json(&encoded.expand(), out),
    }
}

fn write_map(map: &Item, out: &mut Vec<u8>) {
    write_all("{", map, b'}', out, |(name, value), out| {
        write_string(name, out);
        out.push(b':');
        write_plain_json(value, out);
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::export::tests::{entry, export, item};
    use serde_json::json;

    fn columns(items: &[serde_json::Value]) -> Vec<(String, ColumnType)> {
        let mut inference = SchemaInference::new(&export(Default::default()).key);
        items.iter().for_each(|json| inference.observe(&entry(None, Some(&item(json)))).unwrap());
        inference.columns().into_iter().map(|column| (column.name, column.column_type)).collect()
    }

    #[test]
    fn inferred_column_type_fits_all_values_of_its_attribute() {
        let found = columns(&[
            json!({"far": {"N": "1e30"}, "mixed": {"S": "a"}, "price": {"N": "-1200"}, "Size": {"BOOL": true}}),
            json!({"far": {"N": "1e-9"}, "mixed": {"N": "1"}, "price": {"N": "0.005"}, "Size": {"NULL": true},
                "size": {"B": ""}}),
        ]);
        let expected = [
            ("pk", ColumnType::String),
            ("Size", ColumnType::Bool),
            ("far", ColumnType::Json),
            ("mixed", ColumnType::Json),
            ("price", ColumnType::Number { integer_digits: 4, scale: 3 }),
            ("size_", ColumnType::Binary),
        ];
        assert_eq!(found, expected.map(|(name, column_type)| (name.to_owned(), column_type)));
        let scaled = |text, scale| scaled(&Number::parse(text).unwrap(), scale);
        assert_eq!([scaled("-1200", 3), scaled("0.005", 3), scaled("0.005", 2)], [Some(-1_200_000), Some(5), None]);
    }

    #[test]
    fn attributes_beyond_the_parquet_column_limit_share_one_catch_all_column() {
        let items: Vec<_> = (0..COLUMNS_MAX).map(|number| json!({format!("a{number}"): {"S": ""}})).collect();
        let found = columns(&items);
        assert_eq!((found.len(), found.last()), (COLUMNS_MAX + 1, Some(&(OTHER.to_owned(), ColumnType::Json))));
    }
}
