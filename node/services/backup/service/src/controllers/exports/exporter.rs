//! Writes an export to an object store, one step at a time. The caller stores the progress. It is either the export
//! controller, which uses the catalog, or `stator export`.
//!
//! Every step is idempotent, even when two nodes run it concurrently. A data file's number determines its key, the
//! export position determines its items, and the file is never overwritten. So a former leader that keeps uploading can
//! neither change a checksum nor add a stray file to the folder.

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use stator_aws::arn::Owner;
use stator_backup_model::{
    export::{EncodedFile, Encoder, FileError, FileWriter, ItemChange, has_same_items, manifest, md5},
    state::export::{DATA_FILES_MAX, DataFile, Export, ExportPosition, ExportProgress, ExportState, ExportStep},
};
use stator_environment::{Environment, ObjectError, Objects};
use std::sync::Arc;

/// A batch of items or item changes to export from one partition, in key order.
#[derive(Clone, PartialEq, Debug)]
pub struct Batch {
    pub entries: Vec<ItemChange>,
    pub next: Continuation,
}

/// Indicates whether a batch is followed by another batch, another partition or the end of the export.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Continuation {
    /// More batches of the same partition follow.
    Batch,
    Partition,
    End,
}

/// A stream of all remaining batches of an export.
pub type Batches = BoxStream<'static, Result<Batch, ExportStepError>>;

/// The error of a failed export step. The exporter must be discarded; a new one resumes from the saved position.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum ExportStepError {
    #[error(transparent)]
    Bucket(#[from] ObjectError),
    /// A transient error. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A permanent error. A retry would fail the same way.
    #[error("{0}")]
    Permanent(String),
}

impl ExportStepError {
    /// Returns whether a retry would fail the same way.
    pub fn is_permanent(&self) -> bool {
        matches!(
            self,
            ExportStepError::Permanent(_)
                | ExportStepError::Bucket(ObjectError::NoSuchBucket(_) | ObjectError::Denied(_))
        )
    }
}

impl From<FileError> for ExportStepError {
    fn from(error: FileError) -> ExportStepError {
        ExportStepError::Permanent(error.to_string())
    }
}

pub struct Exporter {
    environment: Environment,
    bucket: Arc<dyn Objects>,
    owner: Owner,
    file_bytes: usize,
    batches: Batches,
    /// The items or item changes of the latest batch that are not yet written to a data file.
    entries: std::vec::IntoIter<ItemChange>,
    next: Continuation,
}

impl Exporter {
    /// Creates an exporter. `batches` must start at the point in the table where the export resumes.
    pub fn new(environment: Environment, bucket: Arc<dyn Objects>, owner: Owner, batches: Batches) -> Exporter {
        let (entries, next) = (Vec::new().into_iter(), Continuation::Batch);
        let file_bytes = crate::Settings::default().export_file_bytes;
        Exporter { environment, bucket, owner, file_bytes, batches, entries, next }
    }

    /// Sets the bytes of stored items in one data file. Every attempt at an export must use the same size.
    pub fn with_file_bytes(self, bytes: usize) -> Exporter {
        Exporter { file_bytes: bytes, ..self }
    }

    /// Writes the next data file using `encoder`, or the manifests after the last one. `export` must include the
    /// progress of the previous step.
    pub async fn step(
        &mut self,
        export: &Arc<Export>,
        encoder: Box<dyn Encoder>,
    ) -> Result<ExportProgress, ExportStepError> {
        match &export.state {
            ExportState::Data(from) => self.write_data(export, from, encoder).await.map(ExportProgress::Step),
            &ExportState::Manifests { ended_ms } => {
                self.write_manifests(export, ended_ms).await.map(|()| ExportProgress::Completed)
            }
            ExportState::Completed { .. } | ExportState::Failed { .. } => {
                Err(ExportStepError::Permanent("the export has already ended".to_owned()))
            }
        }
    }

