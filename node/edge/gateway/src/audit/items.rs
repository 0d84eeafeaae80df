//! Which tables and items a request has touched. That is noted where it is carried out, so it is the same in JSON, PartiQL and DAX.

use super::is_data;
use crate::dynamodb::OperationHandler;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use stator_api::{ApiError, operation::BatchCommand};
use stator_item::{Key, KeyPart, TableId, json::write_value_json, row};
use stator_partition::{
    Command,
    transactions::{PlacedGet, PlacedWrite, TransactionWrite},
};
use std::collections::BTreeSet;

/// Most bytes of names of attributes that are told of one item.
const NAMES_BYTES_MAX: usize = 2 << 10;

/// What is noted while a request is carried out.
#[derive(Default)]
pub(crate) struct Trail(Mutex<Notes>);

#[derive(Default)]
pub(super) struct Notes {
    /// Those for whose sake the request is recorded.
    pub tables: BTreeSet<String>,
    pub writes: bool,
    /// Bounded by what a batch or transaction may have.
    pub items: Vec<Value>,
    /// The text of the first refusal for who the caller is.
    pub denial: Option<String>,
}

impl Trail {
    pub(super) fn take(&self) -> Notes {
        std::mem::take(&mut self.0.lock())
    }

    /// Forgets the items of an attempt that is repeated.
    pub fn clear_items(&self) {
        self.0.lock().items.clear();
    }

    /// The error for a caller who is refused.
    pub fn denied(&self, text: String) -> ApiError {
        self.0.lock().denial.get_or_insert_with(|| text.clone());
        ApiError::AccessDenied(text)
    }

    /// Notes an action, as IAM names it.
    pub fn action(handler: &OperationHandler<'_>, action: &str, table: &str, is_denied: bool) {
        let Some(audit) = &handler.gateway.audit else { return };
        let writes = writes(action);
        if is_denied || audit.settings.records(table, writes) || !is_data(handler.operation.name()) {
            let mut notes = handler.call.trail.0.lock();
            notes.tables.insert(table.to_owned());
            notes.writes |= writes;
        }
    }

    pub fn command(handler: &OperationHandler<'_>, table: TableId, command: &Command) {
        match command {
            Command::Get(get) => item(handler, table, "GetItem", &get.key, None),
            Command::Put(put) => item(handler, table, "PutItem", &put.key, Some(&put.item)),
            Command::Update(update) => item(handler, table, "UpdateItem", &update.key, None),
            Command::Delete(delete) => item(handler, table, "DeleteItem", &delete.key, None),
            _ => {}
        }
    }

    pub fn batch(handler: &OperationHandler<'_>, commands: Vec<BatchCommand>) -> Vec<BatchCommand> {
        commands.iter().for_each(|one| Trail::command(handler, one.table, &one.command));
        commands
    }

    pub fn gets(handler: &OperationHandler<'_>, gets: Vec<PlacedGet>) -> Vec<PlacedGet> {
        gets.iter().for_each(|one| item(handler, one.place.table, "GetItem", &one.get.key, None));
        gets
    }

    pub fn writes(handler: &OperationHandler<'_>, writes: &[PlacedWrite]) {
        for PlacedWrite { place, write } in writes {
            let (action, put) = match write {
                TransactionWrite::Put(put) => ("PutItem", Some(&*put.item)),
                TransactionWrite::Update(_) => ("UpdateItem", None),
                TransactionWrite::Delete(_) => ("DeleteItem", None),
                TransactionWrite::Check(_) => ("ConditionCheckItem", None),
            };
            item(handler, place.table, action, write.key(), put);
        }
    }
}

fn writes(action: &str) -> bool {
    matches!(
        action,
        "PutItem"
            | "UpdateItem"
            | "DeleteItem"
            | "BatchWriteItem"
            | "PartiQLInsert"
            | "PartiQLUpdate"
            | "PartiQLDelete"
    )
}

/// Notes an item's key, and of one that is `put` the names of its attributes.
fn item(handler: &OperationHandler<'_>, table: TableId, action: &str, key: &Key, put: Option<&[u8]>) {
    let Some(audit) = handler.gateway.audit.as_ref().filter(|audit| audit.settings.records_items()) else { return };
    let catalog = handler.gateway.tables.catalog();
    let Some(table) = catalog.owning_table(table).filter(|table| audit.settings.records(&table.name, writes(action)))
    else {
        return;
    };
    let parts = [(&table.key.hash, &key.hash)].into_iter().chain(table.key.range.iter().zip(&key.range));
    let key: Map<String, Value> = parts.map(|(attribute, part)| (attribute.name.clone(), plain(part))).collect();
    let mut told = json!({ "tableName": table.name, "operation": action, "key": key });
    if let Some(put) = put.and_then(|put| row::decode_item_shallow(put).ok()) {
        let mut bytes = 0;
        let names = put.keys().map(|name| name.to_string()).take_while(|name| {
            bytes += name.len();
            bytes <= NAMES_BYTES_MAX
        });
        told["item"] = names.collect();
    }
    handler.call.trail.0.lock().items.push(told);
}

/// As in DynamoDB's JSON, without its type.
fn plain(part: &KeyPart) -> Value {
    let mut typed = Vec::new();
    write_value_json(&part.to_value(), &mut typed);
    let typed: Map<String, Value> = serde_json::from_slice(&typed).unwrap_or_default();
    typed.into_values().next().unwrap_or_default()
}
