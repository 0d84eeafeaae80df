//! Reads the input objects of an import or bulk put, from its last checkpoint, as batches of validated puts.

mod sink;

pub(super) use sink::Sink;

use super::{
    manifest::check_export,
    worker::{INPUT_CHANGED, StopReason, Worker, failure_of},
};
use futures::future::join;
use stator_aws::ErrorResponse;
use stator_backup_model::{
    import::{Compression, CsvOptions, FileReadError, Format, ReadStep, Reader, manifest::Manifest},
    state::import::{Failure, InputCompression, InputFormat, Listing, Progress, ReadObject, Source, Step},
};
use stator_catalog::TableDescription;
use stator_commands::items::Put;
use stator_dynamodb_model::api::{ApiError, operation::put_of_record};
use stator_environment::{Bucket, Object, Objects};
use stator_mutants::{Mutant, is};
use std::{future, sync::Arc};
use xxhash_rust::xxh3::Xxh3;

/// Maximum number of input objects per job. This is DynamoDB's quota.
const OBJECTS_MAX: usize = 50_000;
/// Bytes of an object to fetch per request.
const CHUNK_BYTES: u64 = 4 << 20;

/// Consecutive records from one input object.
pub(super) struct Batch {
    pub key: String,
    /// Each record's index in the object, with its put or its validation error.
    pub puts: Vec<(u64, Result<Put, String>)>,
    /// Set if the object ends after these records: `Ok` at its normal end, `Err` if the rest is unreadable.
    pub end: Option<Result<(), FileReadError>>,
    /// Whether the object is listed in an export's manifest.
    is_in_manifest: bool,
    /// Stored (possibly compressed) bytes read from the object so far.
    stored_bytes: u64,
    text_bytes: u64,
}

impl Batch {
    /// Returns the error message if reading stopped at this batch because the input object is corrupt. Returns `None`
    /// for an object that yielded no text and is not listed in a manifest. Such an object is more likely in the wrong
    /// format than corrupt.
    pub fn corruption(&self) -> Option<&str> {
        match &self.end {
            Some(Err(FileReadError::Damaged(reason))) if self.text_bytes > 0 || self.is_in_manifest => Some(reason),
            _ => None,
        }
    }
}

pub(super) struct Input {
    source: Source,
    store: Arc<dyn Objects>,
    pub listed: Vec<Object>,
    /// The export's manifest, if the objects are the data files of an export.
    manifest: Option<Manifest>,
    /// The index of the object that is being read or is next.
    object_index: usize,
    /// The number of records of the current object that an earlier attempt has already processed.
    skipped: u64,
    /// The reader of the current object, and the number of bytes fed to it so far.
    reader: Option<(Reader, u64)>,
}

impl Input {
    /// Lists the input objects, excluding the job's own output, whose keys start with `output_prefix`.
    pub async fn open(
        worker: &Worker,
        source: &Source,
        output_prefix: Option<&str>,
        progress: &mut Progress,
    ) -> Result<Input, StopReason> {
        let bucket = Bucket { name: source.bucket.clone(), owner: source.owner.clone(), kms: None };
        let store = worker.with_retries(|| future::ready(worker.open_bucket(&bucket))).await?;
        let (prefix, mut listed, mut after) = (source.prefix.as_deref().unwrap_or_default(), Vec::new(), None);
        loop {
            let page = worker.with_retries(|| store.list(prefix, after.as_deref())).await?;
            let Some(last) = page.last() else { break };
            after = Some(last.key.clone());
            listed.extend(
                page.into_iter()
                    .filter(|object| output_prefix.is_none_or(|output_prefix| !object.key.starts_with(output_prefix))),
            );
            if listed.len() > OBJECTS_MAX {
                let text = format!("There are more than {OBJECTS_MAX} objects under the prefix");
                return Err(StopReason::Failed(Failure::new("LimitExceededException", &text)));
            }
        }
        let listing = listing(&listed);
        if *progress.listing.get_or_insert(listing) != listing {
            return Err(StopReason::Failed(Failure::new(
                INPUT_CHANGED,
                "The objects under the prefix changed while they were being read",
            )));
        }
        let manifest = check_export(worker, &*store, prefix, &listed).await?;
        Ok(Input {
            source: source.clone(),
            store,
            listed,
            manifest,
            object_index: progress.objects.len(),
            skipped: progress.records,
            reader: None,
        })
    }

