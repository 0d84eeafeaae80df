//! Reads the stored versions of single items, and decides whether they differ between regions.

use super::not_replicated;
use crate::{
    command::{Answer, Read},
    regions::version_of,
    state::ReadState,
};
use stator_commands::{
    Refusal, Reply,
    regions::anti_entropy::{Content, KEYS_MAX, ReadVersions, StoredVersion, item_hash, key_hash},
};
use stator_item::row;
use stator_rows::{ReadRows, items::item_row_key, tombstones};

impl Read for ReadVersions {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let table = match state.table_with(&self.keys) {
            Ok(table) => table,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let Some(own) = state.parts.regions.region() else { return Ok(Err(not_replicated())) };
        if self.keys.len() > KEYS_MAX {
            return Ok(Err(Refusal::Invalid(format!("a command may read the versions of at most {KEYS_MAX} keys"))));
        }
        let (mut versions, mut bytes_left) = (Vec::new(), self.item_bytes_max);
        for key in &self.keys {
            let row_key = item_row_key(table, key);
            let Some(stored) = rows.get(&row_key)? else {
                let tombstone = rows.get(&tombstones::row_key(&row_key))?;
                let version = tombstone.map(|stored| tombstones::version(&stored)).transpose()?;
                versions
                    .push(version.map(|version| StoredVersion { version: version_of(own, version), content: None }));
                continue;
            };
            let row = row::split_row(&stored)?;
            let (version, bytes) = (version_of(own, row.header.written), row.encoded_item.len() as u64);
            let item = (bytes <= bytes_left).then(|| stored.slice_ref(row.encoded_item));
            bytes_left -= if item.is_some() { bytes } else { 0 };
            let hash = item_hash(key_hash(&row_key), version, row.encoded_item);
            versions.push(Some(StoredVersion { version, content: Some(Content { hash, bytes, item }) }));
        }
        Ok(Ok(Reply::Versions(versions)))
    }
}
