//! A test state machine that stores the list of applied payloads.

#![allow(dead_code, reason = "the unit tests also include this file and use different parts of it")]

use bytes::Bytes;
use parking_lot::Mutex;
use stator_consensus::{Applied, Committed, LogPosition, SnapshotSink, SnapshotSource, StateMachine};
use stator_environment::DiskError;
use std::sync::Arc;

#[derive(Clone, Default)]
pub struct Rows {
    pub applied: Applied,
    pub payloads: Vec<Bytes>,
    /// Whether a snapshot installation is incomplete. While it is, nothing may be read or applied.
    is_installing: bool,
}

type Observer = Arc<dyn Fn(&[Committed]) + Send + Sync>;

#[derive(Default)]
struct Inner {
    now: Rows,
    durable: Rows,
    installs: u32,
    has_work: bool,
    on_apply: Option<Observer>,
    failing: Option<(&'static str, DiskError)>,
}

/// A test state machine that stores the applied payloads. Clones share the same state.
#[derive(Clone, Default)]
pub struct ListState(Arc<Mutex<Inner>>);

impl ListState {
    pub fn rows(&self) -> Rows {
        self.0.lock().now.clone()
    }

    pub fn payloads(&self) -> Vec<Bytes> {
        self.rows().payloads
    }

    pub fn flush(&self) {
        let mut inner = self.0.lock();
        inner.durable = inner.now.clone();
    }

    pub fn crash(&self) {
        let mut inner = self.0.lock();
        inner.now = inner.durable.clone();
    }

    pub fn installs(&self) -> u32 {
        self.0.lock().installs
    }

    /// Calls `observer` with each batch of entries before it is applied.
    pub fn on_apply(&self, observer: impl Fn(&[Committed]) + Send + Sync + 'static) {
        self.0.lock().on_apply = Some(Arc::new(observer));
    }

    pub fn set_work(&self, has_work: bool) {
        self.0.lock().has_work = has_work;
    }

    /// Makes the method named `action` return a disk error from now on.
    pub fn fail(&self, action: &'static str) {
        let reason = "failure injected by the test".to_owned();
        self.0.lock().failing = Some((action, DiskError::Failed { action, reason }));
    }

    /// Makes the method named `action` report a full disk from now on.
    pub fn fill_disk(&self, action: &'static str) {
        self.0.lock().failing = Some((action, DiskError::Full { action }));
    }

    fn attempt(&self, action: &'static str) -> Result<(), DiskError> {
        self.0.lock().failing.clone().filter(|(failing, _)| *failing == action).map_or(Ok(()), |(_, error)| Err(error))
    }
}

impl StateMachine for ListState {
    fn applied(&self) -> Result<Applied, DiskError> {
        Ok(self.0.lock().now.applied.clone())
    }

    fn apply(&self, entries: Vec<Committed>) -> Result<(), DiskError> {
        self.attempt("apply")?;
        let observer = self.0.lock().on_apply.clone();
        observer.inspect(|observer| observer(&entries));
        let mut inner = self.0.lock();
        assert!(!inner.now.is_installing, "entries were applied during a snapshot installation");
        for entry in entries {
            let next = inner.now.applied.position.map_or(0, |position| position.index + 1);
            assert_eq!(next, entry.position.index, "entries must be applied without gaps");
            inner.now.applied.position = Some(entry.position);
            if let Some(membership) = entry.membership {
                inner.now.applied.membership = membership;
            }
            inner.now.payloads.extend(entry.payload);
        }
        Ok(())
    }

    fn durable(&self) -> Result<Option<LogPosition>, DiskError> {
        self.attempt("durable")?;
        Ok(self.0.lock().durable.applied.position)
    }

    fn may_quiesce(&self) -> bool {
        !self.0.lock().has_work
    }

    fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, DiskError> {
        Ok(Arc::new(Source(self.rows())))
    }

    fn install(&self) -> Result<Box<dyn SnapshotSink>, DiskError> {
        self.attempt("install")?;
        let mut inner = self.0.lock();
        inner.now = Rows { is_installing: true, ..Rows::default() };
        inner.durable = inner.now.clone();
        Ok(Box::new(Sink { state: self.clone(), payloads: Vec::new() }))
    }
}

struct Source(Rows);

impl SnapshotSource for Source {
    fn applied(&self) -> Applied {
        self.0.applied.clone()
    }

    /// Returns one payload per chunk.
    fn chunk(&self, cursor: Option<Bytes>, _bytes_max: usize) -> Result<(Bytes, Option<Bytes>), DiskError> {
        let at = cursor.map_or(0, |cursor| cursor.len());
        let chunk = self.0.payloads.get(at).cloned().unwrap_or_default();
        let next = (at + 1 < self.0.payloads.len()).then(|| Bytes::from(vec![0; at + 1]));
        Ok((chunk, next))
    }
}

struct Sink {
    state: ListState,
    payloads: Vec<Bytes>,
}

impl SnapshotSink for Sink {
    fn chunk(&mut self, chunk: Bytes) -> Result<(), DiskError> {
        self.state.attempt("chunk")?;
        self.payloads.extend(Some(chunk).filter(|chunk| !chunk.is_empty()));
        Ok(())
    }

    fn finish(self: Box<Self>, applied: Applied) -> Result<(), DiskError> {
        self.state.attempt("finish")?;
        let mut inner = self.state.0.lock();
        inner.now = Rows { applied, payloads: self.payloads, is_installing: false };
        inner.durable = inner.now.clone();
        inner.installs += 1;
        Ok(())
    }
}
