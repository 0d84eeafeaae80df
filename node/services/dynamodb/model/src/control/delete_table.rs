//! The DeleteTable operation.

use crate::api::{
    ApiError,
    operation::{TableReference, model},
};
use stator_aws::reader::{self, Structure};
use stator_catalog::Change;

static INPUT: Structure = Structure { name: "DeleteTableInput", members: &[model::TABLE_NAME] };

/// A validated DeleteTable request. The response is a [`TableView`](crate::control::TableView) with the status
/// DELETING.
#[derive(Clone, PartialEq, Debug)]
pub struct DeleteTable {
    /// The table to delete (`TableName`).
    pub table: TableReference,
}

impl DeleteTable {
    /// Parses and validates a DeleteTable request body.
    pub fn parse(body: &[u8]) -> Result<DeleteTable, ApiError> {
        let request = reader::read_named(body, &INPUT)?;
        Ok(DeleteTable { table: TableReference::read(request.members())? })
    }

    /// Returns the catalog change for this request.
    pub fn change(self) -> Change {
        Change::DeleteTable { name: self.table.name }
    }
}
