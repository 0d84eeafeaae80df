//! Parses records in plain JSON. Each number is read from its text, because serde_json would round it to a float.

use crate::import::record::{ParseError, Record};
use stator_aws::raw_json::{Object, elements};
use stator_item::{
    Item, Number, Value, ValueError,
    value::{NESTING_LEVELS_MAX, check_name},
};

/// Parses a plain JSON object such as `{"pk":"a","n":1}` as an item. Plain JSON cannot express binary values or sets.
pub(crate) fn record(json: &str) -> Result<Record, ParseError> {
    Ok(Record { item: map(json, NESTING_LEVELS_MAX)?, ..Record::default() })
}

fn map(json: &str, levels_left: usize) -> Result<Item, ParseError> {
    let attribute = |(name, json): (String, &str)| {
        check_name(&name)?;
        Ok((name, value(json, levels_left)?))
    };
    Object::parse(json).map_err(malformed)?.0.into_iter().map(attribute).collect()
}

/// Converts valid JSON that may be nested `levels_left` levels deep, counting the value itself.
fn value(json: &str, levels_left: usize) -> Result<Value, ParseError> {
    let levels_inside = levels_left.checked_sub(1).ok_or(ValueError::NestedTooDeep)?;
    Ok(match json.as_bytes() {
        [b'"', ..] => Value::String(serde_json::from_str(json).map_err(malformed)?),
        [b'{', ..] => Value::Map(map(json, levels_inside)?),
        [b'[', ..] => {
            let values = elements(json).map_err(malformed)?.into_iter().map(|json| value(json, levels_inside));
            Value::List(values.collect::<Result<_, _>>()?)
        }
        b"true" => Value::Bool(true),
        b"false" => Value::Bool(false),
        b"null" => Value::Null,
        _ => Value::Number(Number::parse(json).map_err(ValueError::Number)?),
    })
}

fn malformed(error: serde_json::Error) -> ParseError {
    // The error's position is omitted, because it is relative to one value of the record.
    let message = error.to_string();
    let reason = message.split(" at line ").next().unwrap_or_default();
    ParseError::malformed(format!("A record is not valid JSON: {reason}"))
}
