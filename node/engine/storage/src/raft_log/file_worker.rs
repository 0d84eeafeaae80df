//! A background thread that preallocates the next log segment and deletes old ones. These operations take milliseconds,
//! and appends should not wait for them.

use super::{
    index::Segment,
    segment::{self, PreparedSegment},
};
use stator_environment::DiskError;
use std::{
    collections::VecDeque,
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// A deleted segment's space is freed in steps of this size. If the file system discards freed blocks, freeing a whole
/// segment at once delays the log's syncs by up to 100 ms.
const TRUNCATE_BYTES: u64 = 2 << 20;
const TRUNCATE_INTERVAL: Duration = Duration::from_millis(5);
/// The most deleted segments that may still occupy space. Older ones are freed at once.
const UNLINKED_MAX: usize = 16;

enum Job {
    Prepare { capacity: u64 },
    Remove(Segment),
}

pub(crate) struct FileWorker {
    directory: PathBuf,
    jobs: Option<Sender<Job>>,
    prepared: Receiver<Result<PreparedSegment, DiskError>>,
    prepare_requested: bool,
    thread: Option<JoinHandle<()>>,
}

impl FileWorker {
    pub fn start(directory: PathBuf) -> io::Result<FileWorker> {
        let (jobs, inbox) = channel();
        let (outbox, prepared) = channel();
        let worker = directory.clone();
        let thread =
            thread::Builder::new().name("log-file-worker".into()).spawn(move || run(&worker, &inbox, &outbox))?;
        Ok(FileWorker { directory, jobs: Some(jobs), prepared, prepare_requested: false, thread: Some(thread) })
    }

    /// Starts preallocating the next segment, unless that has already been requested.
    pub fn prepare(&mut self, capacity: u64) {
        if !self.prepare_requested {
            self.prepare_requested = self.send(Job::Prepare { capacity });
        }
    }

    /// Returns the preallocated segment, waiting for it if necessary.
    pub fn take_prepared(&mut self, capacity: u64) -> Result<PreparedSegment, DiskError> {
        self.prepare(capacity);
        self.prepare_requested = false;
        match self.prepared.recv() {
            Ok(Ok(prepared)) => Ok(prepared),
            // Try again, because preallocation may have failed long ago and disk space may have been freed since.
            Ok(Err(_)) | Err(_) => segment::prepare(&self.directory, capacity),
        }
    }

    /// Queues a segment for deletion. Segments are deleted in the order in which they were queued.
    pub fn remove(&self, segment: Segment) {
        self.send(Job::Remove(segment));
    }

    fn send(&self, job: Job) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok())
    }
}

fn run(directory: &Path, jobs: &Receiver<Job>, prepared: &Sender<Result<PreparedSegment, DiskError>>) {
    let (mut obsolete, mut unlinked) = (VecDeque::new(), VecDeque::new());
    loop {
        let timeout = if unlinked.is_empty() { Duration::MAX } else { TRUNCATE_INTERVAL };
        match jobs.recv_timeout(timeout) {
            Ok(Job::Prepare { capacity }) => {
                let outcome = segment::prepare(directory, capacity).or_else(|_| {
                    // The disk may be full, so free all space now.
                    unlinked.clear();
                    segment::prepare(directory, capacity)
                });
                // Ignore send errors, because the log's writer thread may have stopped.
                drop(prepared.send(outcome));
            }
            Ok(Job::Remove(segment)) => {
                obsolete.push_back(segment);
                unlinked.extend(unlink_in_order(directory, &mut obsolete));
                unlinked.drain(..unlinked.len().saturating_sub(UNLINKED_MAX));
            }
            Err(RecvTimeoutError::Timeout) => drop(unlinked.pop_front_if(|file| !truncate(file))),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Deletes segments oldest first and stops at the first failure, because recovery treats a gap between segments as
/// corruption. Returns the deleted files, which keep their space while they are open.
fn unlink_in_order(directory: &Path, obsolete: &mut VecDeque<Segment>) -> Vec<Arc<File>> {
    let mut unlinked = Vec::new();
    while let Some(segment) = obsolete.front() {
        if let Err(error) = segment::remove(directory, &segment.path) {
            tracing::warn!(
                %error,
                "failed to delete an old Raft log segment; retrying when the next segment is deleted"
            );
            break;
        }
        unlinked.extend(obsolete.pop_front().map(|segment| segment.file));
    }
    unlinked
}

/// Frees the end of a deleted segment. Returns `false` if the file should be closed instead: it is small, a reader
/// still needs its entries, a copy of the data directory has a hard link to it, or it cannot be truncated.
fn truncate(file: &mut Arc<File>) -> bool {
    let Some(file) = Arc::get_mut(file) else { return false };
    let metadata = file.metadata().ok().filter(|metadata| metadata.nlink() == 0);
    let rest = metadata.and_then(|metadata| metadata.len().checked_sub(TRUNCATE_BYTES));
    rest.is_some_and(|rest| file.set_len(rest).is_ok())
}

impl Drop for FileWorker {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the Raft log's file worker thread panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_segment_is_truncated_in_steps_unless_it_has_a_reader_or_another_link() {
        let (file, link) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let mut file = Arc::new(file);
        file.set_len(2 * TRUNCATE_BYTES + 1).unwrap();
        assert!(!truncate(&mut file));
        link.close().unwrap();
        let reader = file.clone();
        assert!(!truncate(&mut file));
        drop(reader);
        let steps = [(); 3].map(|()| (truncate(&mut file), file.metadata().unwrap().len()));
        assert_eq!(steps, [(true, TRUNCATE_BYTES + 1), (true, 1), (false, 1)]);
    }
}
