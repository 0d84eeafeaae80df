//! Regions of one partition each, which exchange what they write in any order.

mod deletes;
mod hand;
mod sending;
mod states;
mod versions;

use super::*;
use crate::{
    Command, FamilyKind, Refusal, Reply,
    asking::*,
    expiry::{Expire, Window},
    regions::tombstones,
    rows::{EXPIRIES, TOMBSTONES},
    streams::{ReadShard, ShowShards},
    testing::{Leader, STREAM, TABLE, command, show_item, table},
    transactions::{Decide, Finish, Place, Prepare, TransactionId, TransactionWrite, Verdict},
};
use proptest::prelude::*;
use stator_catalog::{TableDescription, TimeToLive, TimeToLiveStatus, TokenRange};
use stator_changelog::ChangeKind;
use stator_item::{IndexNumber, Token, key, row};

const REGIONS: [RegionId; 3] = [RegionId(1 << 31 | 1), RegionId(1 << 31 | 2), RegionId(1 << 31 | 3)];

fn replicate(own: usize, version: u64) -> Command {
    let to = REGIONS.iter().copied().filter(|region| *region != REGIONS[own]).collect();
    Replicate { version, region: REGIONS[own], to, lost: BTreeSet::new() }.into()
}

struct World(Vec<Leader>);

impl World {
    fn of(description: &TableDescription) -> World {
        let region = |own| {
            let mut leader = Leader::of(description.clone());
            leader.write(&replicate(own, 1)).expect("the table is there");
            leader
        };
        World((0..REGIONS.len()).map(region).collect())
    }

    fn write(&mut self, region: usize, line: &str) {
        self.0[region].write(&command(line)).expect("nothing is in the way");
    }

    /// Sends what is next from one region to another. Returns how many items came, and what became of them.
    fn send(&mut self, from: usize, to: usize) -> (usize, Merged) {
        let feed = self.feed(from, to);
        let merge = Merge { items: feed.items.clone() };
        let Ok(Reply::Merged(merged)) = self.0[to].write(&merge.into()) else { panic!("items are merged") };
        if merged.busy.is_empty() {
            let RegionFeed { up_to, copy, copied, watermark_ms, .. } = feed;
            let region = REGIONS[to];
            let moved = MoveRegionFeed { region, to: up_to, watermark_ms, copy, copied };
            self.0[from].write(&moved.into()).expect("the region is known");
            if let Some(up_to_ms) = feed.watermark_ms {
                let watermark = Watermark { region: REGIONS[from], tokens: TokenRange::ALL, up_to_ms };
                self.0[to].write(&watermark.into()).expect("the region is known");
            }
        }
        (feed.items.len(), merged)
    }

    /// Drops the tombstones that a region needs no more.
    fn drop_tombstones(&mut self, region: usize) {
        let read = ReadOldTombstones { after: Bytes::new() };
        let Ok(Reply::OldTombstones(old)) = self.0[region].read(&read.into()) else { panic!("tombstones are read") };
        self.0[region].write(&DropTombstones { row_keys: old.row_keys }.into()).expect("they are dropped");
    }

    /// Sends until nothing is left. Returns how many items came.
    fn send_all(&mut self, from: usize, to: usize) -> usize {
        let mut sent = 0;
        for _ in 0..200 {
            let more = self.feed(from, to).more;
            let (items, merged) = self.send(from, to);
            assert!(merged.busy.is_empty(), "no transaction is under way");
            sent += items;
            if !more {
                return sent;
            }
        }
        panic!("there is always more");
    }

    fn feed(&self, from: usize, to: usize) -> RegionFeed {
        let asked = ReadRegionFeed { region: REGIONS[to], after: None, copied: None, bytes_max: 200 };
        match self.0[from].read(&asked.into()) {
            Ok(Reply::RegionFeed(feed)) => *feed,
            other => panic!("{other:?}"),
        }
    }

    fn exchange_all(&mut self) {
        for from in 0..self.0.len() {
            for to in (0..self.0.len()).filter(|to| *to != from) {
                self.send_all(from, to);
            }
        }
    }

