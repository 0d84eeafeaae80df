//! Converts DynamoDB JSON into attribute values.

use super::{
    ValueError,
    tree::{Entries, Json},
};
use crate::{
    number::{Number, NumberError},
    value::{Item, NESTING_LEVELS_MAX, Value, check_name},
};
use base64::{DecodeError, Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use std::{collections::BTreeSet, convert::identity};

/// Converts JSON into an attribute value. Unknown JSON fields are ignored, and null fields count as absent.
pub fn value_from_json(json: &Json<'_>) -> Result<Value, ValueError> {
    read_value(json, NESTING_LEVELS_MAX, identity)
}

/// Like [`value_from_json`], but returns a list, map or set as a [`Value::Encoded`]. The fully decoded tree of values
/// is never held in memory.
pub fn encoded_value_from_json(json: &Json<'_>) -> Result<Value, ValueError> {
    read_value(json, NESTING_LEVELS_MAX, Value::into_encoded)
}

/// A transformation that is applied to every value as soon as it has been read, innermost first.
type Finish = fn(Value) -> Value;

/// Converts a JSON object of attribute names and attribute values into an item.
pub fn item_from_json(json: &Entries<'_>) -> Result<Item, ValueError> {
    read_item(json, NESTING_LEVELS_MAX, identity)
}

/// Decodes a binary value from a base64 JSON string.
pub fn binary_from_json(json: &Json<'_>) -> Result<Bytes, ValueError> {
    match json {
        Json::String(text) => read_base64(text),
        Json::Object(_) => Err(ValueError::UnexpectedObject),
        Json::Array(_) => Err(ValueError::UnexpectedArray("java.nio.ByteBuffer")),
        Json::Null | Json::Bool(_) | Json::Number(_) => Err(ValueError::BinaryNotAString),
    }
}

fn read_item(json: &Entries<'_>, levels_left: usize, finish: Finish) -> Result<Item, ValueError> {
    let entry = |(name, value): (&str, &Json<'_>)| {
        check_name(name)?;
        Ok((name.to_owned(), read_value(value, levels_left, finish)?))
    };
    json.iter().map(entry).collect()
}

/// Reads an attribute value that may have at most `levels_left` nesting levels, including its own.
fn read_value(json: &Json<'_>, levels_left: usize, finish: Finish) -> Result<Value, ValueError> {
    let levels_inside = levels_left.checked_sub(1).ok_or(ValueError::NestedTooDeep)?;
    let members = match json {
        Json::Object(members) => members,
        Json::Array(_) => {
            return Err(ValueError::UnexpectedArray("com.amazonaws.dynamodb.v20120810.AttributeValue"));
        }
        _ => return Err(ValueError::NotAnObject),
    };
    let mut value = None;
    for (name, member) in members.iter().filter(|(_, member)| !member.is_null()) {
        let read = match name {
            "S" => Value::String(string(member)?.to_owned()),
            "N" => Value::Number(read_number(string(member)?)?),
            "B" => Value::Binary(binary_from_json(member)?),
            "BOOL" => Value::Bool(boolean(member)?),
            "NULL" if boolean(member)? => Value::Null,
            "NULL" => return Err(ValueError::NullNotTrue),
            "L" => Value::List(read_list(array(member)?, levels_inside, finish)?),
            "M" => Value::Map(read_item(object(member)?, levels_inside, finish)?),
            "SS" => Value::StringSet(read_string_set(array(member)?)?),
            "NS" => Value::NumberSet(read_number_set(array(member)?)?),
            "BS" => Value::BinarySet(read_binary_set(array(member)?)?),
            _ => continue,
        };
        if value.replace(read).is_some() {
            return Err(ValueError::MoreThanOneType);
        }
    }
    value.map(finish).ok_or(ValueError::Empty)
}

fn read_list(elements: &[Json<'_>], levels_left: usize, finish: Finish) -> Result<Vec<Value>, ValueError> {
    elements.iter().map(|element| read_value(element, levels_left, finish)).collect()
}

fn read_number(text: &str) -> Result<Number, ValueError> {
    Number::parse(text).map_err(|error| match error {
        NumberError::NotANumber => ValueError::NotANumber(text.to_owned()),
        error => ValueError::Number(error),
    })
}

fn read_string_set(elements: &[Json<'_>]) -> Result<BTreeSet<String>, ValueError> {
    let texts = elements.iter().map(string).collect::<Result<Vec<_>, _>>()?;
    if texts.is_empty() {
        return Err(ValueError::EmptyStringSet);
    }
    let set = texts.iter().map(|text| (*text).to_owned()).collect::<BTreeSet<_>>();
    if set.len() == texts.len() {
        return Ok(set);
    }
    Err(ValueError::DuplicateStrings(texts.into_iter().map(str::to_owned).collect()))
}

fn read_number_set(elements: &[Json<'_>]) -> Result<BTreeSet<Number>, ValueError> {
    let texts = elements.iter().map(string).collect::<Result<Vec<_>, _>>()?;
    if texts.is_empty() {
        return Err(ValueError::EmptyNumberSet);
    }
    let set = texts.iter().map(|text| read_number(text)).collect::<Result<BTreeSet<_>, _>>()?;
    if set.len() < texts.len() { Err(ValueError::DuplicateNumbers) } else { Ok(set) }
}

fn read_binary_set(elements: &[Json<'_>]) -> Result<BTreeSet<Bytes>, ValueError> {
    if elements.is_empty() {
        return Err(ValueError::EmptyBinarySet);
    }
    let set = elements.iter().map(binary_from_json).collect::<Result<BTreeSet<_>, _>>()?;
    if set.len() == elements.len() {
        return Ok(set);
    }
    Err(ValueError::DuplicateBinaries(elements.iter().map(binary_from_json).collect::<Result<_, _>>()?))
}

fn read_base64(text: &str) -> Result<Bytes, ValueError> {
    if !text.len().is_multiple_of(4) {
        return Err(ValueError::Base64Length(text.len()));
    }
    STANDARD.decode(text).map(Bytes::from).map_err(|error| match error {
        DecodeError::InvalidByte(offset, byte) => {
            // The invalid byte may be part of a multi-byte character, so report the whole character if possible.
            ValueError::Base64Character(text.get(offset..).and_then(|rest| rest.chars().next()).unwrap_or(byte as char))
        }
        DecodeError::InvalidLastSymbol(..) => ValueError::Base64LastCharacter,
        DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => ValueError::Base64Length(text.len()),
    })
}

fn string<'j>(json: &'j Json<'_>) -> Result<&'j str, ValueError> {
    match json {
        Json::String(text) => Ok(text),
        Json::Object(_) => Err(ValueError::UnexpectedObject),
        Json::Array(_) => Err(ValueError::UnexpectedArray("java.lang.String")),
        scalar => Err(ValueError::WrongType { actual: token_name(scalar), expected: "String" }),
    }
}

fn boolean(json: &Json<'_>) -> Result<bool, ValueError> {
    match json {
        Json::Bool(value) => Ok(*value),
        Json::Object(_) => Err(ValueError::UnexpectedObject),
        Json::Array(_) => Err(ValueError::UnexpectedArray("java.lang.Boolean")),
        Json::String(_) => Err(ValueError::UnexpectedString),
        scalar => Err(ValueError::WrongType { actual: token_name(scalar), expected: "Boolean" }),
    }
}

fn array<'j, 'a>(json: &'j Json<'a>) -> Result<&'j [Json<'a>], ValueError> {
    match json {
        Json::Array(elements) => Ok(elements),
        Json::Object(_) => Err(ValueError::UnexpectedObject),
        _ => Err(ValueError::UnexpectedScalar),
    }
}

fn object<'j, 'a>(json: &'j Json<'a>) -> Result<&'j Entries<'a>, ValueError> {
    match json {
        Json::Object(members) => Ok(members),
        Json::Array(_) => Err(ValueError::UnexpectedArray("java.util.Map")),
        _ => Err(ValueError::UnexpectedScalar),
    }
}

/// Returns the name that DynamoDB's error messages use for this kind of JSON token.
fn token_name(json: &Json<'_>) -> &'static str {
    match json {
        Json::Null => "NULL_VALUE",
        Json::Bool(true) => "TRUE_VALUE",
        Json::Bool(false) => "FALSE_VALUE",
        Json::Number(number) if number.is_f64() => "DECIMAL_VALUE",
        Json::Number(_) => "NUMBER_VALUE",
        Json::String(_) => "STRING_VALUE",
        Json::Array(_) => "START_ARRAY",
        Json::Object(_) => "START_OBJECT",
    }
}
