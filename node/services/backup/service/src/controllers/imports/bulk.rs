//! Runs bulk puts. Each record is an ordinary put, so conditions, indexes, streams and capacity need no special
//! handling.

use super::{
    Shared,
    input::{Batch, Input, Sink, error_message},
    manifest::BAD_INPUT,
    worker::{Kind, StopReason, Worker, failure_of},
};
use bytes::Bytes;
use futures::future::try_join_all;
use stator_backup_model::{
    import::{
        FileReadError,
        report::{self, Location, OUTPUT_KINDS, OutputKeys},
    },
    state::{
        BackupCatalog,
        import::{
            Failure, Progress, Stage, Step, Usage,
            bulk::{BulkOperation, Encryption},
        },
    },
};
use stator_catalog::{JobId, TableDescription};
use stator_cluster::Consistency;
use stator_commands::{
    Command, Refusal, Reply,
    items::{Put, WriteReply},
};
use stator_dynamodb_model::api::capacity::{ConsumedCapacity, Units};
use stator_environment::Bucket;
use stator_item::Key;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Bytes of buffered output lines that trigger a checkpoint.
const OUTPUT_BYTES_MAX: usize = 8 << 20;
/// The minimum billed size of a write in bytes.
const BILLED_BYTES_MIN: u64 = 1_024;
/// Burst allowance of the rate limit: the longest idle time whose unused capacity can be spent later.
const BURST: Duration = Duration::from_millis(200);

pub(super) async fn attempt(shared: Arc<Shared>, id: JobId) -> Result<(), StopReason> {
    let (mut worker, job) =
        Worker::claim(shared, (Kind::Bulk, id), |catalog| catalog.bulk_operations().by_id(id).cloned()).await?;
    let (mut progress, mut failure) = (job.progress.clone(), job.failure.clone());
    let output = &job.request.settings.output;
    let keys = OutputKeys::new(output.prefix.as_deref(), &worker.owner()?.account_id, id);
    let output_prefix = (output.bucket == job.request.source.bucket).then(|| keys.key_prefix.clone());
    let mut sink = BulkSink { job: &job, keys, lines: Default::default(), free_at: worker.now() };
    sink.remove_uncounted(&worker).await;
    let mut input = Input::open(&worker, &job.request.source, output_prefix.as_deref(), &mut progress).await;
    if job.stage == Stage::Reading {
        failure = match input {
            Ok(ref mut input) => input.drain(&mut worker, &mut sink, &mut progress).await?,
            Err(ref stop) => failure_of(Err(stop.clone()))?,
        };
        worker.record_step(Step::Finalize { worker: worker.number, failure: failure.clone() }).await?;
        worker.is_finalizing = true;
    }
    let written = match input {
        Ok(input) => sink.write_manifest(&worker, input, progress).await,
        Err(stop) => Err(stop),
    };
    let unwritten = failure_of(written)?.map(|failure| unavailable("Manifest", &failure));
    worker.end(failure.as_ref(), unwritten).await
}

fn unavailable(subject: &str, failure: &Failure) -> Failure {
    Failure::new(&failure.code, &format!("{subject} is not available. {}", failure.message))
}

struct BulkSink<'j> {
    job: &'j BulkOperation,
    keys: OutputKeys,
    /// The output lines buffered since the last checkpoint, for each of [`OUTPUT_KINDS`].
    lines: [Vec<u8>; 2],
    /// When the rate limit allows the next batch.
    free_at: Duration,
}

/// The outcome of writing a valid record.
enum PutOutcome {
    Written(WriteReply),
    ConditionFailed { old_item: Option<Bytes> },
    Refused(String),
}