    /// The items and tombstones of a region, with their versions.
    fn rows(&self, region: usize) -> Vec<(Vec<u8>, Timestamp, Option<Vec<u8>>)> {
        let of = |index| key::token_bounds(TABLE, index, Token::MIN, Token::MAX);
        let (items, tombs) = (of(IndexNumber::ITEMS), of(TOMBSTONES));
        let within = |(start, end): &stator_item::Bounds, key: &Vec<u8>| key >= start && Some(key) < end.as_ref();
        let rows = self.0[region].replica.store.family(FamilyKind::Items);
        let rows = rows.filter_map(|(key, value)| {
            if within(&items, key) {
                let row = row::split_row(value).expect("it is a row");
                Some((key.clone(), version_of(REGIONS[region], row.header.written), Some(row.encoded_item.to_vec())))
            } else if within(&tombs, key) {
                Some((key.clone(), tombstones::version(value).expect("it is a tombstone"), None))
            } else {
                None
            }
        });
        rows.collect()
    }

    /// The items of a region as text, in its order.
    fn items(&self, region: usize) -> Vec<String> {
        let items = self.rows(region).into_iter().filter_map(|(_, _, item)| item.map(|item| show_item(&item)));
        items.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// What a region's stream shows.
    fn changes(&self, region: usize) -> Vec<ChangeKind> {
        let shards = ShowShards { stream: STREAM, after: None, shards_max: 9 };
        let Ok(Reply::Shards(shards)) = self.0[region].read(&shards.into()) else { panic!("there is a stream") };
        let from = shards[0].starting;
        let read = ReadShard { stream: STREAM, shard: shards[0].id, from, records_max: 99, wait_ms: 0 };
        let Ok(Reply::ShardRecords(read)) = self.0[region].read(&read.into()) else { panic!("there are records") };
        read.records.into_iter().filter(|record| record.is_shown()).map(|record| record.kind).collect()
    }

    fn assert_equal_items(&self) {
        let items = |region| self.rows(region).into_iter().filter(|(_, _, item)| item.is_some()).collect::<Vec<_>>();
        for region in 1..self.0.len() {
            assert_eq!(items(region), items(0), "region {region} and the first");
        }
    }

    fn assert_equal(&self) {
        for region in 1..self.0.len() {
            assert_eq!(self.rows(region), self.rows(0), "region {region} and the first");
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put(usize, u8, u8),
    Delete(usize, u8),
    Send(usize, usize),
    Wait(usize, u64),
    DropTombstones(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let region = 0..REGIONS.len();
    prop_oneof![
        3 => (region.clone(), 0..3_u8, 0..3_u8).prop_map(|(region, item, value)| Step::Put(region, item, value)),
        2 => (region.clone(), 0..3_u8).prop_map(|(region, item)| Step::Delete(region, item)),
        4 => (region.clone(), region.clone()).prop_map(|(from, to)| Step::Send(from, to)),
        1 => region.clone().prop_map(Step::DropTombstones),
        1 => (region, 0..3_u64).prop_map(|(region, ms)| Step::Wait(region, ms)),
    ]
}

proptest! {
    #[test]
    fn regions_that_have_exchanged_everything_are_equal(steps in proptest::collection::vec(step(), 1..80)) {
        let mut world = World::of(&table(false, true));
        let mut versions = std::collections::BTreeMap::new();
        for step in steps {
            match step {
                Step::Put(region, item, value) => world.write(region, &format!("put a={item} x={value}")),
                Step::Delete(region, item) => world.write(region, &format!("delete a={item}")),
                Step::Send(from, to) if from != to => drop(world.send(from, to)),
                Step::Send(..) => {}
                Step::Wait(region, ms) => world.0[region].now_ms += ms,
                Step::DropTombstones(region) => world.drop_tombstones(region),
            }
            for region in 0..REGIONS.len() {
                for (row_key, version, _) in world.rows(region) {
                    let greatest = versions.entry(row_key[10..].to_vec()).or_insert(Timestamp::MIN);
                    *greatest = version.max(*greatest);
                }
            }
        }
        world.exchange_all();
        world.assert_equal_items();
        for (row_key, version, _) in world.rows(0) {
            prop_assert_eq!(Some(&version), versions.get(&row_key[10..]), "the greatest version stays");
        }
    }
}

#[test]
fn writes_of_the_same_moment_end_alike_everywhere() {
    let mut world = World::of(&table(false, false));
    for item in 0..50 {
        for region in 0..REGIONS.len() {
            world.write(region, &format!("put a={item} x={region}"));
        }
    }
    world.exchange_all();
    world.assert_equal();
}

#[test]
fn an_older_write_brings_nothing_back() {
    let mut world = World::of(&table(false, false));
    world.write(0, "put a=1 x=1");
    world.exchange_all();
    world.0[1].now_ms += 10;
    world.write(1, "put a=1 x=2");
    world.0[0].now_ms += 20;
    world.write(0, "delete a=1");
    assert_eq!(world.send(0, 1).1.conflicts, [], "the write that came is the later one");
    let (_, merged) = world.send(1, 0);
    assert_eq!(merged.conflicts.len(), 1, "a write was lost to a delete that did not know it");
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(0), Vec::<String>::new());
    world.write(2, "put a=1 x=3");
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(0), ["a=1 x=3"], "a write over a tombstone is above it, though its clock is behind");
}

#[test]
fn a_delete_wins_over_an_older_write_that_comes_only_then() {
    let mut world = World::of(&table(false, true));
    world.write(0, "put a=1 x=1");
    world.0[1].now_ms += 10;
    world.write(1, "delete a=1");
    assert_eq!(world.changes(1), [], "nobody is told of a delete that deleted nothing");
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(0), Vec::<String>::new());
    assert_eq!(world.changes(0), [ChangeKind::Insert, ChangeKind::Remove]);
    assert_eq!(world.changes(1), []);
}

#[test]
fn tombstones_go_when_everybody_knows() {
    let mut world = World::of(&table(false, false));
    world.write(0, "put a=1 x=1");
    world.exchange_all();
    world.0[1].now_ms += 5;
    world.write(1, "put a=1 x=2");
    world.0[0].now_ms += 10;
    world.write(0, "delete a=1");
    world.send_all(0, 1);
    world.send_all(0, 2);
    for region in 0..3 {
        world.drop_tombstones(region);
        assert_eq!(world.rows(region).len(), 1, "an older write may still be on its way");
    }
    // Each region says twice that nothing is left, as what it knows of the others is a step behind.
    for _ in 0..3 {
        world.0.iter_mut().for_each(|leader| leader.now_ms += 10);
        for region in 0..3 {
            world.write(region, &format!("put a=9{region} x=1"));
        }
        world.exchange_all();
    }
    for region in 0..3 {
        world.drop_tombstones(region);
        assert_eq!(world.items(region).len(), world.rows(region).len(), "only items are left");
    }
    world.assert_equal();
}

#[test]
fn a_clock_that_is_ahead_reaches_its_items_alone() {
    let mut world = World::of(&table(false, false));
    let hours = 6 * 3_600_000;
    world.0[1].now_ms += hours;
    world.write(1, "put a=1 x=1");
    world.send(1, 0);
    world.write(0, "put a=1 x=2");
    world.write(0, "put a=2 x=2");
    assert!(world.0[0].replica.state.last_timestamp().wall_ms < hours, "its own time did not jump");
    world.0[2].now_ms += 1_000;
    world.write(2, "put a=2 x=3");
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(0), ["a=1 x=2", "a=2 x=3"]);
}

