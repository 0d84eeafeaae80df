//! Reads and writes the files of an archive. Every file that is read is verified against the length and hash that it
//! was written with.

use crate::{ArchiveError, RestorePoint, compaction::update_base, metrics::Metrics};
use bytes::Bytes;
use stator_backup_model::archive::{
    DataKey, File, FileError, Folder, ItemChange, Keyring, Manifest, NONCE_BYTES, SealedFile, Segment, TemporaryFiles,
    decode_changes, decode_rows, memory_files,
};
use stator_catalog::archive::WrappedKey;
use stator_changelog::SequenceNumber;
use stator_commands::archive::BaseSnapshotFile;
use stator_environment::{Environment, Object, ObjectError, Objects};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum bytes read from one file, because the archive's contents are untrusted. Valid files are far smaller.
const OBJECT_BYTES_MAX: u64 = 256 << 20;
const LISTED_MAX: usize = 2_000_000;

/// The encryption key of a backup chain's files, or `None` if they are not encrypted.
pub type ChainKey = Option<Arc<DataKey>>;

#[derive(Clone)]
pub struct Store {
    pub objects: Arc<dyn Objects>,
    pub keys: Arc<Keyring>,
    pub(crate) environment: Environment,
    pub(crate) metrics: Metrics,
    pub(crate) temporary: TemporaryFiles,
}

/// The stored bytes of a data file, which are not verified yet.
pub(crate) struct FetchedFile {
    label: String,
    file: File,
    stored: Bytes,
}

impl FetchedFile {
    /// Verifies, decrypts and expands the file, then decodes its records with `read`. Takes milliseconds of CPU time.
    pub fn open<T>(&self, key: &ChainKey, read: impl FnOnce(Bytes) -> Result<T, FileError>) -> Result<T, ArchiveError> {
        let opened = self.file.open(&self.stored, &self.label, key.as_deref()).and_then(read);
        opened.map_err(|error| unreadable(&format!("{}{}", self.label, self.file.sha256), error))
    }
}

impl Store {
    pub fn new(objects: Arc<dyn Objects>, keys: Arc<Keyring>, environment: Environment) -> Store {
        Store { objects, keys, environment, metrics: Metrics::default(), temporary: memory_files() }
    }

