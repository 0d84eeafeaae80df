//! Converts the options of a DAX request to the equivalent JSON request fields, so that both protocols share one
//! validation.

use crate::protocol::{Options, Setting};
use stator_aws::reader::{self, Member, Request, Shape, Structure};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{
        model,
        query::SCAN_INDEX_FORWARD,
        scan::{SEGMENT, TOTAL_SEGMENTS},
    },
};
use stator_item::json::Json;

/// The request fields of all DAX operations together. Each operation reads only its own fields.
const MEMBERS: &[Member] = &[
    Member::optional("TableName", &Shape::TABLE_NAME),
    model::INDEX_NAME,
    model::SELECT,
    model::LIMIT,
    model::CONSISTENT_READ,
    SCAN_INDEX_FORWARD,
    SEGMENT,
    TOTAL_SEGMENTS,
    model::RETURN_VALUES,
    model::RETURN_CONSUMED_CAPACITY,
    model::RETURN_ITEM_COLLECTION_METRICS,
    model::PROJECTION_EXPRESSION,
    model::CLIENT_REQUEST_TOKEN,
];
static SETTINGS: Structure = Structure { name: "Settings", members: MEMBERS };

/// Converts and validates a DAX request's options. `table` is `None` for batches and transactions.
pub(super) fn read<'o>(table: Option<&'o str>, options: &'o Options) -> Result<Request<'o>, ApiError> {
    let text = |text: &'o str| Json::String(text.into());
    let mut members: Vec<(&str, Json<'_>)> = table.map(|table| ("TableName", text(table))).into_iter().collect();
    // Validation only needs to know that a projection is present, because the expression is already parsed.
    members.extend(options.projection.iter().map(|_| ("ProjectionExpression", text(""))));
    members.extend(options.settings.iter().map(|(name, setting)| {
        let json = match setting {
            Setting::Flag(flag) => Json::Bool(*flag),
            Setting::Number(number) => Json::Number((*number).into()),
            Setting::Text(given) => text(given),
        };
        (*name, json)
    }));
    Ok(reader::read_located(members, b"", &SETTINGS)?)
}
