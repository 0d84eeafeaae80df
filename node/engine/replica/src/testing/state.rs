//! Test helpers that drive a replica's state machine without a Raft group, by building its entries directly.

use super::{Node, attribute, expiring, indexed, key, put, replicate, streamed, token, transact};
use crate::{
    rows::{LiveRows, ViewedRows},
    state_machine::PartitionStateMachine,
};
use bytes::Bytes;
use stator_catalog::{IndexProjection, LocalIndex, PartitionDescription, TableDescription};
use stator_commands::{
    Command, CommandId, Reply,
    global_indexes::{Delivery, ReadFeed},
    items::Delete,
};
use stator_consensus::{Committed, LogPosition, StateMachine};
use stator_environment::MaxReadTier;
use stator_item::{IndexNumber, Timestamp, key::row_key_position};
use stator_partition::{Attempt, Base, Call, Entry, Now, Overlay, Pack, codec, evaluate};

pub(crate) const TERM: u64 = 4;

/// Returns the entry that a leader in `term` would propose for the command.
pub(crate) fn next_entry(machine: &PartitionStateMachine, term: u64, command: impl Into<Command>) -> Entry {
    let (shared, state) = (&machine.shared, machine.shared.state.read());
    let wall_ms = shared.environment.clock.wall_ms();
    let (id, start_ts) = (CommandId(shared.environment.random.next_u128()), Timestamp { wall_ms, counter: 0, node: 0 });
    let call = Call { id, start_ts, attempt: Attempt::First, command: &command.into() };
    let (mut overlay, mut pack) = (Overlay::new(term, &state, state.last_entry()), Pack::default());
    let base = Base {
        state: &state,
        overlay: &overlay,
        rows: &LiveRows { rows: &*shared.rows, read_tier: MaxReadTier::Disk },
        is_stream_full: false,
        row_bytes_max: usize::MAX,
    };
    let evaluated = evaluate(&call, &base, Now { wall_ms, regions_ms: None, node: 1 }).unwrap();
    evaluated.reply.unwrap();
    pack.add(evaluated.effects.expect("the command should have effects"), evaluated.timestamp, &mut overlay);
    pack.take(&overlay).unwrap()
}

pub(crate) fn committed(term: u64, index: u64, entry: Option<&Entry>) -> Committed {
    let payload = entry.map(|entry| Bytes::from(codec::encode_entry(entry)));
    Committed { position: LogPosition { term, index }, payload, membership: None }
}

pub(crate) fn apply_in(machine: &PartitionStateMachine, term: u64, command: impl Into<Command>) {
    let index = machine.shared.applied().position.map_or(0, |position| position.index + 1);
    machine.apply(vec![committed(term, index, Some(&next_entry(machine, term, command)))]).unwrap();
}

pub(crate) fn apply(machine: &PartitionStateMachine, command: impl Into<Command>) {
    apply_in(machine, TERM, command);
}

/// Creates a partition with rows of every kind: three items whose names start with `prefix`, the rows for their local
/// index, item collection and TTL expiry, a tombstone, change log records, a request token and a Raft membership.
pub(crate) fn fill(node: &Node, partition: &PartitionDescription, prefix: &str) -> PartitionStateMachine {
    let machine = node.machine(partition);
    let members = Committed { membership: Some(Bytes::from(prefix.to_owned())), ..committed(TERM, 0, None) };
    machine.apply(vec![members]).unwrap();
    let (number, name, projection) = (IndexNumber(1), "local".to_owned(), IndexProjection::KeysOnly);
    let local_indexes = vec![LocalIndex { number, name, range: attribute("i"), projection }];
    apply(&machine, TableDescription { local_indexes, ..streamed(expiring(indexed(1))) });
    apply(&machine, replicate(1));
    let names = (0..).map(|number| format!("{prefix}{number}"));
    let names: Vec<_> = names.filter(|name| partition.span.contains(key(name).position())).take(4).collect();
    names[..3].iter().for_each(|name| apply(&machine, put(name, 50)));
    apply(&machine, transact(put(&names[3], 50), token(prefix, 1)));
    apply(&machine, Delete { key: key(&names[0]), options: Default::default() });
    machine
}

/// Returns the pending changes of a table partition for one partition of a global index.
pub(crate) fn deliver(source: &PartitionStateMachine, receiver: &PartitionDescription) -> Delivery {
    let state = source.shared.state.read();
    let command = Command::from(ReadFeed { index: receiver.table, after: None, backfill: None, bytes_max: 1 << 30 });
    let read = state.for_strong_read(&command).read(&command, &ViewedRows(source.shared.rows.view().unwrap()));
    let Ok(Ok(Reply::Feed(mut feed))) = read else { panic!("{read:?}") };
    feed.changes.retain(|row| receiver.span.contains(row_key_position(&row.key).unwrap().1));
    let (index, source, page) = (receiver.table, state.span(), Vec::new());
    Delivery {
        index,
        source,
        start_sequence: feed.start_sequence,
        after: feed.after,
        up_to: feed.up_to,
        changes: feed.changes,
        page,
    }
}
