//! What the status of a replica means, which of two is further on, and what may be asked meanwhile.

use super::*;
use crate::ReplicaStatus::{Active, Creating, Deleting, Disassociating, Failed, Gone};
use std::sync::Arc;

/// In the order in which they follow each other.
fn statuses() -> [ReplicaStatus; 7] {
    let failed = Failed("why".into());
    [Creating, failed, Active, Deleting { here: false }, Deleting { here: true }, Disassociating, Gone]
}

fn id(name: &str) -> RegionId {
    own(&region(name, &[]))
}

fn known(catalog: &Catalog) -> GlobalTable {
    GlobalTable::clone(&catalog.global_tables[&table_id(catalog)])
}

/// What the catalog knows, after a request has given that region's replica that status.
fn known_with(catalog: &Catalog, name: &str, status: ReplicaStatus) -> GlobalTable {
    let mut known = known(catalog);
    let version = known.replicas.get(&id(name)).map_or(1, |replica| replica.version + 1);
    known.replicas.insert(id(name), TableReplica { version, status, region: name.into() });
    known
}

fn hear(catalog: &mut Catalog, name: &str, status: ReplicaStatus) {
    let news = told(known_with(catalog, name, status), &described(catalog));
    done(catalog, news);
}

fn protect(enabled: bool) -> Change {
    Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled }))
}

#[test]
fn the_status_says_who_gets_writes_and_who_may_still_send_some() {
    let (home, _) = two_regions();
    let expected = [[1, 1, 1], [0, 0, 1], [1, 1, 1], [0, 1, 1], [0, 1, 1], [1, 1, 1], [0, 0, 0]];
    for (status, expected) in statuses().into_iter().zip(expected) {
        let (mut global, own) = (known_with(&home, "away", status.clone()), own(&home));
        global.replicas.insert(own, TableReplica::new("home".into(), status.clone()));
        let counts = [global.receivers(own).count(), global.partners(own).count(), global.others(own).count()];
        assert_eq!(counts, expected, "{status:?}");
    }
}

#[test]
fn a_higher_version_wins_and_within_one_the_later_status() {
    let replica = |version| statuses().map(|status| TableReplica { version, status, region: "r".into() });
    let all = [1, 2].into_iter().flat_map(replica).map(|replica| {
        let (settings, lost) = Default::default();
        GlobalTable { group: GROUP, replicas: [(RegionId(1), replica)].into(), settings, lost }
    });
    for pair in all.collect::<Vec<_>>().windows(2) {
        assert_eq!([merged(&pair[0], &pair[1]), merged(&pair[1], &pair[0])], [pair[1].clone(), pair[1].clone()]);
        let is_same = pair.iter().all(|global| global.is_deleting(RegionId(1)));
        assert_eq!(pair[0].version() < pair[1].version(), !is_same, "{pair:?}");
    }
}

#[test]
fn a_region_that_is_given_up_is_noted_as_lost_and_others_hear_of_it() {
    for (status, is_lost) in [(Deleting { here: false }, true), (Failed("why".into()), true), (Gone, false)] {
        let (mut home, mut away) = two_regions();
        hear(&mut home, "east", status);
        let (other, copy) = (make(&mut home, spec("u")), GlobalTable { group: 1, ..known(&home) });
        home.global_tables.insert(other, Arc::new(copy));
        done(&mut home, Change::Region(Box::new(RegionChange::Unlink { id: id("east") })));
        // Then only the loss is news.
        let without_loss = GlobalTable { lost: BTreeSet::new(), ..known(&home) };
        done(&mut away, told(without_loss, &described(&home)));
        share(&mut home, &mut away);
        for global in [&known(&home), &known(&away), &home.global_tables[&other]] {
            assert!(global.is(id("east"), &Gone) && global.is(id("away"), &Active));
            assert_eq!(global.lost, is_lost.then(|| id("east")).into_iter().collect());
        }
    }
}

#[test]
fn a_new_replica_is_its_source_without_what_is_each_regions_own() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    let dropped = global_indexes::index("dropped", "d", KeyType::String);
    make(&mut home, edited(descriptions::rich(), |table| table.global_indexes.push(dropped)));
    for change in [global_indexes::drop("dropped"), asked(create_it(), "away")] {
        settle(&mut home);
        done(&mut home, change);
    }
    for number in 2..=4 {
        done(&mut away, Change::AddNode { node: NodeInfo { format: 4, ..node(number, 1) }, token: None });
    }
    let (description, partitions, avoid) = (Box::new(described(&home)), Some(2), vec![NodeId(2)]);
    let merge = GlobalTableChange::MergeReplicas { known: known(&home), description, partitions, avoid };
    done(&mut away, Change::GlobalTable(Box::new(merge)));
    settle(&mut away);
    let expected = edited(described(&home), |table| {
        (table.status, table.version) = (TableStatus::Active, 1);
        (table.tags, table.streams, table.deletion_protection, table.settings_replication) = Default::default();
        table.global_indexes.pop();
    });
    assert_eq!((described(&away), known(&away)), (expected, known(&home)));
    assert_eq!(placed(&away, table_id(&away)), vec![BTreeSet::from([1, 3, 4]); 2]);
    fill(&mut home, &mut away);
    for catalog in [&home, &away] {
        assert!(described(catalog).streams.iter().map(|stream| stream.view).eq([StreamView::OldImage]));
    }
}

