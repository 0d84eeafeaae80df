//! Operations on exports. They only read and change the catalog: its leader writes the files.

use super::{backups::know_recovery, refusal};
use crate::dynamodb::OperationHandler;
use stator_api::{
    ApiError,
    operation::exports::{DescribeExport, ExportTable, ListExports, render_export},
};
use stator_backups::ClockSkews;
use stator_catalog::Outcome;

pub(super) async fn start(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let mut input = ExportTable::parse(handler.body)?;
    let mut cut_ms = handler.gateway.environment.clock.wall_ms();
    // Without a table the catalog is asked all the same: it may know the token.
    if let Some(table) = handler.find_table(&input.table).await? {
        input.check(&table)?;
        know_recovery(handler, &table).await?;
        let inventory = handler.gateway.tables.catalog().archive.clone();
        if let Some(earliest_ms) = inventory.earliest_ms(table.id, cut_ms) {
            input.fit_into_window(earliest_ms, inventory.has_window_start_moved(table.id, cut_ms));
            handler.archive()?.check_not_leased().map_err(|error| refusal(handler, error, ""))?;
            let detected = ClockSkews(handler.archive()?).detect(table.id).await;
            detected.map_err(|error| refusal(handler, error, ""))?;
        }
        if input.is_of_now() && handler.newest_catalog().await.archive.recovery_days.contains_key(&table.id) {
            let cut = handler.archive()?.cut_now(table.id).await;
            cut_ms = cut.map_err(|error| refusal(handler, error, ""))?.at_ms;
        }
    }
    match handler.change(input.change(handler.gateway.environment.random.next_u128(), cut_ms)).await {
        Ok(Outcome::Export(export)) => render_export(&export, &handler.gateway.owner()?, &mut handler.out),
        Ok(_) => return Err(ApiError::internal()),
        Err(ApiError::ResourceNotFound(_)) => return Err(input.not_found()),
        Err(error) => return Err(error),
    }
    Ok(())
}

pub(super) async fn describe(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = DescribeExport::parse(handler.body)?;
    handler.check_owner(&input.table)?;
    // An old copy of the catalog must not say that an export is unknown.
    handler.refresh_catalog().await?;
    let (catalog, gateway) = (handler.gateway.tables.catalog(), handler.gateway);
    input.render(&catalog, &gateway.owner()?, gateway.environment.clock.wall_ms(), &mut handler.out)
}

pub(super) async fn list(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = ListExports::parse(handler.body)?;
    if let Some(table) = &input.table {
        handler.check_owner(table)?;
    }
    let (catalog, gateway) = (handler.newest_catalog().await, handler.gateway);
    input.render(&catalog, &gateway.owner()?, gateway.environment.clock.wall_ms(), &mut handler.out);
    Ok(())
}