    /// Lists all objects with the given key prefix.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Object>, ArchiveError> {
        let mut all: Vec<Object> = Vec::new();
        while all.len() < LISTED_MAX {
            let page = self.objects.list(prefix, all.last().map(|last| last.key.as_str())).await?;
            if page.is_empty() {
                return Ok(all);
            }
            all.extend(page);
        }
        let advice = "raise --archive-interval, or keep fewer backups";
        Err(ArchiveError::Lost(format!("there are more than {LISTED_MAX} files under {prefix}: {advice}")))
    }

    /// Lists a partition's log segments. If `after` is given, lists only those that start immediately after that
    /// sequence number.
    pub async fn segments(
        &self,
        folder: &Folder,
        partition: u64,
        after: Option<SequenceNumber>,
    ) -> Result<Vec<Segment>, ArchiveError> {
        let log = folder.log_prefix(partition);
        let objects = self.list(&after.map_or(log.clone(), |after| folder.log_prefix_after(partition, after))).await?;
        Ok(objects.iter().filter_map(|object| Segment::parse(object.key.strip_prefix(&log)?, object.bytes)).collect())
    }

    /// Returns the last restorable time of a backup chain to which two copies of the cluster wrote conflicting changes,
    /// or `None` if no marker file records such a conflict.
    pub async fn forked_ms(&self, folder: &Folder) -> Result<Option<u64>, ArchiveError> {
        let marker_prefix = folder.fork_marker_prefix();
        Ok(self
            .list(&marker_prefix)
            .await?
            .iter()
            .filter_map(|object| object.key.strip_prefix(&marker_prefix)?.parse().ok())
            .min())
    }

    /// Reads the changes in one segment of a partition.
    pub async fn changes(
        &self,
        (folder, partition): (&Folder, u64),
        segment: &Segment,
        key: &ChainKey,
    ) -> Result<Vec<ItemChange>, ArchiveError> {
        self.read_file((folder.segment(partition, segment.span()), &segment.file), key, decode_changes).await
    }

    /// Reads a manifest. That of a backup chain gets the base snapshot of the chain's latest compaction.
    pub async fn manifest(&self, key: &str) -> Result<Manifest, ArchiveError> {
        let mut manifest = self.stored_manifest(key).await?;
        if manifest.is_continuous && manifest.backup.is_none() {
            update_base(self, &mut manifest).await?;
        }
        Ok(manifest)
    }

    pub(crate) async fn stored_manifest(&self, key: &str) -> Result<Manifest, ArchiveError> {
        Manifest::decode(&self.get(key).await?).map_err(|error| unreadable(key, error))
    }

    /// Writes a manifest after confirming with a listing that all its files exist with the right length.
    pub async fn write_manifest(&self, key: &str, manifest: &Manifest) -> Result<(), ArchiveError> {
        let listed = self.list(&manifest.folder().data()).await?;
        let sizes: BTreeMap<String, u64> = listed.into_iter().map(|object| (object.key, object.bytes)).collect();
        if let Some((key, _)) = manifest.files().find(|(key, file)| sizes.get(key) != Some(&file.bytes)) {
            return Err(unreadable(&key, FileError::Damaged("the file is missing or has the wrong length".to_owned())));
        }
        self.objects.put(key, manifest.encode().into()).await?;
        Ok(())
    }

    /// Returns the files needed to restore the table to `at_ms`. Fails unless they fully cover that time.
    pub async fn at(&self, manifest: Manifest, at_ms: u64) -> Result<RestorePoint, ArchiveError> {
        let point = match &manifest.backup {
            Some(backup) => RestorePoint::new(self, backup.at_ms, manifest)?,
            None => self.with_segments(manifest, at_ms).await?,
        };
        let from_ms = point.manifest.from_ms;
        if at_ms < from_ms && point.manifest.generation > 0 {
            return Err(ArchiveError::Lost("that time has left the table's recovery period".to_owned()));
        }
        if at_ms < from_ms || point.at_ms != at_ms {
            let reason =
                format!("the files cover the times from {from_ms} to {} (ms since 1970), but not {at_ms}", point.at_ms);
            return Err(unreadable(&point.manifest.folder().data(), FileError::Damaged(reason)));
        }
        Ok(point)
    }

    /// Returns the files needed to restore the table to `at_ms`, or to the latest earlier time that all partitions have
    /// archived.
    pub(crate) async fn with_segments(&self, mut manifest: Manifest, at_ms: u64) -> Result<RestorePoint, ArchiveError> {
        let (reached_ms, _) = self.add_segments(&mut manifest, at_ms).await?;
        RestorePoint::new(self, reached_ms, manifest)
    }

    pub fn chain_key(&self, wrapped: Option<&WrappedKey>, path: &str) -> Result<ChainKey, ArchiveError> {
        Ok(self.keys.data_key(wrapped).map_err(|error| unreadable(path, error))?.map(Arc::new))
    }

    /// Writes a file with the bytes that `records` produces. Its key is `label` followed by the file's hash.
    pub async fn write_file(
        &self,
        label: String,
        key: ChainKey,
        records: impl FnOnce(&mut Vec<u8>) + Send + 'static,
    ) -> Result<BaseSnapshotFile, ArchiveError> {
        let mut nonce = [0; NONCE_BYTES];
        self.environment.random.fill(&mut nonce);
        let seal = move || {
            let sealed = SealedFile::compressed(records, &label, key.as_deref().map(|key| (key, nonce)));
            (label + &File::from(&sealed.file).sha256, sealed)
        };
        let (name, SealedFile { bytes, file }) = self.blocking(seal).await?;
        match self.objects.put(&name, bytes).await {
            Err(error) if !is(Mutant::CountFailedUpload) => return Err(error.into()),
            _ => self.metrics.written_bytes.inc_by(file.bytes),
        };
        Ok(file)
    }

    /// Fetches, verifies and decrypts a file, then decodes its records with `read`.
    pub async fn read_file<T: Send + 'static>(
        &self,
        (label, file): (String, &File),
        key: &ChainKey,
        read: impl FnOnce(Bytes) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let (fetched, key) = (self.fetch(label, file.clone()).await?, key.clone());
        self.blocking(move || fetched.open(&key, read)).await?
    }

    /// Fetches the data file whose key is `label` followed by its hash.
    pub(crate) async fn fetch(&self, label: String, file: File) -> Result<FetchedFile, ArchiveError> {
        let stored = self.get(&format!("{label}{}", file.sha256)).await?;
        self.metrics.read_bytes.inc_by(stored.len() as u64);
        Ok(FetchedFile { label, file, stored })
    }

    /// Verifies an archive file by decoding all its records. Without the backup chain's encryption key, checks only the
    /// length and hash.
    pub async fn verify_file(&self, name: &str, file: &File, key: Option<&ChainKey>) -> Result<(), ArchiveError> {
        let Some(key) = key else { return file.check(&self.get(name).await?).map_err(|error| unreadable(name, error)) };
        let label = name.strip_suffix(&file.sha256).unwrap_or(name).to_owned();
        match label.ends_with("/copy-") {
            true => self.read_file((label, file), key, decode_rows).await.map(drop),
            false => self.read_file((label, file), key, decode_changes).await.map(drop),
        }
    }

    /// Deletes all objects with the given key prefix, even if they are too many for [`Store::list`].
    pub async fn delete_all(&self, prefix: &str) -> Result<(), ArchiveError> {
        let mut after = None::<String>;
        loop {
            let mut page = self.objects.list(prefix, after.as_deref()).await?;
            for object in &page {
                self.objects.delete(&object.key).await?;
            }
            let Some(last) = page.pop() else { return Ok(()) };
            after = Some(last.key);
        }
    }

    async fn get(&self, key: &str) -> Result<Bytes, ArchiveError> {
        self.objects.get(key, 0..OBJECT_BYTES_MAX, None).await.map_err(|error| match error {
            ObjectError::NotFound(_) => unreadable(key, FileError::Damaged("the file is missing".to_owned())),
            other => other.into(),
        })
    }

    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ArchiveError> {
        self.environment
            .blocking(work)
            .await
            .ok_or(ArchiveError::NotYet("the task that processes an archive file was cancelled"))
    }
}

fn unreadable(key: &str, error: FileError) -> ArchiveError {
    ArchiveError::File { key: key.to_owned(), error }
}
