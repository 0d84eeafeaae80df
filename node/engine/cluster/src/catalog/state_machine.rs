//! The Raft state machine of the catalog. It stores the `Catalog` as a snapshot plus a journal of later changes.
//!
//! Only applied changes are published to readers. The outcomes of recent changes can be looked up by log index.

use super::copy::CatalogCopy;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_catalog::{
    Catalog, CatalogRefusal, Outcome, decode_change,
    sync::{ChangeRing, SNAPSHOT_BYTES_MAX},
};
use stator_consensus::{Applied, Committed, Digest, Group, LogPosition, SnapshotSink, SnapshotSource, StateMachine};
use stator_environment::{Direction, DiskError, Family, KeyRange, Rows, WriteBatch};
use stator_format::{FormatError, Record, first_version};
use stator_item::{PartitionId, ReplicaId};
use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

/// A new snapshot replaces the journal when the journal has more changes than this and is as large as the stored
/// snapshot. The bytes written per change therefore do not grow with the catalog.
const JOURNAL_CHANGES_MIN: usize = 256;
/// Number of recent change outcomes that are kept so that their proposers can read them.
const OUTCOMES_MAX: usize = 4_096;

mod tag {
    pub const SNAPSHOT: u8 = 200;
    pub const JOURNAL: u8 = 201;
    pub const APPLIED: u8 = 202;
    /// Key tag of the row that stores the id of this node's catalog replica and the first catalog revision known to
    /// list that replica.
    pub const OWN_REPLICA: u8 = 203;
    /// Key tag of the row that stores the catalog revision at which this node last removed any replica. The row is kept
    /// when the node's catalog replica is deleted.
    pub const REMOVED: u8 = 204;
    /// Key tag of the row that stores the last deletion of a secret that this node has erased from its files.
    pub const ERASED: u8 = 205;
    /// Key tag of the row with the scrubber's progress, which is kept too.
    pub const SCRUB: u8 = 206;
}

fn key(tag: u8, rest: &[u8]) -> Bytes {
    let mut key = PartitionId::CATALOG.0.to_be_bytes().to_vec();
    key.push(tag);
    key.extend_from_slice(rest);
    key.into()
}

pub(crate) fn removed_key() -> Bytes {
    key(tag::REMOVED, &[])
}

pub(super) fn erased_key() -> Bytes {
    key(tag::ERASED, &[])
}

/// Returns the range of the rows that store the catalog, in the family `State`.
pub fn catalog_rows() -> KeyRange {
    KeyRange { start: key(tag::SNAPSHOT, &[]), end: Some(key(tag::JOURNAL + 1, &[])) }
}

pub(crate) fn scrub_key() -> Bytes {
    key(tag::SCRUB, &[])
}

/// Returns the range of all rows with these tags. `Disk::rewrite_catalog_from_memory` must write each of them, except
/// [`tag::ERASED`], whose loss only repeats an erasure.
pub(crate) fn key_range() -> KeyRange {
    KeyRange { start: key(tag::SNAPSHOT, &[]), end: Some(key(tag::SCRUB + 1, &[])) }
}

fn journal_range() -> KeyRange {
    KeyRange { start: key(tag::JOURNAL, &[]), end: Some(key(tag::JOURNAL + 1, &[])) }
}

/// Identifies this node's replica in the catalog's Raft group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OwnReplica {
    pub replica: ReplicaId,
    /// The first catalog revision that is known to list the replica. After a power loss, the stored catalog may be
    /// older and not list the replica. That does not mean that the replica was removed.
    pub since: u64,
}

/// The stored form of the catalog's last applied Raft position and membership.
#[derive(Serialize, Deserialize)]
struct StoredApplied(Applied);

first_version!(1, OwnReplica => "local catalog replica record", StoredApplied => "catalog's applied position");

/// The sizes of the stored snapshot and journal.
#[derive(Default)]
struct StoredSizes {
    snapshot_bytes: usize,
    journal_bytes: usize,
    journal_count: usize,
}

