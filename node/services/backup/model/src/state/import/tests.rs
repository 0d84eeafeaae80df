use super::{bulk::*, *};
use stator_catalog::{
    DistanceFunction, IndexStatus, Recover, ReplicaStatus, TableSpec, TableStatus, VectorSchema, testing::*,
};

const DAY_MS: u64 = 86_400_000;

fn request<S: Default>(token: &str, table: &str) -> Request<S> {
    Request { token: token.into(), table: table.into(), ..Request::default() }
}

fn import(token: &str, table: &str) -> Change {
    ImportChange::Start { request: request(token, table), table: Box::new(spec(table).into()), number: 7 }.into()
}

fn bulk(token: &str, table: &str) -> Change {
    BulkChange::Start { request: request(token, table), number: 7 }.into()
}

fn started(catalog: &mut Catalog, change: Change) -> JobId {
    let Outcome::Job(id) = done(catalog, change) else { panic!("the change should start a job") };
    id
}

/// Reports the table's partitions as ready, and returns the table's resulting status.
fn status_when_ready(catalog: &mut Catalog, name: &str) -> TableStatus {
    let table = catalog.table(name).cloned().expect("the table exists");
    done(catalog, Change::TableReady { id: table.id, version: table.version });
    catalog.table(name).expect("the table exists").status
}

fn with_tables(names: &[&str]) -> Catalog {
    let mut catalog = cluster(1);
    for name in names {
        done(&mut catalog, create(spec(name)));
        status_when_ready(&mut catalog, name);
    }
    catalog
}

fn recover(catalog: &mut Catalog) {
    let recover = Recover { lost: Default::default(), groups: Default::default(), known_revision: 0 };
    done(catalog, Change::Recover(Box::new(recover)));
}

fn all_steps(failure: Option<Failure>) -> [Step; 3] {
    [Step::Claim { worker: 1 }, Step::Finalize { worker: 1, failure }, Step::End { worker: 1, failure: None }]
}

#[test]
fn imported_table_stays_creating_until_import_ends_and_is_deleted_if_reading_input_fails() {
    let failed = |code| Some(Failure::new(code, ""));
    for (failure, status) in [
        (None, TableStatus::Active),
        (failed(Failure::INVALID_ITEMS), TableStatus::Active),
        (failed("S3NoSuchBucket"), TableStatus::Deleting),
    ] {
        let mut catalog = cluster(1);
        let id = started(&mut catalog, import("a", "music"));
        assert_eq!(status_when_ready(&mut catalog, "music"), TableStatus::Creating);
        for step in all_steps(failure) {
            done(&mut catalog, ImportChange::Step(id, step).into());
        }
        assert_eq!(status_when_ready(&mut catalog, "music"), status);
        assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog));
    }
}

#[test]
fn stale_checkpoints_and_progress_updates_from_replaced_workers_are_ignored() {
    let mut catalog = cluster(1);
    let id = started(&mut catalog, import("a", "music"));
    let checkpoint = |worker, number| Step::Checkpoint { worker, progress: Progress { number, ..Progress::default() } };
    for (step, is_accepted) in [
        (Step::Claim { worker: 1 }, true),
        (Step::Claim { worker: 1 }, false),
        (checkpoint(1, 2), true),
        (checkpoint(1, 1), false),
        (Step::Claim { worker: 2 }, true),
        (checkpoint(1, 3), false),
        (Step::Finalize { worker: 1, failure: None }, false),
        (Step::End { worker: 2, failure: None }, false),
        (Step::Finalize { worker: 2, failure: None }, true),
        (checkpoint(2, 3), false),
        (Step::End { worker: 1, failure: None }, false),
        (Step::End { worker: 2, failure: None }, true),
        (Step::Claim { worker: 3 }, false),
    ] {
        assert_eq!(
            done(&mut catalog, ImportChange::Step(id, step.clone()).into()) == Outcome::Done,
            is_accepted,
            "{step:?}"
        );
    }
}

#[test]
fn import_is_rejected_if_fifty_are_running_or_its_client_token_conflicts() {
    let mut catalog = cluster(1);
    for number in 0..IMPORTS_MAX {
        started(&mut catalog, import(&number.to_string(), &format!("table-{number}")));
    }
    assert!(matches!(refused(&mut catalog, import("more", "more")), CatalogRefusal::LimitExceeded(_)));
    assert_eq!(refused(&mut catalog, import("0", "other")), ImportRefusal::Conflict.into());
}

#[test]
fn concurrent_bulk_operations_are_limited_to_five_per_performance_tier() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut catalog = with_tables(&names);
    for name in &names[..BULK_OPERATIONS_MAX] {
        started(&mut catalog, bulk(name, name));
    }
    assert!(matches!(refused(&mut catalog, bulk("f", "f")), CatalogRefusal::LimitExceeded(_)));
    let settings = BulkSettings { is_accelerated: true, ..BulkSettings::default() };
    started(&mut catalog, BulkChange::Start { request: Request { settings, ..request("f", "f") }, number: 7 }.into());
}

