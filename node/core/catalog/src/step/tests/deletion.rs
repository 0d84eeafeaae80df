//! Tests that deleting a table, index or stream removes its dependent state (checked by the invariants) and nothing
//! else.

use super::{global_indexes::index, *};

/// Creates a table with a stream and the indexes `a` and `b`, and attaches every kind of catalog record that must be
/// deleted with them, such as policies and scalable targets.
fn create_table_with_dependents(catalog: &mut Catalog, name: &str) -> TableId {
    let (table, throughput) = (|| name.to_owned(), units(5, 5));
    let index = |name| edited(index(name, name, KeyType::String), |index| index.capacity.throughput = Some(throughput));
    let (billing, global_indexes) = (BillingSpec::Provisioned { throughput }, vec![index("a"), index("b")]);
    let id =
        create_table(catalog, TableSpec { billing, global_indexes, stream: Some(StreamView::KeysOnly), ..spec(name) });
    ready(catalog, id);
    for index in [None, Some("a".to_owned()), Some("b".to_owned())] {
        let mode = Some(InsightsMode::ThrottledKeys);
        done(catalog, Change::ChangeInsights { table: table(), index: index.clone(), mode });
        let resource = ScalingResource { table: table(), index, capacity_kind: CapacityKind::Read };
        let (min, max, role_arn, suspended, tags) = (Some(1), Some(9), None, None, BTreeMap::new());
        done(catalog, Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags }));
    }
    let acceleration = Acceleration { consistency: ConsistencyLevel::Strong, is_for_http: true };
    done(catalog, Change::Accelerator(AcceleratorChange::Accelerate { table: table(), acceleration }));
    put_policy(catalog, name, None);
    put_stream_policy(catalog, name);
    done(catalog, update(name, with(|update: &mut TableUpdate| update.billing_mode = Some(BillingMode::OnDemand))));
    ready(catalog, id);
    for owner in [id.0, id.0 + 1, id.0 + 2].map(TableId) {
        let first = catalog.routing().partitions(owner).next().expect("the table or index has a partition").clone();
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

/// Creates the tables `s`, `t` and `u`, each with all kinds of catalog records that depend on a table. Returns the
/// catalog and the id of `t`.
fn three_tables_with_dependents() -> (Catalog, TableId) {
    let mut catalog = cluster(3);
    let [_, id, _] = ["s", "t", "u"].map(|name| create_table_with_dependents(&mut catalog, name));
    (catalog, id)
}

/// Counts Contributor Insights settings, scalable targets, pending membership changes and lost replicas. Each table and
/// index starts with one of each.
fn dependent_counts(catalog: &Catalog) -> [usize; 4] {
    [
        catalog.per_table.insights.len(),
        catalog.per_table.scalable_targets.len(),
        catalog.placement.plans.len(),
        catalog.placement.lost_replicas.len(),
    ]
}

fn policy_count(catalog: &Catalog) -> usize {
    catalog.per_table.resource_policies.0.len()
}

fn put_stream_policy(catalog: &mut Catalog, name: &str) {
    let stream = catalog.table(name).and_then(|table| table.stream()).expect("the table has a stream").label;
    put_policy(catalog, name, Some(stream));
}

fn delete(catalog: &mut Catalog, id: TableId, now_ms: u64) {
    step(catalog, now_ms, Change::DeleteTable { name: "t".into() }).expect("the table is idle");
    step(catalog, now_ms, Change::TableDeleted { id }).expect("a deletion report is never rejected");
}

fn forget(catalog: &mut Catalog, table: TableId, now_ms: u64) {
    assert_eq!(catalog.tables_with_expired_streams(now_ms).collect::<Vec<_>>(), [table]);
    assert_ne!(step(catalog, now_ms, Change::ForgetStreams { table, now_ms }), Ok(Outcome::Unchanged));
}

#[test]
fn deleting_an_index_removes_only_the_catalog_records_that_refer_to_that_index() {
    let (mut catalog, table) = three_tables_with_dependents();
    let [a, b] = [0, 1].map(|position| description_of_t(&catalog).global_indexes[position].id);
    done(&mut catalog, global_indexes::drop("a"));
    let resource = ScalingResource { table: "t".into(), index: Some("a".into()), capacity_kind: CapacityKind::Read };
    assert_eq!(catalog.dimension(&resource), None);
    ready(&mut catalog, table);
    assert_eq!(done(&mut catalog, Change::IndexDeleted { table, index: b }), Outcome::Unchanged);
    assert_eq!(
        done(&mut catalog, Change::IndexBackfilled { table, index: a }),
        Outcome::Unchanged,
        "a late backfill report is ignored"
    );
    done(&mut catalog, Change::IndexDeleted { table, index: a });
    assert_eq!((dependent_counts(&catalog), policy_count(&catalog)), ([8; 4], 6));
}

#[test]
fn deleting_a_table_removes_its_catalog_records_but_keeps_those_of_its_stream_until_expiry() {
    let (mut catalog, id) = three_tables_with_dependents();
    delete(&mut catalog, id, 2_000);
    assert_eq!((dependent_counts(&catalog), policy_count(&catalog)), ([6, 6, 7, 7], 5));
    assert_eq!((catalog.per_table.accelerations.len(), catalog.per_table.on_demand_switches.len()), (2, 2));
    forget(&mut catalog, id, 2_000 + STREAM_RETENTION_MS);
    assert_eq!((dependent_counts(&catalog), policy_count(&catalog)), ([6; 4], 4));
}

#[test]
fn each_stream_of_a_table_expires_at_its_own_time_even_if_the_table_is_deleted() {
    for is_deleted in [false, true] {
        let (mut catalog, id) = three_tables_with_dependents();
        for stream in [StreamUpdate::Disable, StreamUpdate::Enable(StreamView::NewImage)] {
            done(&mut catalog, update_with(|update| update.stream = Some(stream)));
            ready(&mut catalog, id);
        }
        put_stream_policy(&mut catalog, "t");
        if is_deleted {
            delete(&mut catalog, id, 2_000);
        }
        // The streams of the other tables have the same label as the first stream of `t`.
        let read = |catalog: &Catalog, now_ms| {
            [1_000, 1_001].map(StreamLabel).map(|label| {
                assert_eq!(catalog.stream("t", label, now_ms), catalog.stream_of(id, label, now_ms));
                catalog.stream_of(id, label, now_ms).is_some()
            })
        };
        let expiry_ms = 1_000 + STREAM_RETENTION_MS;
        assert_eq!([read(&catalog, expiry_ms - 1), read(&catalog, expiry_ms)], [[true, true], [false, true]]);
        forget(&mut catalog, id, expiry_ms);
        assert_eq!(read(&catalog, expiry_ms - 1), [false, true]);
        assert_eq!(policy_count(&catalog), 6 - usize::from(is_deleted));
    }
}

#[test]
fn table_keeps_status_deleting_when_its_partitions_report_ready_late() {
    let (mut catalog, id) = cluster_with(spec("t"));
    let expire =
        Change::ChangeTimeToLive { table: "t".into(), attribute: "a".into(), enabled: true, at_any_time: true };
    done(&mut catalog, expire);
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    let version = description_of_t(&catalog).version;
    for late in [Change::TableReady { id, version }, Change::TimeToLiveReady { table: id, changed_ms: 1_000 }] {
        assert_eq!(done(&mut catalog, late), Outcome::Unchanged);
    }
    let resource = ScalingResource { table: "t".into(), index: None, capacity_kind: CapacityKind::Read };
    assert_eq!(catalog.dimension(&resource), None);
}

#[test]
fn restored_or_imported_table_becomes_active_only_after_its_data_is_loaded() {
    let mut catalog = cluster(4);
    let new =
        loading::NewTable { partitions: Some(2), tables_max: Some(1), avoid: vec![NodeId(2)], ..spec("t").into() };
    let at = Stamp { now_ms: 1_000 };
    let id = loading::start(&mut catalog, new.clone(), &at).expect("the table limit is not reached").id;
    assert!(loading::start(&mut catalog, loading::NewTable { spec: spec("u"), ..new }, &at).is_err());
    assert_eq!(partition_nodes(&catalog, id), [BTreeSet::from([3]), BTreeSet::from([4])]);
    for (finishes, status) in [(true, TableStatus::Active), (false, TableStatus::Deleting)] {
        let mut catalog = catalog.clone();
        assert!(loading::is_loading(&catalog, id));
        assert_eq!(done(&mut catalog, Change::TableReady { id, version: 1 }), Outcome::Unchanged);
        if finishes {
            assert_eq!(loading::finish(&mut catalog, id), Outcome::Done);
        }
        loading::abandon(&mut catalog, id);
        ready(&mut catalog, id);
        assert_eq!((description_of_t(&catalog).status, loading::is_loading(&catalog, id)), (status, false));
    }
}
