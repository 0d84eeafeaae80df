//! `stator archive list` and `stator archive verify`, which read an archive's files and ask no node.

use super::key;
use crate::commands::meter::Meter;
use crate::{
    admin::kind_name,
    error::ServerError,
    objects::{archive_at, default_archive},
    settings::{archive::ArchiveKey, backups::Files, data_directory, size::Size},
    show,
};
use serde_json::json;
use stator_archive::{FileError, Keyring, layout::CLAIM};
use stator_backups::{ArchiveError, Restorable, Store};
use stator_environment::{Environment, ObjectError};
use stator_proto::backups::Progress;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

fn open(files: &Files, keys: &[ArchiveKey]) -> Result<Store, ServerError> {
    let access = files.access(None);
    let place = match access.archive.clone() {
        Some(place) => place,
        None => default_archive(&data_directory(files.data.clone())?),
    };
    Ok(Store::new(archive_at(&place, &access)?, Arc::new(Keyring::new(keys)), Environment::system()))
}

fn failed(error: impl Into<ArchiveError>) -> ServerError {
    ServerError::Administration(error.into().to_string())
}

/// Hands each of them to `found`, one at a time, as manifests are large. Returns what is wrong with manifests and the order of segments.
async fn survey(store: &Store, files: &Files, mut found: impl FnMut(Restorable)) -> Result<Vec<String>, ServerError> {
    let keys = store.manifests(files.table.as_deref()).await.map_err(failed)?;
    if keys.is_empty()
        && let Err(ObjectError::NotFound(_)) = store.objects.get(CLAIM, 0..1, None).await
    {
        let place = store.objects.location();
        return Err(ServerError::Administration(format!(
            "nothing was ever archived in {place}: it has no {CLAIM}. If the nodes have an --archive, name that: `stator status` shows it"
        )));
    }
    // Else a timer that verifies a mistyped name would be content for ever.
    if let Some(table) = files.table.as_ref().filter(|_| keys.is_empty()) {
        return Err(ServerError::Administration(format!(
            "{} has nothing of a table {table}",
            store.objects.location()
        )));
    }
    let mut faults = Vec::new();
    for key in keys {
        match store.restorable(&key).await {
            Ok(None) => {}
            Ok(Some(restorable)) => {
                faults.extend(restorable.gap.as_ref().map(ToString::to_string));
                found(restorable);
            }
            Err(error) if !error.is_lasting() => return Err(failed(error)),
            Err(error) if is_listed(store, &key).await? => faults.push(error.to_string()),
            Err(_) => {}
        }
    }
    Ok(faults)
}

/// The archive's cluster may be deleting backups meanwhile, the manifest of each before its files.
async fn is_listed(store: &Store, manifest: &str) -> Result<bool, ServerError> {
    Ok(!store.list(manifest).await.map_err(failed)?.is_empty())
}

fn end(faults: &[String]) -> Result<(), ServerError> {
    if faults.is_empty() {
        return Ok(());
    }
    Err(ServerError::Administration(format!("not all of the archive can be restored:\n  {}", faults.join("\n  "))))
}

pub async fn list(files: &Files, is_json: bool) -> Result<(), ServerError> {
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    let store = open(files, &[])?;
    let mut histories = store.histories(files.table.as_deref()).await.map_err(failed)?;
    let add = |found: Restorable| {
        histories.entry(found.manifest.table.name.clone()).or_default().add(&found);
        let Restorable { manifest, from_ms, until_ms, .. } = found;
        let chain = manifest.chain.to_string();
        let (table, backup) = (&manifest.table.name, manifest.backup.as_ref());
        let kind = backup.map_or("continuous", |backup| kind_name(backup.kind));
        let (id, name) = (backup.map(|backup| backup.id.as_str()), backup.map(|backup| backup.name.as_str()));
        let key_id = manifest.key.as_ref().map(|key| key.key_id.as_str());
        let bytes = manifest.files().map(|(_, file)| file.bytes).fold(0, u64::saturating_add);
        objects.push(json!({
            "table": table, "kind": kind, "id": id, "name": name, "from_ms": from_ms, "until_ms": until_ms,
            "bytes": bytes, "key_id": key_id, "chain": chain,
        }));
        let until = if backup.is_some() { "-".to_owned() } else { show::moment(until_ms) };
        let names = [table, kind, id.unwrap_or("-"), name.unwrap_or("-")].map(|name| name.escape_debug().to_string());
        let figures = [show::moment(from_ms), until, Size(bytes).to_string(), key(key_id.unwrap_or_default()), chain];
        rows.push(names.into_iter().chain(figures).collect());
    };
    let faults = survey(&store, files, add).await?;
    histories.retain(|_, histories| histories.is_ambiguous());
    if is_json {
        for object in &mut objects {
            let is_ambiguous = object["table"].as_str().is_some_and(|table| histories.contains_key(table));
            object["has_several_histories"] = is_ambiguous.into();
        }
        show::line(&json!(objects).to_string());
    } else {
        show::table(&["TABLE", "KIND", "BACKUP", "NAME", "FROM", "UNTIL", "FILES", "KEY", "CHAIN"], rows);
        for (table, histories) in &histories {
            show::line("");
            show::histories(&table.escape_debug().to_string(), &histories.chains()).lines().for_each(show::line);
        }
    }
    end(&faults)
}