impl StoredSizes {
    fn add_to_journal(&mut self, change: &[u8]) {
        self.journal_bytes += change.len();
        self.journal_count += 1;
    }

    fn needs_snapshot(&self) -> bool {
        self.journal_count > JOURNAL_CHANGES_MIN && self.journal_bytes >= self.snapshot_bytes
    }
}

struct State {
    catalog: Catalog,
    applied: Applied,
    stored: StoredSizes,
    outcomes: BTreeMap<u64, Result<Outcome, CatalogRefusal>>,
}

/// The Raft state machine of the catalog on one node.
pub(crate) struct CatalogStateMachine {
    rows: Arc<dyn Rows>,
    copy: Arc<CatalogCopy>,
    state: Arc<Mutex<State>>,
}

impl CatalogStateMachine {
    /// Loads the stored catalog and publishes it to this node's copy.
    pub fn open(rows: Arc<dyn Rows>, copy: Arc<CatalogCopy>) -> Result<Arc<CatalogStateMachine>, DiskError> {
        let state = load(&*rows)?;
        copy.publish(&state.catalog);
        Ok(Arc::new(CatalogStateMachine { rows, copy, state: Arc::new(Mutex::new(state)) }))
    }

    /// Returns the outcome of the change at a log index, if this node applied that change recently.
    pub fn outcome(&self, index: u64) -> Option<Result<Outcome, CatalogRefusal>> {
        self.state.lock().outcomes.get(&index).cloned()
    }

    /// Returns whether this replica has applied any log entry.
    pub fn has_applied(&self) -> bool {
        self.state.lock().applied.position.is_some()
    }

    pub fn revision(&self) -> u64 {
        self.state.lock().catalog.revision()
    }

    /// Returns the catalog that this replica would have if all entries in its log were committed.
    pub fn with_whole_log(&self, group: &Group) -> Result<Catalog, DiskError> {
        let state = self.state.lock();
        let mut catalog = state.catalog.clone();
        for payload in group.proposals_after(state.applied.position)? {
            let (change, at) = decode_change(&payload).map_err(unreadable)?;
            // Ignore rejected changes: they would also be rejected if they were committed.
            let _ = catalog.step(change, &at);
        }
        Ok(catalog)
    }

    /// Reads the stored identity of this node's catalog replica, if there is one.
    pub fn own_replica(rows: &dyn Rows) -> Result<Option<OwnReplica>, DiskError> {
        let Some(stored) = rows.get(Family::State, &key(tag::OWN_REPLICA, &[]))? else { return Ok(None) };
        stator_format::decode(&stored).map(Some).map_err(unreadable)
    }

    /// Durably stores the identity of this node's catalog replica. The node must find its replica after a crash even if
    /// no other state was flushed. Otherwise, after a cluster-wide power loss, the voters would not know that they are
    /// voters and could not elect a leader.
    pub fn store_own_replica(rows: &dyn Rows, own_replica: OwnReplica) -> Result<(), DiskError> {
        let mut batch = WriteBatch::default();
        batch.put(Family::State, key(tag::OWN_REPLICA, &[]), stator_format::encode(&own_replica, 20));
        rows.write(batch)?;
        rows.flush()
    }

    /// Deletes the stored state of a catalog replica that was removed from this node.
    pub fn delete_state(rows: &dyn Rows) -> Result<(), DiskError> {
        let mut batch = WriteBatch::default();
        let all = KeyRange { start: key(tag::SNAPSHOT, &[]), end: Some(key(tag::OWN_REPLICA + 1, &[])) };
        batch.delete_range(Family::State, all);
        rows.write(batch)?;
        rows.flush()
    }

    /// Durably replaces the journal by a snapshot. Returns the index of the last applied entry.
    pub fn discard_journal(&self) -> Result<u64, DiskError> {
        let (mut state, mut batch) = (self.state.lock(), WriteBatch::default());
        CatalogStateMachine::write_snapshot(&mut state, &mut batch);
        self.rows.write(batch)?;
        let index = state.applied.position.map_or(0, |position| position.index);
        drop(state);
        self.rows.flush().map(|()| index)
    }

