//! The job state that imports and bulk operations share: source files, a checkpoint, and one worker at a time.

use serde::{Deserialize, Serialize};
use stator_catalog::{JobId, Outcome, Stamp, TableDescription};
use stator_item::TableId;
use std::{collections::BTreeMap, sync::Arc};

/// How long the record of a finished job is kept, in milliseconds, as in DynamoDB.
const RETENTION_MS: u64 = 90 * 24 * 3_600_000;
/// Maximum total size in bytes of the job records of one kind (about 2,000 jobs), because every node has a copy of the
/// catalog. Beyond this limit, the oldest finished jobs are dropped.
const JOBS_BYTES_MAX: usize = 2 << 20;
/// Approximate size of a job record in bytes, without its request.
const JOB_BYTES: usize = 500;
/// Failure messages, which may come from an object store, are truncated to this many characters.
const MESSAGE_CHARACTERS_MAX: usize = 1_000;

/// The file format of a job's input.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum InputFormat {
    /// DynamoDB JSON.
    #[default]
    DynamoDbJson,
    /// Amazon Ion.
    Ion,
    /// Comma-separated values. Options that the request omits are `None`.
    Csv {
        /// The byte that separates fields.
        delimiter: Option<u8>,
        /// The column names (`HeaderList`).
        header: Option<Vec<String>>,
    },
}

/// The compression of a job's input files (`InputCompressionType`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum InputCompression {
    /// The files are not compressed.
    #[default]
    None,
    /// The files are compressed with gzip.
    Gzip,
    /// The files are compressed with Zstandard.
    Zstd,
}

/// The location and format of the objects that an import or bulk operation reads.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Source {
    /// The name of the source bucket.
    pub bucket: String,
    /// The account id of the bucket's owner.
    pub owner: Option<String>,
    /// The prefix of the object keys to read. It is a plain string prefix, not a folder name.
    pub prefix: Option<String>,
    /// The format of the objects.
    pub format: InputFormat,
    /// The compression of the objects.
    pub compression: InputCompression,
}

/// The request that starts an import or a bulk operation.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Request<S> {
    /// The `ClientToken` that makes the request idempotent.
    pub token: String,
    /// The name of the target table.
    pub table: String,
    /// The objects to read.
    pub source: Source,
    /// The settings that are specific to this kind of job.
    pub settings: S,
    /// The size of the request body in bytes, used as an upper bound for the request's size in the catalog.
    pub bytes: usize,
}

/// The reason why an import or a bulk operation failed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Failure {
    /// The API's `FailureCode`.
    pub code: String,
    /// The API's `FailureMessage`.
    pub message: String,
}

impl Failure {
    /// The failure code for input that contains invalid items.
    pub const INVALID_ITEMS: &str = "ItemValidationError";
    /// The failure code for errors on the server's side.
    pub const INTERNAL: &str = "InternalServerError";

    /// Creates a failure, truncating the message to 1,000 characters.
    pub fn new(code: &str, message: &str) -> Failure {
        Failure { code: code.to_owned(), message: message.chars().take(MESSAGE_CHARACTERS_MAX).collect() }
    }
}

/// A summary of the job's input objects, as listed from the bucket by the first worker that ran the job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listing {
    /// A hash of all object keys and ETags. A worker that resumes the job must compute the same hash.
    pub fingerprint: u64,
    /// The total stored size of the objects, in bytes.
    pub bytes: u64,
}

/// A source object that the job has finished reading.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadObject {
    /// The number of records read from the object.
    pub records: u64,
    /// Whether the object was read to its end. `false` if the remainder was unreadable.
    pub is_complete: bool,
}

/// The bytes that a bulk operation has written to the table and to each index.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Bytes written to the table.
    pub table: u64,
    /// Bytes written to each local secondary index, by name.
    pub local: BTreeMap<String, u64>,
    /// Bytes written to each global secondary index, by name.
    pub global: BTreeMap<String, u64>,
    /// Bytes written to each vector index, by name.
    pub vector: BTreeMap<String, u64>,
}

