//! Tests event source mappings: state transitions, rejected changes, and deletion together with their stream.

use super::*;

const FUNCTION: &str = "arn:aws:lambda:us-east-1:000000000000:function:f";
const ID: MappingId = MappingId(7);

fn mapping_change(change: MappingChange) -> Change {
    Change::from(change)
}

fn create_mapping(table: &TableDescription, id: MappingId, function: &str, enabled: bool) -> Change {
    mapping_change(MappingChange::Create {
        id,
        source: EventSource::table(table.id, table.streams[0].label, StartingPosition::Latest),
        settings: MappingSettings::new(function.to_owned()),
        enabled,
        tags: BTreeMap::new(),
    })
}

fn table_with_stream() -> (Catalog, TableDescription) {
    let mut catalog = cluster(1);
    let id = create_table(&mut catalog, TableSpec { stream: Some(StreamView::KeysOnly), ..spec("t") });
    ready(&mut catalog, id);
    let table = TableDescription::clone(catalog.table_by_id(id).expect("the table was created"));
    (catalog, table)
}

fn state(catalog: &Catalog) -> Option<MappingState> {
    catalog.mappings().get(ID).map(|mapping| mapping.state)
}

fn mapping_ready(catalog: &mut Catalog) {
    let version = catalog.mappings().get(ID).expect("the mapping exists").version;
    done(catalog, mapping_change(MappingChange::Ready { id: ID, version }));
}

fn enable(enabled: bool) -> Change {
    let settings = MappingSettings::new(FUNCTION.to_owned());
    mapping_change(MappingChange::Update { id: ID, expected: None, settings, enabled: Some(enabled) })
}

#[test]
fn event_source_mapping_passes_through_a_transitional_state_for_each_change() {
    let (mut catalog, table) = table_with_stream();
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    assert_eq!(state(&catalog), Some(MappingState::Creating));
    let stale = mapping_change(MappingChange::Ready { id: ID, version: 0 });
    assert_eq!(done(&mut catalog, stale), Outcome::Unchanged, "a report for an earlier version is ignored");
    for (change, between, settled) in [
        (None, MappingState::Creating, MappingState::Enabled),
        (Some(enable(false)), MappingState::Disabling, MappingState::Disabled),
        (Some(enable(true)), MappingState::Enabling, MappingState::Enabled),
        (Some(enable(true)), MappingState::Updating, MappingState::Enabled),
    ] {
        if let Some(change) = change {
            done(&mut catalog, change);
        }
        assert_eq!(state(&catalog), Some(between));
        let delete = mapping_change(MappingChange::Delete { id: ID });
        assert_eq!(refused(&mut catalog, delete), CatalogRefusal::MappingBusy(ID));
        mapping_ready(&mut catalog);
        assert_eq!(state(&catalog), Some(settled));
    }
    done(&mut catalog, mapping_change(MappingChange::Delete { id: ID }));
    assert_eq!(state(&catalog), Some(MappingState::Deleting));
    mapping_ready(&mut catalog);
    assert_eq!(state(&catalog), None);
    assert_eq!(refused(&mut catalog, enable(true)), CatalogRefusal::NoSuchMapping(ID));
}

#[test]
fn second_mapping_for_the_same_stream_and_function_is_rejected() {
    let (mut catalog, table) = table_with_stream();
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, false));
    let second = create_mapping(&table, MappingId(8), FUNCTION, true);
    assert_eq!(refused(&mut catalog, second), CatalogRefusal::MappingExists(ID));
    done(&mut catalog, create_mapping(&table, MappingId(8), "another", true));
    mapping_ready(&mut catalog);
    assert_eq!(state(&catalog), Some(MappingState::Disabled));
    let settings = MappingSettings::new("another".to_owned());
    let duplicate = mapping_change(MappingChange::Update { id: ID, expected: None, settings, enabled: None });
    assert_eq!(refused(&mut catalog, duplicate), CatalogRefusal::MappingExists(MappingId(8)));
}

#[test]
fn mapping_for_an_unknown_stream_is_rejected() {
    let (mut catalog, mut table) = table_with_stream();
    table.streams[0].label = StreamLabel(5);
    let other = create_mapping(&table, ID, FUNCTION, true);
    assert_eq!(refused(&mut catalog, other), CatalogRefusal::NoSuchStream);
}