pub async fn verify(files: &Files, key_file: Option<PathBuf>) -> Result<(), ServerError> {
    let store = open(files, &files.access(key_file).keys()?)?;
    // Backups of one chain share files, which are read once.
    let (mut manifests, mut sizes) = (Vec::new(), BTreeMap::new());
    let add = |found: Restorable| {
        sizes.extend(found.manifest.files().map(|(name, file)| (name, file.bytes)));
        manifests.push(found.key);
    };
    let mut faults = survey(&store, files, add).await?;
    let progress = Progress { bytes_expected: sizes.into_values().fold(0, u64::saturating_add), ..Progress::default() };
    let mut reading = Reading { store, progress, meter: Meter::default(), read: BTreeMap::new(), not_decrypted: 0 };
    for key in &manifests {
        match reading.verify(key).await {
            Err(error) if !error.is_lasting() => return Err(failed(error)),
            Err(error) if is_listed(&reading.store, key).await? => faults.push(format!("{key}: {error}")),
            Ok(()) | Err(_) => {}
        }
    }
    let Reading { progress, not_decrypted, meter, .. } = reading;
    drop(meter);
    end(&faults)?;
    let complete = match manifests.len() as u64 {
        1 => "1 backup or period of point-in-time recovery is complete".to_owned(),
        count => format!("{} backups and periods of point-in-time recovery are complete", show::count(count)),
    };
    show::line(&format!("{complete}: read {} with {}", show::counted(progress.items, "files"), Size(progress.bytes)));
    if not_decrypted > 0 {
        show::line(&format!("no key was tried on {not_decrypted} of them: give --archive-key-file to decrypt them"));
    }
    Ok(())
}

struct Reading {
    store: Store,
    progress: Progress,
    meter: Meter,
    /// What came of each file so far.
    read: BTreeMap<String, Result<(), ArchiveError>>,
    not_decrypted: usize,
}

impl Reading {
    /// Reads all files of a manifest; the error is of the first one that is damaged.
    async fn verify(&mut self, key: &str) -> Result<(), ArchiveError> {
        let Some(Restorable { manifest, .. }) = self.store.restorable(key).await? else { return Ok(()) };
        let chain_key = match self.store.chain_key(manifest.key.as_ref(), &manifest.folder().data()) {
            Err(ArchiveError::File { error: FileError::NoKey(_), .. }) if self.store.keys.key_id().is_none() => None,
            chain_key => Some(chain_key?),
        };
        self.not_decrypted += usize::from(chain_key.is_none());
        let mut outcome = Ok(());
        for (name, file) in manifest.files() {
            if !self.read.contains_key(&name) {
                let read = self.store.verify_file(&name, file, chain_key.as_ref()).await;
                if read.as_ref().is_err_and(|error| !error.is_lasting()) {
                    return read;
                }
                self.read.insert(name.clone(), read);
                (self.progress.items, self.progress.bytes) =
                    (self.progress.items + 1, self.progress.bytes.saturating_add(file.bytes));
                self.meter.show("files", self.progress, "");
            }
            outcome = outcome.and(self.read.get(&name).cloned().unwrap_or(Ok(())));
        }
        outcome
    }
}