#[test]
fn bulk_client_token_expires_after_eight_hours_and_job_record_expires_after_ninety_days() {
    let mut catalog = with_tables(&["music"]);
    let id = started(&mut catalog, bulk("a", "music"));
    for step in all_steps(None) {
        done(&mut catalog, BulkChange::Step(id, step).into());
    }
    let after = |ms: u64| catalog.clone().step(bulk("a", "music"), &Stamp { now_ms: id.created_ms + ms });
    assert_eq!(after(DAY_MS / 3 - 1), Ok(Outcome::Job(id)));
    assert!(matches!(after(DAY_MS / 3), Ok(Outcome::Job(other)) if other != id));
    let is_known = |days| catalog.bulk_operations().get(id, id.created_ms + days * DAY_MS).is_some();
    assert_eq!((is_known(89), is_known(90)), (true, false));
}

#[test]
fn oldest_finished_jobs_are_dropped_at_the_size_limit() {
    let mut catalog = with_tables(&["music", "other"]);
    let running = started(&mut catalog, bulk("running", "other"));
    for number in 0..50 {
        let request = Request { bytes: 64 << 10, ..request(&number.to_string(), "music") };
        let id = started(&mut catalog, BulkChange::Start { request, number: 100 + number }.into());
        all_steps(None).into_iter().for_each(|step| drop(done(&mut catalog, BulkChange::Step(id, step).into())));
    }
    let kept: Vec<JobId> = catalog.bulk_operations().newest_first(0).map(|job| job.id).collect();
    assert_eq!((kept.len(), kept[0].number, kept.last()), (32, 149, Some(&running)));
}

#[test]
fn cluster_recovery_fails_running_imports_and_bulk_operations() {
    let mut catalog = with_tables(&["music"]);
    let (imported, put) = (started(&mut catalog, import("a", "new")), started(&mut catalog, bulk("a", "music")));
    recover(&mut catalog);
    assert!(catalog.imports().by_id(imported).is_some_and(|import| import.failure.is_some()));
    assert!(catalog.bulk_operations().by_id(put).is_some_and(|operation| operation.failure.is_some()));
    assert_eq!(status_when_ready(&mut catalog, "new"), TableStatus::Deleting);
}

fn bulk_job(catalog: &Catalog, id: JobId) -> BulkOperation {
    BulkOperation::clone(catalog.bulk_operations().by_id(id).expect("the bulk operation exists"))
}

fn end_bulk(catalog: &mut Catalog, id: JobId) {
    all_steps(None).into_iter().for_each(|step| drop(done(catalog, BulkChange::Step(id, step).into())));
}

#[test]
fn each_progress_update_from_a_worker_changes_only_the_expected_job_fields() {
    let mut catalog = with_tables(&["music"]);
    let Ok(Outcome::Job(id)) = step_at(&mut catalog, bulk("a", "music"), 5_000) else {
        panic!("the change should start a job")
    };
    let mut expected = bulk_job(&catalog, id);
    assert_eq!((id, expected.table_created_ms), (JobId { created_ms: 5_000, number: 7 }, 1_000));
    // The worker's next progress updates carry a timestamp before the job's start, as if the clock were behind.
    let mut apply_step = |step, expected: &BulkOperation| {
        done(&mut catalog, BulkChange::Step(id, step).into());
        assert_eq!(bulk_job(&catalog, id), *expected);
    };
    (expected.worker, expected.attempts) = (8, 1);
    apply_step(Step::Claim { worker: 8 }, &expected);
    let objects = vec![ReadObject { records: 3, is_complete: true }];
    expected.progress = Progress { number: 1, objects, items: 3, ..Progress::default() };
    apply_step(Step::Checkpoint { worker: 8, progress: expected.progress.clone() }, &expected);
    apply_step(Step::Checkpoint { worker: 8, progress: Progress { number: 1, ..Progress::default() } }, &expected);
    (expected.stage, expected.failure) = (Stage::Finalizing, Some(Failure::new("first", "")));
    apply_step(Step::Finalize { worker: 8, failure: expected.failure.clone() }, &expected);
    apply_step(Step::Finalize { worker: 8, failure: None }, &expected);
    (expected.worker, expected.attempts) = (4, 2);
    apply_step(Step::Claim { worker: 4 }, &expected);
    (expected.stage, expected.progress.objects) = (Stage::Ended { at_ms: 5_000 }, Vec::new());
    apply_step(Step::End { worker: 4, failure: Some(Failure::new("second", "")) }, &expected);
    apply_step(Step::Finalize { worker: 4, failure: None }, &expected);
    assert_eq!(Failure::new("", &"é".repeat(1_001)).message, "é".repeat(1_000));
}

