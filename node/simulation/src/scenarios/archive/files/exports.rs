//! Scenarios that check the contents of incremental exports, and the ways in which exports fail.

use super::{ArchiveFixture, BUCKET, KEYS, StepResult, ensure, small_settings, with_fixture};
use crate::{
    scenarios::{
        ScenarioResult,
        archive::{
            chains::request_rollover,
            fixture::{STALL_TIMEOUT, ensure_eq, short_stall_settings},
            resizes::{QUARTER, merge, split},
        },
        context::{LONG_TIMEOUT, ScenarioContext},
    },
    stores::StoreFault,
};
use serde_json::{Value as Json, json};
use stator_backup_model::state::{
    BackupCatalog,
    export::{Export, ExportChange, ExportRequest, ExportState, ExportView, Exports, Incremental},
};
use stator_catalog::{Change, Outcome};
use stator_environment::{Bucket, ObjectError};
use stator_workloads::backup_wire::BackupCall;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// Exports the table's current state under a unique prefix, and waits until the export has ended.
async fn export(fixture: &ArchiveFixture<'_>, request: ExportRequest) -> StepResult<Arc<Export>> {
    let (table, bucket, token) = (ScenarioContext::TABLE.to_owned(), BUCKET.to_owned(), fixture.client_token());
    let request = ExportRequest { table, bucket, prefix: Some(token.clone()), token, ..request };
    let node = fixture.ctx.cluster.node(fixture.controller().await?).ok_or("the catalog leader is down")?;
    let start = ExportChange::Start { request, number: 0, barrier_ms: node.environment().clock.wall_ms() };
    let outcome = node.change(Change::from(start), node.deadline(LONG_TIMEOUT)).await;
    let Ok(Some(export)) = outcome.as_ref().map(Outcome::get::<Exports>) else {
        return Err(format!("the export did not start: {outcome:?}"));
    };
    let ended = || fixture.catalog().exports().get(export.id, 0).filter(|now| now.ended_ms().is_some()).cloned();
    fixture.wait_until("the end of the export", |_| ended().is_some()).await?;
    Ok(ended().expect("the export has just ended"))
}

/// Runs an incremental export from `from_ms`, and returns its lines sorted by key.
async fn changes_from(fixture: &ArchiveFixture<'_>, from_ms: u64) -> StepResult<Vec<Json>> {
    let incremental = Some(Incremental { from_ms, view: ExportView::NewAndOldImages });
    let export = export(fixture, ExportRequest { incremental, ..ExportRequest::default() }).await?;
    ensure_eq("number of chains that the export reads", export.chains.len(), 2)?;
    let mut lines = fixture.object_lines([&format!("{}/", export.request.token), ".json.gz"]);
    lines.sort_by_key(|line| line["Keys"].to_string());
    Ok(lines)
}

/// Runs an export, and returns its failure code, or `None` if it completed.
async fn export_failure(fixture: &ArchiveFixture<'_>, request: ExportRequest) -> StepResult<Option<String>> {
    let export = export(fixture, request).await?;
    Ok(if let ExportState::Failed { code, .. } = &export.state { Some(code.clone()) } else { None })
}

pub(crate) fn incremental(seed: u64) -> ScenarioResult {
    check_incremental(seed, false)
}

pub(crate) fn incremental_across_resizes(seed: u64) -> ScenarioResult {
    check_incremental(seed, true)
}

