//! The objects of a job, from its checkpoint on, as batches of checked puts.

use super::{
    manifest::check_export,
    worker::{INPUT_CHANGED, Stop, Worker, failure_of},
};
use futures::future::join;
use stator_api::{ApiError, Wire, operation::put_of_record};
use stator_catalog::{
    TableDescription,
    import::{Failure, InputCompression, InputFormat, Listing, Progress, ReadObject, Source, Step},
};
use stator_environment::{Bucket, Object, Objects};
use stator_import::{Compression, Csv, Format, Next, Reader, Unreadable, manifest::Manifest};
use stator_mutants::{Mutant, is};
use stator_partition::items::Put;
use std::{future, sync::Arc};
use xxhash_rust::xxh3::Xxh3;

/// Most objects of one job, DynamoDB's quota.
const OBJECTS_MAX: usize = 50_000;
/// What one request reads of an object.
const CHUNK_BYTES: u64 = 4 << 20;

/// Records of one object that follow each other.
pub(super) struct Batch {
    pub key: String,
    /// With their indexes in the object.
    pub puts: Vec<(u64, Result<Put, String>)>,
    /// The object ends behind them: as it should, or early.
    pub end: Option<Result<(), Unreadable>>,
    /// Whether the object is listed in an export's manifest.
    is_in_manifest: bool,
    /// Of the object so far.
    stored_bytes: u64,
    text_bytes: u64,
}

impl Batch {
    /// Why the object is corrupt, if it ends here for that reason. An object that gave no text, and that no manifest
    /// lists, is more likely in another format than the request specified.
    pub fn corruption(&self) -> Option<&str> {
        match &self.end {
            Some(Err(Unreadable::Damaged(reason))) if self.text_bytes > 0 || self.is_in_manifest => Some(reason),
            _ => None,
        }
    }
}

/// Where batches go.
pub(super) trait Sink: Send {
    const RECORDS_MAX: usize;
    const HAS_CONDITIONS: bool;

    /// Returns how many of its valid records the table has refused. Changes `progress` only with success.
    fn write(
        &mut self,
        worker: &Worker,
        batch: &Batch,
        progress: &mut Progress,
    ) -> impl Future<Output = Result<u64, Stop>> + Send;

    /// Whether it holds so much that a checkpoint is due.
    fn is_full(&self) -> bool;

    /// Stores what it has to tell of the batches so far, before a checkpoint counts them.
    fn flush(&mut self, worker: &Worker, progress: &mut Progress) -> impl Future<Output = Result<(), Stop>> + Send;
}

pub(super) struct Input {
    source: Source,
    store: Arc<dyn Objects>,
    pub listed: Vec<Object>,
    /// If the objects are the data files of an export.
    manifest: Option<Manifest>,
    /// The object that is being read, or is next; and how many of its records an earlier attempt has done.
    place: usize,
    skipped: u64,
    /// With how many bytes it was given.
    reader: Option<(Reader, u64)>,
}

impl Input {
    /// Lists the objects, without those whose keys begin with `own`: the job's output.
    pub async fn open(
        worker: &Worker,
        source: &Source,
        own: Option<&str>,
        progress: &mut Progress,
    ) -> Result<Input, Stop> {
        let bucket = Bucket { name: source.bucket.clone(), owner: source.owner.clone(), kms: None };
        let store = worker.patiently(|| future::ready(worker.shared.archive.buckets.open(&bucket))).await?;
        let (prefix, mut listed, mut after) = (source.prefix.as_deref().unwrap_or_default(), Vec::new(), None);
        loop {
            let page = worker.patiently(|| store.list(prefix, after.as_deref())).await?;
            let Some(last) = page.last() else { break };
            after = Some(last.key.clone());
            listed.extend(page.into_iter().filter(|object| own.is_none_or(|own| !object.key.starts_with(own))));
            if listed.len() > OBJECTS_MAX {
                let text = format!("There are more than {OBJECTS_MAX} objects under the prefix");
                return Err(Stop::Failed(Failure::new("LimitExceededException", &text)));
            }
        }
        let listing = listing(&listed);
        if *progress.listing.get_or_insert(listing) != listing {
            return Err(Stop::Failed(Failure::new(
                INPUT_CHANGED,
                "The objects under the prefix have changed while they were read",
            )));
        }
        let manifest = check_export(worker, &*store, prefix, &listed).await?;
        Ok(Input {
            source: source.clone(),
            store,
            listed,
            manifest,
            place: progress.objects.len(),
            skipped: progress.records,
            reader: None,
        })
    }

    /// Brings all records to the sink, and notes a last checkpoint also where that fails. Returns why the job fails.
    pub async fn drain<S: Sink>(
        &mut self,
        worker: &mut Worker,
        sink: &mut S,
        progress: &mut Progress,
    ) -> Result<Option<Failure>, Stop> {
        let failure = failure_of(self.pump(worker, sink, progress).await)?;
        worker.is_concluding = true;
        checkpoint(worker, sink, progress).await?;
        Ok(failure.or(progress.failure.clone()))
    }

