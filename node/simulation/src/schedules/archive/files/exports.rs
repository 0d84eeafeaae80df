//! What incremental exports hold, and why exports fail.

use super::{BUCKET, KEYS, Story, Told, ensure, small, tell};
use crate::{
    schedules::{
        Played,
        archive::story::{STALLED_MAX, impatient, same},
        stage::{AMPLE, Stage},
    },
    stores::Trouble,
};
use serde_json::{Value as Json, json};
use stator_backups::Settings;
use stator_catalog::{
    Change, Outcome,
    export::{Export, ExportChange, ExportRequest, ExportState, ExportView, Incremental},
};
use stator_environment::{Bucket, ObjectError};
use stator_workloads::backup_wire::BackupCall;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// Exports the table as it is now, under a prefix of its own, and waits for the end.
async fn export(story: &Story<'_>, request: ExportRequest) -> Told<Arc<Export>> {
    let (table, bucket, token) = (Stage::TABLE.to_owned(), BUCKET.to_owned(), story.token());
    let request = ExportRequest { table, bucket, prefix: Some(token.clone()), token, ..request };
    let node = story.stage.cluster.node(story.controller().await?).ok_or("it has just died")?;
    let start = ExportChange::Start { request, number: 0, cut_ms: node.environment().clock.wall_ms() };
    let outcome = node.change(Change::Export(Box::new(start)), node.deadline(AMPLE)).await;
    let Ok(Outcome::Export(export)) = outcome else { return Err(format!("no export begins: {outcome:?}")) };
    let ended = || story.catalog().exports.get(export.id, 0).filter(|now| now.ended_ms().is_some()).cloned();
    story.until("an export's end", |_| ended().is_some()).await?;
    Ok(ended().expect("it was just seen"))
}

/// The lines of an incremental export, in the order of their keys.
async fn changes_from(story: &Story<'_>, from_ms: u64) -> Told<Vec<Json>> {
    let incremental = Some(Incremental { from_ms, view: ExportView::NewAndOldImages });
    let export = export(story, ExportRequest { incremental, ..ExportRequest::default() }).await?;
    same("chains that are read", export.chains.len(), 2)?;
    let mut lines = story.lines([&format!("{}/", export.request.token), ".json.gz"]);
    lines.sort_by_key(|line| line["Keys"].to_string());
    Ok(lines)
}

/// The failure's code; `None`: the export is completed.
async fn export_fails(story: &Story<'_>, request: ExportRequest) -> Told<Option<String>> {
    let export = export(story, request).await?;
    Ok(if let ExportState::Failed { code, .. } = &export.state { Some(code.clone()) } else { None })
}

pub(crate) fn incremental(seed: u64) -> Played {
    tell(seed, Settings { chain_age_max: Duration::from_secs(600), ..small() }, async |story| {
        story.stores.buckets.make(BUCKET);
        story.recover().await?;
        sleep(Duration::from_secs(1)).await;
        let from_ms = story.now_ms();
        // The story's writes 25 to 28, in the first chain; one that ends it, and one in the second.
        story.write(4).await?;
        story.start_all_again(1_000_000).await?;
        story.write(1).await?;
        story.until("the end of the first chain", |story| story.chains()[0].until_ms().is_some()).await?;
        story.write(1).await?;
        sleep(Duration::from_secs(1)).await;
        let changes = changes_from(story, from_ms).await?;
        let brief =
            |line: &Json| json!([line["Keys"]["pk"]["S"], line["OldImage"]["n"]["N"], line["NewImage"]["n"]["N"]]);
        let expected = (1..=6)
            .map(|key| json!([format!("key {key}"), key.to_string(), (key != 4).then(|| (KEYS + key).to_string())]));
        same("the changes", Vec::from_iter(changes.iter().map(brief)), expected.collect())?;
        let micros =
            changes[0]["Metadata"]["WriteTimestampMicros"]["N"].as_str().and_then(|text| text.parse::<u64>().ok());
        let first_ms = micros.ok_or("a change has no time")? / 1_000;
        same("from the first write on", changes_from(story, first_ms).await?, changes.clone())?;
        same("behind it", &changes_from(story, first_ms + 1).await?[..], &changes[1..])
    })
}

pub(crate) fn failed_exports(seed: u64) -> Played {
    tell(seed, impatient(), async |story| {
        story.stores.buckets.make(BUCKET);
        let ends = async |request, code: Option<&str>, is_late: bool| {
            let begun = story.stage.now();
            same("an export fails with", export_fails(story, request).await?.as_deref(), code)?;
            let took = story.stage.now() - begun;
            ensure((took >= STALLED_MAX) == is_late, || format!("{code:?} comes after {took:?}"))
        };
        // No time counts while the table is copied.
        story.stores.trouble(|call| call.key.contains("/copy-").then_some(Trouble::Away));
        story.call(BackupCall::Recovery { enabled: true }).await?;
        story.until("a chain", |story| story.chains().iter().any(|chain| chain.from_ms > 0)).await?;
        sleep(Duration::from_secs(1)).await;
        let heal = async {
            sleep(AMPLE * 2 / 3).await;
            story.stores.heal();
        };
        tokio::join!(ends(ExportRequest::default(), None, true), heal).0?;

        let (owner, kms) = (Some("111111111111".to_owned()), Some(Some("key".to_owned())));
        for (error, code, is_late) in [
            (ObjectError::Denied("no".to_owned()), "S3AccessDenied", false),
            (ObjectError::Denied("KMS.NotFoundException".to_owned()), "KmsNotFoundException", false),
            (ObjectError::NoSuchBucket("no".to_owned()), "S3NoSuchBucket", false),
            (ObjectError::Unavailable("not now".to_owned()), "InternalServerError", true),
        ] {
            let bucket = Bucket { name: BUCKET.to_owned(), owner: owner.clone(), kms: kms.clone() };
            *story.stores.refused.lock() = Some((bucket, error));
            let request = ExportRequest { bucket_owner: owner.clone(), kms: kms.clone(), ..ExportRequest::default() };
            ends(request, Some(code), is_late).await?;
        }
        story.stores.trouble(|call| (!call.is_write && call.key.contains("/copy-")).then_some(Trouble::Away));
        ends(ExportRequest::default(), Some("InternalServerError"), true).await?;
        story.stores.heal();

        let chain = story.damage().await;
        ends(ExportRequest::default(), Some("InternalServerError"), false).await?;
        story.has_broken(chain)?;
        story.call(BackupCall::Recovery { enabled: false }).await?;
        story.until("the end of all chains", |story| story.chains().is_empty()).await
    })
}