impl BulkSink<'_> {
    fn bucket(&self) -> Bucket {
        let output = &self.job.request.settings.output;
        let kms = if let Some(Encryption::Kms { key }) = &output.encryption { Some(key.clone()) } else { None };
        Bucket { name: output.bucket.clone(), owner: output.owner.clone(), kms }
    }

    async fn put_object(&self, worker: &Worker, key: &str, bytes: Bytes) -> Result<(), StopReason> {
        let bucket = self.bucket();
        worker.with_retries(|| async { worker.open_bucket(&bucket)?.put(key, bytes.clone()).await }).await.map(drop)
    }

    /// Deletes the output files that the previous attempt at this bulk operation uploaded after its last saved
    /// checkpoint. If the deletion fails, their lines appear twice in the output.
    async fn remove_uncounted(&self, worker: &Worker) {
        let Ok(store) = worker.open_bucket(&self.bucket()) else { return };
        for kind in OUTPUT_KINDS.into_iter().filter(|_| self.job.attempts > 1) {
            drop(store.delete(&self.keys.file(self.job.attempts - 1, kind, self.job.progress.number)).await);
        }
    }

    async fn write_manifest(&self, worker: &Worker, input: Input, progress: Progress) -> Result<(), StopReason> {
        let bucket = self.job.request.source.bucket.clone();
        let lines = move || {
            report::manifest(&bucket, input.listed.iter().map(|object| (&*object.key, &*object.etag)), &progress)
        };
        self.put_object(worker, &self.keys.manifest(), worker.compute(lines).await?.into()).await
    }

    /// Writes the batch's records concurrently, except that records with the same key are written in order.
    async fn put_all(&self, worker: &Worker, batch: &Batch) -> Result<BTreeMap<u64, PutOutcome>, StopReason> {
        let mut by_key: BTreeMap<&Key, Vec<(u64, &Put)>> = BTreeMap::new();
        for (index, put) in &batch.puts {
            if let Ok(put) = put {
                by_key.entry(&put.key).or_default().push((*index, put));
            }
        }
        let mut sent = Vec::new();
        for puts in by_key.into_values() {
            sent.push(async move {
                let mut done = Vec::new();
                for (index, put) in puts {
                    done.push((index, worker.with_retries(|| self.put(worker, put.clone())).await?));
                }
                Ok::<_, StopReason>(done)
            });
        }
        Ok(try_join_all(sent).await?.into_iter().flatten().collect())
    }

    async fn put(&self, worker: &Worker, mut put: Put) -> Result<PutOutcome, Refusal> {
        put.options.old_item_on_failure = self.job.request.settings.output.has_failed_conditions;
        let (partition_client, position) = (worker.shared.node.partition_client(), put.key.position());
        let members = partition_client.partition_of(self.job.table, position).map(|it| it.members.clone());
        if let Some(node) = worker.shared.node.impairments.member_without_room(&members.unwrap_or_default()) {
            return Err(Refusal::DiskFull(node));
        }
        match partition_client
            .submit(self.job.table, position, Command::Put(put), Consistency::Strong, worker.deadline())
            .await
        {
            Ok(Reply::Written(written)) => Ok(PutOutcome::Written(written)),
            Ok(_) => Err(Refusal::Unavailable("unexpected response type from a partition".to_owned())),
            Err(Refusal::ConditionFailed { old_item }) => Ok(PutOutcome::ConditionFailed { old_item }),
            Err(refusal @ (Refusal::Invalid(_) | Refusal::CollectionFull)) => {
                Ok(PutOutcome::Refused(error_message(refusal)))
            }
            Err(Refusal::StrongTable) => {
                Ok(PutOutcome::Refused("Bulk operations are not supported for global tables".to_owned()))
            }
            Err(refusal) => Err(refusal),
        }
    }
}

/// A line of an output file: its kind, the record's index, the message, the new item and the old item.
type Line = (usize, Option<u64>, String, Option<Bytes>, Option<Bytes>);

