//! A background thread that preallocates the next log segment and deletes old ones. These operations take milliseconds,
//! and appends should not wait for them.

use super::segment::{self, PreparedSegment};
use stator_environment::DiskError;
use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, Sender, channel},
    thread::{self, JoinHandle},
};

enum Job {
    Prepare { capacity: u64 },
    Remove(PathBuf),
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
        let thread = thread::Builder::new().name("log-file-worker".into()).spawn(move || {
            let mut obsolete = VecDeque::new();
            for job in inbox {
                match job {
                    // Ignore send errors, because the log's writer thread may have stopped.
                    Job::Prepare { capacity } => drop(outbox.send(segment::prepare(&worker, capacity))),
                    Job::Remove(path) => {
                        obsolete.push_back(path);
                        remove_in_order(&worker, &mut obsolete);
                    }
                }
            }
        })?;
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
    pub fn remove(&self, path: PathBuf) {
        self.send(Job::Remove(path));
    }

    fn send(&self, job: Job) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok())
    }
}

/// Deletes segments oldest first and stops at the first failure, because recovery treats a gap between segments as
/// corruption.
fn remove_in_order(directory: &Path, obsolete: &mut VecDeque<PathBuf>) {
    while let Some(path) = obsolete.front() {
        if let Err(error) = segment::remove(directory, path) {
            tracing::warn!(
                %error,
                "failed to delete an old Raft log segment; retrying when the next segment is deleted"
            );
            return;
        }
        obsolete.pop_front();
    }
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
