//! Converts DynamoDB Accelerator (DAX) requests into the same validated operations as JSON requests, and encodes their
//! outcomes as DAX replies.
//!
//! A DAX request omits attribute names. They come from the table's key schema and from attribute lists (lists of names,
//! referred to by id), so both must be resolved first ([`References`]). Replies omit names too. A [`Reply`] must be
//! encoded again if it uses an attribute list that has no id yet.

mod batches;
mod error;
mod items;
mod pages;
mod prepared;
mod reply;
mod settings;
#[cfg(test)]
mod tests;
mod transactions;

pub use batches::{batch_get, batch_write, reply_to_batch_get, reply_to_batch_write};
pub use error::DaxErrorContext;
pub use items::DaxItem;
pub use pages::{DaxPages, reply_to_page};
pub use prepared::{PreparedGet, PreparedGets};
pub use reply::{ListIds, Reply};
pub use transactions::{reply_to_transact_get, reply_to_transact_write, transact_get, transact_write};

use crate::protocol::{KeyTypes, Method, Request, Values, WireError, read_key};
use bytes::Bytes;
use stator_catalog::{KeySchema, TableDescription};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{TableReference, Tables},
};
use stator_item::{Item, Key};
use std::{collections::BTreeMap, sync::Arc};

/// The attribute names of a DAX attribute list, in order.
pub type AttributeNames = Arc<[String]>;

/// The tables and attribute lists that a DAX request refers to.
#[derive(Clone, Debug, Default)]
pub struct References {
    /// The referenced tables, by name.
    pub tables: Tables,
    /// The referenced attribute lists, by id.
    pub lists: BTreeMap<u64, AttributeNames>,
}

/// Returns the tables that a request names, without duplicates.
pub fn tables_of(request: &Request) -> Result<Vec<TableReference>, ApiError> {
    let mut names = request.tables();
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(TableReference::new).collect()
}

/// Returns the attribute types needed to decode a table's keys.
pub fn key_types(schema: &KeySchema) -> KeyTypes {
    KeyTypes { hash: schema.hash.key_type, range: schema.range.as_ref().map(|range| range.key_type) }
}

/// Decodes the arguments of a DAX method call.
pub fn read(method: Method, arguments: &[Bytes]) -> Result<Request, ApiError> {
    let request = Request::read(method, arguments).map_err(wire_error);
    // Use the same error wording as the JSON version of the operation.
    request.map_err(|error| match method {
        Method::PutItem | Method::UpdateItem | Method::DeleteItem => error.with_write_wording(),
        Method::GetItem | Method::BatchGetItem | Method::Query => error.with_read_wording(),
        _ => error,
    })
}

/// Converts an encoding error in a DAX request into a `ValidationException`.
pub fn wire_error(error: WireError) -> ApiError {
    match error {
        WireError::Value(error) => error.into(),
        error => ApiError::Validation(error.to_string()),
    }
}

impl References {
    /// Returns the key schema of the table with the name or ARN `given`.
    pub fn schema(&self, given: &str) -> Option<&KeySchema> {
        self.table(given).ok().map(|table| &table.key)
    }

    fn table(&self, given: &str) -> Result<&TableDescription, ApiError> {
        let reference = TableReference::new(given)?;
        self.tables.get(&reference.name).map(|table| &**table).ok_or_else(ApiError::no_such_table)
    }

    /// Decodes a DAX key into an attribute map, as in the `Key` member of a JSON request.
    fn key(&self, table: &str, key: &[u8]) -> Result<Item, ApiError> {
        let schema = &self.table(table)?.key;
        let key = read_key(key, key_types(schema))
            .map_err(|_| ApiError::validation("The provided key element does not match the schema"))?;
        Ok(key_attributes(&key, schema).into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// Assembles the item of a DAX put from its encoded key, its values, and the list of attribute names that the
    /// request refers to by id.
    fn item(&self, table: &str, key: &[u8], values: &Values) -> Result<Item, ApiError> {
        let names = self.lists.get(&values.list).ok_or_else(ApiError::internal)?;
        if names.len() != values.values.len() {
            return Err(ApiError::Validation(format!(
                "The item has {} values for the {} names of its attribute list",
                values.values.len(),
                names.len()
            )));
        }
        let mut item: Item = names.iter().cloned().zip(values.values.iter().cloned()).collect();
        item.extend(self.key(table, key)?);
        Ok(item)
    }
}

/// Returns the name and value of each attribute of a key.
fn key_attributes<'s>(key: &Key, schema: &'s KeySchema) -> Vec<(&'s str, stator_item::Value)> {
    let range = schema.range.iter().zip(&key.range);
    let parts = std::iter::once((&schema.hash, &key.hash)).chain(range);
    parts.map(|(attribute, part)| (attribute.name.as_str(), part.to_value())).collect()
}