impl Sink for BulkSink<'_> {
    /// Maximum number of records per batch. It is small because a batch's puts run concurrently and each may return an
    /// old item.
    const RECORDS_MAX: usize = 128;
    const HAS_CONDITIONS: bool = true;

    async fn write(&mut self, worker: &Worker, batch: &Batch, progress: &mut Progress) -> Result<u64, StopReason> {
        let (table, settings) = (worker.table()?, &self.job.request.settings);
        if let Some(wait) = self.free_at.checked_sub(worker.now()) {
            worker.shared.node.environment().sleep(wait).await;
        }
        let started = self.free_at.max(worker.now().saturating_sub(BURST));
        let mut done = self.put_all(worker, batch).await?;
        let (mut lines, mut consumed, mut usage, mut refused) =
            (Vec::<Line>::new(), ConsumedCapacity::default(), progress.usage.clone(), 0);
        for (index, put) in &batch.puts {
            let new = put.as_ref().ok().map(|put| put.item.clone());
            match done.remove(index) {
                Some(PutOutcome::Written(written)) => {
                    consumed.add_write(&written);
                    add_usage(&mut usage, &written, &table);
                }
                Some(PutOutcome::ConditionFailed { old_item }) => {
                    consumed.table += Units::of_write(0, new.as_ref().map_or(0, |new| new.len() as u64));
                    lines.push((
                        1,
                        Some(*index),
                        error_message(Refusal::ConditionFailed { old_item: None }),
                        new,
                        old_item,
                    ));
                }
                Some(PutOutcome::Refused(text)) => {
                    refused += 1;
                    lines.push((0, Some(*index), text, None, None));
                }
                None => lines.extend(put.as_ref().err().map(|text| (0, Some(*index), text.clone(), None, None))),
            }
        }
        if let Some(Err(unreadable)) = &batch.end {
            lines.push((0, None, unreadable.to_string(), None, None));
        }
        lines.retain(|(kind, ..)| [settings.output.has_errors, settings.output.has_failed_conditions][*kind]);
        if !lines.is_empty() {
            let (bucket, key) = (self.job.request.source.bucket.clone(), batch.key.clone());
            let texts = worker.compute(move || texts(&bucket, &key, lines)).await?;
            self.lines.iter_mut().zip(texts).for_each(|(lines, text)| lines.extend(text));
        }
        if let Some(units_max) = settings.write_units_max {
            self.free_at =
                started + Duration::from_secs_f64(consumed.total().halves() as f64 / 2.0 / units_max.max(1) as f64);
        }
        progress.usage = usage;
        if let Some(Err(FileReadError::Damaged(reason))) = &batch.end {
            let text = format!(
                "{}: {reason}. Records of this object that were already processed, and may be wrong: {}",
                batch.key, progress.records
            );
            progress.failure.get_or_insert(Failure::new(BAD_INPUT, &text));
        }
        Ok(refused)
    }

    fn is_full(&self) -> bool {
        self.lines.iter().map(Vec::len).sum::<usize>() >= OUTPUT_BYTES_MAX
    }

    /// Uploads the buffered output. As in DynamoDB, a failed upload does not stop the writes, but the operation fails
    /// at the end.
    async fn flush(&mut self, worker: &Worker, progress: &mut Progress) -> Result<(), StopReason> {
        for (lines, kind) in self.lines.clone().into_iter().zip(OUTPUT_KINDS).filter(|(lines, _)| !lines.is_empty()) {
            let stored = worker.compute(move || report::gzip(&lines)).await?;
            match self
                .put_object(worker, &self.keys.file(self.job.attempts, kind, progress.number), stored.into())
                .await
            {
                Err(StopReason::Failed(failure)) => {
                    progress.failure.get_or_insert(unavailable("Output", &failure));
                }
                stored => stored?,
            }
        }
        self.lines = Default::default();
        Ok(())
    }
}

fn texts(bucket: &str, key: &str, lines: Vec<Line>) -> [Vec<u8>; 2] {
    let mut texts: [Vec<u8>; 2] = Default::default();
    for (kind, index, message, new, old) in lines {
        Location { bucket, key, index }.bulk_error(&message, (new.as_deref(), old.as_deref()), &mut texts[kind]);
    }
    texts
}

fn add_usage(usage: &mut Usage, written: &WriteReply, table: &TableDescription) {
    let add = |indexes: &mut BTreeMap<String, u64>, name: Option<&String>, bytes: u64| {
        if let Some(name) = name {
            *indexes.entry(name.clone()).or_default() += bytes.max(BILLED_BYTES_MIN);
        }
    };
    let global = |id| table.global_indexes.iter().find(|index| index.id == id).map(|index| &index.name);
    usage.table += written.new_bytes.max(BILLED_BYTES_MIN);
    for (number, _, bytes) in &written.index_bytes {
        add(
            &mut usage.local,
            table.local_indexes.iter().find(|index| index.number == *number).map(|index| &index.name),
            *bytes,
        );
    }
    written.global_writes.iter().for_each(|write| add(&mut usage.global, global(write.index), write.new_bytes));
    written.vector_writes.iter().for_each(|(index, bytes)| add(&mut usage.vector, global(*index), *bytes));
}