#[test]
fn bulk_operation_status_reports_the_most_severe_outcome() {
    let failure = || Some(Failure::new("code", ""));
    for (is_cancelled, failure, errors, statuses) in [
        (false, None, 0, ["IN_PROGRESS", "COMPLETED"]),
        (false, None, 1, ["IN_PROGRESS", "COMPLETED_WITH_ERRORS"]),
        (false, failure(), 1, ["IN_PROGRESS", "FAILED"]),
        (true, failure(), 1, ["CANCELLING", "CANCELLED"]),
    ] {
        let mut catalog = with_tables(&["music"]);
        let id = started(&mut catalog, bulk("a", "music"));
        let progress = Progress { number: 1, errors, ..Progress::default() };
        done(&mut catalog, BulkChange::Step(id, Step::Checkpoint { worker: 0, progress }).into());
        if is_cancelled {
            done(&mut catalog, BulkChange::Cancel(id).into());
        }
        done(&mut catalog, BulkChange::Step(id, Step::Finalize { worker: 0, failure: None }).into());
        assert_eq!(bulk_job(&catalog, id).status(), statuses[0]);
        step_at(&mut catalog, BulkChange::Step(id, Step::End { worker: 0, failure }), 2_000).unwrap();
        assert_eq!((bulk_job(&catalog, id).status(), bulk_job(&catalog, id).ended_ms()), (statuses[1], Some(2_000)));
        let mut cancel = |now_ms| step_at(&mut catalog, BulkChange::Cancel(id), now_ms).unwrap_err();
        assert!(matches!(cancel(1_999 + 90 * DAY_MS), CatalogRefusal::Invalid(_)));
        assert_eq!(cancel(2_000 + 90 * DAY_MS), ImportRefusal::NoSuchBulk.into());
    }
}

#[test]
fn bulk_put_is_rejected_if_table_is_unavailable_global_or_busy_with_an_index_or_bulk_job() {
    let mut catalog = cluster(1);
    let global_indexes = vec![plain_index("a", None), plain_index("b", None)];
    let table = active(&mut catalog, TableSpec { global_indexes, ..spec("music") });
    active(&mut catalog, spec("other"));
    step_at(&mut catalog, bulk("earlier", "other"), 500).unwrap();
    let refusal = |edit: &dyn Fn(&mut Catalog), is_accelerated| {
        let mut catalog = catalog.clone();
        edit(&mut catalog);
        let request =
            Request { settings: BulkSettings { is_accelerated, ..Default::default() }, ..request("a", "music") };
        step_at(&mut catalog, BulkChange::Start { request, number: 7 }, 1_000).err()
    };
    let in_status = |status| refusal(&|catalog| description_mut(catalog, table).status = status, false);
    let missing = Some(CatalogRefusal::NoSuchTable("music".into()));
    let statuses = [TableStatus::Creating, TableStatus::Updating, TableStatus::Deleting];
    assert_eq!(statuses.map(in_status), [missing.clone(), None, missing]);
    for status in [IndexStatus::Creating, IndexStatus::Backfilling, IndexStatus::Updating, IndexStatus::Deleting] {
        let busy = refusal(&|catalog| description_mut(catalog, table).global_indexes[1].status = status, false);
        assert_eq!(busy, Some(ImportRefusal::IndexOngoing.into()));
    }
    let global = refusal(&|catalog| make_global(catalog, table, ReplicaStatus::Active), false);
    assert!(matches!(global, Some(CatalogRefusal::Invalid(_))));
    let vector =
        VectorSchema { attribute: "v".into(), dimensions: 3, distance: DistanceFunction::Cosine, filters: vec![] };
    let searched =
        |catalog: &mut Catalog| description_mut(catalog, table).global_indexes[1].vector = Some(vector.clone());
    assert!(matches!([false, true].map(|tier| refusal(&searched, tier)), [None, Some(CatalogRefusal::Invalid(_))]));
    let other = |catalog: &mut Catalog| drop(done(catalog, bulk("b", "music")));
    assert_eq!(
        [false, true].map(|tier| refusal(&other, tier).unwrap()),
        [0; 2].map(|_| ImportRefusal::BulkOngoing.into())
    );
}

