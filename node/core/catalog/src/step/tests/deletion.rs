//! What belongs to a table, an index or a stream goes with it, as the invariants check; and nothing else does.

use super::{global_indexes::index, *};

/// Makes a table with the indexes `a` and `b` and a stream, and gives them all that they can have.
fn furnish(catalog: &mut Catalog, name: &str) -> TableId {
    let (table, throughput) = (|| name.to_owned(), units(5, 5));
    let index = |name| edited(index(name, name, KeyType::String), |index| index.capacity.throughput = Some(throughput));
    let (billing, global_indexes) = (BillingSpec::Provisioned { throughput }, vec![index("a"), index("b")]);
    let id = make(catalog, TableSpec { billing, global_indexes, stream: Some(StreamView::KeysOnly), ..spec(name) });
    ready(catalog, id);
    for index in [None, Some("a".to_owned()), Some("b".to_owned())] {
        let mode = Some(InsightsMode::ThrottledKeys);
        done(catalog, Change::ChangeInsights { table: table(), index: index.clone(), mode });
        let resource = ScalingResource { table: table(), index, capacity_kind: CapacityKind::Read };
        let (min, max, role_arn, suspended, tags) = (Some(1), Some(9), None, None, BTreeMap::new());
        done(catalog, Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags }));
    }
    let acceleration = Acceleration { promise: Promise::Strong, is_for_http: true };
    done(catalog, Change::Accelerator(AcceleratorChange::Accelerate { table: table(), acceleration }));
    put_policy(catalog, name, None);
    furnish_stream(catalog, name);
    done(catalog, update(name, with(|update: &mut TableUpdate| update.billing_mode = Some(BillingMode::OnDemand))));
    ready(catalog, id);
    for owner in [id.0, id.0 + 1, id.0 + 2].map(TableId) {
        let first = catalog.routing().partitions(owner).next().expect("it has one").clone();
        let (partition, keep) = (first.id, first.members[1..].to_vec());
        done(catalog, Change::ReplicaLost { replica: first.members[0].replica });
        done(catalog, Change::PlanMembers(MembershipProposal { partition, epoch: 1, keep, add: Vec::new() }));
    }
    id
}

fn put_policy(catalog: &mut Catalog, table: &str, stream: Option<StreamLabel>) {
    let put = ResourcePolicyChange { table: table.into(), stream, expected: None, document: Some("p".into()) };
    done(catalog, Change::ResourcePolicy(Box::new(put)));
}

/// The table's stream gets a policy and a mapping.
fn furnish_stream(catalog: &mut Catalog, name: &str) {
    let (table, stream) = catalog.table(name).and_then(|table| Some((table.id, table.stream()?.label))).expect("there");
    put_policy(catalog, name, Some(stream));
    let (id, settings) = (MappingId(catalog.revision().into()), MappingSettings::new("f".into()));
    let (starting, tags) = (StartingPosition::Latest, BTreeMap::new());
    let create = MappingChange::Create { id, table, stream, starting, settings, enabled: true, tags };
    done(catalog, Change::Mapping(Box::new(create)));
}

/// The table `t` between two others.
fn furnished() -> (Catalog, TableId) {
    let mut catalog = cluster(3);
    let [_, id, _] = ["s", "t", "u"].map(|name| furnish(&mut catalog, name));
    (catalog, id)
}

/// How many there are of what each table and index has one of.
fn of_each_index(catalog: &Catalog) -> [usize; 4] {
    [catalog.insights.len(), catalog.scalable_targets.len(), catalog.plans.len(), catalog.lost_replicas.len()]
}

/// Policies, and mappings that are not being deleted.
fn of_streams(catalog: &Catalog) -> (usize, usize) {
    let running = catalog.mappings.0.values().filter(|mapping| mapping.state != MappingState::Deleting);
    (catalog.resource_policies.0.len(), running.count())
}

fn delete(catalog: &mut Catalog, id: TableId, now_ms: u64) {
    step(catalog, now_ms, Change::DeleteTable { name: "t".into() }).expect("it is idle");
    step(catalog, now_ms, Change::TableDeleted { id }).expect("news are never refused");
}

fn forget(catalog: &mut Catalog, table: TableId, now_ms: u64) {
    assert_eq!(catalog.tables_with_expired_streams(now_ms).collect::<Vec<_>>(), [table]);
    assert_ne!(step(catalog, now_ms, Change::ForgetStreams { table, now_ms }), Ok(Outcome::Unchanged));
}

