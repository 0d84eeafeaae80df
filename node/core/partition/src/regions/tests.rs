//! Tests replication between regions that have one partition each and exchange their writes in any order.

mod deletes;
mod helpers;
mod replays;
mod resizes;
mod sending;
mod states;
mod versions;

use super::*;
use crate::{
    test_helpers::*,
    testing::{Leader, STREAM, TABLE, command, show_item, table},
};
use helpers::drop_command;
use proptest::prelude::*;
use stator_catalog::{KeySpan, TableDescription, TimeToLive, TimeToLiveStatus};
use stator_changelog::ChangeKind;
use stator_commands::{
    Command, Refusal, Reply,
    expiry::Expire,
    regions::{
        Merge, MergeReply, MoveRegionFeed, ReadRegionFeed, RegionFeed, ReleaseLog, Replicate, Watermark,
        anti_entropy::{DropVerifiedTombstones, KEYS_MAX, Tombstone},
    },
    streams::{DescribeShards, ReadShard},
    transactions::{Decide, Finish, ItemLocation, Prepare, TransactionId, TransactionWrite, Verdict},
};
use stator_item::{IndexNumber, KeyPosition, Token, key, row};
use stator_rows::{
    FamilyKind, ReadRow,
    expiry::Window,
    items::{EXPIRIES, TOMBSTONES},
    tombstones,
};
use std::collections::BTreeSet;

const REGIONS: [RegionId; 3] = [RegionId(1 << 31 | 1), RegionId(1 << 31 | 2), RegionId(1 << 31 | 3)];

fn replicate(own: usize, version: u64) -> Command {
    let to = REGIONS.iter().copied().filter(|region| *region != REGIONS[own]).collect();
    Replicate { version, region: REGIONS[own], to, lost: BTreeSet::new() }.into()
}

fn tombstones_of(leader: &Leader) -> Vec<Tombstone> {
    let with_version = |row_key: Bytes| {
        let stored = leader.replica.store.get(&row_key).unwrap().unwrap();
        Tombstone { row_key, version: tombstones::version(&stored).unwrap() }
    };
    own_rows(&leader.replica, TOMBSTONES).into_iter().map(with_version).collect()
}

struct Fixture(Vec<Leader>);

impl Fixture {
    fn of(description: &TableDescription) -> Fixture {
        let region = |own| {
            let mut leader = Leader::of(description.clone());
            leader.write(&replicate(own, 1)).expect("enabling replication should succeed");
            leader
        };
        Fixture((0..REGIONS.len()).map(region).collect())
    }

    fn write(&mut self, region: usize, line: &str) {
        self.0[region].write(&command(line)).expect("the write should succeed");
    }

    /// Replicates the next batch from one region to another. Returns the number of items sent and the receiver's reply.
    fn send(&mut self, from: usize, to: usize) -> (usize, MergeReply) {
        let feed = self.feed(from, to);
        let merge = Merge { items: feed.items.clone() };
        let Ok(Reply::Merged(merged)) = self.0[to].write(&merge.into()) else { panic!("the merge failed") };
        if merged.busy.is_empty() {
            let RegionFeed { up_to, copy, copied, watermark_ms, .. } = feed;
            let region = REGIONS[to];
            let moved = MoveRegionFeed { region, to: up_to, watermark_ms, copy, copied };
            self.0[from].write(&moved.into()).expect("saving the cursor should succeed");
            if let Some(up_to_ms) = feed.watermark_ms {
                let watermark = Watermark { region: REGIONS[from], span: KeySpan::ALL, up_to_ms };
                self.0[to].write(&watermark.into()).expect("recording the watermark should succeed");
            }
        }
        (feed.items.len(), merged)
    }

    /// Drops the tombstones that a region no longer needs.
    fn drop_tombstones(&mut self, region: usize) {
        let tombstones = tombstones_of(&self.0[region]);
        self.0[region].write(&drop_command(tombstones).into()).expect("dropping the tombstones should succeed");
    }

