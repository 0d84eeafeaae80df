//! Verifies a test restore by comparing the restored table with its source, which clients may have modified since.
//!
//! The comparison does not rely on the archive. An item that the source last wrote before the restore time must be
//! identical in both tables. For an item that only the restored table has, it is unknown whether the source deleted it
//! before or after that time.
//!
//! In a global table, another region may have written an item before the restore time that arrived here after it. Only
//! for such differences is the archive consulted, to find out when the item changed locally.

use crate::{Archive, ArchiveError};
use bytes::Bytes;
use stator_commands::{
    Refusal,
    archive::{BaseSnapshotPage, ReadBaseSnapshot},
};
use stator_item::{KeyPosition, TableId};
use std::collections::BTreeMap;

const PAGE_BYTES: u64 = 256 * 1024;
/// The assumed maximum replication lag from another region, used if the archive lacks the changes after the restore
/// time.
const REPLICATION_LAG_MS: u64 = 60_000;

/// The item counts from comparing a restored table with its source.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Comparison {
    pub equal: u64,
    /// Items that differ because the source wrote them after the restore time.
    pub written_since: u64,
    /// Items that exist only in the restored table.
    pub deleted_since: u64,
    /// The keys of items that differ in the restored table although the source table last wrote them before the restore
    /// time, each with the time of that write.
    suspects: BTreeMap<Bytes, u64>,
}

impl Comparison {
    /// Compares a page of the source table with a page of the restored table, up to and including the key `end`, and
    /// updates the item counts.
    fn add(&mut self, source: &BaseSnapshotPage, restored: &BaseSnapshotPage, at_ms: u64, end: Option<&Bytes>) {
        let is_within = |key: &Bytes| end.is_none_or(|end| key <= end);
        let restored = restored.rows.iter().filter(|row| is_within(&row.key));
        let mut restored: BTreeMap<&Bytes, &Bytes> = restored.map(|row| (&row.key, &row.item)).collect();
        for (row, written_ms) in source.rows.iter().zip(&source.written_ms).filter(|(row, _)| is_within(&row.key)) {
            match restored.remove(&row.key) {
                Some(item) if *item == row.item => self.equal += 1,
                _ if (written_ms & !BaseSnapshotPage::FOREIGN) > at_ms => self.written_since += 1,
                _ => drop(self.suspects.insert(Bytes::copy_from_slice(&row.key), *written_ms)),
            }
        }
        self.deleted_since += restored.len() as u64;
    }

    /// Returns the number of items that are missing or different in the restored table although the source has not
    /// written them since the restore time.
    pub fn wrong(&self) -> u64 {
        self.suspects.len() as u64
    }

    fn excuse_recent_foreign_writes(&mut self, at_ms: u64) {
        let recent_from = at_ms.saturating_sub(REPLICATION_LAG_MS) | BaseSnapshotPage::FOREIGN;
        self.suspects.retain(|_, written_ms| *written_ms < recent_from);
    }
}

impl Archive {
    /// Compares the next page of items after the key `after`. Returns the last key covered, or `None` at the end of the
    /// tables.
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

    /// Reclassifies the differing items of a global table as `written_since` if they reached this region after the
    /// restore time.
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
        let now_ms = self.barrier_now(source).await?.at_ms;
        let chains = self.tables.catalog().archive.chains_between(source, at_ms, now_ms);
        if chains.is_none() {
            comparison.excuse_recent_foreign_writes(at_ms);
        }
        for (chain, up_to_ms) in chains.unwrap_or_default() {
            self.restore_point((source, chain), up_to_ms)
                .await?
                .remove_changed(&mut comparison.suspects, at_ms)
                .await?;
        }
        comparison.written_since += suspects - comparison.wrong();
        Ok(())
    }

    /// Reads a page of items after the key `after`. Also returns the key up to which the page is complete, or `None` at
    /// the end of the table.
    async fn page(&self, table: TableId, after: Bytes) -> Result<(BaseSnapshotPage, Option<Bytes>), ArchiveError> {
        let mut position = KeyPosition::from_bytes(&after);
        let (read, deadline) = (ReadBaseSnapshot { after, bytes_max: PAGE_BYTES }, self.deadline());
        // Address the partition by id, because the page ends with its span.
        let (page, next) = loop {
            let partition = self.partition_client.partition_of(table, position).ok_or(Refusal::NoSuchTable)?;
            let page = match self.partition_client.ask_partition(partition.id, read.clone(), deadline).await {
                Err(Refusal::Retired { .. })
                    if self.partition_client.partition_of(table, position).is_none_or(|now| now.id != partition.id) =>
                {
                    continue;
                }
                page => page?,
            };
            match partition.span.last.next() {
                Some(next) if page.rows.is_empty() && !next.is_token_start() => position = next,
                next => break (page, next),
            }
        };
        // A token alone sorts before every row key of the next partition, but a cut inside a token may be a row key.
        let end = match page.rows.last() {
            Some(last) if !page.is_last || next.is_some_and(|next| !next.is_token_start()) => Some(last.key.clone()),
            Some(_) | None => next.map(|next| next.to_bytes().into()),
        };
        Ok((page, end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_commands::archive::Row;

    fn page(rows: &[(&'static str, &'static str, u64)]) -> BaseSnapshotPage {
        BaseSnapshotPage {
            rows: rows.iter().map(|(key, item, _)| Row { key: (*key).into(), item: (*item).into() }).collect(),
            written_ms: rows.iter().map(|row| row.2).collect(),
            is_last: true,
            read_at: Default::default(),
        }
    }

    #[test]
    fn restored_item_may_differ_from_source_only_if_source_was_written_after_restore_time() {
        let source =
            page(&[("a", "1", 5), ("b", "2", 11), ("c", "2", 10), ("d", "1", 5), ("e", "1", 11), ("y", "1", 5)]);
        let restored = page(&[("a", "1", 99), ("b", "1", 99), ("c", "1", 99), ("f", "1", 99), ("z", "1", 99)]);
        let mut comparison = Comparison::default();
        comparison.add(&source, &restored, 10, Some(&"f".into()));
        let suspects = [("c".into(), 10), ("d".into(), 5)].into();
        assert_eq!(comparison, Comparison { equal: 1, written_since: 2, deleted_since: 1, suspects });
    }

    #[test]
    fn restore_check_ignores_a_missing_item_only_if_another_region_wrote_it_recently() {
        let (at_ms, foreign) = (2 * REPLICATION_LAG_MS, BaseSnapshotPage::FOREIGN);
        let source = page(&[("own", "1", at_ms), ("recent", "1", at_ms | foreign), ("old", "1", 5 | foreign)]);
        let mut comparison = Comparison::default();
        comparison.add(&source, &page(&[]), at_ms, None);
        assert_eq!(comparison.wrong(), 3);
        comparison.excuse_recent_foreign_writes(at_ms);
        assert_eq!(Vec::from_iter(comparison.suspects.into_keys()), ["old", "own"]);
    }
}