fn check_incremental(seed: u64, has_resizes: bool) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.stores.buckets.get_or_create(BUCKET);
        fixture.enable_pitr().await?;
        sleep(Duration::from_secs(1)).await;
        let from_ms = fixture.now_ms();
        // Writes 25 to 29 go to the first backup chain, and the last one goes to the second.
        fixture.write(2).await?;
        if has_resizes {
            split(fixture, 0).await?;
            merge(fixture, QUARTER).await?;
        }
        fixture.write(2).await?;
        fixture.restart_all(1_000_000).await?;
        fixture.write(1).await?;
        request_rollover(fixture).await?;
        fixture.wait_until("the end of the first chain", |fixture| fixture.chains()[0].until_ms().is_some()).await?;
        if has_resizes {
            split(fixture, QUARTER).await?;
        }
        fixture.write(1).await?;
        sleep(Duration::from_secs(1)).await;
        let changes = changes_from(fixture, from_ms).await?;
        let summarize =
            |line: &Json| json!([line["Keys"]["pk"]["S"], line["OldImage"]["n"]["N"], line["NewImage"]["n"]["N"]]);
        let expected = (1..=6)
            .map(|key| json!([format!("key {key}"), key.to_string(), (key != 4).then(|| (KEYS + key).to_string())]));
        ensure_eq("exported changes", Vec::from_iter(changes.iter().map(summarize)), expected.collect())?;
        let micros =
            changes[0]["Metadata"]["WriteTimestampMicros"]["N"].as_str().and_then(|text| text.parse::<u64>().ok());
        let first_ms = micros.ok_or("an exported change has no timestamp")? / 1_000;
        ensure_eq("changes from the first write on", changes_from(fixture, first_ms).await?, changes.clone())?;
        ensure_eq("changes after the first write", &changes_from(fixture, first_ms + 1).await?[..], &changes[1..])
    })
}

pub(crate) fn failed_exports(seed: u64) -> ScenarioResult {
    with_fixture(seed, short_stall_settings(), async |fixture| {
        fixture.stores.buckets.get_or_create(BUCKET);
        let expect_result = async |request, code: Option<&str>, is_late: bool| {
            let started = fixture.ctx.now();
            ensure_eq("export failure code", export_failure(fixture, request).await?.as_deref(), code)?;
            let took = fixture.ctx.now() - started;
            ensure((took >= STALL_TIMEOUT) == is_late, || format!("the export ended with {code:?} after {took:?}"))
        };
        // Waiting for the table's base snapshot must not count towards the timeout for an export that makes no
        // progress.
        fixture.stores.inject_faults(|call| call.key.contains("/copy-").then_some(StoreFault::Unavailable));
        fixture.call(BackupCall::Recovery { enabled: true }).await?;
        fixture.wait_until("a backup chain", |fixture| fixture.chains().iter().any(|chain| chain.from_ms > 0)).await?;
        sleep(Duration::from_secs(1)).await;
        let heal = async {
            sleep(LONG_TIMEOUT * 2 / 3).await;
            fixture.stores.heal();
        };
        tokio::join!(expect_result(ExportRequest::default(), None, true), heal).0?;

        let (owner, kms) = (Some("111111111111".to_owned()), Some(Some("key".to_owned())));
        for (error, code, is_late) in [
            (ObjectError::Denied("no".to_owned()), "S3AccessDenied", false),
            (ObjectError::Denied("KMS.NotFoundException".to_owned()), "KmsNotFoundException", false),
            (ObjectError::NoSuchBucket("no".to_owned()), "S3NoSuchBucket", false),
            (ObjectError::Unavailable("not now".to_owned()), "InternalServerError", true),
        ] {
            let bucket = Bucket { name: BUCKET.to_owned(), owner: owner.clone(), kms: kms.clone() };
            *fixture.stores.refused.lock() = Some((bucket, error));
            let request = ExportRequest { bucket_owner: owner.clone(), kms: kms.clone(), ..ExportRequest::default() };
            expect_result(request, Some(code), is_late).await?;
        }
        fixture
            .stores
            .inject_faults(|call| (!call.is_write && call.key.contains("/copy-")).then_some(StoreFault::Unavailable));
        expect_result(ExportRequest::default(), Some("InternalServerError"), true).await?;
        fixture.stores.heal();

        let chain = fixture.corrupt_snapshot().await;
        expect_result(ExportRequest::default(), Some("InternalServerError"), false).await?;
        fixture.check_chain_broken(chain)?;
        fixture.call(BackupCall::Recovery { enabled: false }).await?;
        fixture.wait_until("the deletion of all chains", |fixture| fixture.chains().is_empty()).await
    })
}