    /// Replicates batches from one region to another until none is left. Returns the number of items sent.
    fn send_all(&mut self, from: usize, to: usize) -> usize {
        let mut sent = 0;
        for _ in 0..200 {
            let more = self.feed(from, to).more;
            let (items, merged) = self.send(from, to);
            assert!(merged.busy.is_empty(), "no item should need a retry");
            sent += items;
            if !more {
                return sent;
            }
        }
        panic!("replication does not terminate");
    }

    fn feed(&self, from: usize, to: usize) -> RegionFeed {
        let request = ReadRegionFeed { region: REGIONS[to], after: None, copied: None, bytes_max: 200 };
        match self.0[from].read(&request.into()) {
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
        let (items, tombstone_bounds) = (of(IndexNumber::ITEMS), of(TOMBSTONES));
        let within = |(start, end): &stator_item::Bounds, key: &Vec<u8>| key >= start && Some(key) < end.as_ref();
        let rows = self.0[region].replica.store.family(FamilyKind::Items);
        let rows = rows.filter_map(|(key, value)| {
            if within(&items, key) {
                let row = row::split_row(value).expect("the row should decode");
                Some((key.clone(), version_of(REGIONS[region], row.header.written), Some(row.encoded_item.to_vec())))
            } else if within(&tombstone_bounds, key) {
                Some((key.clone(), tombstones::version(value).expect("the tombstone should decode"), None))
            } else {
                None
            }
        });
        rows.collect()
    }

    /// Returns the items of a region as sorted text.
    fn items(&self, region: usize) -> Vec<String> {
        let items = self.rows(region).into_iter().filter_map(|(_, _, item)| item.map(|item| show_item(&item)));
        items.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the kinds of the change records that are visible in a region's stream.
    fn changes(&self, region: usize) -> Vec<ChangeKind> {
        let shards = DescribeShards { stream: STREAM, after: None, shards_max: 9 };
        let Ok(Reply::Shards(shards)) = self.0[region].read(&shards.into()) else {
            panic!("listing the stream's shards failed")
        };
        let from = shards[0].starting;
        let read = ReadShard { stream: STREAM, shard: shards[0].id, from, records_max: 99, wait_ms: 0 };
        let Ok(Reply::ShardRecords(read)) = self.0[region].read(&read.into()) else {
            panic!("reading the shard failed")
        };
        read.records.into_iter().filter(|record| record.is_visible()).map(|record| record.kind).collect()
    }

    fn assert_equal_items(&self) {
        let items = |region| self.rows(region).into_iter().filter(|(_, _, item)| item.is_some()).collect::<Vec<_>>();
        for region in 1..self.0.len() {
            assert_eq!(items(region), items(0), "region {region} differs from region 0");
        }
    }

    fn assert_equal(&self) {
        for region in 1..self.0.len() {
            assert_eq!(self.rows(region), self.rows(0), "region {region} differs from region 0");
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
    fn regions_converge_after_exchanging_all_writes(steps in proptest::collection::vec(step(), 1..80)) {
        let mut fixture = Fixture::of(&table(false, true));
        let mut versions = std::collections::BTreeMap::new();
        for step in steps {
            match step {
                Step::Put(region, item, value) => fixture.write(region, &format!("put a={item} x={value}")),
                Step::Delete(region, item) => fixture.write(region, &format!("delete a={item}")),
                Step::Send(from, to) if from != to => drop(fixture.send(from, to)),
                Step::Send(..) => {}
                Step::Wait(region, ms) => fixture.0[region].now_ms += ms,
                Step::DropTombstones(region) => fixture.drop_tombstones(region),
            }
            for region in 0..REGIONS.len() {
                for (row_key, version, _) in fixture.rows(region) {
                    let greatest = versions.entry(row_key[10..].to_vec()).or_insert(Timestamp::MIN);
                    *greatest = version.max(*greatest);
                }
            }
        }
        fixture.exchange_all();
        fixture.assert_equal_items();
        for (row_key, version, _) in fixture.rows(0) {
            prop_assert_eq!(Some(&version), versions.get(&row_key[10..]), "the greatest version should win");
        }
    }
}

#[test]
fn writes_with_the_same_time_converge_in_all_regions() {
    let mut fixture = Fixture::of(&table(false, false));
    for item in 0..50 {
        for region in 0..REGIONS.len() {
            fixture.write(region, &format!("put a={item} x={region}"));
        }
    }
    fixture.exchange_all();
    fixture.assert_equal();
}

#[test]
fn older_write_does_not_resurrect_a_deleted_item() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.write(0, "put a=1 x=1");
    fixture.exchange_all();
    fixture.0[1].now_ms += 10;
    fixture.write(1, "put a=1 x=2");
    fixture.0[0].now_ms += 20;
    fixture.write(0, "delete a=1");
    assert_eq!(fixture.send(0, 1).1.conflicts, [], "a newer incoming write is not a conflict");
    let (_, merged) = fixture.send(1, 0);
    assert_eq!(merged.conflicts.len(), 1, "the write should conflict with the concurrent delete");
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(0), Vec::<String>::new());
    fixture.write(2, "put a=1 x=3");
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(0), ["a=1 x=3"], "a write over a tombstone should win despite a slow clock");
}

#[test]
fn tombstones_are_dropped_once_all_regions_have_caught_up() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.write(0, "put a=1 x=1");
    fixture.exchange_all();
    fixture.0[1].now_ms += 5;
    fixture.write(1, "put a=1 x=2");
    fixture.0[0].now_ms += 10;
    fixture.write(0, "delete a=1");
    fixture.send_all(0, 1);
    fixture.send_all(0, 2);
    for region in 0..3 {
        fixture.drop_tombstones(region);
        assert_eq!(fixture.rows(region).len(), 1, "the tombstone must stay while an older write may be in flight");
    }
    // Run several rounds of replication, because each region learns of the other regions' progress one round late.
    for _ in 0..3 {
        fixture.0.iter_mut().for_each(|leader| leader.now_ms += 10);
        for region in 0..3 {
            fixture.write(region, &format!("put a=9{region} x=1"));
        }
        fixture.exchange_all();
    }
    for region in 0..3 {
        fixture.drop_tombstones(region);
        assert_eq!(fixture.items(region).len(), fixture.rows(region).len(), "all tombstones should be dropped");
    }
    fixture.assert_equal();
}

