//! `stator archive list` and `stator archive verify`, which read an archive's files directly, without a node.

use super::key_label;
use crate::{args::backups::Files, commands::meter::Meter, output};
use serde_json::json;
use stator_backup_model::archive::{FileError, Keyring, Manifest, layout::CLAIM};
use stator_backup_service::{
    ArchiveError, Restorable, Store,
    admin::{ambiguous_history_message, kind_name},
};
use stator_cluster::admin::{Size, text};
use stator_cluster_backup_service::{verify_copy, verify_metadata};
use stator_environment::{Environment, ObjectError};
use stator_proto::backups::Progress;
use stator_server::{
    error::ServerError,
    objects::{archive_at, default_archive},
    settings::{
        archive::{ArchiveKey, ArchiveLocation},
        data_directory,
    },
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

fn open(files: &Files, keys: &[ArchiveKey]) -> Result<Store, ServerError> {
    let access = files.access(None);
    let location = match access.archive.clone() {
        Some(location) => location,
        None => existing_default_archive(files)?,
    };
    Ok(Store::new(archive_at(&location, &access)?, Arc::new(Keyring::new(keys)), Environment::system()))
}

/// Returns the archive in the data directory. Fails with advice if it is missing, as it is on a node with `--archive`.
fn existing_default_archive(files: &Files) -> Result<ArchiveLocation, ServerError> {
    match default_archive(&data_directory(files.data.clone())?) {
        ArchiveLocation::Folder(folder) if matches!(folder.try_exists(), Ok(false)) => {
            Err(ServerError::Administration(format!(
                "the folder {} does not exist. If the nodes run with --archive, pass that location as an argument; \
                 `stator status` shows it",
                folder.display()
            )))
        }
        location => Ok(location),
    }
}

fn failed(error: impl Into<ArchiveError>) -> ServerError {
    ServerError::Administration(error.into().to_string())
}

/// Calls `found` for each backup or point-in-time recovery period that the archive can restore, one at a time because
/// their manifests are large. Returns the problems found: invalid manifests, and gaps between the archived segments of
/// the change log.
async fn scan_manifests(
    store: &Store,
    files: &Files,
    mut found: impl FnMut(Restorable),
) -> Result<Vec<String>, ServerError> {
    let keys = store.manifests(files.table.as_deref()).await.map_err(failed)?;
    if keys.is_empty()
        && let Err(ObjectError::NotFound(_)) = store.objects.get(CLAIM, 0..1, None).await
    {
        let location = store.objects.location();
        return Err(ServerError::Administration(format!(
            "nothing has been archived in {location}: it has no {CLAIM}. If the nodes run with --archive, pass that \
             location, which `stator status` shows"
        )));
    }
    // Fail for an unknown table. Otherwise a scheduled check with a mistyped table name would always succeed.
    if let Some(table) = files.table.as_ref().filter(|_| keys.is_empty()) {
        return Err(ServerError::Administration(format!("{} has no data for table {table}", store.objects.location())));
    }
    let mut faults = Vec::new();
    for key in keys {
        match store.restorable(&key).await {
            Ok(None) => {}
            Ok(Some(restorable)) => {
                faults.extend(restorable.gap.as_ref().map(ToString::to_string));
                found(restorable);
            }
            Err(error) if !error.is_permanent() => return Err(failed(error)),
            Err(error) if is_listed(store, &key).await? => faults.push(error.to_string()),
            Err(_) => {}
        }
    }
    Ok(faults)
}

/// Returns whether the manifest still exists. The cluster may be deleting backups concurrently, and it deletes a
/// manifest before its files.
async fn is_listed(store: &Store, manifest: &str) -> Result<bool, ServerError> {
    Ok(!store.list(manifest).await.map_err(failed)?.is_empty())
}

fn fail_on_faults(faults: &[String]) -> Result<(), ServerError> {
    if faults.is_empty() {
        return Ok(());
    }
    Err(ServerError::Administration(format!("parts of the archive cannot be restored:\n  {}", faults.join("\n  "))))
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
        let until = if backup.is_some() { "-".to_owned() } else { text::timestamp(until_ms) };
        let names = [table, kind, id.unwrap_or("-"), name.unwrap_or("-")].map(|name| name.escape_debug().to_string());
        let details =
            [text::timestamp(from_ms), until, Size(bytes).to_string(), key_label(key_id.unwrap_or_default()), chain];
        rows.push(names.into_iter().chain(details).collect());
    };
    let faults = scan_manifests(&store, files, add).await?;
    histories.retain(|_, histories| histories.is_ambiguous());
    if is_json {
        for object in &mut objects {
            let is_ambiguous = object["table"].as_str().is_some_and(|table| histories.contains_key(table));
            object["has_several_histories"] = is_ambiguous.into();
        }
        output::line(&json!(objects).to_string());
    } else {
        output::table(&["TABLE", "KIND", "BACKUP", "NAME", "FROM", "UNTIL", "FILES", "KEY", "CHAIN"], rows);
        for (table, histories) in &histories {
            output::line("");
            ambiguous_history_message(&table.escape_debug().to_string(), &histories.chains())
                .lines()
                .for_each(output::line);
        }
    }
    fail_on_faults(&faults)
}