    /// Writes all rows of the open `replica` again from memory, because their file is damaged.
    pub fn rewrite(&self, replica: ReplicaId, since: u64) -> Result<(), DiskError> {
        let (mut state, mut batch) = (self.state.lock(), WriteBatch::default());
        CatalogStateMachine::write_snapshot(&mut state, &mut batch);
        batch.put(Family::State, key(tag::APPLIED, &[]), encode_applied(&state.applied));
        batch.put(Family::State, key(tag::OWN_REPLICA, &[]), stator_format::encode(&OwnReplica { replica, since }, 20));
        self.rows.write(batch)
    }

    fn write_snapshot(state: &mut State, batch: &mut WriteBatch) {
        batch.delete_range(Family::State, journal_range());
        let snapshot = state.catalog.encode();
        state.stored = StoredSizes { snapshot_bytes: snapshot.len(), ..StoredSizes::default() };
        batch.put(Family::State, key(tag::SNAPSHOT, &[]), snapshot);
    }
}

fn load(rows: &dyn Rows) -> Result<State, DiskError> {
    let damaged = |reason: String| DiskError::Damaged(format!("stored catalog: {reason}"));
    let snapshot = rows.get(Family::State, &key(tag::SNAPSHOT, &[]))?;
    let snapshot_bytes = snapshot.as_ref().map_or(0, |bytes| bytes.len());
    let mut catalog = match snapshot {
        Some(bytes) => Catalog::decode(&bytes).map_err(|error| damaged(error.to_string()))?,
        None => Catalog::default(),
    };
    let mut stored = StoredSizes { snapshot_bytes, ..StoredSizes::default() };
    let mut failed = None;
    rows.view()?.scan(
        Family::State,
        &journal_range(),
        Direction::Forward,
        &mut |_, bytes| match decode_change(bytes) {
            Ok((change, at)) => {
                // A change that was rejected when it was first applied is rejected again on replay.
                let _ = catalog.step(change, &at);
                stored.add_to_journal(bytes);
                ControlFlow::Continue(())
            }
            Err(error) => {
                failed = Some(damaged(error.to_string()));
                ControlFlow::Break(())
            }
        },
    )?;
    if let Some(error) = failed {
        return Err(error);
    }
    let applied = match rows.get(Family::State, &key(tag::APPLIED, &[]))? {
        Some(bytes) => decode_applied(&bytes)?,
        None => Applied::default(),
    };
    Ok(State { catalog, applied, stored, outcomes: BTreeMap::new() })
}

/// Reads the stored catalog and computes its digest. Returns `None` if this node has no replica of the catalog.
pub fn stored_catalog(rows: &dyn Rows) -> Result<Option<(Catalog, Digest)>, DiskError> {
    let state = load(rows)?;
    if state.applied.position.is_none() {
        return Ok(None);
    }
    let snapshot = CatalogSnapshot { applied: state.applied, bytes: state.catalog.encode().into() };
    Ok(Some((state.catalog, Digest::of(&snapshot)?)))
}

fn encode_applied(applied: &Applied) -> Vec<u8> {
    stator_format::encode_as(StoredApplied::VERSION, applied, 64)
}

fn decode_applied(bytes: &[u8]) -> Result<Applied, DiskError> {
    stator_format::decode(bytes).map(|StoredApplied(applied)| applied).map_err(unreadable)
}

fn unreadable(error: FormatError) -> DiskError {
    DiskError::Damaged(error.to_string())
}

impl StateMachine for CatalogStateMachine {
    fn applied(&self) -> Result<Applied, DiskError> {
        Ok(self.state.lock().applied.clone())
    }

