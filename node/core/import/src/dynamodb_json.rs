//! A record in DynamoDB JSON: `{"Item":{"pk":{"S":"a"}}}`.

use crate::record::{Fault, Record};
use serde::{Deserialize, de::IgnoredAny};
use stator_api::operation::RecordCondition;
use stator_item::{
    ValueError,
    json::{Entries, Json, item_from_json},
};
use std::collections::BTreeMap;

/// How a file other than an export arranges items in DynamoDB JSON. `ITEM` stands for `{"pk":{"S":"a"}}`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// `ITEM` on each line, or in an array.
    Items,
    /// `[{"Item":ITEM}]`
    WrappedItems,
    /// `{"Items":[ITEM],"Count":1}`: one or more pages of Scan or Query.
    ScanOutput,
    /// `{"table":[{"PutRequest":{"Item":ITEM}}]}`, alone or as `RequestItems`: BatchWriteItem's input for one table.
    BatchWriteInput,
}

/// Refuses members that are unknown or come twice, as AWS does here and not in requests.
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

fn parse<'t, T: Deserialize<'t>>(text: &'t str) -> Result<T, Fault> {
    serde_json::from_str(text).map_err(|error| match Json::is_too_deep(text.as_bytes()) {
        true => ValueError::NestedTooDeep.into(),
        false => Fault::malformed(format!("A record is no DynamoDB JSON: {error} of the record")),
    })
}

/// Parses `{"pk":{"S":"a"}}`.
pub(crate) fn bare_item(text: &str) -> Result<Record, Fault> {
    Ok(Record { item: item_from_json(&parse::<Entries<'_>>(text)?)?, ..Record::default() })
}

/// Parses `{"PutRequest":{"Item":{"pk":{"S":"a"}}}}`.
pub(crate) fn write_request(text: &str) -> Result<Record, Fault> {
    match parse(text)? {
        WriteRequest::PutRequest(put) => Ok(Record { item: item_from_json(&put.item)?, ..Record::default() }),
        WriteRequest::DeleteRequest(IgnoredAny) => Err(Fault::invalid("A DeleteRequest cannot be imported")),
    }
}

pub(crate) fn record(text: &str) -> Result<Record, Fault> {
    let members: Members<'_> = parse(text)?;
    let condition = RecordCondition {
        expression: members.condition_expression,
        names: members.expression_attribute_names,
        values: members.expression_attribute_values.as_ref().map(item_from_json).transpose()?,
    };
    Ok(Record { item: item_from_json(&members.item)?, condition })
}