    /// Writes all records to the sink and saves a final checkpoint, even after a failure. Returns the job's failure, if
    /// any.
    pub async fn drain<S: Sink>(
        &mut self,
        worker: &mut Worker,
        sink: &mut S,
        progress: &mut Progress,
    ) -> Result<Option<Failure>, StopReason> {
        let failure = failure_of(self.pump(worker, sink, progress).await)?;
        worker.is_finalizing = true;
        checkpoint(worker, sink, progress).await?;
        Ok(failure.or(progress.failure.clone()))
    }

    async fn pump<S: Sink>(
        &mut self,
        worker: &Worker,
        sink: &mut S,
        progress: &mut Progress,
    ) -> Result<(), StopReason> {
        let checkpoint_interval = worker.shared.archive.settings.checkpoint_interval;
        let mut due = worker.now() + checkpoint_interval;
        let mut next = self.next::<S>(worker).await;
        while let Some(batch) = next? {
            worker.check()?;
            let bytes = batch.puts.iter().flat_map(|(_, put)| put).map(|put| put.item.len()).sum();
            worker.shared.node.environment().throttle(bytes, stator_environment::Priority::Normal).await;
            let refused;
            (refused, next) = join(sink.write(worker, &batch, progress), self.next::<S>(worker)).await;
            count(worker, &batch, refused?, progress);
            if sink.is_full() || worker.now() >= due {
                checkpoint(worker, sink, progress).await?;
                due = worker.now() + checkpoint_interval;
            }
        }
        Ok(())
    }

    async fn next<S: Sink>(&mut self, worker: &Worker) -> Result<Option<Batch>, StopReason> {
        let Some(object) = self.listed.get(self.object_index) else { return Ok(None) };
        let table = worker.table()?;
        let md5 = self.manifest.as_ref().and_then(|manifest| manifest.file(&object.key)).map(|file| file.md5);
        let (mut reader, mut fed_bytes) = self.reader.take().unwrap_or_else(|| {
            let skipped_next = u64::from(self.skipped > 0 && is(Mutant::ResumeImportLate));
            let reader = reader(&self.source, &table).skipping(std::mem::replace(&mut self.skipped, skipped_next));
            let reader = if let Some(md5) = md5 { reader.with_md5(md5) } else { reader };
            (if S::HAS_CONDITIONS { reader.with_conditions() } else { reader }, 0)
        });
        let (key, is_in_manifest) = (object.key.clone(), md5.is_some());
        let mut batch = Batch { key, puts: Vec::new(), end: None, is_in_manifest, stored_bytes: 0, text_bytes: 0 };
        // Allow twice the batch size in input text, because the text is about twice as large as the encoded items.
        let limits = (S::RECORDS_MAX, 2 * worker.shared.archive.settings.batch_bytes);
        loop {
            let table = table.clone();
            let needs_chunk;
            (reader, batch, needs_chunk) = worker
                .compute(move || {
                    let needs_chunk = fill(&mut batch, &mut reader, &table, limits);
                    (reader, batch, needs_chunk)
                })
                .await?;
            if !needs_chunk {
                break;
            }
            let chunk = chunk(worker, &*self.store, object, fed_bytes).await?;
            fed_bytes += chunk.len() as u64;
            let is_last = chunk.is_empty();
            // Run on a blocking thread, because `push` computes the MD5 checksum.
            reader = worker
                .compute(move || {
                    reader.push(&chunk);
                    reader
                })
                .await?;
            // End the batch after each downloaded chunk, so that the worker can check for cancellation. Do so even if
            // the batch is empty, but not after the first chunk.
            if fed_bytes > CHUNK_BYTES && !is_last {
                break;
            }
        }
        (batch.stored_bytes, batch.text_bytes) = (reader.stored_bytes(), reader.text_bytes());
        match batch.end {
            None => self.reader = Some((reader, fed_bytes)),
            Some(Err(FileReadError::Damaged(_))) => {
                // Discard the records of the current batch, because they come from a damaged input file and have not
                // been written yet.
                batch.puts.clear();
                self.object_index += 1;
            }
            Some(_) => (self.object_index, batch.stored_bytes) = (self.object_index + 1, object.bytes),
        }
        Ok(Some(batch))
    }
}

fn listing(listed: &[Object]) -> Listing {
    let mut hash = Xxh3::new();
    for text in listed.iter().flat_map(|object| [&object.key, &object.etag]) {
        hash.update(&(text.len() as u64).to_le_bytes());
        hash.update(text.as_bytes());
    }
    Listing { fingerprint: hash.digest(), bytes: listed.iter().map(|object| object.bytes).sum() }
}

