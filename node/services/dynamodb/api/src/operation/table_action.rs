//! The IAM actions that a request performs on tables. Resource-based policies are evaluated against these actions.

use super::{Operation, TableReference};

/// One IAM action that a request performs on a table or on one of its indexes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TableAction<'a> {
    /// IAM action name without the service prefix, such as `GetItem`.
    pub name: &'static str,
    /// The table that the action applies to.
    pub table: &'a TableReference,
    /// Name of the index that is read, or `None` if the action is on the table itself.
    pub index: Option<&'a str>,
}

impl<'a> TableAction<'a> {
    /// Returns the action `name` on the table itself.
    pub fn new(name: &'static str, table: &'a TableReference) -> TableAction<'a> {
        TableAction { name, table, index: None }
    }
}

impl Operation {
    /// Returns this operation as an IAM action on `table`. Transactions and PartiQL statements use a separate action
    /// for each of their parts instead.
    pub fn on(self, table: &TableReference) -> TableAction<'_> {
        TableAction::new(self.name(), table)
    }
}