#[test]
fn an_index_takes_only_its_own_with_it() {
    let (mut catalog, table) = furnished();
    let [a, b] = [0, 1].map(|place| described(&catalog).global_indexes[place].id);
    done(&mut catalog, global_indexes::drop("a"));
    let resource = ScalingResource { table: "t".into(), index: Some("a".into()), capacity_kind: CapacityKind::Read };
    assert_eq!(catalog.dimension(&resource), None);
    ready(&mut catalog, table);
    assert_eq!(done(&mut catalog, Change::IndexDeleted { table, index: b }), Outcome::Unchanged);
    assert_eq!(done(&mut catalog, Change::IndexBackfilled { table, index: a }), Outcome::Unchanged, "it came late");
    done(&mut catalog, Change::IndexDeleted { table, index: a });
    assert_eq!((of_each_index(&catalog), of_streams(&catalog)), ([8; 4], (6, 3)));
}

#[test]
fn a_table_takes_only_its_own_with_it_and_its_stream_the_rest() {
    let (mut catalog, id) = furnished();
    delete(&mut catalog, id, 2_000);
    assert_eq!((of_each_index(&catalog), of_streams(&catalog)), ([6, 6, 7, 7], (5, 3)));
    assert_eq!((catalog.accelerations.len(), catalog.on_demand_switches.len()), (2, 2));
    forget(&mut catalog, id, 2_000 + STREAM_RETENTION_MS);
    assert_eq!((of_each_index(&catalog), of_streams(&catalog)), ([6; 4], (4, 2)));
    assert_eq!(catalog.mappings.0.len(), 2);
}

#[test]
fn streams_end_one_after_the_other_whether_their_table_is_there_or_not() {
    for is_deleted in [false, true] {
        let (mut catalog, id) = furnished();
        for stream in [StreamUpdate::Disable, StreamUpdate::Enable(StreamView::NewImage)] {
            done(&mut catalog, update_with(|update| update.stream = Some(stream)));
            ready(&mut catalog, id);
        }
        furnish_stream(&mut catalog, "t");
        if is_deleted {
            delete(&mut catalog, id, 2_000);
        }
        // The other tables' streams have the label of the first one.
        let read = |catalog: &Catalog, now_ms| {
            [1_000, 1_001].map(StreamLabel).map(|label| {
                assert_eq!(catalog.stream("t", label, now_ms), catalog.stream_of(id, label, now_ms));
                catalog.stream_of(id, label, now_ms).is_some()
            })
        };
        let over_ms = 1_000 + STREAM_RETENTION_MS;
        assert_eq!([read(&catalog, over_ms - 1), read(&catalog, over_ms)], [[true, true], [false, true]]);
        forget(&mut catalog, id, over_ms);
        assert_eq!(read(&catalog, over_ms - 1), [false, true]);
        assert_eq!(of_streams(&catalog), (6 - usize::from(is_deleted), 3));
    }
}

#[test]
fn late_news_brings_no_table_back_that_is_being_deleted() {
    let (mut catalog, id) = cluster_with(spec("t"));
    let expire =
        Change::ChangeTimeToLive { table: "t".into(), attribute: "a".into(), enabled: true, at_any_time: true };
    done(&mut catalog, expire);
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    let version = described(&catalog).version;
    for late in [Change::TableReady { id, version }, Change::TimeToLiveReady { table: id, changed_ms: 1_000 }] {
        assert_eq!(done(&mut catalog, late), Outcome::Unchanged);
    }
    let resource = ScalingResource { table: "t".into(), index: None, capacity_kind: CapacityKind::Read };
    assert_eq!(catalog.dimension(&resource), None);
}

#[test]
fn a_table_that_is_loaded_waits_until_it_is_finished_or_abandoned() {
    let mut catalog = cluster(4);
    let new = loading::NewTable { spec: spec("t"), partitions: Some(2), tables_max: Some(1), avoid: vec![NodeId(2)] };
    let at = Stamp { now_ms: 1_000 };
    let id = loading::begin(&mut catalog, new.clone(), &at).expect("there is room").id;
    assert!(loading::begin(&mut catalog, loading::NewTable { spec: spec("u"), ..new }, &at).is_err());
    assert_eq!(placed(&catalog, id), vec![BTreeSet::from([1, 3, 4]); 2]);
    for (finishes, status) in [(true, TableStatus::Active), (false, TableStatus::Deleting)] {
        let mut catalog = catalog.clone();
        assert!(loading::is_loading(&catalog, id));
        assert_eq!(done(&mut catalog, Change::TableReady { id, version: 1 }), Outcome::Unchanged);
        if finishes {
            assert_eq!(loading::finish(&mut catalog, id), Outcome::Done);
        }
        loading::abandon(&mut catalog, id);
        ready(&mut catalog, id);
        assert_eq!((described(&catalog).status, loading::is_loading(&catalog, id)), (status, false));
    }
}
