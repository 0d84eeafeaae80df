//! Tests how exports, imports and bulk operations are encoded in the catalog, and how `stator clone` affects them.

use crate::state::{
    BackupCatalog,
    export::{ExportChange, ExportProgress, ExportRefusal, ExportRequest},
    import::{ImportChange, ImportRefusal, Request, Stage, Step, bulk::BulkChange},
};
use stator_catalog::{
    CatalogRefusal, Change, ChangeId, JobId, TableStatus,
    archive::{ArchiveChange, ChainChange},
    testing::*,
};

fn import(table: &str) -> Change {
    ImportChange::Start { request: Request::default(), table: Box::new(spec(table).into()), number: 7 }.into()
}

#[test]
fn export_import_and_bulk_job_commands_have_stable_encodings() {
    let (id, claim) = (JobId { created_ms: 5, number: 6 }, || Step::Claim { worker: 7 });
    check_change(
        ExportChange::Advance { id, progress: ExportProgress::Completed }.into(),
        &[37, 106, 4, 1, 5, 6, 1],
        false,
    );
    check_change(ImportChange::Step(id, claim()).into(), &[37, 107, 5, 1, 5, 6, 0, 7], false);
    check_change(BulkChange::Cancel(id).into(), &[37, 108, 3, 1, 5, 6], true);
    check_change(BulkChange::Step(id, claim()).into(), &[37, 108, 5, 2, 5, 6, 0, 7], false);
}

#[test]
fn export_and_import_errors_have_stable_encodings() {
    check_encoding(CatalogRefusal::from(ExportRefusal::OutsideWindow), &[40, 106, 1, 2]);
    check_encoding(CatalogRefusal::from(ImportRefusal::NoSuchBulk), &[40, 107, 1, 4]);
}

#[test]
fn import_request_supports_deduplication_and_a_table_limit_like_create_table() {
    let (original, mut change) = (import("t"), import("t"));
    assert!(matches!(original.clone().once(ChangeId(1)), Change::Once { .. }));
    change.new_table().expect("an import creates a table").tables_max = Some(1);
    assert_ne!(change, original);
}

#[test]
fn resetting_cluster_identity_fails_running_jobs() {
    let mut catalog = cluster(1);
    let (table, name) = (active(&mut catalog, spec("t")), || "t".to_owned());
    done(&mut catalog, ArchiveChange::Recovery { table: name(), days: Some(1) }.into());
    let chain = catalog.archive.last_chain;
    done(&mut catalog, ArchiveChange::Chain(table, chain, ChainChange::Started { from_ms: 0, key: None }).into());
    let request = ExportRequest { table: name(), ..ExportRequest::default() };
    done(&mut catalog, Change::from(ExportChange::Start { request, number: 1, barrier_ms: 1_000 }));
    done(
        &mut catalog,
        BulkChange::Start { request: Request { table: name(), ..Request::default() }, number: 1 }.into(),
    );
    done(&mut catalog, import("imported"));

    done(&mut catalog, reset_identity());
    assert_eq!((catalog.exports().in_progress().count(), catalog.bulk_operations().in_progress().count()), (0, 0));
    assert!(catalog.imports().in_progress().all(|job| job.stage == Stage::Finalizing && job.failure.is_some()));
    assert_eq!(catalog.table("imported").unwrap().status, TableStatus::Deleting);
}