/// A job's checkpoint, from which the next worker resumes. It counts only records that have been written.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The sequence number of this checkpoint, starting at 1.
    pub number: u64,
    /// The summary of the source objects, once they have been listed.
    pub listing: Option<Listing>,
    /// The source objects that have been read, in listing order. Cleared when the job ends.
    pub objects: Vec<ReadObject>,
    /// The number of records read from the current object, which is the first one not in `objects`.
    pub records: u64,
    /// The number of valid records, including those whose condition failed.
    pub items: u64,
    /// The number of invalid records plus the number of objects whose remainder was unreadable.
    pub errors: u64,
    /// An error that has not stopped the job, but will make it fail when it ends.
    pub failure: Option<Failure>,
    /// The bytes read before decompression: from all finished input objects, and from the current one.
    pub stored_bytes: [u64; 2],
    /// The uncompressed bytes read from the finished objects, and from the current object.
    pub text_bytes: [u64; 2],
    /// The bytes that a bulk operation has written.
    pub usage: Usage,
}

/// The lifecycle stage of an import or bulk operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Stage {
    /// The job is reading objects and writing their items.
    Reading,
    /// The job writes no more items. An import waits for its table's status to change, and a bulk operation writes its
    /// manifest.
    Finalizing,
    /// The job has finished, successfully or not.
    Ended {
        /// The end time, in milliseconds since 1970.
        at_ms: u64,
    },
}

/// An import or a bulk operation. `S` holds the settings that are specific to the kind of job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Job<S> {
    /// The job's id, which includes its start time.
    pub id: JobId,
    /// The request that started the job.
    pub request: Request<S>,
    /// The id of the target table.
    pub table: TableId,
    /// The target table's creation time, in milliseconds since 1970.
    pub table_created_ms: u64,
    /// The random id of the worker that currently owns the job.
    pub worker: u64,
    /// The number of times that a new worker has taken ownership of the job.
    pub attempts: u64,
    /// The latest checkpoint.
    pub progress: Progress,
    /// The job's lifecycle stage.
    pub stage: Stage,
    /// Whether a client has requested cancellation.
    pub is_cancelled: bool,
    /// The reason why the job failed, if it did.
    pub failure: Option<Failure>,
}

impl<S> Job<S> {
    /// Returns the job's end time in milliseconds since 1970, or `None` while it is running.
    pub fn ended_ms(&self) -> Option<u64> {
        if let Stage::Ended { at_ms } = self.stage { Some(at_ms) } else { None }
    }

    fn is_expired(&self, now_ms: u64) -> bool {
        self.ended_ms().is_some_and(|ended_ms| ended_ms.saturating_add(RETENTION_MS) <= now_ms)
    }
}

/// A progress update from the worker that runs an import or bulk operation. It is ignored once another worker has taken
/// over the job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Makes this worker the job's owner, which fences off the previous worker.
    Claim {
        /// The worker's random id.
        worker: u64,
    },
    /// Saves a checkpoint, unless a later one is already saved.
    Checkpoint {
        /// The worker's random id.
        worker: u64,
        /// The new checkpoint.
        progress: Progress,
    },
    /// Ends the reading stage. No more items are written after the last checkpoint.
    Finalize {
        /// The worker's random id.
        worker: u64,
        /// The error that makes the job fail, if any.
        failure: Option<Failure>,
    },
    /// Marks the job as finished.
    End {
        /// The worker's random id.
        worker: u64,
        /// An error during finalization, if any. An earlier failure takes precedence.
        failure: Option<Failure>,
    },
}

/// The running and recently finished jobs of one kind.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Jobs<S>(Arc<BTreeMap<JobId, Arc<Job<S>>>>);

impl<S: Clone> Jobs<S> {
    /// Returns the job with the given id, even if its record has expired.
    pub fn by_id(&self, id: JobId) -> Option<&Arc<Job<S>>> {
        self.0.get(&id)
    }

