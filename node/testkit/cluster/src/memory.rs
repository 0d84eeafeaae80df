//! In-memory partitions that run the real partition logic without Raft.

use crate::{PartitionRequest, Partitions};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_catalog::{Catalog, KeySpan, TableDescription};
use stator_commands::{Command, CommandId, Refusal, Reply};
use stator_item::{Bounds, PartitionId, TableId, Timestamp};
use stator_partition::{Attempt, Base, Call, Now, Overlay, Pack, PartitionState, apply, evaluate};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRow, ReadRows, RowChange, RowWrites, Visit};
use std::{collections::BTreeMap, ops::Bound};

const TERM: u64 = 1;

#[derive(Default)]
struct Rows(BTreeMap<FamilyKind, BTreeMap<Vec<u8>, Bytes>>);

impl Rows {
    fn write(&mut self, writes: &RowWrites) {
        for change in &writes.changes {
            match change {
                RowChange::Put { family, key, value } => {
                    self.0.entry(*family).or_default().insert(key.to_vec(), value.clone());
                }
                RowChange::Delete { family, key } => {
                    self.0.entry(*family).or_default().remove(&key[..]);
                }
                RowChange::DeleteRange { family, bounds: (start, end) } => {
                    let inside = |key: &Vec<u8>| key >= start && end.as_ref().is_none_or(|end| key < end);
                    self.0.entry(*family).or_default().retain(|key, _| !inside(key));
                }
            }
        }
    }
}

impl ReadRow for Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.0.get(&FamilyKind::Items).and_then(|rows| rows.get(key)).cloned())
    }
}

impl ReadRows for Rows {
    fn scan(
        &self,
        family: FamilyKind,
        bounds: &Bounds,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), ReadError> {
        let Some(rows) = self.0.get(&family) else { return Ok(()) };
        let end = bounds.1.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let range = rows.range::<[u8], _>((Bound::Included(&bounds.0[..]), end));
        let mut visit = |(key, value): (&Vec<u8>, &Bytes)| visit(key, value);
        let _ = match direction {
            Direction::Forward => range.into_iter().try_for_each(&mut visit),
            Direction::Backward => range.into_iter().rev().try_for_each(&mut visit),
        };
        Ok(())
    }
}

/// An in-memory partition that applies commands immediately, without Raft.
struct Partition {
    state: PartitionState,
    rows: Rows,
    commands_count: u64,
}

impl Partition {
    fn new(id: PartitionId, table: TableId, span: KeySpan) -> Partition {
        let state = PartitionState::new(id, table, span);
        let mut rows = Rows::default();
        rows.write(&state.first_rows());
        Partition { state, rows, commands_count: 0 }
    }

    fn answer(&mut self, command: &Command) -> Result<Reply, Refusal> {
        if !command.is_write() {
            return self
                .state
                .for_strong_read(command)
                .read(command, &self.rows)
                .expect("reading in-memory rows cannot fail");
        }
        self.commands_count += 1;
        let wall_ms = 1_000 + self.commands_count;
        let call = Call {
            id: CommandId(self.commands_count.into()),
            start_ts: Timestamp { wall_ms, counter: 0, node: 1 },
            attempt: Attempt::First,
            command,
        };
        let mut overlay = Overlay::new(TERM, &self.state, self.state.last_entry());
        let base = Base {
            state: &self.state,
            overlay: &overlay,
            rows: &self.rows,
            is_stream_full: false,
            row_bytes_max: usize::MAX,
        };
        let evaluated = evaluate(&call, &base, Now { wall_ms, regions_ms: None, node: 1 })
            .expect("reading in-memory rows cannot fail");
        if let Some(effects) = evaluated.effects {
            let mut pack = Pack::default();
            pack.add(effects, evaluated.timestamp, &mut overlay);
            let entry = pack.take(&overlay).expect("the pack should contain the effects that were just added");
            let applied = apply(entry, TERM, &mut self.state);
            self.rows.write(&applied.writes);
        }
        evaluated.reply
    }
}

/// The default partitions of a [`FakeCluster`](crate::FakeCluster), which apply each command immediately.
#[derive(Default)]
pub struct MemoryPartitions(Mutex<Vec<(TableId, Partition)>>);

impl Partitions for MemoryPartitions {
    async fn answer(&self, request: PartitionRequest) -> Result<Reply, Refusal> {
        let mut partitions = self.0.lock();
        let holds = |(table, partition): &&mut (TableId, Partition)| {
            *table == request.table && partition.state.span().contains(request.position)
        };
        let (_, partition) = partitions.iter_mut().find(holds).ok_or(Refusal::NoSuchTable)?;
        partition.answer(&request.command)
    }

    fn describe_table(&self, catalog: &Catalog, table: &TableDescription) {
        let mut partitions = self.0.lock();
        if !partitions.iter().any(|(id, _)| *id == table.id) {
            for partition in catalog.partitions().filter(|partition| partition.table == table.id) {
                partitions.push((table.id, Partition::new(partition.id, table.id, partition.span)));
            }
        }
        for (_, partition) in partitions.iter_mut().filter(|(id, _)| *id == table.id) {
            partition
                .answer(&Command::Describe(Box::new(table.clone())))
                .expect("the partition should accept the table description");
        }
    }

    fn delete_table(&self, table: TableId) {
        self.0.lock().retain(|(id, _)| *id != table);
    }
}
