//! A replica's state without a Raft group: the test makes its entries.

use super::{Node, attribute, expiring, indexed, key, put, replicate, streamed, token, transact};
use crate::{
    machine::Machine,
    rows::{LiveRows, ViewedRows},
};
use bytes::Bytes;
use stator_catalog::{IndexProjection, LocalIndex, PartitionDescription, TableDescription};
use stator_consensus::{Committed, LogPosition, StateMachine};
use stator_environment::Reach;
use stator_item::{IndexNumber, Timestamp, key::row_key_token};
use stator_partition::{
    Attempt, Base, Call, Command, CommandId, Entry, Now, Overlay, Pack, Reply, codec, evaluate,
    global_indexes::{Delivery, ReadFeed},
    items::Delete,
};

pub(crate) const TERM: u64 = 4;

/// The entry that a leader of that term would make of the command.
pub(crate) fn next_entry(machine: &Machine, term: u64, command: impl Into<Command>) -> Entry {
    let (shared, state) = (&machine.shared, machine.shared.state.read());
    let wall_ms = shared.environment.clock.wall_ms();
    let (id, birth) = (CommandId(shared.environment.random.next_u128()), Timestamp { wall_ms, counter: 0, node: 0 });
    let call = Call { id, birth, attempt: Attempt::First, command: &command.into() };
    let (mut overlay, mut pack) = (Overlay::new(term, &state, state.last_entry()), Pack::default());
    let base = Base {
        state: &state,
        overlay: &overlay,
        rows: &LiveRows { rows: &*shared.rows, reach: Reach::Disk },
        stream_quota_bytes: shared.settings.stream_quota_bytes,
        row_bytes_max: usize::MAX,
    };
    let evaluated = evaluate(&call, &base, Now { wall_ms, regions_ms: None, node: 1 }).unwrap();
    evaluated.reply.unwrap();
    pack.add(evaluated.effects.expect("it changes something"), evaluated.timestamp, &mut overlay);
    pack.take(&overlay).unwrap()
}

pub(crate) fn committed(term: u64, index: u64, entry: Option<&Entry>) -> Committed {
    let payload = entry.map(|entry| Bytes::from(codec::encode_entry(entry)));
    Committed { position: LogPosition { term, index }, payload, membership: None }
}

pub(crate) fn apply_in(machine: &Machine, term: u64, command: impl Into<Command>) {
    let index = machine.shared.applied().position.map_or(0, |position| position.index + 1);
    machine.apply(vec![committed(term, index, Some(&next_entry(machine, term, command)))]).unwrap();
}

pub(crate) fn apply(machine: &Machine, command: impl Into<Command>) {
    apply_in(machine, TERM, command);
}

/// A partition with rows of every kind: three items whose names begin so, with their local index, collections and expiries, a
/// tombstone, change records, a request token and members.
pub(crate) fn fill(node: &Node, partition: &PartitionDescription, prefix: &str) -> Machine {
    let machine = node.machine(partition);
    let members = Committed { membership: Some(Bytes::from(prefix.to_owned())), ..committed(TERM, 0, None) };
    machine.apply(vec![members]).unwrap();
    let (number, name, projection) = (IndexNumber(1), "local".to_owned(), IndexProjection::KeysOnly);
    let local_indexes = vec![LocalIndex { number, name, range: attribute("i"), projection }];
    apply(&machine, TableDescription { local_indexes, ..streamed(expiring(indexed(1))) });
    apply(&machine, replicate(1));
    let names = (0..).map(|number| format!("{prefix}{number}"));
    let names: Vec<_> = names.filter(|name| partition.tokens.contains(key(name).token())).take(4).collect();
    names[..3].iter().for_each(|name| apply(&machine, put(name, 50)));
    apply(&machine, transact(put(&names[3], 50), token(prefix, 1)));
    apply(&machine, Delete { key: key(&names[0]), options: Default::default() });
    machine
}

/// What a partition of a table has for a partition of one of its indexes.
pub(crate) fn deliver(source: &Machine, receiver: &PartitionDescription) -> Delivery {
    let state = source.shared.state.read();
    let command = Command::from(ReadFeed { index: receiver.table, after: None, backfill: None, bytes_max: 1 << 30 });
    let read = command.read(&state.for_strong_read(&command), &ViewedRows(source.shared.rows.view().unwrap()));
    let Ok(Ok(Reply::Feed(mut feed))) = read else { panic!("{read:?}") };
    feed.changes.retain(|row| receiver.tokens.contains(row_key_token(&row.key).unwrap().1));
    let (index, source, page) = (receiver.table, state.tokens(), Vec::new());
    Delivery { index, source, begun: feed.begun, after: feed.after, up_to: feed.up_to, changes: feed.changes, page }
}
