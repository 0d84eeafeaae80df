//! Tests of the changes to the mappings of Kinesis streams.

use crate::state::*;
use stator_catalog::{
    Catalog, CatalogRefusal, Change, ClusterIdentity, MappingId, NodeInfo, Secret, Stamp,
    section::{Event, Section},
};
use stator_kinesis_model::state::{NewStream, StreamChange, StreamId, StreamMode, StreamUpdate, Streams};
use std::{collections::BTreeMap, sync::Arc};

const AT: Stamp = Stamp { now_ms: 5_000 };

fn catalog_with_stream(id: u64) -> Catalog {
    let (mut catalog, node) = (Catalog::default(), NodeInfo { directory: 1, format: 1, ..NodeInfo::default() });
    let identity =
        ClusterIdentity { cluster_id: 1, region: "r".into(), account_id: "0".into(), authority: Secret::default() };
    catalog.step(Change::InitCluster { identity, node }, &AT).unwrap();
    create_stream(&mut catalog, id);
    catalog
}

fn create_stream(catalog: &mut Catalog, id: u64) {
    let (name, id, tags) = ("s".to_owned(), StreamId(id), BTreeMap::new());
    let new = NewStream { name, id, mode: StreamMode::OnDemand, shard_count: None, tags };
    Streams::apply(StreamChange::Create(new), catalog, &AT).unwrap();
}

fn create(catalog: &mut Catalog, id: u128, stream: u64) -> Option<CatalogRefusal> {
    let start = KinesisStart::Latest(Arc::new([(0, 9)].into()));
    let source = EventSource::kinesis("arn:aws:kinesis:r:0:stream/s".to_owned(), StreamId(stream), start);
    Mappings::apply(MappingChange::create(MappingId(id), source, MappingSettings::new("f".into())), catalog, &AT).err()
}

#[test]
fn stream_that_is_created_again_needs_a_new_mapping() {
    let mut catalog = catalog_with_stream(1);
    assert_eq!(create(&mut catalog, 1, 1), None);
    assert_eq!(create(&mut catalog, 2, 1), Some(CatalogRefusal::MappingExists(MappingId(1))));
    let delete = StreamChange::Update(StreamId(1), StreamUpdate::Delete { enforce_consumer_deletion: false });
    for change in [delete, StreamChange::FinishDeletion(StreamId(1))] {
        Streams::apply(change, &mut catalog, &AT).unwrap();
    }
    create_stream(&mut catalog, 2);
    assert_eq!((create(&mut catalog, 2, 1), create(&mut catalog, 2, 2)), (Some(CatalogRefusal::NoSuchStream), None));
    let sources = catalog.kinesis_mappings().iter().map(|one| one.source.find(&catalog).is_some());
    assert_eq!(sources.collect::<Vec<_>>(), [false, true]);
}

#[test]
fn cloned_mapping_is_disabled_and_reads_its_empty_stream_from_the_beginning() {
    let mut catalog = catalog_with_stream(1);
    assert_eq!(create(&mut catalog, 1, 1), None);
    Mappings::on_event(&mut catalog, Event::Cloned(&AT));
    let mapping = catalog.kinesis_mappings().get(MappingId(1)).unwrap();
    assert_eq!(
        (mapping.enabled, mapping.source.start.name(), mapping.source.start.first_number(0)),
        (false, "LATEST", 0)
    );
}

#[test]
fn changes_of_a_mapping_without_partitions_complete_at_once_and_a_stale_update_is_refused() {
    let (mut catalog, id) = (catalog_with_stream(1), MappingId(1));
    assert_eq!(create(&mut catalog, 1, 1), None);
    let before = catalog.mappings().get(id).unwrap().clone();
    let settings = MappingSettings { batch_size: 5, ..before.settings.clone() };
    let expected = Some(Box::new(before.settings.clone()));
    let update = MappingChange::Update { id, expected, settings, enabled: Some(false) };
    let mut apply =
        |change| Mappings::apply(change, &mut catalog, &AT).map(|outcome| outcome.get::<Mappings>().unwrap().state);
    assert_eq!((before.state, apply(update.clone())), (MappingState::Enabled, Ok(MappingState::Disabled)));
    assert_eq!(apply(update), Err(CatalogRefusal::MappingBusy(id)));
    assert_eq!(apply(MappingChange::Delete { id }), Ok(MappingState::Deleting));
    assert!(catalog.mappings().get(id).is_none());
}
