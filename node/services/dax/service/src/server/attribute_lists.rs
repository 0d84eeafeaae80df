//! DAX attribute lists: lists of attribute names that clients refer to by id. Clients cache the ids forever and use
//! them with every node, so a list is stored in a system table before any client gets its id. Only an operator can
//! delete lists, and only all at once.

mod quota;

use parking_lot::Mutex;
use quota::Quota;
use stator_catalog::SystemTable;
use stator_cluster::{ChangeError, Consistency, Deadline, PartitionClient, Tables, known_system_table, system_table};
use stator_commands::{
    Refusal,
    items::{Get, Put, WriteOptions},
};
use stator_dax_model::{
    api::data::{AttributeNames, ListIds},
    protocol::{EMPTY_LIST, attribute_list_id},
};
use stator_dynamodb_model::api::ApiError;
use stator_expression::{Condition, Path, Test};
use stator_item::{Item, Key, KeyPart, TableId, Value, row};
use stator_policy::Caller;
use std::{collections::BTreeMap, sync::Arc};

/// Capacity of a node's attribute list cache. The cache is cleared when it is full.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// Approximate memory overhead of a cached name, in addition to its characters.
const NAME_OVERHEAD_BYTES: usize = 40;
/// Name of the item attribute in which a stored DAX attribute list keeps its names.
const NAMES: &str = "n";

/// Limits on the attribute lists of the whole cluster.
#[derive(Clone, Copy, Debug)]
pub struct ListLimits {
    /// Maximum number of lists. Typical applications have a few hundred, but one that uses ids as attribute names needs
    /// one list per item. Default 100,000.
    pub lists_max: u64,
    /// Maximum total size of the lists. Default 64 MiB.
    pub bytes_max: u64,
}

impl Default for ListLimits {
    fn default() -> ListLimits {
        ListLimits { lists_max: 100_000, bytes_max: 64 << 20 }
    }
}

/// Access to the cluster's DAX attribute lists, with a local cache.
pub(super) struct AttributeLists {
    partition_client: Arc<dyn PartitionClient>,
    tables: Arc<dyn Tables>,
    quota: Quota,
    cache: Mutex<ListCache>,
}

/// Cached attribute lists, keyed by id.
#[derive(Default)]
struct ListCache {
    /// The system table that the cached lists were read from.
    table: Option<TableId>,
    lists: BTreeMap<u64, AttributeNames>,
    bytes: usize,
}

/// The ids of the cached lists that are stored in one system table, or no ids if the cache holds the lists of another.
pub(super) struct ListIdsOf<'a>(pub &'a AttributeLists, pub Option<TableId>);

impl ListIds for ListIdsOf<'_> {
    fn id(&self, names: &[&str]) -> Option<u64> {
        let cache = self.0.cache.lock();
        if names.is_empty() || cache.table == self.1 { cache.id(names) } else { None }
    }
}

impl ListIds for AttributeLists {
    fn id(&self, names: &[&str]) -> Option<u64> {
        self.cache.lock().id(names)
    }
}

impl ListCache {
    fn id(&self, names: &[&str]) -> Option<u64> {
        if names.is_empty() {
            return Some(EMPTY_LIST);
        }
        // A list's id is a salted hash of its names. On a collision, try the next salt, until the list is found or an
        // id is not in the cache.
        for salt in 0.. {
            let id = attribute_list_id(names, salt);
            if self.lists.get(&id)?.iter().eq(names) {
                return Some(id);
            }
        }
        None
    }
}

impl AttributeLists {
    pub fn new(
        partition_client: Arc<dyn PartitionClient>,
        tables: Arc<dyn Tables>,
        limits: ListLimits,
    ) -> AttributeLists {
        let quota = Quota::new(partition_client.clone(), limits);
        AttributeLists { partition_client, tables, quota, cache: Mutex::default() }
    }

    /// Drops the cache if an operator has cleared the lists. Called before a request uses the cache, so that no client
    /// gets an id that is no longer stored.
    pub fn invalidate_if_cleared(&self) {
        let table = known_system_table(&*self.tables, SystemTable::AttributeLists);
        let mut cache = self.cache.lock();
        if cache.table != table {
            *cache = ListCache { table, ..ListCache::default() };
        }
    }

    fn add_to_cache(&self, table: TableId, id: u64, names: AttributeNames) {
        let bytes: usize = names.iter().map(|name| name.len() + NAME_OVERHEAD_BYTES).sum();
        let mut cache = self.cache.lock();
        if cache.table != Some(table) || cache.bytes + bytes > CACHE_BYTES_MAX {
            *cache = ListCache { table: Some(table), ..ListCache::default() };
        }
        if cache.lists.insert(id, names).is_none() {
            cache.bytes += bytes;
        }
    }

    /// Returns the names in the list with this id. Fails if no such list is defined.
    pub async fn names(&self, id: u64, deadline: Deadline) -> Result<AttributeNames, ApiError> {
        if id == EMPTY_LIST {
            return Ok(AttributeNames::default());
        }
        let cached = self.cache.lock().lists.get(&id).cloned();
        if let Some(names) = cached {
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
        let (key, target) = (key(id), (table, key(id).position()));
        let result = self
            .partition_client
            .ask(target, Get { key, projection: None }, Consistency::Strong, deadline)
            .await
            .map_err(to_api_error)?;
        let names = result.item.map(|item| names_of(&item)).transpose()?;
        if let Some(names) = &names {
            self.add_to_cache(table, id, names.clone());
        }
        Ok(names)
    }

    /// Returns the id of a list of names, and stores the list if it is new. A new list counts towards the quota of
    /// `caller`, which is `None` if authentication is disabled.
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
                // Another node stored a list under this id first, so read that list.
                None => self.stored_names(table, id, deadline).await?,
                stored => stored,
            };
            if stored.is_some_and(|stored| stored == names) {
                return Ok(id);
            }
            salt += 1;
        }
    }

    /// Stores a new list under the id. Returns `false` if the id is already taken.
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
        match self.partition_client.ask((table, key(id).position()), put, Consistency::Strong, deadline).await {
            Ok(_) => {
                self.add_to_cache(table, id, names.clone());
                Ok(true)
            }
            Err(Refusal::ConditionFailed { .. }) => {
                self.quota.release(table, caller, bytes, deadline).await;
                Ok(false)
            }
            // The write may have been applied despite the error, so keep the quota reservation.
            Err(refusal) => Err(to_api_error(refusal)),
        }
    }
}

/// Converts an error from the system table that stores the attribute lists. That table is missing only while the lists
/// are being cleared. This is reported as "unavailable", because "not found" would make clients think that their own
/// table is missing.
fn to_api_error(refusal: Refusal) -> ApiError {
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
