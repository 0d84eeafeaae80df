//! Admits the writes that fit in the nodes' quota for messages, and in their resource's share of it.

use crate::Replica;
use bytes::Bytes;
use parking_lot::Mutex;
use stator_commands::Refusal;
use stator_environment::fair_pool::leaves_room;
use stator_messages::{EntityId, Priority, Write};
use std::{collections::BTreeMap, sync::Arc};

/// The growth that counts as none, because a number in a state row may need another byte. A new row is larger.
const GROWTH_BYTES_MIN: u64 = 64;

/// The sizes of the resources on one node. A resource, such as a state machine, may have many entities.
pub struct ResourceSizes {
    resource_of: Box<dyn Fn(EntityId) -> u128 + Send + Sync>,
    /// The last measurement and the writes since, by the kind and the key of the resource.
    pub bytes: Mutex<BTreeMap<(u8, u128), u64>>,
}

impl ResourceSizes {
    /// Returns sizes that are all zero. Entities of one kind belong to one resource if `resource_of` is equal.
    pub fn new(resource_of: impl Fn(EntityId) -> u128 + Send + Sync + 'static) -> Arc<ResourceSizes> {
        Arc::new(ResourceSizes { resource_of: Box::new(resource_of), bytes: Mutex::default() })
    }

    /// Returns the key of an entity's resource in `bytes`.
    pub fn key(&self, entity: EntityId) -> (u8, u128) {
        (entity.kind(), (self.resource_of)(entity))
    }
}

pub(super) struct Usage {
    /// The largest size of the messages on any node of the partition.
    pub used: u64,
    pub quota: u64,
    pub sizes: Arc<ResourceSizes>,
}

/// Admits all writes until the usage is known.
#[derive(Default)]
pub(super) struct Quota(Mutex<Option<Usage>>);

impl Quota {
    pub fn set(&self, usage: Usage) {
        *self.0.lock() = Some(usage);
    }

    /// Counts a write towards the quota until the next measurement, or returns `false` if it does not fit.
    pub async fn admit(&self, replica: &Replica, entity: EntityId, write: &Write) -> Result<bool, Refusal> {
        let (added, priority) = (write.added_bytes(), write.priority());
        if added == 0 || priority == Priority::Exempt || self.charge(entity, added, priority, false) {
            return Ok(true);
        }
        let names: Vec<Bytes> = match write {
            Write::Commit(commit) => commit.states.iter().map(|(name, _)| name.clone()).collect(),
            _ => Vec::new(),
        };
        let messages = replica.messages();
        let read = messages.read(move |reader| Ok((reader.header(entity)?, reader.state_bytes(entity, &names)?)));
        let (header, replaced) = read.await?;
        let is_empty = header.is_none_or(|header| header.counts.bytes == 0);
        Ok(added < replaced + GROWTH_BYTES_MIN || self.charge(entity, added, priority, is_empty))
    }

    /// Concurrent writes to several partitions can exceed the quota. A stored message may then still enter an empty
    /// entity, up to twice the quota, because receivers could otherwise free no space.
    fn charge(&self, entity: EntityId, added: u64, priority: Priority, is_entity_empty: bool) -> bool {
        let Some(Usage { used, quota, sizes }) = &mut *self.0.lock() else { return true };
        let (key, mut bytes) = (sizes.key(entity), sizes.bytes.lock());
        let fits = leaves_room(bytes.get(&key).map_or(0, |held| *held), *used, priority.limit(*quota))
            || priority == Priority::Forwarded && is_entity_empty && *used < quota.saturating_mul(2);
        if fits {
            *used += added;
            *bytes.entry(key).or_default() += added;
        }
        fits
    }
}
