//! The thread that takes events from the queue to the disk, and seals them.

use crate::{
    chain::{Chain, SEAL, SealKey},
    event::Event,
    queue::Audit,
};
use serde_json::json;
use std::{collections::VecDeque, io, mem, sync::Arc, thread, time::Duration};

/// Events gather for so long, so that not each of them wakes the thread.
const GATHER_FOR: Duration = Duration::from_millis(5);
/// Not more often, as the Raft log waits for the same disk.
const SYNC_EVERY: Duration = Duration::from_secs(1);
const SEAL_EVERY: Duration = Duration::from_secs(3_600);
const RETRY_AFTER: Duration = Duration::from_millis(250);

pub(crate) struct Writer {
    audit: Arc<Audit>,
    key: SealKey,
    /// `None` after an error: what the files hold is found out anew.
    chain: Option<Chain>,
    taken: VecDeque<String>,
    /// When what was written is due for that, on the elapsed clock.
    sync_at: Option<Duration>,
    seal_at: Option<Duration>,
}

impl Writer {
    pub fn new(audit: Arc<Audit>, key: SealKey) -> Writer {
        Writer { audit, key, chain: None, taken: VecDeque::new(), sync_at: None, seal_at: None }
    }

    pub fn run(mut self) {
        loop {
            let is_closing = self.take();
            let written = self.write(is_closing);
            if let Err(error) = &written {
                tracing::error!(%error, folder = %self.audit.settings.folder.display(), "the audit log cannot be written");
            }
            let mut queue = self.audit.queue.lock();
            (queue.is_failing, queue.is_closed) = (written.is_err(), is_closing);
            drop(queue);
            if is_closing {
                self.audit.changed.notify_all();
                return;
            }
            thread::sleep(if written.is_ok() { GATHER_FOR } else { RETRY_AFTER });
        }
    }

    /// Waits a while for events, and takes them. Returns whether they are the last.
    fn take(&mut self) -> bool {
        let mut queue = self.audit.queue.lock();
        if queue.events.is_empty() && self.taken.is_empty() && !queue.is_closing {
            self.audit.changed.wait_for(&mut queue, SYNC_EVERY);
        }
        self.taken.append(&mut queue.events);
        if queue.dropped > 0 && (!queue.is_failing || queue.is_closing) {
            let told = self.json(Event::own("DropEvents", json!({ "count": mem::take(&mut queue.dropped) })));
            queue.bytes += told.len();
            self.taken.push_back(told);
        }
        queue.is_closing
    }

    fn write(&mut self, is_closing: bool) -> io::Result<()> {
        let (settings, now) = (&self.audit.settings, self.audit.environment.clock.elapsed());
        let mut chain = self.chain.take().map_or_else(|| Chain::open(&settings.folder, settings.bytes_max), Ok)?;
        while let Some(event) = self.taken.front() {
            if chain.is_file_full() {
                self.seal(&mut chain)?;
                chain.begin_file()?;
            }
            chain.append(event)?;
            self.audit.queue.lock().bytes -= event.len();
            self.audit.written.inc();
            self.taken.pop_front();
            self.sync_at.get_or_insert(now + SYNC_EVERY);
            self.seal_at.get_or_insert(now + SEAL_EVERY);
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

    fn seal(&self, chain: &mut Chain) -> io::Result<()> {
        let (sequence, hash, public_key) = (chain.next, chain.last_hash.clone(), self.key.public());
        let seal = json!({ "publicKey": public_key, "signature": self.key.sign(&hash) });
        chain.append(&self.json(Event::own(SEAL, seal)))?;
        chain.sync()?;
        // The node's log is kept elsewhere. So it shows an end that was cut off, or a log that was made anew with the node's key.
        tracing::info!(sequence, previous_hash = hash, public_key, "the audit log is sealed");
        Ok(())
    }

    fn json(&self, event: Event) -> String {
        event.json(0, &self.audit.settings, &self.audit.environment)
    }
}
