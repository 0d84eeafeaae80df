//! The power cut workload for RocksDB. Batches touch a few keys in all column families, and are flushed often enough
//! that SST files are compacted and deleted.

use crate::{
    log::Log,
    store::{Acknowledge, Outcome, Store, value},
};
use bytes::Bytes;
use fastrand::Rng;
use stator_environment::{Direction, Family, KeyRange, Rows, WriteBatch, disk::Write};
use stator_storage::RocksRows;
use std::{collections::BTreeMap, ops::ControlFlow, path::Path};

const FAMILIES: [Family; 3] = [Family::Items, Family::Changes, Family::State];
const BATCHES_PER_FLUSH: usize = 2;

pub struct NodeRows<const ENCRYPTED: bool> {
    rows: RocksRows,
    /// Opened only because a data directory that has rows but no Raft log is rejected.
    _log: Log<true, ENCRYPTED>,
}

impl<const ENCRYPTED: bool> Store for NodeRows<ENCRYPTED> {
    type State = BTreeMap<(Family, Bytes), Bytes>;
    type Call = WriteBatch;

    fn open(root: &Path) -> Outcome<Self> {
        let log = Log::<true, ENCRYPTED>::open(root)?;
        Ok(NodeRows { rows: RocksRows::open(&log.directory.rows_path(), &log.settings)?, _log: log })
    }

    fn read(&self) -> Outcome<Self::State> {
        let (view, all) = (self.rows.view()?, KeyRange { start: Bytes::new(), end: None });
        let mut rows = BTreeMap::new();
        for family in FAMILIES {
            view.scan(family, &all, Direction::Forward, &mut |key, value| {
                rows.insert((family, Bytes::copy_from_slice(key)), Bytes::copy_from_slice(value));
                ControlFlow::Continue(())
            })?;
        }
        Ok(rows)
    }

    fn perform(&self, calls: Vec<WriteBatch>, acknowledge: &Acknowledge) -> Outcome<()> {
        for (count, batch) in (1..).zip(calls) {
            self.rows.write(batch)?;
            if count % BATCHES_PER_FLUSH == 0 {
                self.rows.flush()?;
                acknowledge(count);
            }
        }
        Ok(())
    }

    fn choose(_: &Self::State, random: &mut Rng) -> WriteBatch {
        let mut batch = WriteBatch::default();
        for family in FAMILIES {
            let key = random.u8(..8);
            match random.u8(..4) {
                0 => batch.delete(family, vec![key]),
                1 => batch.delete_range(family, KeyRange { start: vec![key].into(), end: Some(vec![key + 3].into()) }),
                _ => {}
            }
            batch.put(family, vec![random.u8(..8)], value(random, 600));
        }
        batch
    }

    fn apply(state: &mut Self::State, batch: &WriteBatch) {
        for write in batch.writes.iter().cloned() {
            match write {
                Write::Put { family, key, value } => drop(state.insert((family, key), value)),
                Write::Delete { family, key } => drop(state.remove(&(family, key))),
                Write::DeleteRange { family, range: KeyRange { start, end } } => state
                    .retain(|(of, key), _| *of != family || *key < start || end.as_ref().is_some_and(|end| key >= end)),
            }
        }
    }
}