#[test]
fn an_item_written_as_it_was_is_a_write_that_streams_do_not_show() {
    let mut world = World::of(&table(false, true));
    world.write(0, "put a=1 x=1");
    world.exchange_all();
    world.0[0].now_ms += 10;
    world.write(0, "put a=1 x=2");
    world.0[1].now_ms += 20;
    world.write(1, "put a=1 x=1");
    assert_eq!(world.changes(1), [ChangeKind::Insert]);
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(0), ["a=1 x=1"]);
}

#[test]
fn nothing_comes_back() {
    let mut world = World::of(&table(false, true));
    world.exchange_all();
    for item in 0..5 {
        world.write(0, &format!("put a={item} x=1"));
    }
    assert_eq!(world.send_all(0, 1) + world.send_all(0, 2), 10, "each write, once for each other region");
    for from in [1, 2] {
        for to in (0..3).filter(|to| *to != from) {
            assert_eq!(world.send_all(from, to), 0, "what came from elsewhere is not sent on");
        }
    }
}

#[test]
fn a_write_waits_for_the_transaction_on_its_item() {
    let mut world = World::of(&table(false, false));
    world.exchange_all();
    let transaction = TransactionId { birth: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let Command::Put(put) = command("put a=1 x=2") else { panic!("it is a put") };
    let home = Place { table: TABLE, token: Token::MIN };
    let prepare = Prepare { transaction, home, writes: vec![TransactionWrite::Put(put)], request: None };
    let Ok(Reply::Prepared(prepared)) = world.0[1].write(&prepare.into()) else { panic!("nothing is in the way") };
    world.write(0, "put a=1 x=1");
    world.write(0, "put a=2 x=1");
    let (_, merged) = world.send(0, 1);
    assert_eq!((merged.busy.len(), world.items(1)), (1, vec!["a=2 x=1".to_owned()]), "the other item does not wait");
    let commit = Verdict::Commit { prepared: prepared.timestamp, participants: Vec::new(), request: None };
    let Ok(Reply::Decided(_)) = world.0[1].write(&Decide { transaction, verdict: commit }.into()) else { panic!() };
    let committed = Some(world.0[1].replica.state.last_timestamp());
    world.0[1].write(&Finish { transaction, committed }.into()).expect("a decided transaction is finished");
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(0), ["a=1 x=2", "a=2 x=1"], "the transaction was decided later than the other write");
}

