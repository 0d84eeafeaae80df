//! Tests partition splits: each child keeps the state, such as transaction intents, for its own items and none for the
//! other child's.

use super::*;
use crate::testing::{Leader, PARTITION, STREAM, TABLE, command, table};
use proptest::{collection::btree_set, prelude::*};
use stator_catalog::{MappingId, StartingPosition};
use stator_commands::{
    Command,
    global_indexes::Backfill,
    transactions::{Decide, ItemLocation, Prepare, RequestToken, TransactionId, TransactionWrite, Verdict},
    triggers::StartTrigger,
};
use stator_item::{Key, Timestamp, Token, key};
use stator_rows::{RowChange, items::item_row_key};

fn at(leader: &Leader, token: u64) -> Split {
    let progress = leader.replica.state.progress.clone();
    Split {
        position: Token(token).start(),
        progress,
        partitions: (PartitionId(8), PartitionId(9)),
        now_ms: leader.now_ms + 1,
    }
}

fn id(number: u128) -> TransactionId {
    TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number }
}

/// Returns the state of a subsystem, such as transactions, as a restart would load it from its rows.
fn reloaded<P: Part>(part: &P, progress: &Progress) -> P {
    let mut writes = RowWrites::default();
    part.write_rows(&mut ApplyContext {
        partition: PARTITION,
        progress,
        now_ms: 0,
        is_retired: false,
        writes: &mut writes,
    });
    let mut loaded = P::default();
    for change in writes.changes {
        let RowChange::Put { key, value, .. } = change else { continue };
        let (tag, rest) = keys::parse_state_key(PARTITION, &key).expect("the key should be a state key");
        loaded.load_row(tag, rest, &value).expect("a row that was just written should load");
    }
    loaded.loaded();
    loaded
}

proptest! {
    #[test]
    fn split_moves_each_intent_to_the_child_that_owns_its_item(held in btree_set(0..50, 1..10), token in any::<u64>()) {
        let mut leader = Leader::of(table(false, false));
        let puts = held.iter().map(|a| match command(&format!("put a={a}")) {
            Command::Put(put) => put,
            other => panic!("{other:?}"),
        });
        let puts: Vec<_> = puts.collect();
        let keys: Vec<Key> = puts.iter().map(|put| put.key.clone()).collect();
        let writes = puts.into_iter().map(TransactionWrite::Put).collect();
        let home = ItemLocation { table: TABLE, position: Token::MIN.start() };
        let prepare = Prepare { transaction: id(1), home, writes, request: None };
        leader.write(&prepare.into()).expect("the prepare should succeed");
        leader.write(&Decide { transaction: id(2), verdict: Verdict::Abort }.into()).expect("the abort should succeed");
        let request = Some(RequestToken { token: "token".to_owned(), payload: 1 });
        let verdict =
            Verdict::Commit { prepared: Timestamp::MIN, participants: vec![home], request, home: home.position };
        leader.write(&Decide { transaction: id(3), verdict }.into()).expect("the commit should succeed");

        let at = at(&leader, token);
        let (left, right) = leader.replica.state.parts.split(&at);
        let description = table(false, false);
        for key in keys {
            let row_key = item_row_key(&description, &key);
            let is_right = key.position() >= at.position;
            prop_assert_eq!(left.transactions.intent(&row_key).is_some(), !is_right);
            prop_assert_eq!(right.transactions.intent(&row_key).is_some(), is_right);
        }
        for half in [&left.transactions, &right.transactions] {
            prop_assert!(half.is_aborted(id(2)), "both children must know the transaction's decision");
            prop_assert!(half.committed(id(3)).is_some() && half.requests.indexes().count() == 1);
            let restarted = reloaded(half, &at.progress);
            let intents = |transactions: &Transactions| transactions.intents_of(id(1)).cloned().collect::<Vec<_>>();
            prop_assert_eq!(intents(&restarted), intents(half));
        }
    }

    #[test]
    fn partition_split_does_not_change_which_items_a_backfill_has_already_processed(
        up_to in 0..50, item in 0..50, token in any::<u64>()
    ) {
        let row_key = |a: i32| match command(&format!("get a={a}")) {
            Command::Get(get) => item_row_key(&table(false, false), &get.key),
            other => panic!("{other:?}"),
        };
        let has = |backfill: &Backfill, row_key: &[u8]| match backfill {
            Backfill::Done => true,
            Backfill::UpTo(end) => row_key <= &end[..],
        };
        let (backfill, item) = (Backfill::UpTo(row_key(up_to).into()), row_key(item));
        let (left, right) = backfill.split(Token(token).start());
        let (_, of_item) = key::row_key_position(&item).expect("the key should be an item's row key");
        let half = if of_item >= Token(token).start() { right } else { left };
        prop_assert_eq!(has(&half, &item), has(&backfill, &item));
    }
}

#[test]
fn split_continues_streams_and_their_consumers_in_child_shards() {
    let mut leader = Leader::of(table(false, true));
    leader.write(&command("put a=1")).expect("the put should succeed");
    let mapping = MappingId(3);
    let begin = StartTrigger { mapping, stream: STREAM, starting: StartingPosition::TrimHorizon, is_disabled: false };
    leader.write(&begin.into()).expect("the event source mapping should start");
    let parts = &leader.replica.state.parts;
    let parent = parts.streams.get(STREAM).expect("the stream should be enabled").shards()[0].clone();
    let at = at(&leader, 5);
    let (left, right) = parts.split(&at);
    for half in [&left, &right] {
        let [child] = half.streams.get(STREAM).expect("the child partition should have the stream").shards() else {
            panic!("each child partition should have exactly one shard")
        };
        assert_eq!((child.parent, child.closed), (Some(parent.id), None));
        assert_eq!(child.starting, at.progress.last_change.next());
        assert!(child.id > parent.id, "a child shard must sort after its parent");
        assert_eq!(half.consumed_up_to(), Some(at.progress.last_change));
    }
    assert_ne!(left.streams, right.streams, "the two child partitions must have different shards");
}
