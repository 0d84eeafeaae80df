//! Streams a table's items to `stator export`, which writes the files itself.

use crate::{
    Archive, ClockSkews,
    exports::{Batch, Continuation, ExportStepError, batches},
};
use futures::{StreamExt, stream::BoxStream};
use stator_backup_model::{
    api::BackupError,
    state::export::{Export, ExportRefusal, ExportRequest, ExportView, Exports, Incremental},
};
use stator_catalog::JobId;
use stator_cluster::{
    Node,
    admin::{newest_catalog, text},
};
use stator_proto::admin::{ReadExportReply, ReadExportRequest, StartExportReply, StartExportRequest};
use std::sync::Arc;
use tonic::Status;

/// The stream of a `ReadExport` call.
pub type Replies = BoxStream<'static, Result<ReadExportReply, Status>>;

/// Chooses the point in time to export and returns the export's initial state. Nothing is stored in the cluster.
pub async fn start(
    node: &Node,
    archive: &Arc<Archive>,
    request: StartExportRequest,
) -> Result<StartExportReply, Status> {
    let StartExportRequest { table: name, time_ms, from_ms } = request;
    let catalog = newest_catalog(node).await;
    let table = catalog.table(&name).ok_or_else(|| Status::not_found(format!("table {name} does not exist")))?;
    let earliest_ms = catalog.archive.earliest_ms(table.id, node.environment().clock.wall_ms()).ok_or_else(|| {
        Status::failed_precondition(format!(
            "exports are read from the archive, so {name} needs point-in-time recovery:\n  aws dynamodb \
             update-continuous-backups --table-name {name} --point-in-time-recovery-specification \
             PointInTimeRecoveryEnabled=true"
        ))
    })?;
    archive.check_not_leased().map_err(|error| Status::failed_precondition(error.to_string()))?;
    ClockSkews(archive).detect(table.id).await.map_err(|error| Status::unavailable(error.to_string()))?;
    let barrier_ms = match time_ms {
        Some(time_ms) => time_ms,
        None => archive.barrier_now(table.id).await.map_err(|error| Status::unavailable(error.to_string()))?.at_ms,
    };
    let id =
        JobId { created_ms: node.environment().clock.wall_ms(), number: node.environment().random.next_u64() as u32 };
    let incremental = from_ms.map(|from_ms| Incremental { from_ms, view: ExportView::NewAndOldImages });
    let request = ExportRequest { table: name, time_ms, incremental, ..ExportRequest::default() };
    let identity = catalog.identity().ok_or_else(|| Status::unavailable("the cluster is not bootstrapped yet"))?;
    let (region, account_id) = (identity.region.clone(), identity.account_id.clone());
    match Export::new(&node.catalog(), id, request, barrier_ms) {
        Ok(export) => Ok(StartExportReply { export: stator_format::encode(&export, 256).into(), region, account_id }),
        Err(refusal) => Err(match refusal.get::<Exports>() {
            Some(ExportRefusal::PeriodTooShort) => {
                Status::invalid_argument("--from must be earlier than --time, which defaults to now")
            }
            Some(&ExportRefusal::ClockSkew { from_ms, until_ms }) => {
                Status::out_of_range(BackupError::skew_text(from_ms, until_ms))
            }
            _ => Status::out_of_range(format!(
                "{refusal}: the archive covers the table from {} until now",
                text::date(earliest_ms.next_multiple_of(1_000))
            )),
        }),
    }
}

/// Decodes the export state in the request, which says where in the table to continue reading.
pub fn decode_export(request: &ReadExportRequest) -> Result<Export, Status> {
    stator_format::decode(&request.export).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Streams the items of an export from its current position.
pub fn read(node: &Arc<Node>, archive: &Arc<Archive>, request: &ReadExportRequest) -> Result<Replies, Status> {
    let reply = |batch| match batch {
        Ok(Batch { entries, next }) => {
            let mut changes = Vec::new();
            stator_backup_model::archive::encode_changes(&entries, &mut changes);
            Ok(ReadExportReply {
                changes: changes.into(),
                ends_partition: next != Continuation::Batch,
                ends_table: next == Continuation::End,
            })
        }
        Err(ExportStepError::Permanent(text)) => Err(Status::failed_precondition(text)),
        Err(other) => Err(Status::unavailable(other.to_string())),
    };
    Ok(batches(node, archive, &decode_export(request)?).map(reply).boxed())
}