#[test]
fn a_renewed_item_outlives_its_expiry_elsewhere() {
    // The renewal comes later, in the millisecond of the write that expires, or by a clock that is behind that write.
    for (writer, renewed_ms) in [(0, 99_000), (1, 5_000), (2, 4_000)] {
        for expiring in [0, 2] {
            let time_to_live =
                TimeToLive { attribute: "t".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
            let mut world = World::of(&TableDescription { time_to_live: Some(time_to_live), ..table(false, false) });
            world.0[writer].now_ms = 5_000;
            world.write(writer, "put a=2 t=100");
            world.write(writer, "put a=1 t=100");
            world.exchange_all();
            world.0[1].now_ms = renewed_ms;
            world.write(1, "put a=1 t=900");
            let there = &mut world.0[expiring];
            there.now_ms = 101_000;
            let rows = there.replica.store.family(FamilyKind::Items).map(|(key, _)| key.clone());
            let bounds = key::token_bounds(TABLE, EXPIRIES, Token::MIN, Token::MAX);
            let due = rows.filter(|key| *key >= bounds.0 && Some(key) < bounds.1.as_ref()).map(Into::into).collect();
            assert_eq!(there.write(&Expire { due, window: Window::at(101_000) }.into()), Ok(Reply::Expired(2)));
            world.exchange_all();
            world.assert_equal();
            assert_eq!(world.items(0), ["a=1 t=900"], "written in {writer}, expired in {expiring}");
        }
    }
}

#[test]
fn a_region_that_was_away_for_long_is_sent_what_is_new_and_holds_back_no_log() {
    let mut world = World::of(&table(false, false));
    let text = "x".repeat(300_000);
    world.write(0, &format!("put a=1 x={text}"));
    world.write(1, "put a=90 x=1");
    world.exchange_all();
    let release = |world: &mut World| {
        let released = world.0[0].evaluate(&ReleaseLog { region: REGIONS[1] }.into()).effects.is_some();
        world.0[0].propose().map(|entry| world.0[0].commit(&entry));
        released
    };
    assert!(!release(&mut world), "little is kept");
    for item in 2..20 {
        world.0[0].now_ms += 1;
        world.write(0, &format!("put a={item} x={text}"));
    }
    world.write(0, "delete a=1");
    world.send_all(0, 2);
    world.write(1, "put a=91 x=1");
    assert!(release(&mut world));
    assert_eq!(world.0[0].replica.state.change_log_bytes(), 0, "nobody needs the records any more");
    let sent = world.send_all(0, 1);
    assert!((19..22).contains(&sent), "{sent} items were sent, of which 18 are new and one is deleted");
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(1).len(), 20);
}