#[test]
fn mapping_is_deleted_when_its_stream_expires() {
    let (mut catalog, table) = table_with_stream();
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    mapping_ready(&mut catalog);
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    done(&mut catalog, Change::TableDeleted { id: table.id });
    assert_eq!(state(&catalog), Some(MappingState::Enabled), "the stream stays readable for 24 hours");
    let now_ms = 1_000 + STREAM_RETENTION_MS;
    done(&mut catalog, Change::ForgetStreams { table: table.id, now_ms });
    assert_eq!(state(&catalog), None);

    let (mut catalog, table) = table_with_stream();
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    mapping_ready(&mut catalog);
    let disable = TableUpdate { stream: Some(StreamUpdate::Disable), ..TableUpdate::default() };
    done(&mut catalog, update("t", disable));
    ready(&mut catalog, table.id);
    done(&mut catalog, Change::ForgetStreams { table: table.id, now_ms });
    assert_eq!(state(&catalog), Some(MappingState::Deleting), "the table's partitions must still be notified");
}

#[test]
fn event_source_mapping_is_kept_when_an_older_stream_of_its_table_expires() {
    let (mut catalog, table) = table_with_stream();
    let switch = |catalog: &mut Catalog, stream, now_ms| {
        let change = update("t", TableUpdate { stream: Some(stream), ..TableUpdate::default() });
        catalog.step(change, &Stamp { now_ms }).expect("the table is active");
        ready(catalog, table.id);
    };
    switch(&mut catalog, StreamUpdate::Disable, 1_000);
    switch(&mut catalog, StreamUpdate::Enable(StreamView::KeysOnly), 2_000);
    assert_eq!(refused(&mut catalog, create_mapping(&table, ID, FUNCTION, true)), CatalogRefusal::NoSuchStream);
    let mut table = TableDescription::clone(catalog.table("t").expect("the table exists"));
    table.streams.retain(|stream| stream.status == StreamStatus::Enabled);
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    mapping_ready(&mut catalog);
    let forgotten = done(&mut catalog, Change::ForgetStreams { table: table.id, now_ms: 1_000 + STREAM_RETENTION_MS });
    assert_ne!(forgotten, Outcome::Unchanged);
    assert_eq!(state(&catalog), Some(MappingState::Enabled));
}

#[test]
fn last_processing_result_values_match_the_lambda_api() {
    use ProcessingResult::*;
    assert_eq!([NoRecords, Ok].map(ProcessingResult::text), ["No records processed", "OK"]);
    assert!([Problem, Denied].iter().all(|result| result.text().starts_with("PROBLEM: ")));
}

#[test]
fn event_source_mapping_version_increases_with_each_change_except_a_new_processing_result() {
    let (mut catalog, table) = table_with_stream();
    let (stream, starting, tags) = (table.streams[0].label, StartingPosition::TrimHorizon, numbered_tags(0..1, "a"));
    let settings = MappingSettings::new(FUNCTION.to_owned());
    let mut expected = Mapping {
        id: ID,
        source: EventSource::Table(TableSource { table: table.id, table_name: "t".into(), stream, starting }.into()),
        settings: settings.clone(),
        state: MappingState::Creating,
        enabled: false,
        version: 0,
        modified_ms: 2_000,
        result: ProcessingResult::NoRecords,
        tags: tags.clone(),
    };
    let create = MappingChange::Create {
        id: ID,
        source: EventSource::table(table.id, stream, starting),
        settings,
        enabled: false,
        tags,
    };
    let sized = |batch_size| MappingSettings { batch_size, ..MappingSettings::new(FUNCTION.to_owned()) };
    let update =
        |batch_size, enabled| MappingChange::Update { id: ID, expected: None, settings: sized(batch_size), enabled };
    let ready = |version| MappingChange::Ready { id: ID, version };
    for (change, state, enabled, batch_size) in [
        (create, MappingState::Creating, false, 100),
        (ready(1), MappingState::Disabled, false, 100),
        (update(5, None), MappingState::Disabled, false, 5),
        (update(6, Some(true)), MappingState::Enabling, true, 6),
        (ready(4), MappingState::Enabled, true, 6),
        (update(7, None), MappingState::Updating, true, 7),
        (ready(6), MappingState::Enabled, true, 7),
        (MappingChange::Delete { id: ID }, MappingState::Deleting, true, 7),
    ] {
        let (settings, version, modified_ms) = (sized(batch_size), expected.version + 1, expected.modified_ms + 1);
        expected = Mapping { state, enabled, settings, version, modified_ms, ..expected };
        let outcome = step_at(&mut catalog, mapping_change(change), modified_ms);
        assert_eq!(outcome, Ok(Outcome::of::<Mappings>(expected.clone().into())));
        expected.result = [ProcessingResult::Ok, ProcessingResult::Problem][version as usize % 2];
        let result = mapping_change(MappingChange::Result { id: ID, result: expected.result });
        assert_eq!([0; 2].map(|_| done(&mut catalog, result.clone())), [Outcome::Done, Outcome::Unchanged]);
        let is_settled = matches!(state, MappingState::Enabled | MappingState::Disabled);
        for ignored_version in [version - 1, version + 1].into_iter().chain(is_settled.then_some(version)) {
            assert_eq!(done(&mut catalog, mapping_change(ready(ignored_version))), Outcome::Unchanged);
        }
        if !is_settled {
            assert_eq!(refused(&mut catalog, enable(true)), CatalogRefusal::MappingBusy(ID));
        }
        assert_eq!(**catalog.mappings().get(ID).expect("the mapping exists"), expected);
    }
}

