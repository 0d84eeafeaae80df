//! The audit details that a service collects while it executes a request.

use parking_lot::Mutex;
use serde_json::{Value, json};
use stator_aws::Error;
use std::collections::BTreeSet;

/// Collects the tables and items that a request accesses, and its first access denial.
#[derive(Default)]
pub struct AuditTrail(Mutex<Accesses>);

#[derive(Default)]
pub(super) struct Accesses {
    /// The accessed tables that cause the request to be audited.
    pub tables: BTreeSet<String>,
    pub writes: bool,
    /// The accessed items. Their number is bounded by the size limits of batches and transactions.
    items: Vec<Value>,
    /// The message of the request's first access denial.
    pub denial: Option<String>,
}

impl AuditTrail {
    pub(super) fn take(&self) -> Accesses {
        std::mem::take(&mut self.0.lock())
    }

    /// Discards the items recorded so far, before the request is retried.
    pub(crate) fn clear_items(&self) {
        self.0.lock().items.clear();
    }

    /// Records an access denial and returns the `AccessDenied` error for it.
    pub fn denied(&self, text: String) -> Error {
        self.0.lock().denial.get_or_insert_with(|| text.clone());
        Error::AccessDenied(text)
    }

    /// Records an access to a table, which makes a data operation appear in the audit log.
    pub fn add_table(&self, table: &str, writes: bool) {
        let mut accesses = self.0.lock();
        accesses.tables.insert(table.to_owned());
        accesses.writes |= writes;
    }

    /// Records an accessed item, as a JSON object without attribute values other than its key.
    pub fn add_item(&self, item: Value) {
        self.0.lock().items.push(item);
    }
}

impl Accesses {
    /// Adds the accessed tables and items to the parameters of a data event.
    pub fn add_to(&self, parameters: &mut Value) {
        let Value::Object(logged) = parameters else { return };
        if self.tables.len() == 1 {
            logged.insert("tableName".to_owned(), json!(self.tables.first()));
        }
        match self.items.as_slice() {
            [] => {}
            [Value::Object(one)] => logged.extend(one.clone()),
            several => drop(logged.insert("requestItems".to_owned(), several.into())),
        }
    }
}