fn reader(source: &Source, table: &TableDescription) -> Reader {
    let format = match &source.format {
        InputFormat::DynamoDbJson => Format::DynamoDbJson,
        InputFormat::Ion => Format::Ion,
        InputFormat::Csv { delimiter, header } => {
            let types =
                table.defined_attributes().map(|attribute| (attribute.name.clone(), attribute.key_type)).collect();
            Format::Csv(CsvOptions {
                delimiter: delimiter.unwrap_or(b','),
                has_quoting: true,
                header: header.clone(),
                types,
            })
        }
    };
    let compression = match source.compression {
        InputCompression::None => Compression::None,
        InputCompression::Gzip => Compression::Gzip,
        InputCompression::Zstd => Compression::Zstd,
    };
    Reader::new(format, compression)
}

/// Fetches the chunk of the object at offset `from`. Returns no bytes at the end of the object.
async fn chunk(worker: &Worker, store: &dyn Objects, object: &Object, from: u64) -> Result<bytes::Bytes, StopReason> {
    if from >= object.bytes {
        return Ok(bytes::Bytes::new());
    }
    let range = from..object.bytes.min(from + CHUNK_BYTES);
    let chunk = worker.with_retries(|| store.get(&object.key, range.clone(), Some(&object.etag))).await?;
    if chunk.is_empty() {
        return Err(StopReason::Failed(Failure::new(
            INPUT_CHANGED,
            &format!("{} is shorter than its listed size", object.key),
        )));
    }
    worker.shared.metrics.read_bytes.inc_by(chunk.len() as u64);
    Ok(chunk)
}

/// Adds records until the object ends, or the batch has `records_max` records or `bytes_max` bytes of items or of text.
/// Returns `true` if the reader needs another chunk to continue.
fn fill(
    batch: &mut Batch,
    reader: &mut Reader,
    table: &TableDescription,
    (records_max, bytes_max): (usize, usize),
) -> bool {
    let (text_max, mut bytes) = (reader.text_bytes() + bytes_max as u64, 0);
    while batch.end.is_none() && batch.puts.len() < records_max && bytes < bytes_max && reader.text_bytes() < text_max {
        match reader.read() {
            ReadStep::Entry(entry) => {
                let put = entry
                    .record
                    .and_then(|record| put_of_record(&record.item, &record.condition, table).map_err(error_message));
                bytes += put.as_ref().map_or_else(String::len, |put| put.item.len());
                batch.puts.push((entry.index, put));
            }
            ReadStep::More => {}
            ReadStep::NeedsChunk => return true,
            ReadStep::Ended => batch.end = Some(Ok(())),
            ReadStep::Unreadable(unreadable) => batch.end = Some(Err(unreadable)),
        }
    }
    false
}

/// Returns the message that PutItem would return for this error.
pub(super) fn error_message(error: impl Into<ApiError>) -> String {
    ErrorResponse::from(error.into()).message.unwrap_or_default()
}

fn count(worker: &Worker, batch: &Batch, refused: u64, progress: &mut Progress) {
    let items = batch.puts.iter().filter(|(_, put)| put.is_ok()).count() as u64 - refused;
    let errors = batch.puts.len() as u64 - items + u64::from(matches!(batch.end, Some(Err(_))));
    worker.shared.metrics.items.inc_by(items);
    worker.shared.metrics.errors.inc_by(errors);
    progress.items += items;
    progress.errors += errors;
    progress.records += batch.puts.len() as u64;
    for ([before, present], bytes) in
        [(&mut progress.stored_bytes, batch.stored_bytes), (&mut progress.text_bytes, batch.text_bytes)]
    {
        // Never decrease the byte count of the current input object, although a resumed job rereads that object from
        // the beginning.
        (*before, *present) = if batch.end.is_some() { (*before + bytes, 0) } else { (*before, bytes.max(*present)) };
    }
    if let Some(end) = &batch.end {
        progress.objects.push(ReadObject { records: std::mem::take(&mut progress.records), is_complete: end.is_ok() });
    }
}

async fn checkpoint(worker: &Worker, sink: &mut impl Sink, progress: &mut Progress) -> Result<(), StopReason> {
    sink.flush(worker, progress).await?;
    progress.number += 1;
    worker.record_step(Step::Checkpoint { worker: worker.number, progress: progress.clone() }).await
}