    async fn pump<S: Sink>(&mut self, worker: &Worker, sink: &mut S, progress: &mut Progress) -> Result<(), Stop> {
        let checkpoint_every = worker.shared.archive.settings.checkpoint_every;
        let mut due = worker.now() + checkpoint_every;
        let mut next = self.next::<S>(worker).await;
        while let Some(batch) = next? {
            worker.check()?;
            let refused;
            (refused, next) = join(sink.write(worker, &batch, progress), self.next::<S>(worker)).await;
            count(worker, &batch, refused?, progress);
            if sink.is_full() || worker.now() >= due {
                checkpoint(worker, sink, progress).await?;
                due = worker.now() + checkpoint_every;
            }
        }
        Ok(())
    }

    async fn next<S: Sink>(&mut self, worker: &Worker) -> Result<Option<Batch>, Stop> {
        let Some(object) = self.listed.get(self.place) else { return Ok(None) };
        let table = worker.table()?;
        let md5 = self.manifest.as_ref().and_then(|manifest| manifest.file(&object.key)).map(|file| file.md5);
        let (mut reader, mut given) = self.reader.take().unwrap_or_else(|| {
            let skipped_next = u64::from(self.skipped > 0 && is(Mutant::ResumeImportLate));
            let reader = reader(&self.source, &table).skipping(std::mem::replace(&mut self.skipped, skipped_next));
            let reader = if let Some(md5) = md5 { reader.with_md5(md5) } else { reader };
            (if S::HAS_CONDITIONS { reader.with_conditions() } else { reader }, 0)
        });
        let (key, is_in_manifest) = (object.key.clone(), md5.is_some());
        let mut batch = Batch { key, puts: Vec::new(), end: None, is_in_manifest, stored_bytes: 0, text_bytes: 0 };
        // Text is about twice as large as the items in it.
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
            let chunk = chunk(worker, &*self.store, object, given).await?;
            given += chunk.len() as u64;
            let is_last = chunk.is_empty();
            // Pushing computes the MD5.
            reader = worker
                .compute(move || {
                    reader.push(&chunk);
                    reader
                })
                .await?;
            // A batch ends with each further chunk, whatever is in it: so the worker looks up in between.
            if given > CHUNK_BYTES && !is_last {
                break;
            }
        }
        (batch.stored_bytes, batch.text_bytes) = (reader.stored_bytes(), reader.text_bytes());
        match batch.end {
            None => self.reader = Some((reader, given)),
            Some(Err(Unreadable::Damaged(_))) => {
                // These records may be wrong, and are not written yet.
                batch.puts.clear();
                self.place += 1;
            }
            Some(_) => (self.place, batch.stored_bytes) = (self.place + 1, object.bytes),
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
            Format::Csv(Csv { delimiter: delimiter.unwrap_or(b','), has_quoting: true, header: header.clone(), types })
        }
    };
    let compression = match source.compression {
        InputCompression::None => Compression::None,
        InputCompression::Gzip => Compression::Gzip,
        InputCompression::Zstd => Compression::Zstd,
    };
    Reader::new(format, compression)
}

/// Empty at the object's end.
async fn chunk(worker: &Worker, store: &dyn Objects, object: &Object, from: u64) -> Result<bytes::Bytes, Stop> {
    if from >= object.bytes {
        return Ok(bytes::Bytes::new());
    }
    let range = from..object.bytes.min(from + CHUNK_BYTES);
    let chunk = worker.patiently(|| store.get(&object.key, range.clone(), Some(&object.etag))).await?;
    if chunk.is_empty() {
        return Err(Stop::Failed(Failure::new(
            INPUT_CHANGED,
            &format!("{} is shorter than it was listed", object.key),
        )));
    }
    worker.shared.metrics.read_bytes.inc_by(chunk.len() as u64);
    Ok(chunk)
}

/// Adds records until the object ends, or the batch has `records_max` records or `bytes_max` bytes of items or of text.
/// `true`: the reader needs a chunk first.
fn fill(
    batch: &mut Batch,
    reader: &mut Reader,
    table: &TableDescription,
    (records_max, bytes_max): (usize, usize),
) -> bool {
    let (text_max, mut bytes) = (reader.text_bytes() + bytes_max as u64, 0);
    while batch.end.is_none() && batch.puts.len() < records_max && bytes < bytes_max && reader.text_bytes() < text_max {
        match reader.read() {
            Next::Entry(entry) => {
                let put = entry
                    .record
                    .and_then(|record| put_of_record(&record.item, &record.condition, table).map_err(words));
                bytes += put.as_ref().map_or_else(String::len, |put| put.item.len());
                batch.puts.push((entry.index, put));
            }
            Next::More => {}
            Next::NeedsChunk => return true,
            Next::Ended => batch.end = Some(Ok(())),
            Next::Unreadable(unreadable) => batch.end = Some(Err(unreadable)),
        }
    }
    false
}

/// What a PutItem would be told.
pub(super) fn words(error: impl Into<ApiError>) -> String {
    Wire::from(error.into()).message.unwrap_or_default()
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
        // A new attempt reads its first object from the beginning.
        (*before, *present) = if batch.end.is_some() { (*before + bytes, 0) } else { (*before, bytes.max(*present)) };
    }
    if let Some(end) = &batch.end {
        progress.objects.push(ReadObject { records: std::mem::take(&mut progress.records), is_whole: end.is_ok() });
    }
}

async fn checkpoint(worker: &Worker, sink: &mut impl Sink, progress: &mut Progress) -> Result<(), Stop> {
    sink.flush(worker, progress).await?;
    progress.number += 1;
    worker.tell(Step::Checkpoint { worker: worker.number, progress: progress.clone() }).await
}