#[test]
fn fast_clock_in_one_region_affects_only_the_versions_of_items_written_there() {
    let mut fixture = Fixture::of(&table(false, false));
    let hours = 6 * 3_600_000;
    fixture.0[1].now_ms += hours;
    fixture.write(1, "put a=1 x=1");
    fixture.send(1, 0);
    fixture.write(0, "put a=1 x=2");
    fixture.write(0, "put a=2 x=2");
    assert!(
        fixture.0[0].replica.state.last_timestamp().wall_ms < hours,
        "the receiving partition's timestamp must not jump"
    );
    fixture.0[2].now_ms += 1_000;
    fixture.write(2, "put a=2 x=3");
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(0), ["a=1 x=2", "a=2 x=3"]);
}

#[test]
fn rewriting_an_identical_item_replicates_but_is_hidden_from_streams() {
    let mut fixture = Fixture::of(&table(false, true));
    fixture.write(0, "put a=1 x=1");
    fixture.exchange_all();
    fixture.0[0].now_ms += 10;
    fixture.write(0, "put a=1 x=2");
    fixture.0[1].now_ms += 20;
    fixture.write(1, "put a=1 x=1");
    assert_eq!(fixture.changes(1), [ChangeKind::Insert]);
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(0), ["a=1 x=1"]);
}

