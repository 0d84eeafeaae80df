//! The DescribeTable operation.

use crate::api::{
    ApiError,
    operation::{TableReference, model},
};
use stator_aws::reader::{self, Structure};

static INPUT: Structure = Structure { name: "DescribeTableInput", members: &[model::TABLE_NAME] };

/// A validated DescribeTable request. The response is a [`TableView`](crate::control::TableView).
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeTable {
    /// The table to describe (`TableName`).
    pub table: TableReference,
}

impl DescribeTable {
    /// Parses and validates a DescribeTable request body.
    pub fn parse(body: &[u8]) -> Result<DescribeTable, ApiError> {
        let request = reader::read_named(body, &INPUT)?;
        Ok(DescribeTable { table: TableReference::read(request.members())? })
    }
}
