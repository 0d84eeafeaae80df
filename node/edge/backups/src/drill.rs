//! A restored table compared with the one that it came from, which clients may have written since.
//!
//! The archive is not asked: an item that the source has had since before the restored moment has to be in both, byte for byte. Of an item
//! that only the restored table has, nothing tells whether it was deleted before that moment or after it.
//!
//! In a global table an item may have been written elsewhere before the moment, and have arrived after it. Only for
//! such differences is the archive asked when the item changed here.

use crate::{Archive, ArchiveError};
use bytes::Bytes;
use stator_cluster::Consistency;
use stator_item::{TableId, Token};
use stator_partition::{
    Refusal,
    archive::{CopyPage, ReadCopy},
};
use std::collections::BTreeMap;

const PAGE_BYTES: u64 = 256 * 1024;
/// Where the archive does not have the later changes, another region's write is assumed to arrive within this time.
const REPLICATION_LAG_MS: u64 = 60_000;

/// Counts of items.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Comparison {
    pub equal: u64,
    /// They differ, and the source's was written after the moment.
    pub written_since: u64,
    /// Only the restored table has them.
    pub deleted_since: u64,
    /// They differ, and the source's was written before the moment: their keys, each with its `written_ms`.
    suspects: BTreeMap<Bytes, u64>,
}

impl Comparison {
    /// Adds the items up to the key `end`.
    fn add(&mut self, source: &CopyPage, restored: &CopyPage, at_ms: u64, end: Option<&Bytes>) {
        let is_within = |key: &Bytes| end.is_none_or(|end| key <= end);
        let restored = restored.rows.iter().filter(|row| is_within(&row.key));
        let mut restored: BTreeMap<&Bytes, &Bytes> = restored.map(|row| (&row.key, &row.item)).collect();
        for (row, written_ms) in source.rows.iter().zip(&source.written_ms).filter(|(row, _)| is_within(&row.key)) {
            match restored.remove(&row.key) {
                Some(item) if *item == row.item => self.equal += 1,
                _ if (written_ms & !CopyPage::FOREIGN) > at_ms => self.written_since += 1,
                _ => drop(self.suspects.insert(Bytes::copy_from_slice(&row.key), *written_ms)),
            }
        }
        self.deleted_since += restored.len() as u64;
    }

    /// Items that the source has had since before the moment, and that the restored table has otherwise or lacks.
    pub fn wrong(&self) -> u64 {
        self.suspects.len() as u64
    }

    fn excuse_recent_foreign_writes(&mut self, at_ms: u64) {
        let recent_from = at_ms.saturating_sub(REPLICATION_LAG_MS) | CopyPage::FOREIGN;
        self.suspects.retain(|_, written_ms| *written_ms < recent_from);
    }
}

impl Archive {
    /// Adds a stretch of the items behind the key `after`. Returns its last key; `None` at the tables' end.
    pub async fn compare(
        &self,
        (source, restored): (TableId, TableId),
        at_ms: u64,
        after: Bytes,
        comparison: &mut Comparison,
    ) -> Result<Option<Bytes>, ArchiveError> {
        let (source, source_end) = self.page(source, after.clone()).await?;
        let (restored, restored_end) = self.page(restored, after).await?;
        let end = source_end.into_iter().chain(restored_end).min();
        comparison.add(&source, &restored, at_ms, end.as_ref());
        Ok(end)
    }

    /// Counts the differing items of a global table as written since if they reached this region after the moment.
    pub async fn excuse_late_arrivals(
        &self,
        source: TableId,
        at_ms: u64,
        comparison: &mut Comparison,
    ) -> Result<(), ArchiveError> {
        let suspects = comparison.wrong();
        if suspects == 0 || self.tables.catalog().regions().table(source).is_none() {
            return Ok(());
        }
        let now_ms = self.cut_now(source).await?.at_ms;
        let chains = self.tables.catalog().archive.chains_between(source, at_ms, now_ms);
        if chains.is_none() {
            comparison.excuse_recent_foreign_writes(at_ms);
        }
        for (chain, up_to_ms) in chains.unwrap_or_default() {
            self.point((source, chain), up_to_ms).await?.remove_changed(&mut comparison.suspects, at_ms).await?;
        }
        comparison.written_since += suspects - comparison.wrong();
        Ok(())
    }

    /// With the key up to which it has all items; `None`: to the table's end.
    async fn page(&self, table: TableId, after: Bytes) -> Result<(CopyPage, Option<Bytes>), ArchiveError> {
        let token = Token(after.first_chunk().map_or(0, |token| u64::from_be_bytes(*token)));
        let tokens = self.door.partition_tokens(table, token).ok_or(Refusal::NoSuchTable)?;
        let read = ReadCopy { after, bytes_max: PAGE_BYTES };
        let page = self.door.ask((table, token), read, Consistency::Strong, self.deadline()).await?;
        let end = match page.rows.last() {
            Some(last) if !page.is_last => Some(last.key.clone()),
            // A token alone comes before all keys that begin with it.
            Some(_) | None => tokens.last.0.checked_add(1).map(|next| Bytes::copy_from_slice(&next.to_be_bytes())),
        };
        Ok((page, end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_partition::archive::Row;

    fn page(rows: &[(&'static str, &'static str, u64)]) -> CopyPage {
        CopyPage {
            rows: rows.iter().map(|(key, item, _)| Row { key: (*key).into(), item: (*item).into() }).collect(),
            written_ms: rows.iter().map(|row| row.2).collect(),
            is_last: true,
            read_at: Default::default(),
        }
    }

    #[test]
    fn only_a_later_write_excuses_a_difference() {
        let source =
            page(&[("a", "1", 5), ("b", "2", 11), ("c", "2", 10), ("d", "1", 5), ("e", "1", 11), ("y", "1", 5)]);
        let restored = page(&[("a", "1", 99), ("b", "1", 99), ("c", "1", 99), ("f", "1", 99), ("z", "1", 99)]);
        let mut comparison = Comparison::default();
        comparison.add(&source, &restored, 10, Some(&"f".into()));
        let suspects = [("c".into(), 10), ("d".into(), 5)].into();
        assert_eq!(comparison, Comparison { equal: 1, written_since: 2, deleted_since: 1, suspects });
    }

    #[test]
    fn without_later_changes_only_a_recent_write_of_another_region_is_excused() {
        let (at_ms, foreign) = (2 * REPLICATION_LAG_MS, CopyPage::FOREIGN);
        let source = page(&[("own", "1", at_ms), ("recent", "1", at_ms | foreign), ("old", "1", 5 | foreign)]);
        let mut comparison = Comparison::default();
        comparison.add(&source, &page(&[]), at_ms, None);
        assert_eq!(comparison.wrong(), 3);
        comparison.excuse_recent_foreign_writes(at_ms);
        assert_eq!(Vec::from_iter(comparison.suspects.into_keys()), ["old", "own"]);
    }
}
