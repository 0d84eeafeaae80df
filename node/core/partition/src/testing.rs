//! Test harness: a partition's leader, log and replica in memory, driven by commands or by lines of text.

pub(crate) mod features;
mod lines;
pub(crate) mod successors;

pub(crate) use lines::{check_partition, command, condition, item, show_item};

use crate::{
    Attempt, Base, Call, EvalResult, Now, Outcome, Overlay, Pack, PartitionState, apply, codec, effects::Entry,
    evaluate,
};
use bytes::Bytes;
use stator_catalog::{
    Billing, IndexProjection, KeyAttribute, KeySchema, KeySpan, LocalIndex, StreamDescription, StreamLabel,
    StreamStatus, StreamView, TableClass, TableDescription, TableStatus, Throughput,
};
use stator_commands::{
    Command, CommandId, Refusal, Reply,
    items::{ItemsAs, Page, PageRange},
};
use stator_item::{Bounds, IndexNumber, KeyType, PartitionId, TableId, Timestamp};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRow, ReadRows, RowChange, RowWrites, Visit};
use std::{
    collections::BTreeMap,
    ops::{Bound, ControlFlow},
};

pub(crate) const PARTITION: PartitionId = PartitionId(7);
pub(crate) const TABLE: TableId = TableId(3);
pub(crate) const TERM: u64 = 4;
pub(crate) const STREAM: StreamLabel = StreamLabel(500);

/// An in-memory row store with one ordered map per column family.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Store {
    pub rows: BTreeMap<FamilyKind, BTreeMap<Vec<u8>, Bytes>>,
}

impl Store {
    pub fn write(&mut self, writes: &RowWrites) {
        for change in &writes.changes {
            match change {
                RowChange::Put { family, key, value } => {
                    self.rows.entry(*family).or_default().insert(key.to_vec(), value.clone());
                }
                RowChange::Delete { family, key } => {
                    self.rows.entry(*family).or_default().remove(&key[..]);
                }
                RowChange::DeleteRange { family, bounds: (start, end) } => {
                    let inside = |key: &Vec<u8>| key >= start && end.as_ref().is_none_or(|end| key < end);
                    self.rows.entry(*family).or_default().retain(|key, _| !inside(key));
                }
            }
        }
    }

    pub fn family(&self, family: FamilyKind) -> impl DoubleEndedIterator<Item = (&Vec<u8>, &Bytes)> {
        self.rows.get(&family).into_iter().flatten()
    }
}

impl ReadRow for Store {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.rows.get(&FamilyKind::Items).and_then(|rows| rows.get(key)).cloned())
    }
}

impl ReadRows for Store {
    fn scan(
        &self,
        family: FamilyKind,
        bounds: &Bounds,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), ReadError> {
        let Some(rows) = self.rows.get(&family) else { return Ok(()) };
        let end = bounds.1.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let range = rows.range::<[u8], _>((Bound::Included(&bounds.0[..]), end));
        let mut visit = |(key, value): (&Vec<u8>, &Bytes)| visit(key, value);
        let _: ControlFlow<()> = match direction {
            Direction::Forward => range.into_iter().try_for_each(&mut visit),
            Direction::Backward => range.into_iter().rev().try_for_each(&mut visit),
        };
        Ok(())
    }
}

/// Returns a test table with the numeric hash key `a`. With `local_indexes`, it also has the numeric range key `r` and
/// three local indexes: `by_n` projects only keys, `by_s` all attributes, and `by_i` the keys and `x`.
pub(crate) fn table(local_indexes: bool, stream: bool) -> TableDescription {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let index = |number, range: &str, key_type, projection| LocalIndex {
        number: IndexNumber(number),
        name: format!("by_{range}"),
        range: attribute(range, key_type),
        projection,
    };
    let indexes = vec![
        index(1, "n", KeyType::Number, IndexProjection::KeysOnly),
        index(2, "s", KeyType::String, IndexProjection::All),
        index(3, "i", KeyType::Number, IndexProjection::Include(vec!["x".to_owned()])),
    ];
    TableDescription {
        id: TABLE,
        name: "table".to_owned(),
        version: 1,
        status: TableStatus::Active,
        created_ms: 0,
        key: KeySchema {
            hash: attribute("a", KeyType::Number),
            range: local_indexes.then(|| attribute("r", KeyType::Number)),
        },
        local_indexes: if local_indexes { indexes } else { Vec::new() },
        billing: Billing::OnDemand { throughput: None },
        on_demand_since_ms: None,
        warm_throughput: Throughput::default(),
        class: TableClass::Standard,
        class_changed_ms: None,
        deletion_protection: false,
        sse: false,
        tags: BTreeMap::new(),
        streams: stream
            .then_some(StreamDescription {
                label: STREAM,
                view: StreamView::NewAndOldImages,
                status: StreamStatus::Enabled,
            })
            .into_iter()
            .collect(),
        global_indexes: Vec::new(),
        time_to_live: None,
        settings_replication: None,
    }
}

/// A test replica: its stored rows and the partition state that they encode.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Replica {
    pub store: Store,
    pub state: PartitionState,
}

impl Replica {
    pub fn new() -> Replica {
        Replica::of(PARTITION, TABLE, KeySpan::ALL)
    }

