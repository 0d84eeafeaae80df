//! Control-plane operations on tables, which read or change the catalog.

use crate::{
    dynamodb::OperationHandler,
    fan_out::{self, Counts},
    replica_policies,
};
use http::header;
use stator_catalog::{
    Catalog, Change, Outcome, TableDescription, TableStatus, global_table::is_backfilling, loading::is_loading,
};
use stator_cluster::{CatalogPredicate, ChangeError};
use stator_dynamodb_api::{
    ApiError, Operation,
    operation::{
        ChangeTags, CreateTable, DeleteTable, DescribeContributorInsights, DescribeEndpoints, DescribeTable,
        DescribeTimeToLive, ListContributorInsights, ListTables, ListTags, TableAction, TableReference, TableView,
        UpdateContributorInsights, UpdateTable, UpdateTimeToLive, table_json::Reply,
    },
};
use stator_item::TableId;
use std::{sync::Arc, time::Duration};

/// Maximum time that a reply waits for a table change to complete. Waiting helps because clients poll the table's
/// status right after the reply, and then only every 20 s.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for counting a table's items.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);

impl OperationHandler<'_> {
    pub(crate) async fn create_table(&mut self) -> Result<(), ApiError> {
        let input = CreateTable::parse(self.body)?;
        self.check_owner(&input.table)?;
        if let Some(policy) = &input.policy {
            self.check_lockout(policy, &self.gateway.owner()?.table_arn(&input.table.name))?;
        }
        let table = self.change_table(input.change(None, Vec::new())).await?;
        self.wait_until(&|catalog| status(catalog, table.id) != Some(TableStatus::Creating)).await;
        self.render_table(&table, Some(TableStatus::Creating), &Counts::default(), Reply::TableDescription)
    }

    pub(crate) async fn update_table(&mut self) -> Result<(), ApiError> {
        let input = UpdateTable::parse(self.body)?;
        if let (Some(table), Some(update)) = (self.find_table(&input.table).await?, &input.replica) {
            replica_policies::authorize(self, &table, update).await?;
        }
        let group = self.gateway.environment.random.next_u128();
        let table = self.change_table(input.change(group)).await?;
        self.wait_until(&|catalog| status(catalog, table.id) != Some(TableStatus::Updating)).await;
        let counts = self.count_items(&table).await;
        self.render_table(&table, None, &counts, Reply::TableDescription)
    }

    pub(crate) async fn delete_table(&mut self) -> Result<(), ApiError> {
        let input = DeleteTable::parse(self.body)?;
        self.find_table(&input.table).await?;
        let table = self.change_table(input.change()).await?;
        self.wait_until(&|catalog| status(catalog, table.id).is_none()).await;
        self.render_table(&table, Some(TableStatus::Deleting), &Counts::default(), Reply::TableDescription)
    }

    pub(crate) async fn describe_table(&mut self) -> Result<(), ApiError> {
        let input = DescribeTable::parse(self.body)?;
        let table = self.require_table(&input.table).await?;
        let counts = match table.status {
            TableStatus::Active | TableStatus::Updating => self.count_items(&table).await,
            TableStatus::Creating | TableStatus::Deleting => Counts::default(),
        };
        self.render_table(&table, None, &counts, Reply::Table)
    }

    pub(crate) async fn list_tables(&mut self) -> Result<(), ApiError> {
        let input = ListTables::parse(self.body)?;
        // The local catalog copy may lack a table that was just created through another node.
        input.render(&*self.newest_catalog().await, &mut self.out);
        Ok(())
    }

    pub(crate) async fn describe_time_to_live(&mut self) -> Result<(), ApiError> {
        let input = DescribeTimeToLive::parse(self.body)?;
        input.render(&*self.require_table(&input.table).await?, &mut self.out);
        Ok(())
    }

    pub(crate) async fn update_time_to_live(&mut self) -> Result<(), ApiError> {
        let input = UpdateTimeToLive::parse(self.body)?;
        self.find_table(&input.table).await?;
        let table = self.change_table(input.change()).await?;
        let is_complete = |catalog: &Catalog| {
            let changing = catalog.table_by_id(table.id).and_then(|table| table.time_to_live.as_ref());
            changing.is_none_or(|time_to_live| !time_to_live.is_changing())
        };
        self.wait_until(&is_complete).await;
        input.render(&mut self.out);
        Ok(())
    }

    pub(crate) async fn update_contributor_insights(&mut self) -> Result<(), ApiError> {
        let input = UpdateContributorInsights::parse(self.body)?;
        self.require_table(&input.table).await?;
        self.authorize(TableAction { index: input.index.as_deref(), ..self.operation.on(&input.table) })?;
        self.change(input.change()).await?;
        input.render(&mut self.out);
        Ok(())
    }

    pub(crate) async fn describe_contributor_insights(&mut self) -> Result<(), ApiError> {
        let input = DescribeContributorInsights::parse(self.body)?;
        let table = self.require_table(&input.table).await?;
        self.authorize(TableAction { index: input.index.as_deref(), ..self.operation.on(&input.table) })?;
        input.render(&table, &*self.newest_catalog().await, &mut self.out)
    }

    pub(crate) async fn list_contributor_insights(&mut self) -> Result<(), ApiError> {
        let input = ListContributorInsights::parse(self.body)?;
        if let Some(table) = &input.table {
            self.check_owner(table)?;
        }
        input.render(&*self.newest_catalog().await, &mut self.out)
    }

    pub(crate) fn describe_endpoints(&mut self) -> Result<(), ApiError> {
        let head = self.call.head;
        let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let host = host.or(head.uri.authority().map(|authority| authority.as_str())).unwrap_or_default();
        DescribeEndpoints::parse(self.body)?.render(host, &mut self.out);
        Ok(())
    }

    pub(crate) async fn change_tags(&mut self, input: ChangeTags) -> Result<(), ApiError> {
        self.find_table(&input.table).await?;
        let arn = input.table.given.clone();
        match self.change(input.change()).await {
            Err(ApiError::ResourceNotFound(_)) => Err(ApiError::tagged_not_found(&arn)),
            done => done.map(|_| ()),
        }
    }

    pub(crate) async fn list_tags(&mut self) -> Result<(), ApiError> {
        let input = ListTags::parse(self.body)?;
        let table = self.find_table(&input.table).await?;
        input.render(&*table.ok_or_else(|| ApiError::tagged_not_found(&input.table.given))?, &mut self.out);
        Ok(())
    }

    /// Like [`find_table`](OperationHandler::find_table), but fails if the table does not exist.
    pub(crate) async fn require_table(
        &mut self,
        reference: &TableReference,
    ) -> Result<Arc<TableDescription>, ApiError> {
        let found = self.find_table(reference).await?;
        found.ok_or_else(|| ApiError::table_not_found(&reference.name))
    }

    /// Returns the table that the request names, if it exists. Fails if its policy denies the operation to the caller.
    pub(crate) async fn find_table(
        &mut self,
        reference: &TableReference,
    ) -> Result<Option<Arc<TableDescription>>, ApiError> {
        self.check_owner(reference)?;
        *self.table = self.gateway.partition_client.table(&reference.name, self.deadline).await?;
        self.authorize(self.operation.on(reference))?;
        let catalog = self.gateway.tables.catalog();
        // While a table is still receiving its initial items (backfill, restore or import), only DescribeTable sees it.
        // DeleteTable also sees a table that is being restored or imported, and reports it as in use.
        let is_filling = |table: &Arc<TableDescription>| {
            is_backfilling(&catalog, table.id)
                || (is_loading(&catalog, table.id) && self.operation != Operation::DeleteTable)
        };
        if self.operation != Operation::DescribeTable && self.table.as_ref().is_some_and(is_filling) {
            return Err(ApiError::table_not_found(&reference.name));
        }
        Ok(self.table.clone())
    }

    /// Returns the leader's version of the catalog, or the local copy if no leader answers.
    pub(crate) async fn newest_catalog(&self) -> Arc<Catalog> {
        self.gateway.tables.newest(self.deadline).await
    }

    /// Brings the local catalog copy up to date with the leader. Used before rejecting a request because of something
    /// the copy lacks.
    pub(crate) async fn refresh_catalog(&self) -> Result<(), ApiError> {
        self.gateway.tables.fresh(self.deadline).await.map(drop).ok_or_else(ApiError::internal)
    }

    pub(crate) async fn change(&self, change: Change) -> Result<Outcome, ApiError> {
        self.gateway.tables.change(change, self.deadline).await.map_err(|error| match error {
            ChangeError::Refused(refusal) => refusal.into(),
            // The catalog change may still be applied, so return an error that tells the client that the outcome is
            // unknown.
            ChangeError::DeadlinePassed => ApiError::internal(),
        })
    }

    /// Applies a catalog change and returns the table that it affected.
    async fn change_table(&mut self, change: Change) -> Result<Arc<TableDescription>, ApiError> {
        let Outcome::Table(table) = self.change(change).await? else { return Err(ApiError::internal()) };
        *self.table = Some(table.clone());
        Ok(table)
    }

    /// Waits until the catalog shows that a change is complete, for at most [`COMPLETION_TIMEOUT`].
    pub(crate) async fn wait_until(&self, is_complete: CatalogPredicate<'_>) {
        self.gateway.tables.wait_until_catalog(is_complete, self.gateway.deadline_in(COMPLETION_TIMEOUT)).await;
    }

    async fn count_items(&self, table: &TableDescription) -> Counts {
        fan_out::counts(&*self.gateway.partition_client, table, self.gateway.deadline_in(COUNT_TIMEOUT)).await
    }

    fn render_table(
        &mut self,
        table: &TableDescription,
        status: Option<TableStatus>,
        counts: &Counts,
        reply: Reply,
    ) -> Result<(), ApiError> {
        let owner = self.gateway.owner()?;
        let now_ms = self.gateway.environment.clock.wall_ms();
        let Counts { items: counts, global: global_counts } = counts;
        let catalog = self.gateway.tables.catalog();
        let global = catalog.regions().table(table.id).map(|global| &**global);
        let may_disassociate = catalog.regions().may_disassociate(table.id);
        let restore = catalog.archive.restore(table.id).map(|restore| &**restore);
        let view = TableView {
            table,
            status,
            counts,
            global_counts,
            owner: &owner,
            global,
            may_disassociate,
            restore,
            now_ms,
        };
        view.render(reply, &mut self.out);
        Ok(())
    }
}

/// Returns the table's status, or `None` if the table does not exist.
fn status(catalog: &Catalog, table: TableId) -> Option<TableStatus> {
    catalog.table_by_id(table).map(|table| table.status)
}