#[test]
fn event_source_mapping_delivers_records_only_while_enabling_enabled_or_updating() {
    use MappingState::*;
    let (mut catalog, table) = table_with_stream();
    let Some(created) = done(&mut catalog, create_mapping(&table, ID, FUNCTION, true)).get::<Mappings>().cloned()
    else {
        panic!("expected a mapping")
    };
    for state in [Creating, Enabling, Enabled, Updating, Disabling, Disabled, Deleting] {
        let mapping = Mapping { state, ..Mapping::clone(&created) };
        assert_eq!(mapping.runs(), [Enabling, Enabled, Updating].contains(&state), "{state:?}");
        assert_eq!(mapping.has_started(), ![Creating, Deleting].contains(&state), "{state:?}");
        assert_eq!(state.name(), format!("{state:?}"));
    }
}

/// Adds `count` copies of the mapping [`ID`] for the given table and stream.
fn add_copies(catalog: &mut Catalog, count: usize, table: TableId, stream: StreamLabel) {
    let sample = Mapping {
        source: EventSource::table(table, stream, StartingPosition::Latest),
        ..Mapping::clone(&catalog.mappings().0[&ID])
    };
    for _ in 0..count {
        let id = MappingId(1_000 + catalog.mappings().0.len() as u128);
        catalog.section_mut::<Mappings>().0.insert(id, Mapping { id, ..sample.clone() }.into());
    }
}

#[test]
fn mappings_of_other_streams_count_against_the_cluster_limit_but_not_the_per_stream_limit() {
    let (mut catalog, table) = table_with_stream();
    let label = table.streams[0].label;
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    assert_eq!(refused(&mut catalog, create_mapping(&table, ID, "another", true)), CatalogRefusal::MappingExists(ID));
    mapping_ready(&mut catalog);
    add_copies(&mut catalog, MAPPINGS_OF_STREAM_MAX, table.id, StreamLabel(5));
    add_copies(&mut catalog, MAPPINGS_OF_STREAM_MAX, TableId(99), label);
    done(&mut catalog, enable(true));
    let mut without = catalog.clone();
    without.section_mut::<Mappings>().0.remove(&ID);
    done(&mut without, create_mapping(&table, ID, FUNCTION, true));
    for (of, count) in
        [(table.id, MAPPINGS_OF_STREAM_MAX - 2), (TableId(99), MAPPINGS_MAX - 2 * MAPPINGS_OF_STREAM_MAX - 2)]
    {
        let mut catalog = catalog.clone();
        add_copies(&mut catalog, count, of, label);
        done(&mut catalog, create_mapping(&table, MappingId(1), "last", true));
        let more = create_mapping(&table, MappingId(2), "more", true);
        assert!(matches!(refused(&mut catalog, more), CatalogRefusal::LimitExceeded(_)));
    }
}

#[test]
fn removing_a_stream_deletes_only_its_mappings_and_is_idempotent() {
    let (mut catalog, table) = table_with_stream();
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    add_copies(&mut catalog, 2, table.id, StreamLabel(5));
    add_copies(&mut catalog, 1, TableId(99), StreamLabel(5));
    for now_ms in [2_000, 3_000] {
        catalog.section_mut::<Mappings>().delete_without_stream(&table, now_ms);
        let (kept, deleted) = ((MappingState::Creating, 1, 1_000), (MappingState::Deleting, 2, 2_000));
        let all = catalog.mappings().iter().map(|mapping| (mapping.state, mapping.version, mapping.modified_ms));
        assert_eq!(all.collect::<Vec<_>>(), [kept, deleted, deleted, kept]);
    }
}

