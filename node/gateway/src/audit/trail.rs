//! The audit details that a service collects while it executes a request.

use parking_lot::Mutex;
use serde_json::{Value, json};
use stator_audit::Authorizations;
use stator_aws::Error;
use stator_policy::Action;
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

/// Collects the tables and items that a request accesses, its authorization decisions, and its first access denial.
#[derive(Default)]
pub struct AuditTrail {
    accesses: Mutex<Accesses>,
    /// Whether the request may be audited even if it succeeds. Otherwise allowed actions are not collected.
    records_allowed_actions: AtomicBool,
}

#[derive(Default)]
pub(super) struct Accesses {
    /// The accessed tables that cause the request to be audited.
    pub tables: BTreeSet<String>,
    pub writes: bool,
    /// The accessed items. Their number is bounded by the size limits of batches and transactions.
    items: Vec<Value>,
    /// The message of the request's first access denial.
    pub denial: Option<String>,
    pub authorizations: Authorizations,
    pub response: Value,
}

impl AuditTrail {
    pub(super) fn take(&self) -> Accesses {
        std::mem::take(&mut self.accesses.lock())
    }

    /// Returns whether an audited table was accessed or an access was denied.
    pub(super) fn has_table_or_denial(&self) -> bool {
        let accesses = self.accesses.lock();
        !accesses.tables.is_empty() || accesses.denial.is_some()
    }

    pub(super) fn record_allowed_actions(&self) {
        self.records_allowed_actions.store(true, Ordering::Relaxed);
    }

    pub(crate) fn records_allowed_actions(&self) -> bool {
        self.records_allowed_actions.load(Ordering::Relaxed)
    }

    /// Records that an action on the resource `arn` was allowed or denied.
    pub fn add_authorization(&self, action: Action<'_>, arn: &str, is_allowed: bool) {
        self.accesses.lock().authorizations.add(action.to_string(), arn, is_allowed);
    }

    /// Sets the event's `responseElements`, which must hold no secret. They are left out if the request fails.
    pub fn set_response(&self, elements: Value) {
        self.accesses.lock().response = elements;
    }

    /// Discards the items recorded so far, before the request is retried.
    pub(crate) fn clear_items(&self) {
        self.accesses.lock().items.clear();
    }

    /// Records an access denial and returns the `AccessDenied` error for it.
    pub fn denied(&self, text: String) -> Error {
        self.accesses.lock().denial.get_or_insert_with(|| text.clone());
        Error::AccessDenied(text)
    }

    /// Records an access to a table, which makes a data operation appear in the audit log.
    pub fn add_table(&self, table: &str, writes: bool) {
        let mut accesses = self.accesses.lock();
        accesses.tables.insert(table.to_owned());
        accesses.writes |= writes;
    }

    /// Records an accessed item, as a JSON object without attribute values other than its key.
    pub fn add_item(&self, item: Value) {
        self.accesses.lock().items.push(item);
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
