//! Writes an export into a store, step by step. Who calls it keeps the progress: the catalog, or `stator export`.
//!
//! Every step may be done again, and by two at once. A data file's key follows from its number and its items from the position, and it is
//! never replaced: so a former leader that goes on uploading neither changes a checksum nor adds a file that readers of the folder would find.

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use stator_api::arn::Owner;
use stator_catalog::export::{
    DATA_FILES_MAX, DataFile, Export, ExportPosition, ExportProgress, ExportState, ExportStep,
};
use stator_environment::{Environment, ObjectError, Objects};
use stator_export::{Encoder, FileError, FileWriter, ItemChange, Stretch, has_same_items, manifest, md5};
use std::sync::Arc;

/// Entries of one partition in the order of their keys.
#[derive(Clone, PartialEq, Debug)]
pub struct Batch {
    pub entries: Vec<ItemChange>,
    pub next: Next,
}

/// What follows a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// Of the same partition.
    Batch,
    Partition,
    End,
}

/// All of an export from a position on.
pub type Batches = BoxStream<'static, Result<Batch, Failure>>;

/// Why a step was not done. The exporter is of no use afterwards; a new one goes on where the export stands.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Bucket(#[from] ObjectError),
    /// Worth another attempt.
    #[error("{0}")]
    Unavailable(String),
    /// Another attempt would end alike.
    #[error("{0}")]
    Final(String),
}

impl Failure {
    /// Whether another attempt would end alike.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Failure::Final(_) | Failure::Bucket(ObjectError::NoSuchBucket(_) | ObjectError::Denied(_)))
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Failure {
        Failure::Final(error.to_string())
    }
}

pub struct Exporter {
    environment: Environment,
    bucket: Arc<dyn Objects>,
    owner: Owner,
    stretch_bytes: usize,
    batches: Batches,
    /// What is left of the latest batch, and what follows it.
    entries: std::vec::IntoIter<ItemChange>,
    next: Next,
}

impl Exporter {
    /// `batches`: from where the export stands.
    pub fn new(environment: Environment, bucket: Arc<dyn Objects>, owner: Owner, batches: Batches) -> Exporter {
        let (entries, next) = (Vec::new().into_iter(), Next::Batch);
        let stretch_bytes = stator_backups::Settings::default().export_file_bytes;
        Exporter { environment, bucket, owner, stretch_bytes, batches, entries, next }
    }

    /// Sets the bytes of stored items in one data file. Every attempt at an export must use the same size.
    pub fn with_file_bytes(self, bytes: usize) -> Exporter {
        Exporter { stretch_bytes: bytes, ..self }
    }

    /// Writes the next data file, by `encoder`, or the manifests. The export must have taken note of the step before.
    pub async fn step(&mut self, export: &Arc<Export>, encoder: Box<dyn Encoder>) -> Result<ExportProgress, Failure> {
        match &export.state {
            ExportState::Data(from) => self.write_data(export, from, encoder).await.map(ExportProgress::Step),
            &ExportState::Manifests { ended_ms } => {
                self.write_manifests(export, ended_ms).await.map(|()| ExportProgress::Completed)
            }
            ExportState::Completed { .. } | ExportState::Failed { .. } => {
                Err(Failure::Final("the export has ended".to_owned()))
            }
        }
    }

