//! Detects from the archive's files that a table name has more than one history (`docs/design/archive.md`).
//!
//! The files do not record which history the operator kept, so a restore that could refer to either is rejected.

use crate::{Archive, ArchiveError, Restorable, Store};
use stator_archive::layout::MANIFESTS;
use stator_catalog::archive::{Chain, ChainId};
use stator_item::TableId;
use std::collections::{BTreeMap, BTreeSet};

/// The key prefix of the empty divergence marker files `diverged/TABLE/CHAIN`. They are stored outside the backup
/// chain's folders, because the diverged history still exists after the chain is deleted.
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

/// The backup chains and divergence markers that the archive has for one table name.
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
        // A cluster that was rolled back may keep writing to a table that was deleted and recreated before the
        // rollback. That leaves no divergence marker.
        let outlives_successor =
            |old: &ChainSpan| self.chains.values().any(|new| old.table < new.table && old.until_ms > new.from_ms);
        self.chains.len() > 1 && (self.has_marker() || self.chains.values().any(outlives_successor))
    }
}

impl Store {
    /// Loads the divergence markers of one table name, or of all. The caller adds the chains with [`Histories::add`].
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

/// Writes divergence markers for the given backup chain and for every archived chain that this cluster does not know.
/// Unknown chains also belong to the diverged history, but comparing segments with change logs would never find them.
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

/// Parses the table name and chain id from a key that starts with `{prefix}TABLE/CHAIN`.
fn parse_key<'a>(key: &'a str, prefix: &str) -> Option<(&'a str, ChainId)> {
    let mut parts = key.strip_prefix(prefix)?.split('/');
    Some((parts.next()?, ChainId(parts.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks ambiguity for the `marked` chain ids and the spans `[chain, table, from_ms, until_ms]`.
    fn is_ambiguous(marked: &[u64], spans: &[[u64; 4]]) -> bool {
        let mut histories = Histories { marked: marked.iter().copied().map(ChainId).collect(), ..Default::default() };
        for &[chain, table, from_ms, until_ms] in spans {
            histories.add_span(ChainId(chain), TableId(table), from_ms, until_ms);
        }
        histories.is_ambiguous()
    }

    #[test]
    fn overlapping_backup_chains_or_a_recreated_table_do_not_make_a_restore_ambiguous() {
        assert!(!is_ambiguous(&[], &[[1, 1, 10, 25], [2, 1, 20, 30], [3, 2, 40, 50]]));
    }

    #[test]
    fn restore_from_several_backup_chains_is_ambiguous_even_after_the_diverged_one_expired() {
        assert!(!is_ambiguous(&[1], &[[1, 1, 10, 20], [1, 1, 15, 15]]));
        assert!(is_ambiguous(&[1], &[[1, 1, 10, 20], [2, 1, 30, 30]]));
        assert!(is_ambiguous(&[1], &[[2, 1, 30, 30], [3, 1, 25, 28]]));
    }

    #[test]
    fn restore_is_ambiguous_if_old_table_was_written_after_a_new_one_took_its_name() {
        assert!(is_ambiguous(&[], &[[1, 1, 10, 60], [2, 2, 30, 40]]));
    }
}
