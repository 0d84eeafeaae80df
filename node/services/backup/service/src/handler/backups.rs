//! On-demand backups, point-in-time recovery, and restores.

use super::{BackupOperations, refusal, remote};
use crate::ClockSkews;
use stator_backup_model::api::{
    BackupError, ContinuousBackups,
    backups::{BackupReference, BackupView, CreateBackup, ListBackups, RestoreFromBackup, RestoreToPointInTime},
};
use stator_catalog::{
    Catalog, TableDescription, TableStatus,
    archive::{ArchiveChange, ArchiveRefusal, Backup, BackupChange, BackupState, Restore},
};
use stator_dynamodb_model::{
    api::{ApiError, operation::TableReference},
    control::{TableView, table_json::Reply},
};
use stator_dynamodb_service::handler::{AuthorizedTable, OperationHandler, Rights};
use stator_gateway::Authorized;
use std::{collections::BTreeMap, sync::Arc};

pub(super) async fn create(service: &BackupOperations, handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = CreateBackup::parse(handler.body)?;
    let table = source_table(handler, &input.table).await?;
    let archive = service.archive(table.allowed)?;
    let created = archive.create_backup(&table.name, &input.name).await;
    let backup = created.map_err(|error| refusal(archive, error, ""))?;
    let is_creating = |backup: &Arc<Backup>| backup.state == BackupState::Creating;
    handler.wait_until(&|catalog| !catalog.archive.backup(backup.id).is_some_and(is_creating)).await;
    BackupView { backup: &backup, owner: &handler.gateway.owner()? }.render_created(&mut handler.out);
    Ok(())
}

pub(super) async fn describe(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let backup = find_backup(handler, &BackupReference::parse(handler.body)?).await?;
    BackupView { backup: &backup, owner: &handler.gateway.owner()? }.render(&backup.state, &mut handler.out);
    Ok(())
}

pub(super) async fn delete(service: &BackupOperations, handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = BackupReference::parse(handler.body)?;
    let backup = find_backup(handler, &input).await?;
    let archive = service.archive(backup.allowed)?;
    let deleted = archive.change(ArchiveChange::Backup(backup.id, BackupChange::Delete)).await;
    deleted.map_err(|error| refusal(archive, error, &input.arn))?;
    BackupView { backup: &backup, owner: &handler.gateway.owner()? }.render(&BackupState::Deleted, &mut handler.out);
    Ok(())
}

pub(super) async fn list(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = ListBackups::parse(handler.body)?;
    if let Some(table) = &input.table {
        handler.check_owner(table)?;
    }
    input.render(&*handler.newest_catalog().await, &handler.gateway.owner()?, &mut handler.out);
    Ok(())
}

/// Handles DescribeContinuousBackups and UpdateContinuousBackups.
pub(super) async fn continuous_backups(
    service: &BackupOperations,
    handler: &mut OperationHandler<'_>,
    input: ContinuousBackups,
) -> Result<(), ApiError> {
    let table = source_table(handler, &input.table).await?;
    if let Some(days) = input.days {
        let archive = service.archive(table.allowed)?;
        let updated = archive.set_recovery(&table, days).await;
        updated.map_err(|error| refusal(archive, error, ""))?;
    }
    wait_for_recovery_state(handler, &table).await?;
    let window = match service.archive(table.allowed) {
        Ok(archive) => archive.window(table.id).await,
        Err(_) => None,
    };
    // Point-in-time recovery is enabled but no time is restorable, which means that the table's backup chain has just
    // failed. A new chain will start, so make the client retry.
    if window.is_none() && handler.gateway.tables.catalog().archive.recovery_days.contains_key(&table.id) {
        return Err(ApiError::internal());
    }
    input.render(window, &mut handler.out);
    Ok(())
}

pub(super) async fn restore(service: &BackupOperations, handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = RestoreFromBackup::parse(handler.body)?;
    if let Some(region) = remote::region_of(handler, &input.backup.table) {
        return remote::restore(service, handler, &region, input).await;
    }
    let backup = find_backup(handler, &input.backup).await?;
    Rights(handler.call).check_reads_not_denied(&backup.table)?;
    if let Some(current) = handler.gateway.tables.catalog().table(&backup.table.name) {
        Rights(handler.call).check_reads_not_denied(current)?;
    }
    Rights(handler.call).check_restore_target(input.overrides.table_name())?;
    let spec = input.overrides.spec(&backup.table)?;
    let archive = service.archive(backup.allowed)?;
    let started = archive.restore_backup(&backup, spec).await;
    render_restore(handler, started.map_err(|error| refusal(archive, error, &input.backup.arn))?)
}