#[test]
fn replicated_writes_are_not_forwarded_or_echoed() {
    let mut fixture = Fixture::of(&table(false, true));
    fixture.exchange_all();
    for item in 0..5 {
        fixture.write(0, &format!("put a={item} x=1"));
    }
    assert_eq!(
        fixture.send_all(0, 1) + fixture.send_all(0, 2),
        10,
        "each write should be sent once to each other region"
    );
    for from in [1, 2] {
        for to in (0..3).filter(|to| *to != from) {
            assert_eq!(fixture.send_all(from, to), 0, "writes received from another region must not be forwarded");
        }
    }
}

#[test]
fn replicated_write_waits_for_the_transaction_on_its_item() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.exchange_all();
    let transaction = TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let Command::Put(put) = command("put a=1 x=2") else { panic!("expected a put command") };
    let home = ItemLocation { table: TABLE, position: Token::MIN.start() };
    let prepare = Prepare { transaction, home, writes: vec![TransactionWrite::Put(put)], request: None };
    let Ok(Reply::Prepared(prepared)) = fixture.0[1].write(&prepare.into()) else { panic!("the prepare failed") };
    fixture.write(0, "put a=1 x=1");
    fixture.write(0, "put a=2 x=1");
    let (_, merged) = fixture.send(0, 1);
    assert_eq!(
        (merged.busy.len(), fixture.items(1)),
        (1, vec!["a=2 x=1".to_owned()]),
        "only the locked item should wait"
    );
    let commit = Verdict::Commit {
        prepared: prepared.timestamp,
        participants: Vec::new(),
        request: None,
        home: KeyPosition::MIN,
    };
    let Ok(Reply::Decided(_)) = fixture.0[1].write(&Decide { transaction, verdict: commit }.into()) else { panic!() };
    let committed = Some(fixture.0[1].replica.state.last_timestamp());
    fixture.0[1].write(&Finish::of(transaction, committed).into()).expect("finishing the transaction should succeed");
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(0), ["a=1 x=2", "a=2 x=1"], "the transaction committed later, so it should win");
}

#[test]
fn ttl_renewal_wins_over_expiry_in_another_region() {
    // The clock of the region that extends the TTL is ahead of, equal to, or behind the time of the write that set the
    // original TTL.
    for (writer, renewed_ms) in [(0, 99_000), (1, 5_000), (2, 4_000)] {
        for expiring in [0, 2] {
            let time_to_live =
                TimeToLive { attribute: "t".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
            let mut fixture =
                Fixture::of(&TableDescription { time_to_live: Some(time_to_live), ..table(false, false) });
            fixture.0[writer].now_ms = 5_000;
            fixture.write(writer, "put a=2 t=100");
            fixture.write(writer, "put a=1 t=100");
            fixture.exchange_all();
            fixture.0[1].now_ms = renewed_ms;
            fixture.write(1, "put a=1 t=900");
            let there = &mut fixture.0[expiring];
            there.now_ms = 101_000;
            let rows = there.replica.store.family(FamilyKind::Items).map(|(key, _)| key.clone());
            let bounds = key::token_bounds(TABLE, EXPIRIES, Token::MIN, Token::MAX);
            let due = rows.filter(|key| *key >= bounds.0 && Some(key) < bounds.1.as_ref()).map(Into::into).collect();
            assert_eq!(there.write(&Expire { due, window: Window::at(101_000) }.into()), Ok(Reply::Expired(2)));
            fixture.exchange_all();
            fixture.assert_equal();
            assert_eq!(fixture.items(0), ["a=1 t=900"], "written in {writer}, expired in {expiring}");
        }
    }
}

#[test]
fn region_that_lags_too_far_is_sent_a_copy_of_recent_items_instead_of_the_change_log() {
    let mut fixture = Fixture::of(&table(false, false));
    let text = "x".repeat(300_000);
    fixture.write(0, &format!("put a=1 x={text}"));
    fixture.write(1, "put a=90 x=1");
    fixture.exchange_all();
    let release = |fixture: &mut Fixture| {
        let released = fixture.0[0].evaluate(&ReleaseLog { region: REGIONS[1] }.into()).effects.is_some();
        fixture.0[0].propose().map(|entry| fixture.0[0].commit(&entry));
        released
    };
    assert!(!release(&mut fixture), "a small backlog should not be released");
    for item in 2..20 {
        fixture.0[0].now_ms += 1;
        fixture.write(0, &format!("put a={item} x={text}"));
    }
    fixture.write(0, "delete a=1");
    fixture.send_all(0, 2);
    fixture.write(1, "put a=91 x=1");
    assert!(release(&mut fixture));
    assert_eq!(fixture.0[0].replica.state.change_log().kept_bytes(), 0, "the change log should be fully trimmed");
    let sent = fixture.send_all(0, 1);
    assert!((19..22).contains(&sent), "sent {sent} items, expected about 18 new ones and one delete");
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(1).len(), 20);
}

