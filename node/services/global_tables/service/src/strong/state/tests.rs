use super::*;
use stator_catalog::BillingSpec;

const HOME: RegionId = RegionId(1);
const REPLICA: RegionId = RegionId(2);
const WITNESS: RegionId = RegionId(3);
const SHARED: TableId = TableId(9);

fn prepared() -> Record {
    let region = |id: RegionId| {
        let (name, is_witness) = (format!("region-{id}"), id == WITNESS);
        (id, Region { name, is_witness, progress: Progress::Creating, is_protected: false })
    };
    let spec = TableSpec::plain("t", "h", BillingSpec::OnDemand { throughput: None });
    let (regions, settings) = ([HOME, REPLICA, WITNESS].map(region).into(), SharedSettings::default());
    Record { group: 1, spec, partitions: 1, home: HOME, regions, settings, stage: Stage::Prepared(SHARED) }
}

fn report(region: RegionId, progress: Progress, is_protected: bool) -> RecordChange {
    RecordChange::Report { group: 1, region, progress, is_protected, settings: SharedSettings::default() }
}

fn after(mut record: Record, changes: impl IntoIterator<Item = RecordChange>) -> Record {
    changes.into_iter().for_each(|change| record.apply(change).expect("an allowed change"));
    record
}

fn ready() -> Record {
    after(prepared(), [REPLICA, WITNESS].map(|region| report(region, Progress::Ready, false)))
}

#[test]
fn activation_waits_for_the_replica_and_the_witness() {
    let early = after(prepared(), [report(REPLICA, Progress::Ready, false), RecordChange::Activate(1)]);
    assert_eq!(early.stage, Stage::Prepared(SHARED));
    assert_eq!(after(ready(), [RecordChange::Activate(1)]).stage, Stage::Active(SHARED));
}

#[test]
fn first_of_activation_and_abort_decides() {
    let (activate, abort) = (|| RecordChange::Activate(1), || RecordChange::Abort(1, "late".to_owned()));
    assert_eq!(after(ready(), [activate(), abort()]).stage, Stage::Active(SHARED));
    let failed = Removal { remaining: HOME, failure: Some("late".to_owned()) };
    assert_eq!(after(ready(), [abort(), activate()]).stage, Stage::Removing(failed));
}

#[test]
fn only_one_of_two_regions_that_delete_each_other_succeeds() {
    let remove = |remaining| RecordChange::Remove(1, remaining);
    let mut record = after(ready(), [RecordChange::Activate(1), remove(REPLICA), remove(REPLICA)]);
    assert_eq!(record.apply(remove(HOME)), Err(CatalogRefusal::ReplicasBusy));
    assert_eq!(record.stage, Stage::Removing(Removal { remaining: REPLICA, failure: None }));
}

#[test]
fn removal_is_refused_if_another_replica_has_deletion_protection() {
    let mut record = after(ready(), [RecordChange::Activate(1), report(REPLICA, Progress::Active, true)]);
    assert!(matches!(record.apply(RecordChange::Remove(1, HOME)), Err(CatalogRefusal::Invalid(_))));
    assert_eq!(record.apply(RecordChange::Remove(1, REPLICA)), Ok(()));
}

#[test]
fn late_report_does_not_bring_back_a_region_that_has_left() {
    let leave = RecordChange::Leave(1, REPLICA, String::new());
    let record = after(ready(), [RecordChange::Activate(1), leave, report(REPLICA, Progress::Active, false)]);
    assert_eq!((record.replicas(), record.stage), ([HOME].into(), Stage::Active(SHARED)));
}

#[test]
fn another_region_keeps_the_table_if_the_one_that_was_to_keep_it_leaves_during_the_removal() {
    let changes =
        [RecordChange::Activate(1), RecordChange::Remove(1, REPLICA), RecordChange::Leave(1, REPLICA, String::new())];
    assert_eq!(after(ready(), changes).stage, Stage::Removing(Removal { remaining: HOME, failure: None }));
}
