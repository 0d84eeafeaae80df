use super::*;
use stator_aws::tags::TAGS_MAX;
use stator_catalog::testing;

fn stream(name: &str, id: u64) -> DeliveryStream {
    DeliveryStream {
        name: name.to_owned(),
        id,
        version: 1,
        created_ms: 1,
        updated_ms: None,
        is_paused: false,
        source: Source::DirectPut { throughput_hint: None },
        destination: Destination::default(),
        tags: BTreeMap::new(),
    }
}

fn step(catalog: &mut Catalog, change: FirehoseChange) -> Result<(), FirehoseRefusal> {
    let refusal = |refusal: CatalogRefusal| *refusal.get::<DeliveryStreams>().expect("the section should refuse");
    testing::step_at(catalog, change, 7).map(drop).map_err(refusal)
}

fn update(id: u64, version: u64) -> FirehoseChange {
    FirehoseChange::Update { id, version, destination: Box::default() }
}

fn catalog_with_stream() -> Catalog {
    register();
    let mut catalog = testing::cluster(1);
    assert_eq!(step(&mut catalog, FirehoseChange::Create(Box::new(stream("logs", 1)))), Ok(()));
    catalog
}

#[test]
fn change_for_an_old_version_or_a_deleted_stream_is_refused() {
    let catalog = &mut catalog_with_stream();
    let again = || FirehoseChange::Create(Box::new(stream("logs", 2)));
    assert_eq!(step(catalog, again()), Err(FirehoseRefusal::Exists));
    assert_eq!(step(catalog, update(1, 1)), Ok(()));
    assert_eq!(step(catalog, update(1, 1)), Err(FirehoseRefusal::OtherVersion(2)));
    assert_eq!((step(catalog, FirehoseChange::Delete(1)), step(catalog, again())), (Ok(()), Ok(())));
    assert_eq!(step(catalog, update(1, 1)), Err(FirehoseRefusal::NotFound));
}

#[test]
fn tags_beyond_the_limits_are_refused() {
    let catalog = &mut catalog_with_stream();
    let tag = |count, bytes| {
        let set = (0..count).map(|key: usize| (key.to_string(), "x".repeat(bytes))).collect();
        FirehoseChange::Tag { id: 1, set, remove: Vec::new() }
    };
    assert_eq!(step(catalog, tag(TAGS_MAX, 1)), Ok(()));
    assert_eq!(step(catalog, tag(TAGS_MAX + 1, 1)), Err(FirehoseRefusal::TooManyTags));
    assert_eq!(step(catalog, tag(1, STREAMS_BYTES_MAX)), Err(FirehoseRefusal::TooLarge));
}

#[test]
fn cloned_and_restored_streams_are_paused_until_their_next_update() {
    let catalog = &mut catalog_with_stream();
    DeliveryStreams::on_event(catalog, Event::Cloned(&Stamp { now_ms: 9 }));
    assert_eq!(step(catalog, FirehoseChange::restore(stream("restored", 1), 2)), Ok(()));
    let paused = |catalog: &Catalog| {
        catalog.section::<DeliveryStreams>().iter().map(|stream| stream.is_paused).collect::<Vec<_>>()
    };
    assert_eq!(paused(catalog), [true, true]);
    assert_eq!(step(catalog, update(2, 1)), Ok(()));
    assert_eq!(paused(catalog), [true, false]);
}

#[test]
fn cloned_stream_reads_its_source_from_the_start() {
    let catalog = &mut catalog_with_stream();
    let source = |start| Source::Kinesis { stream_arn: String::new(), role_arn: String::new(), start };
    let mut reader = stream("reader", 2);
    reader.source = source(vec![(reader.entity(LOG_KIND), 5)]);
    assert_eq!(step(catalog, FirehoseChange::Create(Box::new(reader))), Ok(()));
    DeliveryStreams::on_event(catalog, Event::Cloned(&Stamp { now_ms: 9 }));
    assert_eq!(catalog.section::<DeliveryStreams>().get("reader").unwrap().source, source(Vec::new()));
}