pub(super) async fn restore_to_time(
    service: &BackupOperations,
    handler: &mut OperationHandler<'_>,
) -> Result<(), ApiError> {
    let input = RestoreToPointInTime::parse(handler.body)?;
    if let Some(region) = remote::region_of(handler, &input.source) {
        return remote::restore_to_time(service, handler, &region, input).await;
    }
    // Refresh the catalog, because the restored table takes the source table's current settings.
    handler.newest_catalog().await;
    let source = source_table(handler, &input.source).await?;
    Rights(handler.call).check_reads_not_denied(&source)?;
    Rights(handler.call).check_restore_target(input.overrides.table_name())?;
    wait_for_recovery_state(handler, &source).await?;
    let catalog = handler.gateway.tables.catalog();
    let now_ms = handler.gateway.environment.clock.wall_ms();
    let earliest_ms = catalog.archive.earliest_ms(source.id, now_ms);
    let earliest_ms = earliest_ms.ok_or_else(|| BackupError::PointInTimeRecoveryUnavailable(source.name.clone()))?;
    let (at_ms, spec) = (input.restore_time_ms(earliest_ms, now_ms)?, input.overrides.spec(&source)?);
    let archive = service.archive(source.allowed)?;
    if let Some(at_ms) = at_ms {
        let checked = ClockSkews(archive).check_time(source.id, at_ms).await;
        checked.map_err(|error| refusal(archive, error, ""))?;
    }
    let started = archive.restore_to(&source, at_ms, spec).await;
    render_restore(handler, started.map_err(|error| refusal(archive, error, ""))?)
}

/// Waits until this node's copy of the catalog has the table's range of restorable times, or point-in-time recovery is
/// known to be off. A missing range does not prove that recovery is off: the copy may be stale, or a new backup chain
/// may just be starting.
pub(super) async fn wait_for_recovery_state(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
) -> Result<(), ApiError> {
    let tables = &handler.gateway.tables;
    let has_window = |catalog: &Catalog| catalog.archive.earliest_ms(table.id, 0).is_some();
    let is_known = |catalog: &Catalog| has_window(catalog) || !catalog.archive.recovery_days.contains_key(&table.id);
    let is_resolved = has_window(&tables.catalog())
        || (tables.fresh(handler.deadline).await.is_some()
            && tables.wait_until_catalog(&is_known, handler.deadline).await);
    if is_resolved { Ok(()) } else { Err(ApiError::unavailable()) }
}

/// Finds the table to back up or restore from. Backup operations have their own error for a missing table.
async fn source_table(handler: &mut OperationHandler<'_>, named: &TableReference) -> Result<AuthorizedTable, ApiError> {
    match handler.require_table(named).await {
        Err(ApiError::ResourceNotFound(_)) => {
            Err(stator_backup_model::api::archive_error(ArchiveRefusal::NoSuchTable(named.name.clone()), ""))
        }
        found => found,
    }
}

/// Finds the backup that the request names. The operation must be allowed on the backup, and not denied on the backup's
/// table (even if deleted) or on the table that has the name now. Otherwise a restore could bypass a table's policy.
async fn find_backup(
    handler: &OperationHandler<'_>,
    named: &BackupReference,
) -> Result<Authorized<Arc<Backup>>, ApiError> {
    handler.check_owner(&named.table)?;
    let catalog = handler.newest_catalog().await;
    let arn = handler.gateway.owner()?.backup_arn(&named.table.name, named.id);
    let allowed = handler.authorize_arn(&arn, &named.table.name)?;
    if let Some(table) = catalog.table(&named.table.name) {
        handler.check_not_denied(table)?;
    }
    let backup = match named.find(&catalog) {
        Ok(backup) => backup,
        // The local catalog copy may be stale, so confirm with the leader that the backup does not exist.
        Err(_) => {
            named.find(&*handler.gateway.tables.fresh(handler.deadline).await.ok_or_else(ApiError::unavailable)?)?
        }
    };
    handler.check_not_denied(&backup.table)?;
    Ok(allowed.on(backup))
}

pub(super) fn render_restore(
    handler: &mut OperationHandler<'_>,
    started: (Arc<TableDescription>, Restore),
) -> Result<(), ApiError> {
    let (table, restore) = started;
    let view = TableView {
        table: &table,
        status: Some(TableStatus::Creating),
        requested: None,
        counts: &[],
        global_counts: &BTreeMap::new(),
        owner: &handler.gateway.owner()?,
        global: None,
        strong: None,
        may_disassociate: false,
        restore: Some(&restore),
        encryption: stator_catalog::encryption::EncryptionStatus::of_cluster(&handler.gateway.tables.catalog()),
        now_ms: handler.gateway.environment.clock.wall_ms(),
    };
    view.render(Reply::TableDescription, &mut handler.out);
    Ok(())
}
