//! Parses records in Ion text with ion-rs, and converts the types that DynamoDB uses.

mod subset;

use crate::import::record::{ParseError, Record};
use ion_rs::{Decimal, Element, IonType, Sequence, Value as Ion};
use stator_dynamodb_model::api::operation::RecordCondition;
use stator_item::{
    Item, Number, Value, ValueError,
    value::{NESTING_LEVELS_MAX, check_name},
};
use std::{collections::BTreeMap, fmt::Display};

/// Parses an Ion record such as `$ion_1_0 {Item:{pk:"a",n:1.}}`. Returns `None` if the text has only version markers
/// and comments.
pub(crate) fn record(text: &str) -> Result<Option<Record>, ParseError> {
    let text = subset::sanitize(text)?;
    if text.is_empty() {
        return Ok(None);
    }
    let record = Element::read_one(text).map_err(|error| {
        // The first four lines give the reason and the place. The others list each enclosing container.
        malformed(error.to_string().lines().take(4).map(str::trim).collect::<Vec<_>>().join(" "))
    })?;
    let (mut item, mut condition) = (None, RecordCondition::default());
    for (name, element) in fields(&record)? {
        let is_repeated = match name {
            "Item" => item.replace(map(element, NESTING_LEVELS_MAX)?).is_some(),
            "ConditionExpression" => condition.expression.replace(string(value(element, 1)?)?).is_some(),
            "ExpressionAttributeNames" => condition.names.replace(strings_of(map(element, 1)?)?).is_some(),
            "ExpressionAttributeValues" => condition.values.replace(map(element, NESTING_LEVELS_MAX)?).is_some(),
            _ => return Err(ParseError::malformed(format!("A record has the unknown field {name}"))),
        };
        if is_repeated {
            return Err(ParseError::malformed(format!("A record has the field {name} twice")));
        }
    }
    let item = item.ok_or_else(|| ParseError::malformed("A record has no Item field"))?;
    Ok(Some(Record { item, condition }))
}

fn malformed(reason: impl Display) -> ParseError {
    ParseError::malformed(format!("A record is not valid DynamoDB Ion: {reason}"))
}

fn string(value: Value) -> Result<String, ParseError> {
    match value {
        Value::String(text) => Ok(text),
        _ => Err(ParseError::malformed("Expressions and attribute names must be strings")),
    }
}

fn strings_of(map: Item) -> Result<BTreeMap<String, String>, ParseError> {
    map.into_iter().map(|(name, value)| Ok((name, string(value)?))).collect()
}

fn fields(element: &Element) -> Result<impl Iterator<Item = (&str, &Element)>, ParseError> {
    let fields = element.as_struct().filter(|_| element.annotations().is_empty());
    let fields = fields.ok_or_else(|| malformed("expected a struct without annotations"))?;
    Ok(fields.iter().map(|(name, element)| (name.text().unwrap_or_default(), element)))
}

/// Converts a struct. Of two fields with one name, the result has the last.
fn map(element: &Element, levels_left: usize) -> Result<Item, ParseError> {
    let mut map = Item::new();
    for (name, element) in fields(element)? {
        check_name(name)?;
        map.insert(name.to_owned(), value(element, levels_left)?);
    }
    Ok(map)
}

/// Converts a value that may be nested `levels_left` levels deep, counting the value itself.
fn value(element: &Element, levels_left: usize) -> Result<Value, ParseError> {
    let levels_inside = levels_left.checked_sub(1).ok_or(ValueError::NestedTooDeep)?;
    if let Some(annotation) = element.annotations().first() {
        return set(annotation, element.as_list().ok_or_else(|| malformed("only a list may have an annotation"))?);
    }
    Ok(match element.value() {
        Ion::Null(IonType::Null) => Value::Null,
        Ion::Bool(flag) => Value::Bool(*flag),
        Ion::Decimal(decimal) => Value::Number(number(decimal)?),
        Ion::String(text) => Value::String(text.text().to_owned()),
        Ion::Blob(bytes) => Value::Binary(bytes.as_ref().to_vec().into()),
        Ion::List(list) => Value::List(list.iter().map(|inner| value(inner, levels_inside)).collect::<Result<_, _>>()?),
        Ion::Struct(_) => Value::Map(map(element, levels_inside)?),
        other => return Err(malformed(format!("DynamoDB has no type for the value {other}"))),
    })
}

fn number(decimal: &Decimal) -> Result<Number, ValueError> {
    Number::parse(&format!("{}e{}", decimal.coefficient(), decimal.exponent())).map_err(ValueError::Number)
}

/// Converts a set, which is an annotated list such as `$dynamodb_SS::["x"]`.
fn set(annotation: &str, list: &Sequence) -> Result<Value, ParseError> {
    let (member_type, if_empty) = match annotation {
        "$dynamodb_SS" => (IonType::String, ValueError::EmptyStringSet),
        "$dynamodb_NS" => (IonType::Decimal, ValueError::EmptyNumberSet),
        "$dynamodb_BS" => (IonType::Blob, ValueError::EmptyBinarySet),
        _ => return Err(malformed(format!("{annotation} is not the annotation of a set"))),
    };
    if list.iter().any(|member| member.ion_type() != member_type) {
        return Err(malformed(format!("a list with the annotation {annotation} contains a value of the wrong type")));
    }
    let mut members = list.iter().map(|member| value(member, 1)).collect::<Result<Vec<_>, _>>()?;
    members.sort();
    if members.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(ParseError::invalid("Input collection contains duplicates"));
    }
    Ok(Value::set_of(members).ok_or(if_empty)?)
}
