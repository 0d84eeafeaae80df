//! Parses records in DynamoDB JSON, such as `{"Item":{"pk":{"S":"a"}}}`.

use crate::import::record::{ParseError, Record};
use serde::{Deserialize, de::IgnoredAny};
use stator_dynamodb_model::api::operation::RecordCondition;
use stator_item::{
    ValueError,
    json::{Entries, Json, item_from_json},
};
use std::collections::BTreeMap;

/// The layout of a DynamoDB JSON file that was not written by an export. In the variants' examples, `ITEM` stands for
/// an item such as `{"pk":{"S":"a"}}`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// Items without an `{"Item":...}` wrapper, one per line or in an array.
    Items,
    /// An array of wrapped items: `[{"Item":ITEM}]`.
    WrappedItems,
    /// One or more pages of Scan or Query output: `{"Items":[ITEM],"Count":1}`.
    ScanOutput,
    /// BatchWriteItem input for one table, alone or inside `RequestItems`: `{"table":[{"PutRequest":{"Item":ITEM}}]}`.
    BatchWriteInput,
}

/// The JSON fields of a record. Unknown and duplicate fields are rejected, as AWS does in import files but not in API
/// requests.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Members<'t> {
    #[serde(borrow)]
    item: Entries<'t>,
    condition_expression: Option<String>,
    expression_attribute_names: Option<BTreeMap<String, String>>,
    #[serde(borrow)]
    expression_attribute_values: Option<Entries<'t>>,
}

/// An element of BatchWriteItem's `RequestItems`.
#[derive(Deserialize)]
enum WriteRequest<'t> {
    PutRequest(#[serde(borrow)] PutRequest<'t>),
    DeleteRequest(IgnoredAny),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct PutRequest<'t> {
    #[serde(borrow)]
    item: Entries<'t>,
}

fn parse<'t, T: Deserialize<'t>>(text: &'t str) -> Result<T, ParseError> {
    serde_json::from_str(text).map_err(|error| match Json::is_too_deep(text.as_bytes()) {
        true => ValueError::NestedTooDeep.into(),
        false => ParseError::malformed(format!("A record is not valid DynamoDB JSON: {error} of the record")),
    })
}

/// Parses `{"pk":{"S":"a"}}`.
pub(crate) fn bare_item(text: &str) -> Result<Record, ParseError> {
    Ok(Record { item: item_from_json(&parse::<Entries<'_>>(text)?)?, ..Record::default() })
}

/// Parses `{"PutRequest":{"Item":{"pk":{"S":"a"}}}}`.
pub(crate) fn write_request(text: &str) -> Result<Record, ParseError> {
    match parse(text)? {
        WriteRequest::PutRequest(put) => Ok(Record { item: item_from_json(&put.item)?, ..Record::default() }),
        WriteRequest::DeleteRequest(IgnoredAny) => Err(ParseError::invalid("A DeleteRequest cannot be imported")),
    }
}

pub(crate) fn record(text: &str) -> Result<Record, ParseError> {
    let members: Members<'_> = parse(text)?;
    let condition = RecordCondition {
        expression: members.condition_expression,
        names: members.expression_attribute_names,
        values: members.expression_attribute_values.as_ref().map(item_from_json).transpose()?,
    };
    Ok(Record { item: item_from_json(&members.item)?, condition })
}
