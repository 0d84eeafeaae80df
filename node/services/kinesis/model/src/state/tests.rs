use super::*;
use proptest::prelude::*;
use stator_catalog::{
    Catalog, CatalogRefusal, Outcome,
    section::{Event, Section},
    testing,
};

const ID: StreamId = StreamId(u64::MAX - 7);
const HOUR_MS: u64 = 3_600_000;

fn creation(name: &str, id: StreamId, shard_count: Option<u32>) -> StreamChange {
    StreamChange::Create(NewStream {
        name: name.into(),
        id,
        mode: StreamMode::Provisioned,
        shard_count,
        tags: Tags::new(),
    })
}

fn with_stream(shard_count: u32) -> Catalog {
    let mut catalog = testing::cluster(1);
    testing::step_at(&mut catalog, creation("s", ID, Some(shard_count)), 1_000).unwrap();
    catalog
}

fn stream(catalog: &Catalog) -> Arc<Stream> {
    catalog.section::<Streams>().stream("s").unwrap().clone()
}

fn apply(catalog: &mut Catalog, change: StreamChange, now_ms: u64) -> Result<Outcome, StreamRefusal> {
    testing::step_at(catalog, change, now_ms).map_err(|refusal| *refusal.get::<Streams>().unwrap())
}

fn update(catalog: &mut Catalog, update: StreamUpdate) -> Result<Outcome, StreamRefusal> {
    apply(catalog, StreamChange::Update(ID, update), 2_000)
}

fn finish_closing(catalog: &mut Catalog, now_ms: u64) {
    let all = stream(catalog).shards.iter().map(|shard| shard.index).collect();
    apply(catalog, StreamChange::Update(ID, StreamUpdate::FinishClosing(all)), now_ms).unwrap();
}

fn split(shard: u32, new_starting_hash_key: u128) -> StreamUpdate {
    StreamUpdate::Split { shard, new_starting_hash_key }
}

proptest! {
    #[test]
    fn scaling_gives_uniform_shards_whose_ranges_come_from_their_parents(
        count in 2u32..12, cut in 1..u128::MAX / 12, target in 2u32..26
    ) {
        let mut catalog = with_stream(count);
        update(&mut catalog, split(0, cut)).unwrap();
        finish_closing(&mut catalog, 3_000);
        let target = target.clamp((count + 2) / 2, 2 * count + 2);
        update(&mut catalog, StreamUpdate::SetShardCount(target)).unwrap();
        let stream = stream(&catalog);
        let mut open: Vec<HashRange> = stream.open_shards().map(|shard| shard.range).collect();
        open.sort_by_key(|range| range.first);
        prop_assert_eq!(open, HashRange::uniform(target).collect::<Vec<_>>());
        for shard in &stream.shards {
            let children: Vec<&Shard> = stream.children(shard.index).collect();
            let is_covered = |key| children.iter().any(|child| child.range.contains(key));
            prop_assert_eq!(shard.is_open(), children.is_empty());
            prop_assert!(shard.is_open() || is_covered(shard.range.first) && is_covered(shard.range.last));
            prop_assert!(shard.parents.len() <= 2);
            let ending = shard.ending_sequence_number();
            prop_assert!(children.iter().all(|child| Some(child.starting_sequence_number()) > ending));
            let found = catalog.section::<Streams>().shard_by_entity(stream.entity(shard));
            prop_assert_eq!(found.map(|(_, found)| found), Some(shard));
        }
    }

    #[test]
    fn sequence_numbers_parse_back_and_sort_as_text(a in any::<(u32, u64)>(), b in any::<(u32, u64)>()) {
        let [a, b] = [a, b].map(|(shard, number)| SequenceNumber { shard, number });
        prop_assert_eq!(SequenceNumber::parse(&a.to_string()), Some(a));
        prop_assert_eq!(a.to_string().cmp(&b.to_string()), a.cmp(&b));
        prop_assert_eq!(parse_shard_id(&shard_id(a.shard)), Some(a.shard));
    }

    #[test]
    fn record_decodes_to_the_encoded_one(partition_key in ".{0,40}", data in any::<Vec<u8>>()) {
        let _ = (Record::decode(&data), SequenceNumber::parse(&partition_key), parse_shard_id(&partition_key));
        let record = Record { partition_key, data: data.into() };
        prop_assert_eq!(Record::decode(&record.encode()), Ok(record));
    }
}

#[test]
fn hash_key_is_the_md5_and_uniform_ranges_cover_all_keys() {
    assert_eq!(hash_key("a"), 0x0cc175b9c0f1b6a831c399e269772661);
    let starts: Vec<u128> = HashRange::uniform(3).map(|range| range.first).collect();
    assert_eq!(starts, [0, u128::MAX / 3, u128::MAX / 3 * 2]);
    assert_eq!(HashRange::uniform(1).collect::<Vec<_>>(), [HashRange { first: 0, last: u128::MAX }]);
}