#[test]
fn default_mapping_settings_match_aws_lambda() {
    let plain = MappingSettings::new(String::new());
    assert_eq!(
        [plain.batch_size, plain.batching_window_s, plain.parallelization, plain.tumbling_window_s],
        [100, 0, 1, 0]
    );
    assert_eq!((plain.retries_max, plain.age_max_s), (None, None));
    assert!(!plain.bisects && !plain.reports_failures && !plain.counts_events);
}

#[test]
fn resetting_cluster_identity_disables_event_source_mappings_and_deletes_queued_invocations() {
    let mut catalog = cluster(1);
    let table = active(&mut catalog, TableSpec { stream: Some(StreamView::KeysOnly), ..spec("t") });
    let stream = description_of_t(&catalog).streams[0].label;
    for number in [1, 2] {
        let (id, starting, tags) = (MappingId(number), StartingPosition::Latest, BTreeMap::new());
        let settings = MappingSettings::new(format!("f{number}"));
        let create = MappingChange::Create {
            id,
            source: EventSource::table(table, stream, starting),
            settings,
            enabled: true,
            tags,
        };
        done(&mut catalog, create.into());
    }
    done(&mut catalog, mapping_change(MappingChange::Ready { id: MappingId(1), version: 1 }));
    let create_queue = || Change::CreateSystemTable { table: SystemTable::MESSAGES, avoid: Vec::new() };
    let queue = |catalog: &Catalog| catalog.system_table(SystemTable::MESSAGES).unwrap().id;
    done(&mut catalog, create_queue());
    let first_queue = queue(&catalog);

    done(&mut catalog, reset_identity());
    for Mapping { id, version, .. } in catalog.clone().mappings().iter().map(|mapping| &**mapping) {
        assert!(!catalog.mappings().get(*id).unwrap().runs());
        done(&mut catalog, mapping_change(MappingChange::Ready { id: *id, version: *version }));
        assert_eq!(catalog.mappings().get(*id).unwrap().state, MappingState::Disabled);
    }
    done(&mut catalog, Change::TableDeleted { id: first_queue });
    done(&mut catalog, create_queue());
    assert_ne!(queue(&catalog), first_queue);
}

#[test]
fn mapping_outlives_its_deleted_table_until_its_stream_expires() {
    let (mut catalog, table) = table_with_stream();
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    for stream in [StreamUpdate::Disable, StreamUpdate::Enable(StreamView::NewImage)] {
        done(&mut catalog, update("t", TableUpdate { stream: Some(stream), ..TableUpdate::default() }));
        ready(&mut catalog, table.id);
    }
    add_copies(&mut catalog, 1, table.id, StreamLabel(1_001));
    add_copies(&mut catalog, 1, TableId(99), table.streams[0].label);
    for change in [Change::DeleteTable { name: "t".into() }, Change::TableDeleted { id: table.id }] {
        step_at(&mut catalog, change, 2_000).expect("the table is idle");
    }
    assert!(catalog.streams_in_use().eq([table.id, table.id, TableId(99)]));
    let mut states_at = |now_ms| {
        done(&mut catalog, Change::ForgetStreams { table: table.id, now_ms });
        catalog.mappings().iter().map(|mapping| mapping.state).collect::<Vec<_>>()
    };
    use MappingState::{Creating, Deleting};
    assert_eq!(states_at(2_000), [Creating; 3]);
    assert_eq!(states_at(1_000 + STREAM_RETENTION_MS), [Deleting, Creating, Creating]);
    assert_eq!(states_at(2_000 + STREAM_RETENTION_MS), [Creating], "only the other table's mapping remains");
}

#[test]
fn changing_tags_of_a_mapping_keeps_its_state_and_enforces_the_limit() {
    let (mut catalog, table) = table_with_stream();
    let tags = |keys: std::ops::Range<usize>| keys.map(|key| (key.to_string(), String::new())).collect();
    let change = |set, remove| mapping_change(MappingChange::ChangeTags { id: ID, set, remove });
    assert_eq!(refused(&mut catalog, change(tags(0..1), Vec::new())), CatalogRefusal::NoSuchMapping(ID));
    done(&mut catalog, create_mapping(&table, ID, FUNCTION, true));
    let mapping = |catalog: &Catalog| Mapping::clone(catalog.mappings().get(ID).expect("the mapping exists"));
    let before = mapping(&catalog);
    done(&mut catalog, change(tags(0..50), Vec::new()));
    refused(&mut catalog, change(tags(50..51), Vec::new()));
    done(&mut catalog, change(BTreeMap::new(), vec!["0".to_owned()]));
    assert_eq!(mapping(&catalog), Mapping { tags: tags(1..50), ..before });
}