#[test]
fn bulk_request_is_rejected_if_it_reuses_a_client_token_with_different_parameters() {
    let mut catalog = with_tables(&["music", "other"]);
    let old = started(&mut catalog, bulk("old", "music"));
    end_bulk(&mut catalog, old);
    let mut start = |request| step_at(&mut catalog, BulkChange::Start { request, number: 7 }, DAY_MS);
    let first = start(request("a", "music"));
    assert_ne!(
        start(request("b", "other")).unwrap(),
        first.clone().unwrap(),
        "jobs started in the same millisecond with the same random number must get different ids"
    );
    assert_eq!(start(Request { bytes: 9, ..request("a", "music") }), first);
    let settings = BulkSettings { write_units_max: Some(1), ..BulkSettings::default() };
    let source = Source { bucket: "other".into(), ..Source::default() };
    for other in [
        request("a", "other"),
        Request { settings, ..request("a", "music") },
        Request { source, ..request("a", "music") },
    ] {
        assert_eq!(start(other), Err(ImportRefusal::TokenMismatch.into()));
    }
}

#[test]
fn finished_imports_do_not_count_toward_the_import_limit_and_expire_after_90_days() {
    let mut catalog = with_tables(&["music"]);
    for number in 0..=IMPORTS_MAX {
        let imported = started(&mut catalog, import("same", &format!("t{number}")));
        assert_eq!(started(&mut catalog, import("same", &format!("t{number}"))), imported);
        all_steps(None)
            .into_iter()
            .for_each(|step| drop(done(&mut catalog, ImportChange::Step(imported, step).into())));
    }
    for number in 0..=BULK_OPERATIONS_MAX {
        let id = started(&mut catalog, bulk(&number.to_string(), "music"));
        end_bulk(&mut catalog, id);
    }
    let running = started(&mut catalog, import("running", "running"));
    let late_ms = 1_000 + 90 * DAY_MS;
    assert!(catalog.imports().newest_first(late_ms).map(|job| job.id).eq([running]));
    step_at(&mut catalog, import("late", "late"), late_ms).unwrap();
    assert_eq!(catalog.imports().newest_first(0).count(), 2);
}

#[test]
fn cluster_recovery_fails_only_imports_that_have_not_read_all_their_input() {
    let mut catalog = cluster(1);
    let names = ["read", "first", "second"];
    let ids = names.map(|name| started(&mut catalog, import(name, name)));
    let [claim, finalize, _] = all_steps(None);
    done(&mut catalog, ImportChange::Step(ids[0], claim).into());
    assert_eq!(status_when_ready(&mut catalog, "read"), TableStatus::Creating);
    done(&mut catalog, ImportChange::Step(ids[0], finalize).into());
    assert_eq!(status_when_ready(&mut catalog, "read"), TableStatus::Active);
    recover(&mut catalog);
    let jobs = ids.map(|id| catalog.imports().by_id(id).map(|job| (job.stage, job.failure.is_some())));
    assert_eq!(jobs, [false, true, true].map(|has_failed| Some((Stage::Finalizing, has_failed))));
    assert_eq!(
        names.map(|name| status_when_ready(&mut catalog, name)),
        [TableStatus::Active, TableStatus::Deleting, TableStatus::Deleting]
    );
}

#[test]
fn replacing_a_built_partition_restarts_the_import_and_supersedes_its_worker() {
    let mut catalog = cluster(4);
    let id = started(&mut catalog, import("a", "music"));
    let checkpoint = |number| {
        let progress = Progress { number, items: 5, ..Progress::default() };
        Change::from(ImportChange::Step(id, Step::Checkpoint { worker: 1, progress }))
    };
    done(&mut catalog, ImportChange::Step(id, Step::Claim { worker: 1 }).into());
    done(&mut catalog, checkpoint(1));
    let table = catalog.table("music").expect("the table exists").id;
    let partition = loading::unfinished_partitions(&catalog, table).next().expect("a partition is being built").id;
    let replace = Change::from(ImportChange::Build(id, BuildChange::Replace { partition, avoid: Vec::new() }));
    assert_eq!(done(&mut catalog, replace.clone()), Outcome::Done);
    assert_eq!(done(&mut catalog, replace), Outcome::Unchanged);
    assert_eq!(done(&mut catalog, checkpoint(3)), Outcome::Unchanged);
    let progress = &catalog.imports().by_id(id).expect("the import exists").progress;
    assert_eq!(*progress, Progress { number: 2, ..Progress::default() });
}

#[test]
fn import_is_divided_only_before_its_first_checkpoint_and_then_needs_a_new_worker() {
    let mut catalog = cluster(3);
    let id = started(&mut catalog, import("a", "music"));
    done(&mut catalog, ImportChange::Step(id, Step::Claim { worker: 1 }).into());
    for (partitions, outcome) in [(12, Outcome::Done), (20, Outcome::Unchanged)] {
        assert_eq!(done(&mut catalog, ImportChange::Divide { id, partitions, avoid: Vec::new() }.into()), outcome);
        let import = catalog.imports().by_id(id).unwrap();
        assert_eq!((import.worker, catalog.routing().partitions(import.table).count()), (0, 12));
        assert!(
            catalog.routing().partitions(import.table).all(|partition| loading::is_building(&catalog, partition.id))
        );
    }
}
