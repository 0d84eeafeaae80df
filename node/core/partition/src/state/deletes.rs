//! Versions of missing items. They let a transaction that reads twice detect that an item was created and deleted
//! between the two reads.
//!
//! Any entry number from the item's last delete to the last applied entry is a valid version. Replicas therefore need
//! not agree, and only the partition's last delete is persisted. Deletes are also tracked in memory per hash bucket,
//! because otherwise every delete of an unrelated item would cancel the transaction.

use super::PartitionState;
use stator_commands::EntryNumber;
use xxhash_rust::xxh3::xxh3_64;

const BUCKETS: usize = 1_024;

/// The entry number of the last delete in each hash bucket of row keys. Empty until the first delete after the state
/// was loaded.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastDeletes(Vec<EntryNumber>);

/// Any two values are equal, because this record of recent deletes is local to a replica and not part of the replicated
/// state.
impl PartialEq for LastDeletes {
    fn eq(&self, _other: &LastDeletes) -> bool {
        true
    }
}

fn bucket(row_key: &[u8]) -> usize {
    xxh3_64(row_key) as usize % BUCKETS
}

impl PartitionState {
    pub(crate) fn record_delete(&mut self, row_key: &[u8], entry: EntryNumber) {
        self.last_deletes.0.resize(BUCKETS, self.progress.last_delete);
        self.last_deletes.0[bucket(row_key)] = entry;
    }

    /// Returns an upper bound on the number of the Raft entry that last deleted the item.
    pub(crate) fn last_delete(&self, row_key: &[u8]) -> EntryNumber {
        self.last_deletes.0.get(bucket(row_key)).copied().unwrap_or(self.progress.last_delete)
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{Leader, command, table};
    use stator_commands::Command;
    use stator_rows::items::item_row_key;

    #[test]
    fn version_of_a_nonexistent_item_is_unaffected_by_deletes_of_other_items() {
        let mut leader = Leader::of(table(false, false));
        let Command::Get(get) = command("get a=1") else { panic!("expected a get command") };
        let row_key = item_row_key(&table(false, false), &get.key);
        let mut version_after = |key: &str| {
            leader.write(&command(&format!("put {key}"))).expect("the put succeeds");
            leader.write(&command(&format!("delete {key}"))).expect("the delete succeeds");
            leader.replica.state.last_delete(&row_key)
        };
        let before = version_after("a=2");
        assert_eq!(version_after("a=3"), before);
        assert!(version_after("a=1") > before);
    }
}