pub async fn verify(files: &Files, key_file: Option<PathBuf>) -> Result<(), ServerError> {
    let store = open(files, &files.access(key_file).keys()?)?;
    // Incremental backups share files with the backups that they build on, so count and read each file only once.
    let (mut manifests, mut sizes) = (Vec::new(), BTreeMap::new());
    let add = |found: Restorable| {
        sizes.extend(found.manifest.files().map(|(name, file)| (name, file.bytes)));
        manifests.push(found.key);
    };
    let mut faults = scan_manifests(&store, files, add).await?;
    let progress = Progress { bytes_expected: sizes.into_values().fold(0, u64::saturating_add), ..Progress::default() };
    let mut verifier =
        ArchiveVerifier { store, progress, meter: Meter::default(), read: BTreeMap::new(), not_decrypted: 0 };
    for key in &manifests {
        match verifier.verify(key).await {
            Err(error) if !error.is_permanent() => return Err(failed(error)),
            Err(error) if is_listed(&verifier.store, key).await? => faults.push(format!("{key}: {error}")),
            Ok(()) | Err(_) => {}
        }
    }
    let ArchiveVerifier { store, progress, not_decrypted, meter, .. } = verifier;
    drop(meter);
    faults.extend(verify_copy(&store, files.table.as_deref()).await.map_err(failed)?);
    if files.table.is_none() {
        faults.extend(verify_metadata(&store, &Environment::system()).await.map_err(failed)?);
    }
    fail_on_faults(&faults)?;
    let complete = match manifests.len() as u64 {
        1 => "1 backup or point-in-time recovery period is complete".to_owned(),
        count => format!("{} backups and point-in-time recovery periods are complete", text::count(count)),
    };
    output::line(&format!(
        "{complete}: read {} totalling {}",
        text::counted(progress.items, "files"),
        Size(progress.bytes)
    ));
    if not_decrypted > 0 {
        output::line(&format!(
            "{not_decrypted} of them could not be decrypted without a key: pass --archive-key-file to check decryption \
             too"
        ));
    }
    Ok(())
}

struct ArchiveVerifier {
    store: Store,
    progress: Progress,
    meter: Meter,
    /// The verification result of each file read so far, by file name.
    read: BTreeMap<String, Result<(), ArchiveError>>,
    not_decrypted: usize,
}

impl ArchiveVerifier {
    /// Verifies all files of a manifest. Returns the error of the first corrupt file.
    async fn verify(&mut self, key: &str) -> Result<(), ArchiveError> {
        loop {
            let Some(Restorable { manifest, .. }) = self.store.restorable(key).await? else { return Ok(()) };
            let outcome = self.verify_files(&manifest).await;
            match self.store.unless_compacted(&manifest, outcome).await {
                Err(ArchiveError::NotYet(_)) => {}
                outcome => return outcome,
            }
        }
    }

    async fn verify_files(&mut self, manifest: &Manifest) -> Result<(), ArchiveError> {
        let chain_key = match self.store.chain_key(manifest.key.as_ref(), &manifest.folder().data()) {
            Err(ArchiveError::File { error: FileError::NoKey(_), .. }) if self.store.keys.key_id().is_none() => None,
            chain_key => Some(chain_key?),
        };
        self.not_decrypted += usize::from(chain_key.is_none());
        let mut outcome = Ok(());
        for (name, file) in manifest.files() {
            if !self.read.contains_key(&name) {
                let read = self.store.verify_file(&name, file, chain_key.as_ref()).await;
                if read.as_ref().is_err_and(|error| !error.is_permanent()) {
                    return read;
                }
                self.read.insert(name.clone(), read);
                (self.progress.items, self.progress.bytes) =
                    (self.progress.items + 1, self.progress.bytes.saturating_add(file.bytes));
                self.meter.update("files", self.progress, "");
            }
            outcome = outcome.and(self.read.get(&name).cloned().unwrap_or(Ok(())));
        }
        outcome
    }
}
