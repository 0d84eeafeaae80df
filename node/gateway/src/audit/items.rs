//! Tracks the tables and items that a request accesses, for the audit log. Tracking happens during execution, so it is
//! the same for JSON, PartiQL and DAX requests.

use super::is_data;
use crate::dynamodb::OperationHandler;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use stator_dynamodb_api::{ApiError, operation::BatchCommand};
use stator_item::{Key, KeyPart, TableId, json::write_value_json, row};
use stator_partition::{
    Command,
    transactions::{LocatedGet, LocatedWrite, TransactionWrite},
};
use std::collections::BTreeSet;

/// Maximum total bytes of attribute names that are logged for one item.
const NAMES_BYTES_MAX: usize = 2 << 10;

/// Collects the audit details of a request while it executes.
#[derive(Default)]
pub(crate) struct AuditTrail(Mutex<Accesses>);

#[derive(Default)]
pub(super) struct Accesses {
    /// The accessed tables that cause the request to be audited.
    pub tables: BTreeSet<String>,
    pub writes: bool,
    /// The accessed items. Their number is bounded by the size limits of batches and transactions.
    pub items: Vec<Value>,
    /// The message of the request's first access denial.
    pub denial: Option<String>,
}

impl AuditTrail {
    pub(super) fn take(&self) -> Accesses {
        std::mem::take(&mut self.0.lock())
    }

    /// Discards the items recorded so far, before the request is retried.
    pub fn clear_items(&self) {
        self.0.lock().items.clear();
    }

    /// Records an access denial and returns the `AccessDenied` error for it.
    pub fn denied(&self, text: String) -> ApiError {
        self.0.lock().denial.get_or_insert_with(|| text.clone());
        ApiError::AccessDenied(text)
    }

    /// Records an action on a table. `action` is the IAM action name, such as `GetItem`.
    pub fn action(handler: &OperationHandler<'_>, action: &str, table: &str, is_denied: bool) {
        let Some(audit) = &handler.gateway.audit else { return };
        let writes = writes(action);
        if is_denied || audit.settings.records(table, writes) || !is_data(handler.operation.name()) {
            let mut accesses = handler.call.trail.0.lock();
            accesses.tables.insert(table.to_owned());
            accesses.writes |= writes;
        }
    }

    pub fn command(handler: &OperationHandler<'_>, table: TableId, command: &Command) {
        match command {
            Command::Get(get) => record_item(handler, table, "GetItem", &get.key, None),
            Command::Put(put) => record_item(handler, table, "PutItem", &put.key, Some(&put.item)),
            Command::Update(update) => record_item(handler, table, "UpdateItem", &update.key, None),
            Command::Delete(delete) => record_item(handler, table, "DeleteItem", &delete.key, None),
            _ => {}
        }
    }

    pub fn batch(handler: &OperationHandler<'_>, commands: Vec<BatchCommand>) -> Vec<BatchCommand> {
        commands.iter().for_each(|one| AuditTrail::command(handler, one.table, &one.command));
        commands
    }

    pub fn gets(handler: &OperationHandler<'_>, gets: Vec<LocatedGet>) -> Vec<LocatedGet> {
        gets.iter().for_each(|one| record_item(handler, one.location.table, "GetItem", &one.get.key, None));
        gets
    }

    pub fn writes(handler: &OperationHandler<'_>, writes: &[LocatedWrite]) {
        for LocatedWrite { location, write } in writes {
            let (action, put) = match write {
                TransactionWrite::Put(put) => ("PutItem", Some(&*put.item)),
                TransactionWrite::Update(_) => ("UpdateItem", None),
                TransactionWrite::Delete(_) => ("DeleteItem", None),
                TransactionWrite::Check(_) => ("ConditionCheckItem", None),
            };
            record_item(handler, location.table, action, write.key(), put);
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

/// Records an item's key. If `put` holds the written item, also records its attribute names.
fn record_item(handler: &OperationHandler<'_>, table: TableId, action: &str, key: &Key, put: Option<&[u8]>) {
    let Some(audit) = handler.gateway.audit.as_ref().filter(|audit| audit.settings.records_items()) else { return };
    let catalog = handler.gateway.tables.catalog();
    let Some(table) = catalog.owning_table(table).filter(|table| audit.settings.records(&table.name, writes(action)))
    else {
        return;
    };
    let parts = [(&table.key.hash, &key.hash)].into_iter().chain(table.key.range.iter().zip(&key.range));
    let key: Map<String, Value> = parts.map(|(attribute, part)| (attribute.name.clone(), untyped_json(part))).collect();
    let mut entry = json!({ "tableName": table.name, "operation": action, "key": key });
    if let Some(put) = put.and_then(|put| row::decode_item_shallow(put).ok()) {
        let mut bytes = 0;
        let names = put.keys().map(|name| name.to_string()).take_while(|name| {
            bytes += name.len();
            bytes <= NAMES_BYTES_MAX
        });
        entry["item"] = names.collect();
    }
    handler.call.trail.0.lock().items.push(entry);
}

/// Converts a key part to its DynamoDB JSON value, without the type wrapper.
fn untyped_json(part: &KeyPart) -> Value {
    let mut typed = Vec::new();
    write_value_json(&part.to_value(), &mut typed);
    let typed: Map<String, Value> = serde_json::from_slice(&typed).unwrap_or_default();
    typed.into_values().next().unwrap_or_default()
}
