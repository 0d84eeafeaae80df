//! The fuzzing entry point, which parses and plans arbitrary text and parameters against fixed key schemas.

use crate::partiql::{
    error::PartiqlError,
    lower::{KeyNames, KeySchema, extract_key},
    statement::Statement,
};
use stator_item::{Item, KeyType, Value};

/// Parses and plans a statement. Returns the result as debug text, so that callers can check that it is deterministic.
pub fn parse_any(text: &str, parameters: &[Value]) -> Result<String, PartiqlError> {
    let names = KeyNames { hash: &["pk"], range: &["sk"] };
    let several = KeyNames { hash: &["pk", "a"], range: &["sk", "b"] };
    match Statement::parse(text, parameters)? {
        Statement::Select(select) | Statement::Exists(select) => {
            let schemas = [None, Some(("sk", KeyType::String)), Some(("sk", KeyType::Number))];
            let plan = schemas.map(|range| select.plan(&KeySchema { hash: ("pk", KeyType::String), range }));
            let single = extract_key(select.condition.clone(), &names);
            let shaped = select.result_columns().map(|columns| columns.shape(&Item::new()));
            Ok(format!("{plan:?} {single:?} {shaped:?}"))
        }
        Statement::Insert(insert) => Ok(format!("{insert:?}")),
        Statement::Update(update) => Ok(format!("{:?} {:?}", update.update, extract_key(update.condition, &names))),
        Statement::Delete(delete) => {
            Ok(format!("{:?} {:?}", delete.returning, extract_key(delete.condition, &several)))
        }
    }
}