    /// Returns the job with the given id, unless its record has expired at `now_ms`.
    pub fn get(&self, id: JobId, now_ms: u64) -> Option<&Arc<Job<S>>> {
        self.by_id(id).filter(|job| !job.is_expired(now_ms))
    }

    /// Returns all jobs whose records have not expired at `now_ms`, newest first.
    pub fn newest_first(&self, now_ms: u64) -> impl Iterator<Item = &Arc<Job<S>>> {
        self.0.values().rev().filter(move |job| !job.is_expired(now_ms))
    }

    /// Returns the running jobs, oldest first.
    pub fn in_progress(&self) -> impl Iterator<Item = &Arc<Job<S>>> {
        self.0.values().filter(|job| job.ended_ms().is_none())
    }

    pub(super) fn add(&mut self, request: Request<S>, table: &TableDescription, number: u32, at: &Stamp) -> JobId {
        let jobs = Arc::make_mut(&mut self.0);
        let mut id = JobId { created_ms: at.now_ms, number };
        while jobs.contains_key(&id) {
            id.number = id.number.wrapping_add(1);
        }
        let mut bytes =
            jobs.values().map(|job| job.request.bytes + JOB_BYTES).sum::<usize>() + request.bytes + JOB_BYTES;
        jobs.retain(|_, job| {
            let is_dropped = job.is_expired(at.now_ms) || bytes > JOBS_BYTES_MAX && job.ended_ms().is_some();
            bytes -= if is_dropped { job.request.bytes + JOB_BYTES } else { 0 };
            !is_dropped
        });
        let job = Job {
            id,
            request,
            table: table.id,
            table_created_ms: table.created_ms,
            worker: 0,
            attempts: 0,
            progress: Progress::default(),
            stage: Stage::Reading,
            is_cancelled: false,
            failure: None,
        };
        jobs.insert(id, Arc::new(job));
        id
    }

    pub(super) fn put(&mut self, job: Job<S>) -> Outcome {
        Arc::make_mut(&mut self.0).insert(job.id, Arc::new(job));
        Outcome::Done
    }

    /// Applies a worker's report to a job. Duplicate reports, and checkpoints that arrive after a later one, are
    /// ignored.
    pub(super) fn step(&mut self, id: JobId, step: Step, at: &Stamp) -> Outcome {
        let Some(mut job) = self.by_id(id).map(|job| Job::clone(job)) else { return Outcome::Unchanged };
        match (step, job.stage) {
            (Step::Claim { worker }, Stage::Reading | Stage::Finalizing) if worker != job.worker => {
                (job.worker, job.attempts) = (worker, job.attempts + 1);
            }
            (Step::Checkpoint { worker, progress }, Stage::Reading)
                if worker == job.worker && progress.number > job.progress.number =>
            {
                job.progress = progress;
            }
            (Step::Finalize { worker, failure }, Stage::Reading) if worker == job.worker => {
                (job.stage, job.failure) = (Stage::Finalizing, failure);
            }
            (Step::End { worker, failure }, Stage::Finalizing) if worker == job.worker => {
                job.stage = Stage::Ended { at_ms: at.now_ms.max(id.created_ms) };
                job.failure = job.failure.or(failure);
                job.progress.objects = Vec::new();
            }
            _ => return Outcome::Unchanged,
        }
        self.put(job)
    }

    /// Fails all jobs that are still reading, moves them to the finalizing stage, and returns their ids.
    pub(super) fn fail_all(&mut self, failure: &Failure) -> Vec<JobId> {
        let reading: Vec<Arc<Job<S>>> = self.in_progress().filter(|job| job.stage == Stage::Reading).cloned().collect();
        for job in &reading {
            self.put(Job { stage: Stage::Finalizing, failure: Some(failure.clone()), ..Job::clone(job) });
        }
        reading.iter().map(|job| job.id).collect()
    }
}
