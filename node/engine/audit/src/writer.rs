//! The thread that writes queued audit events to disk and periodically signs (seals) the log.

use crate::{
    chain::{Chain, SEAL, SealKey},
    event::Event,
    queue::Audit,
};
use serde_json::json;
use std::{collections::VecDeque, io, mem, sync::Arc, thread, time::Duration};

/// Delay between two writes. Events accumulate meanwhile, so that the thread is not woken for each one.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// Interval between fsyncs. Syncing more often would slow down the Raft log, which uses the same disk.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const SEAL_INTERVAL: Duration = Duration::from_secs(3_600);
const RETRY_DELAY: Duration = Duration::from_millis(250);

pub(crate) struct Writer {
    audit: Arc<Audit>,
    key: SealKey,
    /// The open log. Reset to `None` after an error, so that the next write rereads the state from the files.
    chain: Option<Chain>,
    pending: VecDeque<String>,
    /// When the written events must next be synced, as a monotonic clock reading. `None` if no sync is pending.
    sync_at: Option<Duration>,
    seal_at: Option<Duration>,
}

impl Writer {
    pub fn new(audit: Arc<Audit>, key: SealKey) -> Writer {
        Writer { audit, key, chain: None, pending: VecDeque::new(), sync_at: None, seal_at: None }
    }

    pub fn run(mut self) {
        loop {
            let is_closing = self.dequeue();
            let written = self.write(is_closing);
            if let Err(error) = &written {
                tracing::error!(
                    %error,
                    folder = %self.audit.settings.folder.display(),
                    "failed to write the audit log"
                );
            }
            let mut queue = self.audit.queue.lock();
            (queue.is_failing, queue.is_closed) = (written.is_err(), is_closing);
            drop(queue);
            if is_closing {
                self.audit.changed.notify_all();
                return;
            }
            thread::sleep(if written.is_ok() { BATCH_DELAY } else { RETRY_DELAY });
        }
    }

    /// Moves the queued events to `pending`, waiting up to a second if there are none. Returns whether the log is
    /// closing.
    fn dequeue(&mut self) -> bool {
        let mut queue = self.audit.queue.lock();
        if queue.events.is_empty() && self.pending.is_empty() && !queue.is_closing {
            self.audit.changed.wait_for(&mut queue, SYNC_INTERVAL);
        }
        self.pending.append(&mut queue.events);
        if queue.dropped > 0 && (!queue.is_failing || queue.is_closing) {
            let drop_report =
                self.json(Event::internal("DropEvents", json!({ "count": mem::take(&mut queue.dropped) })));
            queue.bytes += drop_report.len();
            self.pending.push_back(drop_report);
        }
        queue.is_closing
    }

    fn write(&mut self, is_closing: bool) -> io::Result<()> {
        let (settings, now) = (&self.audit.settings, self.audit.environment.clock.elapsed());
        let open = || Chain::open(&settings.folder, settings.bytes_max, settings.encryption.clone());
        let mut chain = self.chain.take().map_or_else(open, Ok)?;
        if chain.is_file_outdated() {
            self.rotate(&mut chain)?;
        }
        while let Some(event) = self.pending.front() {
            if chain.is_file_full() {
                self.rotate(&mut chain)?;
            }
            chain.append(event)?;
            self.audit.queue.lock().bytes -= event.len();
            self.audit.written.inc();
            self.pending.pop_front();
            self.sync_at.get_or_insert(now + SYNC_INTERVAL);
            self.seal_at.get_or_insert(now + SEAL_INTERVAL);
        }
        if self.seal_at.is_some_and(|at| at <= now || is_closing) {
            self.seal(&mut chain)?;
            (self.seal_at, self.sync_at) = (None, None);
        } else if self.sync_at.is_some_and(|at| at <= now) {
            chain.sync()?;
            self.sync_at = None;
        }
        self.chain = Some(chain);
        Ok(())
    }

    fn rotate(&self, chain: &mut Chain) -> io::Result<()> {
        self.seal(chain)?;
        let _guard = self.audit.files_lock.lock();
        chain.rotate()
    }

    fn seal(&self, chain: &mut Chain) -> io::Result<()> {
        let (sequence, hash, public_key) = (chain.next, chain.last_hash.clone(), self.key.public());
        let seal = json!({ "publicKey": public_key, "signature": self.key.sign(&hash) });
        chain.append(&self.json(Event::internal(SEAL, seal)))?;
        chain.sync()?;
        // Write the audit log's signature to the node's regular log too, which is stored elsewhere. This copy reveals
        // an audit log that was truncated, or rewritten with the node's key.
        tracing::info!(
            sequence,
            previous_hash = hash,
            public_key,
            "signed the audit log up to this point, so that later tampering can be detected"
        );
        Ok(())
    }

    fn json(&self, event: Event) -> String {
        event.json(0, &self.audit.settings, &self.audit.environment)
    }
}