    pub fn of(partition: PartitionId, rows: TableId, span: KeySpan) -> Replica {
        let state = PartitionState::new(partition, rows, span);
        let mut store = Store::default();
        store.write(&state.first_rows());
        Replica { store, state }
    }

    /// Encodes, decodes and applies an entry, as a follower would. Then checks that the stored rows load to the
    /// in-memory state.
    pub fn apply(&mut self, entry: &Entry, log_term: u64) -> Outcome {
        let entry = codec::decode_entry(&codec::encode_entry(entry)).expect("an encoded entry decodes");
        let applied = apply(entry, log_term, &mut self.state);
        self.store.write(&applied.writes);
        let loaded = PartitionState::load(self.state.partition(), &self.store).expect("the state rows load");
        assert_eq!(loaded.as_ref(), Some(&self.state), "the stored state must equal the in-memory state");
        applied.outcome
    }
}

/// A test leader with its own replica.
pub(crate) struct Leader {
    pub replica: Replica,
    pub overlay: Overlay,
    pub pack: Pack,
    pub now_ms: u64,
    /// Milliseconds by which `now_ms` is ahead of the clocks of other regions. `None` if their time is unknown.
    pub ahead_ms: Option<u64>,
    pub commands_count: u64,
}

impl Leader {
    /// Creates a leader of a new partition and applies the description `table`.
    pub fn of(table: TableDescription) -> Leader {
        Leader::with(Replica::new(), table)
    }

    pub fn with(replica: Replica, table: TableDescription) -> Leader {
        let overlay = Overlay::new(TERM, &replica.state, replica.state.last_entry());
        let mut leader =
            Leader { replica, overlay, pack: Pack::default(), now_ms: 1_000, ahead_ms: Some(0), commands_count: 0 };
        leader.write(&Command::Describe(Box::new(table))).expect("the first description is accepted");
        leader
    }

    /// Evaluates a command under a new command id and adds the resulting changes to the next log entry, without
    /// applying them.
    pub fn evaluate(&mut self, command: &Command) -> EvalResult {
        self.commands_count += 1;
        let start_ts = Timestamp { wall_ms: self.now_ms, counter: 0, node: 1 };
        let id = CommandId(self.commands_count.into());
        self.evaluate_as(&Call { id, start_ts, attempt: Attempt::First, command })
    }

    pub fn evaluate_as(&mut self, call: &Call<'_>) -> EvalResult {
        let needed = self.replica.state.rows_needed(call.command).into_iter();
        let read_ahead: BTreeMap<Vec<u8>, Option<Bytes>> = needed
            .map(|key| (key.clone(), self.replica.store.get(&key).expect("the in-memory store is readable")))
            .collect();
        let is_read_ahead = !matches!(call.command, Command::Finish(_));
        let rows: &dyn ReadRow = if is_read_ahead { &read_ahead } else { &self.replica.store };
        let base = Base {
            state: &self.replica.state,
            overlay: &self.overlay,
            rows,
            is_stream_full: crate::streams::stream_bytes(&self.replica.state) >= crate::streams::STREAM_BYTES_MAX,
            row_bytes_max: usize::MAX,
        };
        let regions_ms = self.replica.state.regions().next().and(self.ahead_ms).map(|ms| self.now_ms - ms);
        let now = Now { wall_ms: self.now_ms, regions_ms, node: 1 };
        let evaluated = evaluate(call, &base, now).expect("rows can be read");
        if let Some(effects) = &evaluated.effects {
            self.pack.add(effects.clone(), evaluated.timestamp, &mut self.overlay);
        }
        evaluated
    }

    /// Returns a log entry with the changes of all commands evaluated since the previous entry, or `None` if there are
    /// none.
    pub fn propose(&mut self) -> Option<Entry> {
        self.pack.take(&self.overlay)
    }

    /// Applies a Raft entry as committed. If the entry takes effect, its changes are removed from the leader's set of
    /// unapplied changes.
    pub fn commit(&mut self, entry: &Entry) -> Outcome {
        let outcome = self.replica.apply(entry, entry.term);
        if outcome == Outcome::HadEffect {
            self.overlay.release(entry.number);
        }
        outcome
    }

    /// Discards all evaluated but unapplied changes, as a leader does after a Raft proposal is lost.
    pub fn discard_in_flight(&mut self) {
        self.pack = Pack::default();
        self.overlay = Overlay::new(TERM, &self.replica.state, self.overlay.last_number());
    }

    /// Evaluates and applies one command.
    pub fn write(&mut self, command: &Command) -> Result<Reply, Refusal> {
        let evaluated = self.evaluate(command);
        if let Some(entry) = self.propose() {
            assert_eq!(self.commit(&entry), Outcome::HadEffect);
        }
        evaluated.reply
    }

    /// Executes a strongly consistent read against the applied state.
    pub fn read(&self, command: &Command) -> Result<Reply, Refusal> {
        self.replica.state.for_strong_read(command).read(command, &self.replica.store).expect("rows can be read")
    }
}

/// Returns a request for all items of `index` in `range`, in ascending order.
pub(crate) fn page(index: u16, range: PageRange) -> Page {
    Page {
        index: IndexNumber(index),
        range,
        after: None,
        from: None,
        backward: false,
        items_max: None,
        bytes_max: u64::MAX,
        filter: None,
        projection: None,
        fetch_items: false,
        items_as: ItemsAs::Encoded,
    }
}
