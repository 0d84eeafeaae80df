//! JSON encoding of batch and PartiQL requests and decoding of their responses, shared by both test harnesses.

use crate::{
    client::{Answer, Consistency, Expression, Item, Operation, TransactItem, Value},
    stream_wire::{read_item, read_optional},
};
use serde_json::{Value as Json, json};

const ITEM_NOT_EXISTS: &str = "attribute_not_exists(pk)";
const ITEM_EXISTS: &str = "attribute_exists(pk)";

/// Returns the `X-Amz-Target` header and the JSON body for a batch or a PartiQL statement. Returns `None` for other
/// operations, and for those that PartiQL cannot express.
///
/// A statement must wrap a `Get`, a write returned by `adapt_to_partiql`, or a transaction of such writes.
pub fn request(operation: &Operation) -> Option<(&'static str, Json)> {
    Some(match operation {
        Operation::BatchWrite { table, puts, deletes } => {
            let puts = puts.iter().map(|put| json!({"PutRequest": {"Item": item(put)}}));
            let deletes = deletes.iter().map(|key| json!({"DeleteRequest": {"Key": item(key)}}));
            (
                "DynamoDB_20120810.BatchWriteItem",
                json!({"RequestItems": {table: puts.chain(deletes).collect::<Json>()}}),
            )
        }
        Operation::BatchGet { table, keys } => {
            let keys = json!({"Keys": keys.iter().map(item).collect::<Json>(), "ConsistentRead": true});
            ("DynamoDB_20120810.BatchGetItem", json!({"RequestItems": {table: keys}}))
        }
        Operation::Statement(plain) => match &**plain {
            Operation::TransactWrite { writes, token: None } => {
                let statements = writes.iter().map(|write| statement(write, "")).collect::<Option<Json>>()?;
                ("DynamoDB_20120810.ExecuteTransaction", json!({"TransactStatements": statements}))
            }
            Operation::Get { table, key, consistency } => {
                let text = format!(r#"SELECT * FROM "{table}" WHERE {}"#, equations(key, " AND "));
                let mut body = with_parameters(&text, key.values());
                body["ConsistentRead"] = json!(*consistency == Consistency::Strong);
                ("DynamoDB_20120810.ExecuteStatement", body)
            }
            write => {
                let write = crate::writes::requested(write).pop()?;
                ("DynamoDB_20120810.ExecuteStatement", statement(&write, " RETURNING ALL NEW *")?)
            }
        },
        _ => return None,
    })
}

/// Adapts a write so that PartiQL can express it, by adding the statement's implicit condition: INSERT never replaces
/// an item, and UPDATE never creates one.
pub(crate) fn adapt_to_partiql(write: TransactItem) -> TransactItem {
    let only_if = |text| Some(Expression::new(text, []));
    match write {
        TransactItem::Put { table, item, .. } => TransactItem::Put { table, item, condition: only_if(ITEM_NOT_EXISTS) },
        TransactItem::Update { table, key, update, condition } => {
            // Keep the update's condition only if it is a comparison (it has values), because a comparison already
            // implies that the item exists. Otherwise use the condition that the item exists.
            let condition = condition.filter(|condition| !condition.values.is_empty()).or(only_if(ITEM_EXISTS));
            TransactItem::Update { table, key, update, condition }
        }
        TransactItem::Delete { table, key, .. } | TransactItem::Check { table, key, .. } => {
            TransactItem::Delete { table, key, condition: None }
        }
    }
}

/// Encodes a write as a PartiQL statement. `returning` is a clause that is appended to an UPDATE.
fn statement(write: &TransactItem, returning: &str) -> Option<Json> {
    Some(match write {
        TransactItem::Put { table, item, condition: Some(condition) } if condition.text == ITEM_NOT_EXISTS => {
            let members: Vec<String> = item.keys().map(|name| format!("'{name}': ?")).collect();
            with_parameters(&format!(r#"INSERT INTO "{table}" VALUE {{{}}}"#, members.join(", ")), item.values())
        }
        TransactItem::Update { table, key, update, condition: Some(condition) } => {
            let (sets, removes) = update.sets_and_removes();
            let removes: String = removes.iter().map(|name| format!(r#" REMOVE "{name}""#)).collect();
            let mut equal = key.clone();
            if condition.text != ITEM_EXISTS {
                let (name, placeholder) = condition.text.split_once(" = ")?;
                equal.insert(name.to_owned(), condition.values.get(placeholder)?.clone());
            }
            let (set, test) = (equations(&sets, " SET "), equations(&equal, " AND "));
            let text = format!(r#"UPDATE "{table}" SET {set}{removes} WHERE {test}{returning}"#);
            with_parameters(&text, sets.values().chain(equal.values()))
        }
        TransactItem::Delete { table, key, condition: None } => {
            with_parameters(&format!(r#"DELETE FROM "{table}" WHERE {}"#, equations(key, " AND ")), key.values())
        }
        _ => return None,
    })
}

/// Returns `"name" = ?` for each attribute, joined by `separator`.
fn equations(attributes: &Item, separator: &str) -> String {
    attributes.keys().map(|name| format!(r#""{name}" = ?"#)).collect::<Vec<_>>().join(separator)
}

fn with_parameters<'a>(text: &str, parameters: impl Iterator<Item = &'a Value>) -> Json {
    json!({"Statement": text, "Parameters": parameters.map(value).collect::<Json>()})
}

/// Parses the response to a batch or a PartiQL statement. Returns `None` if the response is malformed.
pub fn answer(operation: &Operation, reply: &Json) -> Option<Answer> {
    let table = operation.table();
    Some(match operation.plain() {
        Operation::BatchWrite { .. } => {
            let read = |left: &Json| {
                read_item(&left["PutRequest"]["Item"]).or_else(|| read_item(&left["DeleteRequest"]["Key"]))
            };
            Answer::Batch { items: Vec::new(), unprocessed: read_list(&reply["UnprocessedItems"][table], read)? }
        }
        Operation::BatchGet { .. } => Answer::Batch {
            items: read_list(&reply["Responses"][table], read_item)?,
            unprocessed: read_list(&reply["UnprocessedKeys"][table]["Keys"], read_item)?,
        },
        Operation::Get { .. } if reply["Items"][1].is_null() => Answer::Item(read_optional(&reply["Items"][0])?),
        Operation::Update { .. } => Answer::Written(Some(read_item(&reply["Items"][0])?)),
        Operation::Put { .. } | Operation::Delete { .. } | Operation::TransactWrite { .. } => Answer::Written(None),
        _ => return None,
    })
}

/// Parses a JSON array of items. A missing array counts as empty.
fn read_list(list: &Json, read: impl Fn(&Json) -> Option<Item>) -> Option<Vec<Item>> {
    list.as_array().into_iter().flatten().map(read).collect()
}

/// Returns whether a `ValidationException` with this message corresponds to [`Answer::InvalidItem`].
pub fn is_invalid_item(message: &str) -> bool {
    ["has exceeded the maximum allowed size", "Type mismatch for Index Key"].iter().any(|words| message.contains(words))
}

/// Encodes an item as DynamoDB JSON.
pub fn item(item: &Item) -> Json {
    Json::Object(item.iter().map(|(name, given)| (name.clone(), value(given))).collect())
}

pub fn value(value: &Value) -> Json {
    let number = |number: &i64| json!({"N": number.to_string()});
    match value {
        Value::Number(given) => number(given),
        Value::Text(text) => json!({"S": text}),
        Value::Padding(padding) => json!({"S": padding.text()}),
        Value::List(list) => json!({"L": list.iter().map(number).collect::<Vec<_>>()}),
    }
}
