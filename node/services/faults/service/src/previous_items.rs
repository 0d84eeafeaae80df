//! The values that items had before their latest write through this node, which stale reads return.

use stator_commands::items::GetReply;
use stator_item::{Key, KeyPart, TableId};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

const BYTES_MAX: usize = 16 << 20;
/// The approximate size of an entry without its key and item.
const ENTRY_BYTES: usize = 256;

/// Times are on the node's monotonic clock.
#[derive(Default)]
pub struct PreviousItems {
    /// Each value with the time until which a read may return it.
    by_table: BTreeMap<TableId, BTreeMap<Key, (GetReply, Duration)>>,
    /// The insertions with their expiry times and sizes, oldest first.
    inserted: VecDeque<(TableId, Key, Duration, usize)>,
    bytes: usize,
}

impl PreviousItems {
    /// Stores the whole item, or its absence, for reads before `until`. Drops the oldest values if there is no room.
    pub fn insert(&mut self, (table, key): (TableId, Key), item: GetReply, until: Duration) {
        let key_bytes = key.hash.size() + key.range.as_ref().map_or(0, KeyPart::size);
        let bytes = ENTRY_BYTES + 2 * key_bytes + item.item.as_ref().map_or(0, |item| item.len());
        // A slice would keep the whole buffer of a message between nodes.
        let item = GetReply { item: item.item.map(|item| item.to_vec().into()), ..item };
        self.by_table.entry(table).or_default().insert(key.clone(), (item, until));
        self.inserted.push_back((table, key, until, bytes));
        self.bytes += bytes;
        while self.bytes > BYTES_MAX {
            self.remove_oldest();
        }
    }

    pub fn get(&self, table: TableId, key: &Key, now: Duration) -> Option<&GetReply> {
        self.by_table.get(&table)?.get(key).filter(|(_, until)| now < *until).map(|(item, _)| item)
    }

    pub fn has_table(&self, table: TableId) -> bool {
        self.by_table.contains_key(&table)
    }

    pub(crate) fn remove_expired(&mut self, now: Duration) {
        while self.inserted.front().is_some_and(|(_, _, until, _)| *until <= now) {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        let Some((table, key, until, bytes)) = self.inserted.pop_front() else { return };
        self.bytes -= bytes;
        let Some(items) = self.by_table.get_mut(&table) else { return };
        if items.get(&key).is_some_and(|(_, latest)| *latest == until) {
            items.remove(&key);
        }
        if items.is_empty() {
            self.by_table.remove(&table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(1);

    fn key(number: usize) -> Key {
        Key { hash: KeyPart::String(number.to_string()), range: None }
    }

    fn item(bytes: usize) -> GetReply {
        GetReply { item: Some(vec![0; bytes].into()), read_bytes: bytes as u64 }
    }

    #[test]
    fn get_returns_the_latest_value_only_before_its_expiry() {
        let (mut items, at) = (PreviousItems::default(), Duration::from_secs);
        items.insert((TABLE, key(0)), item(1), at(1));
        items.insert((TABLE, key(0)), item(2), at(2));
        items.remove_expired(at(1));
        assert_eq!(items.get(TABLE, &key(0), at(1)), Some(&item(2)));
        assert_eq!(items.get(TABLE, &key(0), at(2)), None);
        assert_eq!(items.get(TableId(2), &key(0), at(1)), None);
        items.remove_expired(at(2));
        assert!(!items.has_table(TABLE) && items.bytes == 0);
    }

    #[test]
    fn insert_beyond_the_memory_limit_drops_the_oldest_values() {
        let mut items = PreviousItems::default();
        (0..100).for_each(|number| items.insert((TABLE, key(number)), item(400 << 10), Duration::MAX));
        assert!(items.bytes <= BYTES_MAX);
        assert!(items.get(TABLE, &key(0), Duration::ZERO).is_none());
        assert!(items.get(TABLE, &key(99), Duration::ZERO).is_some());
    }
}