#[test]
fn remaining_regions_exchange_the_partly_replicated_writes_of_a_lost_region() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.write(0, "put a=1 x=1");
    fixture.exchange_all();
    fixture.write(0, "delete a=1");
    fixture.write(0, "put a=2 x=2");
    fixture.send_all(0, 1);
    for (region, other) in [(1, 2), (2, 1)] {
        let to = BTreeSet::from([REGIONS[other]]);
        let left = Replicate { version: 2, region: REGIONS[region], to, lost: BTreeSet::from([REGIONS[0]]) };
        fixture.0[region].write(&left.into()).expect("removing the region should succeed");
    }
    fixture.send_all(1, 2);
    fixture.send_all(2, 1);
    assert_eq!(fixture.rows(1), fixture.rows(2));
    assert_eq!(fixture.items(2), ["a=2 x=2"]);
}

#[test]
fn table_that_stops_replicating_drops_its_tombstones() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.write(0, "put a=1 x=1");
    fixture.write(0, "delete a=1");
    assert_eq!(fixture.rows(0).len(), 1);
    let alone = Replicate { version: 2, region: REGIONS[0], to: BTreeSet::new(), lost: BTreeSet::new() };
    fixture.0[0].write(&alone.into()).expect("disabling replication should succeed");
    assert_eq!(fixture.rows(0), []);
    let merge = Merge { items: Vec::new() };
    assert!(matches!(fixture.0[0].write(&merge.into()), Err(Refusal::Unavailable(_))));
}

#[test]
fn region_with_a_fast_clock_stops_winning_conflicts_once_the_skew_is_known() {
    let mut fixture = Fixture::of(&table(false, false));
    let hours = 6 * 3_600_000;
    (fixture.0[1].now_ms, fixture.0[1].ahead_ms) = (1_000 + hours, None);
    fixture.write(1, "put a=1 x=1");
    fixture.exchange_all();
    fixture.0[1].ahead_ms = Some(hours);
    fixture.write(1, "put a=2 x=1");
    fixture.0[0].now_ms += 10;
    fixture.write(0, "put a=2 x=2");
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(0), ["a=1 x=1", "a=2 x=2"]);
}

#[test]
fn new_write_is_never_timestamped_before_a_time_already_reported_as_replicated() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.0[0].now_ms = 9_000;
    let RegionFeed { up_to, copy, copied, watermark_ms, .. } = fixture.feed(0, 1);
    fixture.0[0].evaluate(&MoveRegionFeed { region: REGIONS[1], to: up_to, watermark_ms, copy, copied }.into());
    // Set the other regions' clocks back. The Raft entry that raises the minimum item version is still unapplied during
    // the first write, and is applied before the second.
    fixture.0[0].ahead_ms = Some(5_000);
    fixture.write(0, "put a=1 x=1");
    fixture.write(0, "put a=2 x=1");
    fixture.send_all(0, 1);
    assert_eq!(fixture.feed(0, 1).watermark_ms, Some(9_000));
    assert!(fixture.rows(0).iter().all(|(_, version, _)| version.wall_ms == 9_000));
}