#[test]
fn regions_give_each_other_what_one_that_is_lost_has_told_only_some() {
    let mut world = World::of(&table(false, false));
    world.write(0, "put a=1 x=1");
    world.exchange_all();
    world.write(0, "delete a=1");
    world.write(0, "put a=2 x=2");
    world.send_all(0, 1);
    for (region, other) in [(1, 2), (2, 1)] {
        let to = BTreeSet::from([REGIONS[other]]);
        let left = Replicate { version: 2, region: REGIONS[region], to, lost: BTreeSet::from([REGIONS[0]]) };
        world.0[region].write(&left.into()).expect("the table is there");
    }
    world.send_all(1, 2);
    world.send_all(2, 1);
    assert_eq!(world.rows(1), world.rows(2));
    assert_eq!(world.items(2), ["a=2 x=2"]);
}

#[test]
fn a_table_that_leaves_its_group_keeps_no_tombstones() {
    let mut world = World::of(&table(false, false));
    world.write(0, "put a=1 x=1");
    world.write(0, "delete a=1");
    assert_eq!(world.rows(0).len(), 1);
    let alone = Replicate { version: 2, region: REGIONS[0], to: BTreeSet::new(), lost: BTreeSet::new() };
    world.0[0].write(&alone.into()).expect("the table is there");
    assert_eq!(world.rows(0), []);
    let merge = Merge { items: Vec::new() };
    assert!(matches!(world.0[0].write(&merge.into()), Err(Refusal::Unavailable(_))));
}

#[test]
fn a_clock_that_is_ahead_decides_nothing_once_that_is_known() {
    let mut world = World::of(&table(false, false));
    let hours = 6 * 3_600_000;
    (world.0[1].now_ms, world.0[1].ahead_ms) = (1_000 + hours, None);
    world.write(1, "put a=1 x=1");
    world.exchange_all();
    world.0[1].ahead_ms = Some(hours);
    world.write(1, "put a=2 x=1");
    world.0[0].now_ms += 10;
    world.write(0, "put a=2 x=2");
    world.exchange_all();
    world.assert_equal();
    assert_eq!(world.items(0), ["a=1 x=1", "a=2 x=2"]);
}

#[test]
fn no_version_is_older_than_other_regions_were_promised() {
    let mut world = World::of(&table(false, false));
    world.0[0].now_ms = 9_000;
    let RegionFeed { up_to, copy, copied, watermark_ms, .. } = world.feed(0, 1);
    world.0[0].evaluate(&MoveRegionFeed { region: REGIONS[1], to: up_to, watermark_ms, copy, copied }.into());
    // The others' clocks are set back. The floor is in flight at the first write, and applied at the second.
    world.0[0].ahead_ms = Some(5_000);
    world.write(0, "put a=1 x=1");
    world.write(0, "put a=2 x=1");
    world.send_all(0, 1);
    assert_eq!(world.feed(0, 1).watermark_ms, Some(9_000));
    assert!(world.rows(0).iter().all(|(_, version, _)| version.wall_ms == 9_000));
}

#[test]
fn what_comes_twice_is_written_once() {
    let mut world = World::of(&table(false, true));
    world.exchange_all();
    world.write(0, "put a=1 x=1");
    let again = Merge { items: world.feed(0, 1).items };
    world.send_all(0, 1);
    assert_eq!(world.0[1].evaluate(&again.into()).effects, None);
}
