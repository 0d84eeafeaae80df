//! Reads and writes the items of system tables, in which services store their own data, such as code, queues and logs.
//!
//! Requests go through the [`PartitionClient`]. The layout of the items is up to each service.

use crate::{ChangeError, Consistency, Deadline, PartitionClient, Tables, known_system_table, system_table};
use stator_catalog::SystemTable;
use stator_commands::{
    Ask, Refusal,
    items::{Delete, Get, ItemsAs, Page, PageRange, Position, Put, WriteOptions},
};
use stator_expression::{Condition, RangeCondition};
use stator_item::{
    IndexNumber, Item, Key, KeyPart, TableId, Token, Value,
    row::{decode_item, item_encoding},
};
use std::sync::Arc;

/// Maximum total size of the items in one page.
const PAGE_BYTES_MAX: u64 = 1 << 20;

/// A client for reading and writing items of system tables.
#[derive(Clone)]
pub struct SystemItems {
    pub partition_client: Arc<dyn PartitionClient>,
    pub tables: Arc<dyn Tables>,
}

/// Options for reading one page of the items that share a hash key.
#[derive(Clone, Debug, Default)]
pub struct PageOptions {
    pub range: Option<RangeCondition>,
    pub after: Option<Position>,
    /// Whether to read in descending order of range keys.
    pub backward: bool,
    pub items_max: u64,
}

/// A page of items that share a hash key, ordered by range key.
pub struct ItemPage {
    pub items: Vec<Item>,
    /// The position from which to read the next page, or `None` if no items remain.
    pub stopped: Option<Position>,
}

impl SystemItems {
    /// Returns the id of a system table, creating the table if it does not exist.
    pub async fn table(&self, table: SystemTable, deadline: Deadline) -> Result<TableId, ChangeError> {
        system_table(&*self.tables, table, deadline).await
    }

    /// Returns the id of a system table, if the table exists.
    pub fn existing_table(&self, table: SystemTable) -> Option<TableId> {
        known_system_table(&*self.tables, table)
    }

    /// Writes an item under `key`, which is the hash key and the range key.
    pub async fn put(&self, table: TableId, key: (&str, &str), item: Item, deadline: Deadline) -> Result<(), Refusal> {
        self.put_if(table, key, item, None, deadline).await.map(drop)
    }

    /// Writes the item if the condition holds for the stored item. Returns `false` if the condition fails.
    pub async fn put_if(
        &self,
        table: TableId,
        (hash, range): (&str, &str),
        mut item: Item,
        condition: Option<Condition>,
        deadline: Deadline,
    ) -> Result<bool, Refusal> {
        item.insert(SystemTable::HASH.to_owned(), Value::String(hash.to_owned()));
        item.insert(SystemTable::RANGE.to_owned(), Value::String(range.to_owned()));
        let item = item_encoding(&item).into();
        let options = WriteOptions { condition, ..WriteOptions::default() };
        let put = Put { key: key(hash, range), item, options };
        match self.ask(table, hash, put, Consistency::Strong, deadline).await {
            Ok(_) => Ok(true),
            Err(Refusal::ConditionFailed { .. }) => Ok(false),
            Err(refusal) => Err(refusal),
        }
    }

    /// Reads an item with strong consistency.
    pub async fn get(
        &self,
        table: TableId,
        (hash, range): (&str, &str),
        deadline: Deadline,
    ) -> Result<Option<Item>, Refusal> {
        let get = Get { key: key(hash, range), projection: None };
        let response = self.ask(table, hash, get, Consistency::Strong, deadline).await?;
        response.item.map(|item| decode(&item)).transpose()
    }

    /// Deletes the item if the condition holds. Returns `false` if the condition fails.
    pub async fn delete(
        &self,
        table: TableId,
        (hash, range): (&str, &str),
        condition: Option<Condition>,
        deadline: Deadline,
    ) -> Result<bool, Refusal> {
        let options = WriteOptions { condition, ..WriteOptions::default() };
        let delete = Delete { key: key(hash, range), options };
        match self.ask(table, hash, delete, Consistency::Strong, deadline).await {
            Ok(_) => Ok(true),
            Err(Refusal::ConditionFailed { .. }) => Ok(false),
            Err(refusal) => Err(refusal),
        }
    }

    /// Reads a page of the items with a hash key. With `Eventual` consistency, this node's own replica may serve the
    /// read.
    pub async fn query(
        &self,
        table: TableId,
        hash: &str,
        (range, after): (Option<RangeCondition>, Option<Position>),
        items_max: u64,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Result<ItemPage, Refusal> {
        let options = PageOptions { range, after, backward: false, items_max };
        self.page(table, hash, options, consistency, deadline).await
    }

    /// Reads a page of the items with a hash key, in forward or backward order.
    pub async fn page(
        &self,
        table: TableId,
        hash: &str,
        PageOptions { range, after, backward, items_max }: PageOptions,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Result<ItemPage, Refusal> {
        let page = Page {
            index: IndexNumber::ITEMS,
            range: PageRange::Hash { hash: KeyPart::String(hash.to_owned()), range },
            after,
            from: None,
            backward,
            items_max: Some(items_max),
            bytes_max: PAGE_BYTES_MAX,
            filter: None,
            projection: None,
            fetch_items: false,
            items_as: ItemsAs::Encoded,
        };
        let page = self.ask(table, hash, page, consistency, deadline).await?;
        let items = page.items.iter().map(|item| decode(item)).collect::<Result<_, _>>()?;
        Ok(ItemPage { items, stopped: page.stopped })
    }

    /// Returns the hash (token) of this hash key, which determines the partition that holds its items.
    pub fn token(hash: &str) -> Token {
        Token::of(&KeyPart::String(hash.to_owned()))
    }

    async fn ask<A: Ask>(
        &self,
        table: TableId,
        hash: &str,
        command: A,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Result<A::Answer, Refusal> {
        self.partition_client.ask((table, SystemItems::token(hash).start()), command, consistency, deadline).await
    }
}

fn key(hash: &str, range: &str) -> Key {
    Key { hash: KeyPart::String(hash.to_owned()), range: Some(KeyPart::String(range.to_owned())) }
}

fn decode(item: &[u8]) -> Result<Item, Refusal> {
    decode_item(item).map_err(|error| Refusal::Unavailable(format!("cannot decode an item of a system table: {error}")))
}

/// Returns the value of a string attribute.
pub fn text<'i>(item: &'i Item, name: &str) -> Option<&'i str> {
    if let Some(Value::String(text)) = item.get(name) { Some(text) } else { None }
}

/// Returns the value of a number attribute if it is a non-negative integer.
pub fn number(item: &Item, name: &str) -> Option<u64> {
    if let Some(Value::Number(number)) = item.get(name) { number.to_i64()?.try_into().ok() } else { None }
}