    async fn write_data(
        &mut self,
        export: &Export,
        from: &ExportPosition,
        encoder: Box<dyn Encoder>,
    ) -> Result<ExportStep, ExportStepError> {
        if export.files.is_empty() {
            self.bucket.put(&manifest::started_key(export), Bytes::new()).await?;
            self.bucket.check_create(&manifest::started_key(export)).await?;
        }
        if export.files.len() >= DATA_FILES_MAX {
            return Err(ExportStepError::Permanent(format!("an export has at most {DATA_FILES_MAX} data files")));
        }
        let encoded = self.encode_file(FileWriter::new(encoder, self.file_bytes)).await?;
        let to = if self.entries.len() > 0 {
            Some(ExportPosition { partition: from.partition, after: encoded.last_key.as_deref().map(Vec::from) })
        } else {
            match std::mem::replace(&mut self.next, Continuation::Batch) {
                Continuation::Partition => Some(ExportPosition { partition: from.partition + 1, after: None }),
                Continuation::Batch | Continuation::End => None,
            }
        };
        // As in DynamoDB, every partition gets at least one file, even if it is empty. Other empty files are skipped.
        let should_upload = encoded.file.items > 0 || from.after.is_none();
        let file = if should_upload { Some(self.store(export, &encoded).await?) } else { None };
        Ok(ExportStep { from: from.clone(), to, file, read_bytes: encoded.read_bytes })
    }

    /// Encodes items or item changes until the data file is full or the partition ends. Batch boundaries do not affect
    /// where a file ends.
    async fn encode_file(&mut self, mut writer: FileWriter) -> Result<EncodedFile, ExportStepError> {
        loop {
            let mut entries = std::mem::take(&mut self.entries);
            let taken =
                blocking(&self.environment, move || writer.write_entries(&mut entries).map(|()| (writer, entries)));
            (writer, self.entries) = taken.await??;
            if self.entries.len() > 0 || self.next != Continuation::Batch {
                return Ok(blocking(&self.environment, move || writer.finish()).await??);
            }
            let batch = self.batches.next().await;
            let batch = batch
                .ok_or_else(|| ExportStepError::Unavailable("the stream of items ended unexpectedly".to_owned()))??;
            (self.entries, self.next) = (batch.entries.into_iter(), batch.next);
        }
    }

    async fn store(&mut self, export: &Export, encoded: &EncodedFile) -> Result<DataFile, ExportStepError> {
        let key = manifest::data_key(export, export.files.len());
        match self.bucket.create(&key, encoded.body.clone()).await {
            Err(ObjectError::AlreadyExists(_)) => {}
            created => return Ok(created.map(|()| encoded.file)?),
        }
        let bytes_max = (2 * encoded.file.bytes).saturating_add(self.file_bytes as u64);
        let stored = self.bucket.get(&key, 0..bytes_max, None).await?;
        let (format, ours, items) = (export.request.format, encoded.body.clone(), encoded.file.items);
        let adopted = blocking(&self.environment, move || {
            has_same_items(format, &stored, &ours).then(|| DataFile {
                items,
                bytes: stored.len() as u64,
                md5: md5(&stored),
            })
        });
        adopted
            .await?
            .ok_or_else(|| ExportStepError::Permanent(format!("{key} already exists with different contents")))
    }

    async fn write_manifests(&mut self, export: &Arc<Export>, ended_ms: u64) -> Result<(), ExportStepError> {
        let (etags, export, owner) = (self.list(export).await?, export.clone(), self.owner.clone());
        let manifests = blocking(&self.environment, move || manifest::manifests(&export, &etags, &owner, ended_ms));
        for (key, body) in manifests.await? {
            self.bucket.put(&key, body.into()).await?;
        }
        Ok(())
    }

    /// Lists the bucket and returns the ETags of all data files. Fails if a file is missing or has the wrong length.
    async fn list(&mut self, export: &Export) -> Result<Vec<String>, ExportStepError> {
        let prefix = manifest::data_prefix(export);
        let (mut etags, mut after) = (Vec::new(), None::<String>);
        let mut page = Vec::new().into_iter();
        for (number, file) in export.files.iter().enumerate() {
            if page.len() == 0 {
                page = self.bucket.list(&prefix, after.as_deref()).await?.into_iter();
            }
            let key = manifest::data_key(export, number);
            let Some(listed) = page.next().filter(|listed| listed.key == key && listed.bytes == file.bytes) else {
                return Err(ExportStepError::Permanent(format!("{key} was deleted or changed while the export ran")));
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
) -> Result<T, ExportStepError> {
    environment
        .blocking(work)
        .await
        .ok_or_else(|| ExportStepError::Unavailable("the encoding task was cancelled".to_owned()))
}

#[cfg(test)]
mod tests;
