//! The power cut workload for the Raft log. A few busy replicas and one mostly idle replica write to minimum-size
//! segments, so that segments roll over, entries are moved and old files are deleted.

use crate::store::{Acknowledge, Outcome, Store, value};
use bytes::Bytes;
use fastrand::Rng;
use prometheus_client::registry::Registry;
use stator_encryption::{DataKeys, Encryption, Key, KeyFile};
use stator_environment::{DoneCallback, RaftLog};
use stator_item::ReplicaId;
use stator_storage::{DataDirectory, Durability, FileLog, LogMetrics, Settings, read_key_file, save_key_file};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, mpsc::channel},
};

const SEGMENT_BYTES: usize = 4 << 10;
const QUIET: ReplicaId = ReplicaId(9);

pub type StrictLog = Log<true, false>;
pub type RelaxedLog = Log<false, false>;
pub type EncryptedLog = Log<true, true>;

pub struct Log<const STRICT: bool, const ENCRYPTED: bool> {
    log: FileLog,
    pub directory: DataDirectory,
    #[cfg_attr(not(feature = "rocksdb"), allow(dead_code))]
    pub settings: Settings,
}

/// Loads or creates the data keys as a node does. Each start rotates the data key, so that power cuts also interrupt
/// rotations and the rewriting of the log.
fn unlock(directory: &DataDirectory) -> Outcome<Encryption> {
    let wrapping_key = Key::from_bytes(&[7; 32]).ok_or("a key has 32 bytes")?;
    let keys = match read_key_file(directory.path())? {
        Some(stored) => KeyFile::decode(&stored)?.open(&wrapping_key)?.rotated(),
        None => DataKeys::generate(),
    };
    save_key_file(directory.path(), &KeyFile::new(&keys, &wrapping_key, "local", Vec::new()).encode())?;
    Ok(Encryption::new(keys))
}

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Replica {
    vote: Option<Bytes>,
    purged: Option<(u64, Bytes)>,
    entries: BTreeMap<u64, Bytes>,
}

pub enum Call {
    Append(Vec<(u64, Bytes)>),
    Vote(Bytes),
    Truncate(u64),
    Purge(u64, Bytes),
    Remove,
}

impl<const STRICT: bool, const ENCRYPTED: bool> Store for Log<STRICT, ENCRYPTED> {
    type State = BTreeMap<ReplicaId, Replica>;
    type Call = (ReplicaId, Call);

    fn open(root: &Path) -> Outcome<Self> {
        let directory = DataDirectory::open(&root.join("stator/data"))?;
        let durability = if STRICT { Durability::Strict } else { Durability::Relaxed };
        let encryption = if ENCRYPTED { unlock(&directory)? } else { Encryption::default() };
        let settings = Settings { durability, encryption, segment_bytes: SEGMENT_BYTES as u64, ..Settings::default() };
        let log = FileLog::open(&directory.log_path(), &settings, LogMetrics::new(&mut Registry::default()))?;
        Ok(Log { log, directory, settings })
    }

    fn read(&self) -> Outcome<Self::State> {
        let mut replicas = BTreeMap::new();
        for replica in self.log.replicas() {
            let state = self.log.state(replica);
            let first = state.purged.as_ref().map_or(1, |(index, _)| index + 1);
            let entries = BTreeMap::from_iter(self.log.read(replica, first, u64::MAX, usize::MAX)?);
            if entries.keys().last() != state.last.as_ref() {
                return Err(format!(
                    "the entries of replica {replica}, read from index {first}, do not end at the last \
                    index in {state:?}"
                )
                .into());
            }
            replicas.insert(replica, Replica { vote: state.vote, purged: state.purged, entries });
        }
        Ok(replicas)
    }

    fn perform(&self, calls: Vec<Self::Call>, acknowledge: &Acknowledge) -> Outcome<()> {
        let mut calls = (1..).zip(calls).peekable();
        while calls.peek().is_some() {
            // Issue three log operations at a time, so that some of them share a write batch.
            let (sender, results) = channel();
            for (count, (replica, call)) in calls.by_ref().take(3) {
                let promises_durability = STRICT || matches!(call, Call::Vote(_) | Call::Remove);
                let (sender, acknowledge) = (sender.clone(), Arc::clone(acknowledge));
                let done: DoneCallback = Box::new(move |result| {
                    if result.is_ok() && promises_durability {
                        acknowledge(count);
                    }
                    sender.send(result).unwrap();
                });
                match call {
                    Call::Append(entries) => self.log.append(replica, entries, done),
                    Call::Vote(vote) => self.log.save_vote(replica, vote, done),
                    Call::Truncate(index) => self.log.truncate_after(replica, index),
                    Call::Purge(index, mark) => self.log.purge(replica, index, mark),
                    Call::Remove => self.log.remove(replica, done),
                }
            }
            drop(sender);
            results.iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    fn choose(state: &Self::State, random: &mut Rng) -> Self::Call {
        let id = if state.contains_key(&QUIET) && random.u8(..40) > 0 { ReplicaId(random.u64(1..=3)) } else { QUIET };
        let replica = state.get(&id).cloned().unwrap_or_default();
        let purged = replica.purged.map_or(0, |(index, _)| index);
        let last = replica.entries.keys().last().map_or(purged, |index| *index);
        let call = match random.u8(..100) {
            0..50 => Call::Append((last + 1..=last + random.u64(1..=3)).map(|at| (at, value(random, 600))).collect()),
            50..52 => Call::Append(vec![(last + 1, value(random, 2 * SEGMENT_BYTES))]),
            52..62 => Call::Vote(value(random, 0)),
            62..70 => Call::Truncate(random.u64(purged..=last)),
            // The purge may go past the last entry, as it does after a snapshot is installed.
            70..90 => Call::Purge(random.u64(purged.midpoint(last)..=last + 1), value(random, 0)),
            // A stale purge, at or below an index that a snapshot has already purged.
            90..97 => Call::Purge(random.u64(..=purged), value(random, 0)),
            _ => Call::Remove,
        };
        (id, call)
    }

    fn apply(state: &mut Self::State, (id, call): &Self::Call) {
        let replica = state.entry(*id).or_default();
        match call {
            Call::Append(entries) => replica.entries.extend(entries.iter().cloned()),
            Call::Vote(vote) => replica.vote = Some(vote.clone()),
            Call::Truncate(above) => replica.entries.retain(|index, _| index <= above),
            Call::Purge(through, _) if replica.purged.as_ref().is_some_and(|(purged, _)| purged > through) => {}
            Call::Purge(through, mark) => {
                replica.purged = Some((*through, mark.clone()));
                replica.entries.retain(|index, _| index > through);
            }
            Call::Remove => *replica = Replica::default(),
        }
        state.retain(|_, replica| *replica != Replica::default());
    }
}
