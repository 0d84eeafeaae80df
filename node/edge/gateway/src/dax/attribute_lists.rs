//! The names that clients know by the number of a list. Clients keep these numbers for ever, and use them with every node: so the names are
//! stored in a system table before any client gets their number. Only an operator deletes them, all at once.

mod quota;

use crate::Settings;
use parking_lot::Mutex;
use quota::Quota;
use stator_api::{
    ApiError,
    operation::dax::{AttributeNames, ListIds},
};
use stator_catalog::SystemTable;
use stator_cluster::{ChangeError, Consistency, Deadline, Door, Tables, known_system_table, system_table};
use stator_dax::{EMPTY_LIST, attribute_list_id};
use stator_expression::{Condition, Path, Test};
use stator_item::{Item, Key, KeyPart, TableId, Value, row};
use stator_partition::{
    Refusal,
    items::{Get, Put, WriteOptions},
};
use stator_policy::Caller;
use std::{collections::BTreeMap, sync::Arc};

/// Most bytes of names that a node remembers. When that is full, it begins anew.
const REMEMBERED_BYTES_MAX: usize = 32 << 20;
/// About what a name takes in memory beside its letters.
const NAME_BYTES: usize = 40;
/// The attribute with the names.
const NAMES: &str = "n";

/// The cluster's lists. This node remembers those that it has met.
pub(crate) struct AttributeLists {
    door: Arc<dyn Door>,
    tables: Arc<dyn Tables>,
    quota: Quota,
    remembered: Mutex<Remembered>,
}

/// Lists by their ids.
#[derive(Default)]
struct Remembered {
    /// The system table that has these lists.
    table: Option<TableId>,
    lists: BTreeMap<u64, AttributeNames>,
    bytes: usize,
}

impl ListIds for AttributeLists {
    fn id(&self, names: &[&str]) -> Option<u64> {
        if names.is_empty() {
            return Some(EMPTY_LIST);
        }
        let remembered = self.remembered.lock();
        // Ends at the first number that is free.
        for salt in 0.. {
            let id = attribute_list_id(names, salt);
            if remembered.lists.get(&id)?.iter().eq(names) {
                return Some(id);
            }
        }
        None
    }
}

impl AttributeLists {
    pub fn new(door: Arc<dyn Door>, tables: Arc<dyn Tables>, settings: &Settings) -> AttributeLists {
        let quota = Quota::new(door.clone(), settings);
        AttributeLists { door, tables, quota, remembered: Mutex::default() }
    }

    /// Called before each request, so that after the lists were cleared no client gets an id that is not stored.
    pub fn forget_if_cleared(&self) {
        let table = known_system_table(&*self.tables, SystemTable::AttributeLists);
        let mut remembered = self.remembered.lock();
        if remembered.table != table {
            *remembered = Remembered { table, ..Remembered::default() };
        }
    }

    fn remember(&self, table: TableId, id: u64, names: AttributeNames) {
        let bytes: usize = names.iter().map(|name| name.len() + NAME_BYTES).sum();
        let mut remembered = self.remembered.lock();
        if remembered.table != Some(table) || remembered.bytes + bytes > REMEMBERED_BYTES_MAX {
            *remembered = Remembered { table: Some(table), ..Remembered::default() };
        }
        if remembered.lists.insert(id, names).is_none() {
            remembered.bytes += bytes;
        }
    }

    /// The names of a list. An error if nobody was told its number.
    pub async fn names(&self, id: u64, deadline: Deadline) -> Result<AttributeNames, ApiError> {
        if id == EMPTY_LIST {
            return Ok(AttributeNames::default());
        }
        let remembered = self.remembered.lock().lists.get(&id).cloned();
        if let Some(names) = remembered {
            return Ok(names);
        }
        let names = match known_system_table(&*self.tables, SystemTable::AttributeLists) {
            Some(table) => self.stored_names(table, id, deadline).await?,
            None => None,
        };
        names.ok_or_else(|| {
            ApiError::Validation(format!(
                "There is no attribute list {id}. If the lists were cleared, restart this client"
            ))
        })
    }

