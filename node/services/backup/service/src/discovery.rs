//! Finds the restorable backups and times from the archive's files alone, for disaster recovery without a cluster.

use crate::{ArchiveError, Store};
use stator_backup_model::archive::{
    Coverage, FileError, Folder, Manifest,
    layout::{MANIFESTS, is_base_manifest},
};
use stator_catalog::archive::ChainId;
use std::collections::BTreeSet;

/// A manifest and the range of times that its files can restore.
pub struct Restorable {
    pub key: String,
    /// The manifest, with all segments needed to restore `until_ms`.
    pub manifest: Manifest,
    /// The earliest restorable time in milliseconds since 1970. For a backup, it equals `until_ms`.
    pub from_ms: u64,
    pub until_ms: u64,
    /// Set if a missing segment makes the later segments unusable, so that `until_ms` is earlier than it should be.
    pub gap: Option<ArchiveError>,
}

impl Restorable {
    /// Returns whether the manifest or data file `key` of the same table name can hold no later state than this, so
    /// that its loss does not matter. That is so for earlier chains, and for the backups that share this chain's log.
    pub fn supersedes(&self, key: &str) -> bool {
        let mut path = key.split('/').skip(2);
        let Some(chain) = path.next().and_then(|chain| chain.parse().ok()).map(ChainId) else { return false };
        let is_backup = path.next().is_some_and(|name| name.starts_with("backup-"));
        chain < self.manifest.chain || (chain == self.manifest.chain && is_backup && self.manifest.backup.is_none())
    }
}

/// Selects the backup or point in time to restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RestoreTarget {
    Latest,
    /// The backup with this id.
    Backup(String),
    /// The point in time, in milliseconds since 1970.
    At(u64),
}

impl Store {
    /// Lists the object keys of the backup manifests of one table or of all tables, sorted by table and then by time.
    pub async fn manifests(&self, table: Option<&str>) -> Result<Vec<String>, ArchiveError> {
        let prefix = table.map_or(MANIFESTS.to_owned(), |table| format!("{MANIFESTS}{table}/"));
        Ok(self
            .list(&prefix)
            .await?
            .into_iter()
            .map(|object| object.key)
            .filter(|key| !is_base_manifest(key))
            .collect())
    }

    /// Returns the times that the manifest at `key` can restore, or `None` for a backup chain that serves only
    /// on-demand backups. Needs no encryption key.
    pub async fn restorable(&self, key: &str) -> Result<Option<Restorable>, ArchiveError> {
        let (mut manifest, key) = (self.manifest(key).await?, key.to_owned());
        if let Some(at_ms) = manifest.backup.as_ref().map(|backup| backup.at_ms) {
            return Ok(Some(Restorable { key, manifest, from_ms: at_ms, until_ms: at_ms, gap: None }));
        }
        if !manifest.is_continuous {
            return Ok(None);
        }
        let (until_ms, gap) = self.add_segments(&mut manifest, u64::MAX).await?;
        Ok(Some(Restorable { key, from_ms: manifest.from_ms, until_ms, manifest, gap }))
    }

    /// Adds to a backup chain's manifest the log segments up to `at_ms`, or up to the latest earlier time that all
    /// partitions have archived. Returns the time reached, and an error if a missing segment limited it.
    pub(crate) async fn add_segments(
        &self,
        manifest: &mut Manifest,
        at_ms: u64,
    ) -> Result<(u64, Option<ArchiveError>), ArchiveError> {
        let folder = manifest.folder();
        let at_ms = self.forked_ms(&folder).await?.map_or(at_ms, |forked_ms| forked_ms.min(at_ms));
        let incomplete = |partition| ArchiveError::File {
            key: folder.log_prefix(partition),
            error: FileError::Incomplete { partition },
        };
        let Coverage { reached_ms, gap } = self.select_segments(manifest, at_ms).await?.map_err(incomplete)?;
        Ok((reached_ms, gap.map(incomplete)))
    }

