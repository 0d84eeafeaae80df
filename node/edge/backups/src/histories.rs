//! Tells readers of the files that a table name has more than one history: `docs/design/archive.md`.
//!
//! The files do not say which history the operator has kept, so a restore that could mean either is refused.

use crate::{Archive, ArchiveError, Restorable, Store};
use stator_archive::layout::MANIFESTS;
use stator_catalog::archive::{Chain, ChainId};
use stator_item::TableId;
use std::collections::{BTreeMap, BTreeSet};

/// The prefix of the markers `diverged/TABLE/CHAIN`, which are empty. They are outside the chain's folders, because the
/// other history remains when the chain expires.
pub const DIVERGED_MARKERS: &str = "diverged/";

/// The first and last moment that a chain and its backups can restore, in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChainSpan {
    pub chain: ChainId,
    pub table: TableId,
    pub from_ms: u64,
    pub until_ms: u64,
    /// A cluster has found changes in the chain that it had not made, or did not know the chain.
    pub is_diverged: bool,
}

/// The chains of one table name.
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

    /// In the order of their ids.
    pub fn chains(&self) -> Vec<ChainSpan> {
        self.chains.values().copied().collect()
    }

    pub(crate) fn has_marker(&self) -> bool {
        !self.marked.is_empty()
    }

    /// Whether the chains may belong to more than one history.
    pub fn is_ambiguous(&self) -> bool {
        // A cluster on older data may continue a table that the other has recreated. That leaves no marker.
        let outlives_successor =
            |old: &ChainSpan| self.chains.values().any(|new| old.table < new.table && old.until_ms > new.from_ms);
        self.chains.len() > 1 && (self.has_marker() || self.chains.values().any(outlives_successor))
    }
}

impl Store {
    /// The markers of all table names, or of one. The caller adds the chains.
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

/// Marks a chain that has diverged, and every chain of any table that this cluster does not know. Those belong to the
/// other history too, but no comparison would find them.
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

/// The table name and the chain of a key that begins with `{prefix}TABLE/CHAIN`.
fn parse_key<'a>(key: &'a str, prefix: &str) -> Option<(&'a str, ChainId)> {
    let mut parts = key.strip_prefix(prefix)?.split('/');
    Some((parts.next()?, ChainId(parts.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each span is a chain, a table, and the first and last moment.
    fn is_ambiguous(marked: &[u64], spans: &[[u64; 4]]) -> bool {
        let mut histories = Histories { marked: marked.iter().copied().map(ChainId).collect(), ..Default::default() };
        for &[chain, table, from_ms, until_ms] in spans {
            histories.add_span(ChainId(chain), TableId(table), from_ms, until_ms);
        }
        histories.is_ambiguous()
    }

    #[test]
    fn overlapping_chains_and_a_recreated_table_are_one_history() {
        assert!(!is_ambiguous(&[], &[[1, 1, 10, 25], [2, 1, 20, 30], [3, 2, 40, 50]]));
    }

    #[test]
    fn a_marker_makes_several_chains_ambiguous_even_after_its_chain_has_expired() {
        assert!(!is_ambiguous(&[1], &[[1, 1, 10, 20], [1, 1, 15, 15]]));
        assert!(is_ambiguous(&[1], &[[1, 1, 10, 20], [2, 1, 30, 30]]));
        assert!(is_ambiguous(&[1], &[[2, 1, 30, 30], [3, 1, 25, 28]]));
    }

    #[test]
    fn a_table_that_outlives_its_successor_is_ambiguous_without_a_marker() {
        assert!(is_ambiguous(&[], &[[1, 1, 10, 60], [2, 2, 30, 40]]));
    }
}
