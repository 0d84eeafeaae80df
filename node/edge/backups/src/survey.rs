//! What an archive has, told from its files alone: for a day on which nothing else is left.

use crate::{ArchiveError, Store};
use stator_archive::{FileError, Folder, Manifest, layout::MANIFESTS};
use stator_catalog::archive::ChainId;
use std::collections::BTreeSet;

/// A manifest, and the moments that its files have.
pub struct Restorable {
    pub key: String,
    /// With all segments that its last moment takes.
    pub manifest: Manifest,
    /// In milliseconds since 1970; one and the same for a backup.
    pub from_ms: u64,
    pub until_ms: u64,
    /// A segment is missing, and those behind it are of no use: `until_ms` was later once.
    pub gap: Option<ArchiveError>,
}

/// Which moment of a table is wanted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wanted {
    Latest,
    /// By its id.
    Backup(String),
    /// In milliseconds since 1970.
    At(u64),
}

impl Store {
    /// The keys of the manifests of all tables, or of one; by table and then by time.
    pub async fn manifests(&self, table: Option<&str>) -> Result<Vec<String>, ArchiveError> {
        let prefix = table.map_or(MANIFESTS.to_owned(), |table| format!("{MANIFESTS}{table}/"));
        Ok(self.list(&prefix).await?.into_iter().map(|object| object.key).collect())
    }

    /// Needs no key. `None`: it is the manifest of a chain that is there only for its backups.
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

    /// Gives a chain's manifest the segments up to `at_ms`, or else up to the last moment before it that all partitions have. Returns that
    /// moment, and a gap that has ended it.
    pub(crate) async fn add_segments(
        &self,
        manifest: &mut Manifest,
        at_ms: u64,
    ) -> Result<(u64, Option<ArchiveError>), ArchiveError> {
        let folder = manifest.folder();
        let at_ms = self.forked_ms(&folder).await?.map_or(at_ms, |forked_ms| forked_ms.min(at_ms));
        let (mut reached_ms, mut gap) = (at_ms, None);
        for part in &mut manifest.parts {
            let (log, partition) = (folder.log(part.partition), part.partition);
            let incomplete = || ArchiveError::File { key: log.clone(), error: FileError::Incomplete { partition } };
            let listed = self.segments(&folder, partition, None).await?;
            let last_ms = listed.iter().map(|segment| segment.settled_ms).max().unwrap_or(0);
            let settled_ms = part.take_segments(listed, at_ms).filter(|settled_ms| *settled_ms >= manifest.from_ms);
            let settled_ms = settled_ms.ok_or_else(incomplete)?;
            reached_ms = reached_ms.min(settled_ms);
            if settled_ms < last_ms.min(at_ms) {
                gap = Some(incomplete());
            }
        }
        Ok((reached_ms, gap))
    }

    /// The files of a table that have what is wanted, and its moment. Damage never makes an older moment pass for the latest.
    /// With `chain`, only that chain and its backups count.
    ///
    /// # Errors
    /// [`ArchiveError::Ambiguous`] if the table has more than one history, and several chains have the moment.
    pub async fn find(
        &self,
        table: &str,
        wanted: &Wanted,
        chain: Option<ChainId>,
    ) -> Result<(Restorable, u64), ArchiveError> {
        let mut keys = self.manifests(Some(table)).await?;
        let is_known = !keys.is_empty();
        if let Wanted::Backup(id) = wanted {
            keys.retain(|key| key.ends_with(&format!("/backup-{id}.json")));
        }
        if let Some(chain) = chain {
            let prefix = Folder::new(table, chain).manifests();
            keys.retain(|key| key.starts_with(&prefix));
        }
        let mut histories = self.histories(Some(table)).await?.remove(table).unwrap_or_default();
        let (mut best, mut damage, mut matching) = (None::<Restorable>, None, BTreeSet::new());
        for key in keys {
            let found = match self.restorable(&key).await {
                Err(error) if error.is_lasting() => {
                    damage = Some(error);
                    continue;
                }
                found => found?,
            };
            // On a file system that ignores case, the folder also has the tables whose names differ only in case.
            let Some(found) = found.filter(|found| found.manifest.table.name == table) else { continue };
            damage = found.gap.clone().or(damage);
            let is_better = match wanted {
                Wanted::At(at_ms) => (found.from_ms..=found.until_ms).contains(at_ms),
                // An earlier table of that name has later times if a clock was ahead, but it never has a higher id.
                Wanted::Latest | Wanted::Backup(_) => best.as_ref().is_none_or(|best| {
                    (best.manifest.table.id, best.until_ms) <= (found.manifest.table.id, found.until_ms)
                }),
            };
            histories.add(&found);
            if is_better || !matches!(wanted, Wanted::At(_)) {
                matching.insert(found.manifest.chain);
            }
            best = if is_better { Some(found) } else { best };
        }
        let is_ambiguous = histories.is_ambiguous();
        if is_ambiguous && matching.len() > 1 {
            let candidates = histories.chains().into_iter().filter(|span| matching.contains(&span.chain)).collect();
            return Err(ArchiveError::Ambiguous { table: table.to_owned(), candidates });
        }
        // The damaged files may have had that time in another history.
        let is_in_doubt = damage.is_some() && chain.is_none() && (is_ambiguous || histories.has_marker());
        let place = self.objects.location();
        match (best, wanted, damage) {
            (Some(best), Wanted::At(at_ms), _) if !is_in_doubt => Ok((best, *at_ms)),
            (Some(best @ Restorable { until_ms, .. }), _, None) => Ok((best, until_ms)),
            (_, _, Some(damage)) => Err(ArchiveError::Lost(format!(
                "{damage}. `stator archive list` shows what is left: name that with --backup, --time or --chain"
            ))),
            (None, _, None) => {
                let what = match wanted {
                    _ if !is_known => "nothing of a",
                    _ if chain.is_some() => "no such chain, or not that moment in it, of the",
                    Wanted::Latest => "no whole backup of the",
                    Wanted::Backup(_) => "no such backup of the",
                    Wanted::At(_) => "other moments, but not that one, of the",
                };
                Err(ArchiveError::Lost(format!(
                    "{place} has {what} table {table}: `stator archive list` shows what it has"
                )))
            }
        }
    }
}