#[test]
fn invalid_update_is_refused_with_its_reason() {
    let mut catalog = with_stream(3);
    let consumer = || StreamUpdate::RegisterConsumer { name: "c".into(), tags: Tags::new() };
    update(&mut catalog, consumer()).unwrap();
    let tag =
        StreamUpdate::Tag { arn: stream(&catalog).arn.clone(), set: testing::numbered_tags(0..51, ""), remove: vec![] };
    for (change, refusal) in [
        (split(0, 0), StreamRefusal::HashKeyOutsideShard(0)),
        (split(3, 1), StreamRefusal::NoSuchShard(3)),
        (StreamUpdate::Merge { shard: 0, adjacent: 2 }, StreamRefusal::NotAdjacent(0, 2)),
        (StreamUpdate::SetShardCount(7), StreamRefusal::ScalingOutOfRange { open: 3 }),
        (StreamUpdate::SetShardCount(1), StreamRefusal::ScalingOutOfRange { open: 3 }),
        (StreamUpdate::IncreaseRetention(8_761), StreamRefusal::RetentionOutOfRange),
        (StreamUpdate::DecreaseRetention(25), StreamRefusal::RetentionInWrongDirection { hours: 24 }),
        (consumer(), StreamRefusal::ConsumerExists),
        (StreamUpdate::Delete { enforce_consumer_deletion: false }, StreamRefusal::HasConsumers),
        (tag, StreamRefusal::TooManyTags),
    ] {
        assert_eq!(update(&mut catalog, change), Err(refusal));
    }
    update(&mut catalog, split(0, 1)).unwrap();
    assert_eq!(update(&mut catalog, split(4, 2)), Err(StreamRefusal::NotActive));
    let too_many = creation("t", StreamId(1), Some(OPEN_SHARDS_MAX as u32 - 3));
    assert_eq!(apply(&mut catalog, too_many, 2_000), Err(StreamRefusal::TooManyOpenShards));
}

#[test]
fn closed_shards_expire_after_the_retention_by_both_clocks_and_not_before_their_parents() {
    let mut catalog = with_stream(1);
    update(&mut catalog, split(0, 9)).unwrap();
    finish_closing(&mut catalog, 2 * HOUR_MS);
    update(&mut catalog, StreamUpdate::Merge { shard: 2, adjacent: 1 }).unwrap();
    finish_closing(&mut catalog, HOUR_MS);
    for (age_hours, now_hours, count) in [(25, 99, 4), (99, 25, 4), (26, 26, 1)] {
        let remove = StreamChange::Update(ID, StreamUpdate::RemoveExpiredShards(age_hours * HOUR_MS));
        apply(&mut catalog, remove, now_hours * HOUR_MS).unwrap();
        assert_eq!(stream(&catalog).shards.len(), count);
    }
    assert!(stream(&catalog).may_read(&stream(&catalog).shards[0], |_| false));
}

#[test]
fn definition_is_restored_from_json_with_its_open_shards_and_new_policy_revisions() {
    let mut catalog = with_stream(1);
    update(&mut catalog, split(0, u128::MAX)).unwrap();
    let arn = stream(&catalog).arn.clone();
    update(&mut catalog, StreamUpdate::SetPolicy { arn: arn.clone(), document: Some("{}".into()) }).unwrap();
    let json = serde_json::to_value(stream(&catalog).definition()).unwrap();
    let mut other = testing::cluster(1);
    apply(&mut other, StreamChange::Restore(serde_json::from_value(json).unwrap()), 5_000).unwrap();
    let restored = other.section::<Streams>().stream_by_arn(&arn).unwrap();
    assert_eq!((restored.status, restored.shards.len()), (StreamStatus::Active, 2));
    assert_eq!(restored.policy.as_ref().map(|policy| policy.revision), Some(5_000));
}

#[test]
fn destination_follows_its_requests_its_stream_and_recoveries() {
    let mut catalog = with_stream(1);
    let table = testing::active(&mut catalog, testing::spec("table"));
    let change = |catalog: &mut Catalog, update| testing::step_at(catalog, StreamChange::Destination(table, update), 9);
    let current = |catalog: &Catalog| Destination::clone(catalog.section::<Streams>().destination(table).unwrap());
    let enable = DestinationUpdate::Enable(ID, Precision::Millisecond);
    change(&mut catalog, enable).unwrap();
    assert!(matches!(change(&mut catalog, enable), Err(CatalogRefusal::Invalid(_))));
    assert_eq!(change(&mut catalog, DestinationUpdate::Fail(8, Failure::BacklogFull)), Ok(Outcome::Unchanged));
    Streams::on_event(&mut catalog, Event::Recovered);
    assert_eq!(change(&mut catalog, DestinationUpdate::Finish(9)), Ok(Outcome::Unchanged));
    change(&mut catalog, DestinationUpdate::Finish(10)).unwrap();
    assert_eq!((current(&catalog).status, current(&catalog).first_version), (DestinationStatus::Active, 10));

    update(&mut catalog, StreamUpdate::Delete { enforce_consumer_deletion: false }).unwrap();
    change(&mut catalog, DestinationUpdate::Finish(11)).unwrap();
    let failed = current(&catalog);
    assert_eq!((failed.status, failed.failure), (DestinationStatus::Disabled, Some(Failure::StreamDeleted)));
    change(&mut catalog, DestinationUpdate::Disable(ID)).unwrap();
    assert_eq!(current(&catalog), Destination { failure: None, ..failed });
    Streams::on_event(&mut catalog, Event::TableDeleted(table));
    assert_eq!(catalog.section::<Streams>().destinations().count(), 0);
}
