//! Detects from the archive's files that a table name has more than one history, as after the cluster was cloned or
//! rolled back (`docs/design/archive.md`).
//!
//! The files do not record which history the operator kept, so a restore that could refer to either is rejected.

use crate::{Archive, ArchiveError, Restorable, Store};
use stator_backup_model::archive::layout::MANIFESTS;
use stator_catalog::archive::{Chain, ChainId};
use stator_item::TableId;
use std::collections::{BTreeMap, BTreeSet};

/// The key prefix of the empty marker files `diverged/TABLE/CHAIN`, each of which records that a backup chain has
/// diverged from the cluster. They are stored outside the chain's folders, because they must outlive the chain.
pub const DIVERGED_MARKERS: &str = "diverged/";

/// The range of times that a backup chain and its backups can restore, in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChainSpan {
    pub chain: ChainId,
    pub table: TableId,
    pub from_ms: u64,
    pub until_ms: u64,
    /// Whether a cluster marked the backup chain as diverged, because it did not know the chain or found changes in it
    /// that it had not made.
    pub is_diverged: bool,
}

/// The backup chains that the archive has for one table name, and the markers that say which of them have diverged from
/// the cluster.
#[derive(Clone, Default, Debug)]
pub struct Histories {
    marked: BTreeSet<ChainId>,
    chains: BTreeMap<ChainId, ChainSpan>,
}

impl Histories {
    pub fn add(&mut self, found: &Restorable) {
        self.add_span(found.manifest.chain, found.manifest.table.id, found.from_ms, found.until_ms);
    }

    fn add_span(&mut self, chain: ChainId, table: TableId, from_ms: u64, until_ms: u64) {
        let is_diverged = self.marked.contains(&chain);
        let span = self.chains.entry(chain).or_insert(ChainSpan { chain, table, from_ms, until_ms, is_diverged });
        (span.from_ms, span.until_ms) = (span.from_ms.min(from_ms), span.until_ms.max(until_ms));
    }

    /// Returns the time range of each backup chain, ordered by chain id.
    pub fn chains(&self) -> Vec<ChainSpan> {
        self.chains.values().copied().collect()
    }

    pub(crate) fn has_marker(&self) -> bool {
        !self.marked.is_empty()
    }

    /// Whether the backup chains may belong to diverged histories of the table.
    pub fn is_ambiguous(&self) -> bool {
        // Suppose that a table was deleted and recreated, and the cluster was then rolled back to before the deletion.
        // The cluster may now write to the old table again. No marker file in the archive records this kind of
        // divergence.
        let outlives_successor =
            |old: &ChainSpan| self.chains.values().any(|new| old.table < new.table && old.until_ms > new.from_ms);
        self.chains.len() > 1 && (self.has_marker() || self.chains.values().any(outlives_successor))
    }
}

impl Store {
    /// Loads the marker files that identify diverged backup chains, for one table name or for all. The caller adds the
    /// chains themselves with [`Histories::add`].
    pub async fn histories(&self, table: Option<&str>) -> Result<BTreeMap<String, Histories>, ArchiveError> {
        let prefix = table.map_or(DIVERGED_MARKERS.to_owned(), |table| format!("{DIVERGED_MARKERS}{table}/"));
        let mut all = BTreeMap::<String, Histories>::new();
        for marker in self.list(&prefix).await? {
            if let Some((table, chain)) = parse_key(&marker.key, DIVERGED_MARKERS) {
                all.entry(table.to_owned()).or_default().marked.insert(chain);
            }
        }
        Ok(all)
    }
}

/// Writes marker files that flag backup chains as diverged: the given chain, and every chain in the archive that this
/// cluster's catalog does not list. Those unlisted chains were written by a clone of this cluster, or by this cluster
/// before a rollback. Comparing archived segments with the change logs would never find them.
pub(crate) async fn mark_diverged(archive: &Archive, diverged: &Chain) -> Result<(), ArchiveError> {
    let (manifests, existing) = (archive.store.manifests(None).await?, archive.store.histories(None).await?);
    let catalog = archive.tables.newest(archive.deadline()).await;
    let known: BTreeSet<ChainId> = catalog.archive.chains.values().map(|chain| chain.id).collect();
    let mut chains: BTreeSet<(&str, ChainId)> = manifests.iter().filter_map(|key| parse_key(key, MANIFESTS)).collect();
    chains.retain(|(_, chain)| !known.contains(chain));
    chains.insert((diverged.table_name.as_str(), diverged.id));
    for (table, chain) in chains {
        if !existing.get(table).is_some_and(|histories| histories.marked.contains(&chain)) {
            archive.store.objects.put(&format!("{DIVERGED_MARKERS}{table}/{chain}"), Default::default()).await?;
        }
    }
    Ok(())
}

/// Parses the table name and backup chain id from an object key that starts with `{prefix}TABLE/CHAIN`.
fn parse_key<'a>(key: &'a str, prefix: &str) -> Option<(&'a str, ChainId)> {
    let mut parts = key.strip_prefix(prefix)?.split('/');
    Some((parts.next()?, ChainId(parts.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a restore is ambiguous, given the ids of the backup chains `marked` as diverged and each chain's
    /// time range as `[chain, table, from_ms, until_ms]`.
    fn is_ambiguous(marked: &[u64], spans: &[[u64; 4]]) -> bool {
        let mut histories = Histories { marked: marked.iter().copied().map(ChainId).collect(), ..Default::default() };
        for &[chain, table, from_ms, until_ms] in spans {
            histories.add_span(ChainId(chain), TableId(table), from_ms, until_ms);
        }
        histories.is_ambiguous()
    }

    #[test]
    fn overlapping_backups_or_a_recreated_table_still_leave_only_one_history_to_restore() {
        assert!(!is_ambiguous(&[], &[[1, 1, 10, 25], [2, 1, 20, 30], [3, 2, 40, 50]]));
    }

    #[test]
    fn restore_is_ambiguous_if_a_table_that_once_diverged_still_has_several_backup_chains() {
        assert!(!is_ambiguous(&[1], &[[1, 1, 10, 20], [1, 1, 15, 15]]));
        assert!(is_ambiguous(&[1], &[[1, 1, 10, 20], [2, 1, 30, 30]]));
        assert!(is_ambiguous(&[1], &[[2, 1, 30, 30], [3, 1, 25, 28]]));
    }

    #[test]
    fn restore_is_ambiguous_if_old_table_was_written_after_a_new_one_took_its_name() {
        assert!(is_ambiguous(&[], &[[1, 1, 10, 60], [2, 2, 30, 40]]));
    }
}
