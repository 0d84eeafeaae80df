//! The versions of items that are not there, by which a transaction that reads twice sees that one came and went in between.
//!
//! Any entry from the item's last delete to the last applied one is a right version, so replicas need not agree, and only the partition's
//! last delete is stored. But with that alone every delete of another item would cancel the transaction.

use super::PartitionState;
use crate::effects::EntryNumber;
use xxhash_rust::xxh3::xxh3_64;

const BUCKETS: usize = 1_024;

/// The last delete in each bucket of row keys. Empty until the first one since the state was loaded.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastDeletes(Vec<EntryNumber>);

/// No part of what replicas have in common.
impl PartialEq for LastDeletes {
    fn eq(&self, _other: &LastDeletes) -> bool {
        true
    }
}

fn bucket(row_key: &[u8]) -> usize {
    xxh3_64(row_key) as usize % BUCKETS
}

impl PartitionState {
    pub(crate) fn note_delete(&mut self, row_key: &[u8], entry: EntryNumber) {
        self.last_deletes.0.resize(BUCKETS, self.progress.last_delete);
        self.last_deletes.0[bucket(row_key)] = entry;
    }

    /// An entry at or after the last one that deleted the item.
    pub(crate) fn last_delete(&self, row_key: &[u8]) -> EntryNumber {
        self.last_deletes.0.get(bucket(row_key)).copied().unwrap_or(self.progress.last_delete)
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Command,
        items::item_row_key,
        testing::{Leader, command, table},
    };

    #[test]
    fn only_its_own_delete_changes_the_version_of_a_missing_item() {
        let mut leader = Leader::of(table(false, false));
        let Command::Get(get) = command("get a=1") else { panic!("it is a get") };
        let row_key = item_row_key(&table(false, false), &get.key);
        let mut version_after = |key: &str| {
            leader.write(&command(&format!("put {key}"))).expect("written");
            leader.write(&command(&format!("delete {key}"))).expect("deleted");
            leader.replica.state.last_delete(&row_key)
        };
        let before = version_after("a=2");
        assert_eq!(version_after("a=3"), before);
        assert!(version_after("a=1") > before);
    }
}
