//! Streams a table's items to `stator export`, which writes the files itself.

use super::Administration;
use crate::show;
use futures::{StreamExt, stream::BoxStream};
use stator_backup_service::ClockSkews;
use stator_catalog::{
    CatalogRefusal, JobId,
    export::{Export, ExportRefusal, ExportRequest, ExportView, Incremental},
};
use stator_controllers::exports::{Batch, Continuation, ExportStepError, batches};
use stator_dynamodb_api::error_table::BackupError;
use stator_proto::admin::ReadExportReply;
pub(super) use stator_proto::admin::{
    BeginExportReply as Begun, BeginExportRequest as Begin, ReadExportRequest as Read,
};
use tonic::Status;

pub(super) type Replies = BoxStream<'static, Result<ReadExportReply, Status>>;

pub(super) async fn start(admin: &Administration, request: Begin) -> Result<Begun, Status> {
    let Begin { table: name, time_ms, from_ms } = request;
    let catalog = admin.node.newest_catalog(admin.node.deadline(super::CATALOG_TIMEOUT)).await;
    let table = catalog.table(&name).ok_or_else(|| Status::not_found(format!("table {name} does not exist")))?;
    let earliest_ms = catalog.archive.earliest_ms(table.id, admin.environment.clock.wall_ms()).ok_or_else(|| {
        Status::failed_precondition(format!(
            "exports are read from the archive, so {name} needs point-in-time recovery:\n  aws dynamodb update-continuous-backups --table-name {name} --point-in-time-recovery-specification PointInTimeRecoveryEnabled=true"
        ))
    })?;
    admin.archive.check_not_leased().map_err(|error| Status::failed_precondition(error.to_string()))?;
    ClockSkews(&admin.archive).detect(table.id).await.map_err(|error| Status::unavailable(error.to_string()))?;
    let barrier_ms = match time_ms {
        Some(time_ms) => time_ms,
        None => {
            admin.archive.barrier_now(table.id).await.map_err(|error| Status::unavailable(error.to_string()))?.at_ms
        }
    };
    let id =
        JobId { created_ms: admin.environment.clock.wall_ms(), number: admin.environment.random.next_u64() as u32 };
    let incremental = from_ms.map(|from_ms| Incremental { from_ms, view: ExportView::NewAndOldImages });
    let request = ExportRequest { table: name, time_ms, incremental, ..ExportRequest::default() };
    let identity = catalog.identity().ok_or_else(|| Status::unavailable("the cluster is not bootstrapped yet"))?;
    let (region, account_id) = (identity.region.clone(), identity.account_id.clone());
    match Export::new(&admin.node.catalog(), id, request, barrier_ms) {
        Ok(export) => Ok(Begun { export: stator_format::encode(&export, 256).into(), region, account_id }),
        Err(CatalogRefusal::Export(ExportRefusal::PeriodTooShort)) => {
            Err(Status::invalid_argument("--from must be earlier than --time, which defaults to now"))
        }
        Err(CatalogRefusal::Export(ExportRefusal::ClockSkew { from_ms, until_ms })) => {
            Err(Status::out_of_range(BackupError::skew_text(from_ms, until_ms)))
        }
        Err(refusal) => Err(Status::out_of_range(format!(
            "{refusal}: the archive covers the table from {} until now",
            show::date(earliest_ms.next_multiple_of(1_000))
        ))),
    }
}

pub(super) fn decode_export(request: &Read) -> Result<Export, Status> {
    stator_format::decode(&request.export).map_err(|error| Status::invalid_argument(error.to_string()))
}

pub(super) fn read(admin: &Administration, request: &Read) -> Result<Replies, Status> {
    let reply = |batch| match batch {
        Ok(Batch { entries, next }) => {
            let mut changes = Vec::new();
            stator_archive::encode_changes(&entries, &mut changes);
            Ok(ReadExportReply {
                changes: changes.into(),
                ends_partition: next != Continuation::Batch,
                ends_table: next == Continuation::End,
            })
        }
        Err(ExportStepError::Permanent(text)) => Err(Status::failed_precondition(text)),
        Err(other) => Err(Status::unavailable(other.to_string())),
    };
    // End the stream at shutdown, because the node waits for all calls in progress before it stops.
    let stopping = admin.stopping.clone().cancelled_owned();
    Ok(batches(&admin.node, &admin.archive, &decode_export(request)?).map(reply).take_until(stopping).boxed())
}