#[test]
fn a_region_without_the_table_answers_only_what_is_asked_of_it() {
    let (home, _) = two_regions();
    let answers = [Some(Creating), None, None, Some(Gone), Some(Gone), None, None];
    for (status, answer) in statuses().into_iter().zip(answers) {
        let (mut east, news) = (region("east", &["home"]), known_with(&home, "east", status));
        assert!(!is_news(&east, &known(&home)), "it is not named");
        done(&mut east, told(news.clone(), &described(&home)));
        assert!(!is_news(&east, &news));
        assert_eq!(known_group(&east, GROUP).map(|known| known.replicas[&own(&east)].status.clone()), answer);
    }
}

#[test]
fn a_region_that_cannot_make_the_table_says_why() {
    let ((home, _), mut east) = (two_regions(), region("east", &["home"]));
    let too_warm = TableDescription { warm_throughput: units(TABLE_UNITS_MAX + 1, 1), ..described(&home) };
    done(&mut east, told(known_with(&home, "east", Creating), &too_warm));
    let answer = known_group(&east, GROUP).expect("it was asked");
    assert!(matches!(&answer.replicas[&own(&east)].status, Failed(why) if why.contains("WarmThroughput")));
}

#[test]
fn the_latest_answer_is_remembered_of_each_of_the_latest_groups() {
    let ((home, _), mut east) = (two_regions(), region("east", &["home"]));
    let (news, description, own) = (known_with(&home, "east", Deleting { here: false }), described(&home), own(&east));
    let about = |group, version| {
        let mut news = GlobalTable { group, ..news.clone() };
        news.replicas.entry(own).and_modify(|replica| replica.version = version);
        told(news, &description)
    };
    fill_up(&mut east, (0..=1_000).map(|group| about(group, 1)).chain([about(5, 2)]));
    let version = |group| known_group(&east, group).map(|known| known.replicas[&own].version);
    assert_eq!([0, 1, 5, 1_000].map(version), [None, Some(1), Some(2), Some(1)]);
}

#[test]
fn what_may_be_asked_depends_on_the_other_replicas() {
    let (home, _) = two_regions();
    let requests = [
        asked(ReplicaAction::Update(ReplicaSettings::default()), "away"),
        asked(ReplicaAction::Delete, "away"),
        asked(ReplicaAction::Delete, "east"),
        asked(create_it(), "east"),
        update_with(|update| update.sse = Some(true)),
        Change::DeleteTable { name: "t".into() },
    ];
    let taken = ["-xx--x", "xxx-xx", "xxx-xx", "xx--xx", "xx--xx", "xx--xx", "xx-xxx"];
    for (status, expected) in statuses().into_iter().zip(taken) {
        let home = edited(home.clone(), |home| hear(home, "east", status.clone()));
        let taken =
            requests.clone().map(|change| if step(&mut home.clone(), 1_000, change).is_ok() { "x" } else { "-" });
        assert_eq!(taken.concat(), expected, "while east is {status:?}");
    }
}

#[test]
fn a_replica_goes_at_anothers_request_only_while_another_one_is_active() {
    for status in statuses() {
        let (mut home, _) = two_regions();
        hear(&mut home, "away", status.clone());
        hear(&mut home, "home", Deleting { here: false });
        assert_eq!(known(&home).is_deleting(own(&home)), status == Active, "{status:?}");
    }
    let (mut home, _) = two_regions();
    assert_eq!(leave(&mut home), Outcome::Unchanged, "nobody has asked");
    hear(&mut home, "home", Deleting { here: false });
    leave(&mut home);
    hear(&mut home, "away", Deleting { here: true });
    assert!(known(&home).is_deleting(own(&home)), "its partitions are being closed");
}