    fn apply(&self, entries: Vec<Committed>) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        let (mut batch, mut changes) = (WriteBatch::default(), ChangeRing::default());
        for committed in entries {
            state.applied.position = Some(committed.position);
            if let Some(membership) = committed.membership {
                state.applied.membership = membership;
            }
            let Some(payload) = committed.payload else { continue };
            let outcome = changes.step(&mut state.catalog, &payload).map_err(unreadable)?;
            let index = committed.position.index;
            state.outcomes.insert(index, outcome);
            if state.outcomes.len() > OUTCOMES_MAX {
                state.outcomes.pop_first();
            }
            state.stored.add_to_journal(&payload);
            batch.put(Family::State, key(tag::JOURNAL, &index.to_be_bytes()), payload);
        }
        if state.stored.needs_snapshot() {
            CatalogStateMachine::write_snapshot(&mut state, &mut batch);
        }
        batch.put(Family::State, key(tag::APPLIED, &[]), encode_applied(&state.applied));
        self.rows.write(batch)?;
        self.copy.publish_with_changes(&state.catalog, changes);
        Ok(())
    }

    fn durable(&self) -> Result<Option<LogPosition>, DiskError> {
        match self.rows.get_durable(Family::State, &key(tag::APPLIED, &[]))? {
            Some(bytes) => Ok(decode_applied(&bytes)?.position),
            None => Ok(None),
        }
    }

    fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, DiskError> {
        let state = self.state.lock();
        Ok(Arc::new(CatalogSnapshot { applied: state.applied.clone(), bytes: state.catalog.encode().into() }))
    }

    fn install(&self) -> Result<Box<dyn SnapshotSink>, DiskError> {
        let (rows, copy, state) = (self.rows.clone(), self.copy.clone(), self.state.clone());
        Ok(Box::new(SnapshotReceiver { rows, copy, state, bytes: Vec::new() }))
    }
}

/// A snapshot of the catalog, encoded in one buffer of at most a few megabytes.
struct CatalogSnapshot {
    applied: Applied,
    bytes: Bytes,
}

impl SnapshotSource for CatalogSnapshot {
    fn applied(&self) -> Applied {
        self.applied.clone()
    }

    fn chunk(&self, cursor: Option<Bytes>, bytes_max: usize) -> Result<(Bytes, Option<Bytes>), DiskError> {
        let from = match cursor.as_deref().map(<[u8; 8]>::try_from) {
            None => 0,
            Some(Ok(from)) => usize::try_from(u64::from_be_bytes(from)).unwrap_or(usize::MAX).min(self.bytes.len()),
            Some(Err(_)) => return Err(DiskError::Damaged("invalid cursor into the catalog snapshot".to_owned())),
        };
        let to = from.saturating_add(bytes_max).min(self.bytes.len());
        let next = (to < self.bytes.len()).then(|| Bytes::copy_from_slice(&(to as u64).to_be_bytes()));
        Ok((self.bytes.slice(from..to), next))
    }
}

/// Collects the chunks of an incoming snapshot. The snapshot is written in one atomic batch, so no marker for an
/// incomplete installation is needed.
struct SnapshotReceiver {
    rows: Arc<dyn Rows>,
    copy: Arc<CatalogCopy>,
    state: Arc<Mutex<State>>,
    bytes: Vec<u8>,
}

impl SnapshotSink for SnapshotReceiver {
    fn chunk(&mut self, chunk: Bytes) -> Result<(), DiskError> {
        if self.bytes.len() + chunk.len() > SNAPSHOT_BYTES_MAX {
            return Err(DiskError::Damaged("the catalog snapshot exceeds the size limit".to_owned()));
        }
        self.bytes.extend_from_slice(&chunk);
        Ok(())
    }

    fn finish(self: Box<Self>, applied: Applied) -> Result<(), DiskError> {
        let catalog = Catalog::decode(&self.bytes).map_err(|error| DiskError::Damaged(error.to_string()))?;
        let mut state = self.state.lock();
        *state = State { catalog, applied, stored: StoredSizes::default(), outcomes: BTreeMap::new() };
        let mut batch = WriteBatch::default();
        CatalogStateMachine::write_snapshot(&mut state, &mut batch);
        batch.put(Family::State, key(tag::APPLIED, &[]), encode_applied(&state.applied));
        self.rows.write(batch)?;
        // Async tasks take this lock, and the flush may be slow.
        let catalog = state.catalog.clone();
        drop(state);
        self.rows.flush()?;
        self.copy.publish(&catalog);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