    async fn stored_names(
        &self,
        table: TableId,
        id: u64,
        deadline: Deadline,
    ) -> Result<Option<AttributeNames>, ApiError> {
        let (key, place) = (key(id), (table, key(id).token()));
        let got =
            self.door.ask(place, Get { key, projection: None }, Consistency::Strong, deadline).await.map_err(failed)?;
        let names = got.item.map(|item| names_of(&item)).transpose()?;
        if let Some(names) = &names {
            self.remember(table, id, names.clone());
        }
        Ok(names)
    }

    /// The id of a list, under which its names are stored from now on. A new list counts towards the quota of
    /// `caller`, which is `None` if signatures are not verified.
    pub async fn define(
        &self,
        names: Vec<String>,
        caller: Option<&Caller>,
        deadline: Deadline,
    ) -> Result<u64, ApiError> {
        let given: Vec<&str> = names.iter().map(String::as_str).collect();
        if let Some(id) = self.id(&given) {
            return Ok(id);
        }
        let table = system_table(&*self.tables, SystemTable::AttributeLists, deadline).await;
        let table = table.map_err(|error| match error {
            ChangeError::Refused(refusal) => refusal.into(),
            ChangeError::DeadlinePassed => ApiError::unavailable(),
        })?;
        let names = AttributeNames::from(names);
        let mut salt = 0;
        loop {
            let id = attribute_list_id(&names, salt);
            let stored = match self.stored_names(table, id, deadline).await? {
                None if self.store_names((table, id), &names, caller, deadline).await? => return Ok(id),
                // Another node was faster.
                None => self.stored_names(table, id, deadline).await?,
                stored => stored,
            };
            if stored.is_some_and(|stored| stored == names) {
                return Ok(id);
            }
            salt += 1;
        }
    }

    /// `false`: there is a list with that number.
    async fn store_names(
        &self,
        (table, id): (TableId, u64),
        names: &AttributeNames,
        caller: Option<&Caller>,
        deadline: Deadline,
    ) -> Result<bool, ApiError> {
        let bytes = quota::stored_bytes(names);
        self.quota.reserve(table, caller, bytes, deadline).await?;
        let list = names.iter().cloned().map(Value::String).collect();
        let hash = (SystemTable::HASH.to_owned(), Value::String(id.to_string()));
        let item = Item::from([hash, (NAMES.to_owned(), Value::List(list))]);
        let missing = Condition::test(Test::NotExists(Path::attribute(SystemTable::HASH)));
        let options = WriteOptions { condition: Some(missing), ..WriteOptions::default() };
        let put = Put { key: key(id), item: row::item_encoding(&item).into(), options };
        match self.door.ask((table, key(id).token()), put, Consistency::Strong, deadline).await {
            Ok(_) => {
                self.remember(table, id, names.clone());
                Ok(true)
            }
            Err(Refusal::ConditionFailed { .. }) => {
                self.quota.release(table, caller, bytes, deadline).await;
                Ok(false)
            }
            // The list may be stored all the same, so its reservation stays.
            Err(refusal) => Err(failed(refusal)),
        }
    }
}

/// The system table is missing only while it is being cleared. "No such table" would be taken for the client's table.
fn failed(refusal: Refusal) -> ApiError {
    if refusal == Refusal::NoSuchTable { ApiError::unavailable() } else { refusal.into() }
}

fn key(id: u64) -> Key {
    Key { hash: KeyPart::String(id.to_string()), range: None }
}

fn names_of(item: &[u8]) -> Result<AttributeNames, ApiError> {
    let text = |value| if let Value::String(name) = value { Some(name) } else { None };
    match row::get_item_attribute(item, NAMES) {
        Ok(Some(Value::List(names))) => Ok(names.into_iter().filter_map(text).collect()),
        _ => Err(ApiError::internal()),
    }
}