#[test]
fn a_client_deletes_a_replica_once_and_it_goes_when_its_indexes_rest() {
    let ((mut home, _), delete) = (two_regions(), || Change::DeleteTable { name: "t".into() });
    let table = table_id(&home);
    done(&mut home, protect(false));
    let Outcome::Table(answer) = done(&mut home, delete()) else { panic!("a table") };
    assert_eq!((answer.status, described(&home).status), (TableStatus::Deleting, TableStatus::Active));
    let first = known(&home);
    done(&mut home, delete());
    assert_eq!(known(&home), first);
    done(&mut home, global_indexes::add("i"));
    settle(&mut home);
    assert_eq!(leave(&mut home), Outcome::Unchanged);
    done(&mut home, Change::IndexBackfilled { table, index: TableId(table.0 + 1) });
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id: table });
    assert!(known_group(&home, GROUP).is_some_and(|known| known.is(own(&home), &Gone)));
}

#[test]
fn a_replica_is_disassociated_only_while_it_is_unprotected_and_has_others() {
    let ((mut home, _), disassociate) = (two_regions(), || asked(ReplicaAction::Disassociate, "home"));
    done(&mut home, protect(false));
    refused(&mut edited(home.clone(), |home| drop(done(home, protect(true)))), disassociate());
    refused(&mut edited(home.clone(), |home| hear(home, "away", Gone)), disassociate());
    done(&mut home, disassociate());
    settle(&mut home);
    for change in [disassociate(), update_with(|update| update.sse = Some(true))] {
        assert_eq!(refused(&mut home, change), CatalogRefusal::ReplicasBusy);
    }
    let late = known_with(&home, "east", Active);
    leave(&mut home);
    let description = described(&home);
    assert_eq!(done(&mut home, told(late, &description)), Outcome::Unchanged, "that group is not its own any more");
}

#[test]
fn a_table_keeps_its_group_until_it_is_alone() {
    let update = ReplicaUpdate { region: "east".into(), action: create_it() };
    let create = GlobalTableChange::UpdateReplicas { table: "t".into(), update, group: 5 };
    for (status, group) in [(Active, GROUP), (Gone, 5)] {
        let (mut home, _) = two_regions();
        let news = GlobalTable { lost: [RegionId(1)].into(), ..known_with(&home, "away", status) };
        let news = told(news, &described(&home));
        done(&mut home, news);
        done(&mut home, Change::GlobalTable(Box::new(create.clone())));
        assert_eq!((known(&home).group, known(&home).lost.is_empty()), (group, group != GROUP));
    }
}

fn global_tables() -> impl Strategy<Value = GlobalTable> {
    let status = prop_oneof![
        Just(ReplicaStatus::Creating),
        Just(ReplicaStatus::Active),
        any::<bool>().prop_map(|here| ReplicaStatus::Deleting { here }),
        Just(ReplicaStatus::Gone),
        "[ab]".prop_map(ReplicaStatus::Failed),
    ];
    let replica = (0u32..4, 1u64..4, status);
    let lost = proptest::collection::btree_set((0u32..4).prop_map(RegionId), 0..3);
    (proptest::collection::vec(replica, 0..6), lost).prop_map(|(replicas, lost)| {
        let replica = |(region, version, status)| {
            (RegionId(region), TableReplica { version, ..TableReplica::new(format!("r{region}"), status) })
        };
        let replicas = replicas.into_iter().map(replica).collect();
        GlobalTable { group: GROUP, replicas, settings: SharedSettings::default(), lost }
    })
}

fn merged(one: &GlobalTable, other: &GlobalTable) -> GlobalTable {
    let mut merged = one.clone();
    merged.merge(other);
    merged
}

proptest! {
    #[test]
    fn regions_agree_in_whatever_order_they_hear_of_each_other(
        a in global_tables(),
        b in global_tables(),
        c in global_tables(),
    ) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
        let statuses = |table: &GlobalTable| -> Vec<_> {
            table.replicas.values().map(|replica| (replica.version, std::mem::discriminant(&replica.status))).collect()
        };
        let both = merged(&a, &b);
        prop_assert_eq!(both.version() > a.version(), statuses(&both) != statuses(&a), "the version grows with every change");
    }
}

#[test]
fn a_new_replica_that_is_called_active_in_an_answer_waits_for_its_stream() {
    for (format, expected) in [(4, Active), (5, Creating)] {
        let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
        away.format = format;
        make(&mut home, spec("t"));
        settle(&mut home);
        done(&mut home, asked(create_it(), "away"));
        settle(&mut home);
        share(&mut home, &mut away);
        let mut answer = known(&home);
        answer.replicas.get_mut(&own(&away)).expect("it has a replica").status = Active;
        let news = told(answer, &described(&away));
        done(&mut away, news.clone());
        assert_eq!(status(&away, own(&away)), Some(expected.clone()), "its table is being created");
        settle(&mut away);
        done(&mut away, news);
        assert_eq!(status(&away, own(&away)), Some(expected), "its table has no stream");
        if format == 5 {
            fill(&mut home, &mut away);
            assert_eq!(status(&away, own(&away)), Some(Active));
        }
    }
}