    async fn write_data(
        &mut self,
        export: &Export,
        from: &ExportPosition,
        encoder: Box<dyn Encoder>,
    ) -> Result<ExportStep, Failure> {
        if export.files.is_empty() {
            self.bucket.put(&manifest::started_key(export), Bytes::new()).await?;
        }
        if export.files.len() >= DATA_FILES_MAX {
            return Err(Failure::Final(format!("an export has at most {DATA_FILES_MAX} data files")));
        }
        let stretch = self.read_stretch(FileWriter::new(encoder, self.stretch_bytes)).await?;
        let to = if self.entries.len() > 0 {
            Some(ExportPosition { partition: from.partition, after: stretch.last_key.as_deref().map(Vec::from) })
        } else {
            match std::mem::replace(&mut self.next, Next::Batch) {
                Next::Partition => Some(ExportPosition { partition: from.partition + 1, after: None }),
                Next::Batch | Next::End => None,
            }
        };
        // Each partition has a file, as with DynamoDB, but no more empty ones than that.
        let is_wanted = stretch.file.items > 0 || from.after.is_none();
        let file = if is_wanted { Some(self.store(export, &stretch).await?) } else { None };
        Ok(ExportStep { from: from.clone(), to, file, read_bytes: stretch.read_bytes })
    }

    /// Ends at an entry that the file has no room for, or with the partition: never merely because a batch does.
    async fn read_stretch(&mut self, mut writer: FileWriter) -> Result<Stretch, Failure> {
        loop {
            let mut entries = std::mem::take(&mut self.entries);
            let taken = blocking(&self.environment, move || writer.take(&mut entries).map(|()| (writer, entries)));
            (writer, self.entries) = taken.await??;
            if self.entries.len() > 0 || self.next != Next::Batch {
                return Ok(blocking(&self.environment, move || writer.finish()).await??);
            }
            let batch = self.batches.next().await;
            let batch = batch.ok_or_else(|| Failure::Unavailable("the items have ceased to come".to_owned()))??;
            (self.entries, self.next) = (batch.entries.into_iter(), batch.next);
        }
    }

    async fn store(&mut self, export: &Export, stretch: &Stretch) -> Result<DataFile, Failure> {
        let key = manifest::data_key(export, export.files.len());
        match self.bucket.create(&key, stretch.body.clone()).await {
            Err(ObjectError::AlreadyExists(_)) => {}
            created => return Ok(created.map(|()| stretch.file)?),
        }
        let bytes_max = (2 * stretch.file.bytes).saturating_add(self.stretch_bytes as u64);
        let stored = self.bucket.get(&key, 0..bytes_max, None).await?;
        let (format, ours, items) = (export.request.format, stretch.body.clone(), stretch.file.items);
        let adopted = blocking(&self.environment, move || {
            has_same_items(format, &stored, &ours).then(|| DataFile {
                items,
                bytes: stored.len() as u64,
                md5: md5(&stored),
            })
        });
        adopted.await?.ok_or_else(|| Failure::Final(format!("{key} is there already, and holds something else")))
    }

    async fn write_manifests(&mut self, export: &Arc<Export>, ended_ms: u64) -> Result<(), Failure> {
        let (etags, export, owner) = (self.list(export).await?, export.clone(), self.owner.clone());
        let manifests = blocking(&self.environment, move || manifest::manifests(&export, &etags, &owner, ended_ms));
        for (key, body) in manifests.await? {
            self.bucket.put(&key, body.into()).await?;
        }
        Ok(())
    }

    /// The etags of all data files; an error unless a listing shows each with its length.
    async fn list(&mut self, export: &Export) -> Result<Vec<String>, Failure> {
        let prefix = manifest::data_prefix(export);
        let (mut etags, mut after) = (Vec::new(), None::<String>);
        let mut page = Vec::new().into_iter();
        for (number, file) in export.files.iter().enumerate() {
            if page.len() == 0 {
                page = self.bucket.list(&prefix, after.as_deref()).await?.into_iter();
            }
            let key = manifest::data_key(export, number);
            let Some(listed) = page.next().filter(|listed| listed.key == key && listed.bytes == file.bytes) else {
                return Err(Failure::Final(format!("{key} was deleted or changed while the export ran")));
            };
            etags.push(listed.etag);
            after = Some(key);
        }
        Ok(etags)
    }
}

async fn blocking<T: Send + 'static>(
    environment: &Environment,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    environment.blocking(work).await.ok_or_else(|| Failure::Unavailable("encoding was broken off".to_owned()))
}

#[cfg(test)]
mod tests;