    /// Finds the manifest and the time that match `target`. Never silently falls back to an older time because newer
    /// files are damaged. If `chain` is given, considers only that chain and its backups.
    ///
    /// # Errors
    /// [`ArchiveError::Ambiguous`] if the table has more than one history and several chains match.
    pub async fn find(
        &self,
        table: &str,
        target: &RestoreTarget,
        chain: Option<ChainId>,
    ) -> Result<(Restorable, u64), ArchiveError> {
        let mut keys = self.manifests(Some(table)).await?;
        let is_known = !keys.is_empty();
        if let RestoreTarget::Backup(id) = target {
            keys.retain(|key| key.ends_with(&format!("/backup-{id}.json")));
        }
        if let Some(chain) = chain {
            let prefix = Folder::new(table, chain).manifests();
            keys.retain(|key| key.starts_with(&prefix));
        }
        let mut histories = self.histories(Some(table)).await?.remove(table).unwrap_or_default();
        let (mut best, mut damage, mut matching) = (None::<Restorable>, Vec::new(), BTreeSet::new());
        for key in keys {
            let found = match self.restorable(&key).await {
                Err(error) if error.is_permanent() => {
                    damage.push((key, error));
                    continue;
                }
                found => found?,
            };
            // On a case-insensitive file system, the folder also contains tables whose names differ only in case.
            let Some(found) = found.filter(|found| found.manifest.table.name == table) else { continue };
            damage.extend(found.gap.clone().map(|gap| (key, gap)));
            let is_better = match target {
                RestoreTarget::At(at_ms) => (found.from_ms..=found.until_ms).contains(at_ms),
                // Order backups by table id before time. If a clock was ahead, a deleted table can have later
                // timestamps than a newer table of the same name, but it never has a higher id.
                RestoreTarget::Latest | RestoreTarget::Backup(_) => best.as_ref().is_none_or(|best| {
                    (best.manifest.table.id, best.until_ms) <= (found.manifest.table.id, found.until_ms)
                }),
            };
            histories.add(&found);
            if is_better || !matches!(target, RestoreTarget::At(_)) {
                matching.insert(found.manifest.chain);
            }
            best = if is_better { Some(found) } else { best };
        }
        if histories.is_ambiguous() && matching.len() > 1 {
            let candidates = histories.chains().into_iter().filter(|span| matching.contains(&span.chain)).collect();
            return Err(ArchiveError::Ambiguous { table: table.to_owned(), candidates });
        }
        // The damaged files may belong to another history of the table (written by a cloned or rolled-back cluster)
        // that also covers the requested time.
        let is_in_doubt = !damage.is_empty() && chain.is_none() && (histories.is_ambiguous() || histories.has_marker());
        damage.retain(|(key, _)| is_in_doubt || best.as_ref().is_none_or(|best| !best.supersedes(key)));
        match (best, target, damage.pop()) {
            (Some(best), RestoreTarget::At(at_ms), _) if !is_in_doubt => Ok((best, *at_ms)),
            (Some(best @ Restorable { until_ms, .. }), _, None) => Ok((best, until_ms)),
            (_, _, Some((_, damage))) => Err(ArchiveError::Lost(format!(
                "{damage}. Run `stator archive list` to see what can still be restored, and select it with --backup, \
                 --time or --chain"
            ))),
            (None, _, None) => {
                let missing = match target {
                    _ if !is_known => "no data for",
                    _ if chain.is_some() => "no such chain, or no such time in that chain, for",
                    RestoreTarget::Latest => "no complete backup of",
                    RestoreTarget::Backup(_) => "no such backup of",
                    RestoreTarget::At(_) => "no restore point at that time for",
                };
                let (location, advice) = (self.objects.location(), "run `stator archive list` to see its contents");
                Err(ArchiveError::Lost(format!("{location} has {missing} table {table}: {advice}")))
            }
        }
    }
}
