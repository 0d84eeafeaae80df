//! Control-plane operations on tables, which read or change the catalog.

use super::{
    AuthorizedTable, OperationHandler,
    authorization::action,
    fan_out::{self, Counts},
    replica_policies, resource_policies,
    streams::find_stream,
};
use http::header;
use stator_catalog::{
    Catalog, Change, Outcome, ReplicaAction, ReplicaUpdate, TableDescription, TableSpec, TableStatus,
    global_table::{is_backfilling, no_replica_message},
    loading::is_loading,
    stream_tags,
};
use stator_cluster::{CatalogPredicate, ChangeError};
use stator_dynamodb_model::{
    api::{
        ApiError, Operation,
        operation::{TableAction, TableReference},
    },
    control::{
        ChangeTags, CreateTable, DeleteTable, DescribeContributorInsights, DescribeEndpoints, DescribeLimits,
        DescribeTable, DescribeTimeToLive, ListContributorInsights, ListTables, ListTags, PolicyResource, TableView,
        UpdateContributorInsights, UpdateTable, UpdateTimeToLive,
        global_tables::{ReplicaRequest, SEVERAL_ACTIONS},
        table_json::Reply,
    },
};
use stator_gateway::{Allowed, Authorized, Context, Keys};
use stator_item::TableId;
use std::{sync::Arc, time::Duration};

/// Maximum time that a reply waits for a table change to complete. Waiting helps because clients check the table's
/// status right after the reply, and if the change is not complete then, they check again only every 20 s.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for counting a table's items.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) async fn create_table(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = CreateTable::parse(handler.body)?;
    handler.check_owner(&input.table)?;
    let allowed = authorize_creation(handler, &input)?;
    let requested = input.spec.clone();
    let table = change_table(handler, allowed, input.change(None, Vec::new())).await?;
    handler.wait_until(&|catalog| status(catalog, table.id) != Some(TableStatus::Creating)).await;
    render_table(
        handler,
        &table,
        Some(TableStatus::Creating),
        Some(&requested),
        &Counts::default(),
        Reply::TableDescription,
    )
}

/// Authorizes CreateTable, and the tags and the policy of the new table. The policy and the tags of an existing table
/// with that name do not apply.
fn authorize_creation(handler: &OperationHandler<'_>, input: &CreateTable) -> Result<Allowed, ApiError> {
    let (arn, tags) = (handler.gateway.owner()?.table_arn(&input.table.name), &input.spec.tags);
    let keys = Keys::tagging(tags);
    let allowed = handler.call.authorize_with(action("CreateTable"), &arn.as_str(), &keys)?;
    let needed = [("TagResource", !tags.is_empty()), ("PutResourcePolicy", input.policy.is_some())];
    for (name, _) in needed.into_iter().filter(|(_, is_needed)| *is_needed) {
        handler.call.authorize_with(action(name), &arn.as_str(), &keys)?;
    }
    if let Some(policy) = &input.policy {
        resource_policies::check_lockout(handler, policy, &arn, tags, keys)?;
    }
    Ok(allowed)
}

pub(super) async fn update_table(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let mut input = UpdateTable::parse(handler.body)?;
    let Authorized { allowed, resource: found } = handler.find_table(&input.table).await?;
    // One replica may be all that a strongly consistent table has left.
    if let (Some(table), Some(ReplicaRequest::One(update))) = (&found, &input.replica)
        && update.action == ReplicaAction::Delete
        && handler.gateway.tables.catalog().regions().strong().tables.contains_key(&table.id)
    {
        input.replica = Some(ReplicaRequest::DeleteAll { replicas: vec![update.region.clone()], witness: None });
    }
    if let (Some(table), Some(request)) = (&found, &input.replica) {
        replica_policies::authorize(handler, table, request).await?;
    }
    let (group, name) = (handler.gateway.environment.random.next_u128(), input.table.name.clone());
    let table = match (input.replica.clone(), input.change(group)) {
        (Some(ReplicaRequest::One(update)), Some(change)) => match change_table(handler, allowed, change).await {
            Ok(table) => table,
            Err(error) => return Err(replica_error(handler, &update, error).await),
        },
        (_, Some(change)) => change_table(handler, allowed, change).await?,
        (request, None) => {
            let (table, request) = found.zip(request).ok_or_else(|| ApiError::table_not_found(&name))?;
            Box::pin(change_strong_table(handler, allowed, table, request)).await?
        }
    };
    handler.wait_until(&|catalog| status(catalog, table.id) != Some(TableStatus::Updating)).await;
    let counts = count_items(handler, allowed, &table).await;
    render_table(handler, &table, None, None, &counts, Reply::TableDescription)
}

/// Starts or ends a strongly consistent global table.
async fn change_strong_table(
    handler: &mut OperationHandler<'_>,
    allowed: Allowed,
    table: Arc<TableDescription>,
    request: ReplicaRequest,
) -> Result<Arc<TableDescription>, ApiError> {
    let refused = |error| match error {
        ChangeError::Refused(refusal) => ApiError::from(refusal),
        ChangeError::DeadlinePassed => ApiError::internal(),
    };
    let tables = handler.service.links.as_ref().and_then(|links| links.get(allowed).strong_tables());
    let tables = tables.ok_or_else(ApiError::unavailable)?;
    match request {
        ReplicaRequest::CreateStrong(regions) => {
            let change = tables.plan_creation(&table, regions).await.map_err(refused)?;
            change_table(handler, allowed, change).await
        }
        ReplicaRequest::DeleteAll { replicas, witness }
            if handler.newest_catalog().await.regions().strong().tables.contains_key(&table.id) =>
        {
            tables.remove(table.id, (&replicas, witness.as_ref()), handler.deadline).await.map_err(refused)?;
            Ok(handler.gateway.tables.catalog().table_by_id(table.id).cloned().unwrap_or(table))
        }
        ReplicaRequest::DeleteAll { witness: Some(region), .. } => {
            Err(ApiError::Validation(no_replica_message(&region)))
        }
        _ => Err(ApiError::validation(SEVERAL_ACTIONS)),
    }
}

/// Gives the error for a missing replica the text that DynamoDB uses for a table without any replicas. Terraform's
/// `destroy` ignores only this text. The catalog does not choose it, because its refusals must be the same in every
/// release.
async fn replica_error(handler: &OperationHandler<'_>, update: &ReplicaUpdate, error: ApiError) -> ApiError {
    let is_missing = matches!(update.action, ReplicaAction::Update(_) | ReplicaAction::Delete)
        && error == ApiError::Validation(no_replica_message(&update.region));
    let Some(table) = handler.table.as_ref().filter(|_| is_missing) else { return error };
    if handler.newest_catalog().await.regions().replicas(table.id).is_some() {
        return error;
    }
    ApiError::validation(
        "Replica specified in the Replica Update or Replica Delete action of the request was not found.",
    )
}

pub(super) async fn delete_table(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = DeleteTable::parse(handler.body)?;
    let allowed = handler.find_table(&input.table).await?.allowed;
    let table = change_table(handler, allowed, input.change()).await?;
    handler.wait_until(&|catalog| status(catalog, table.id).is_none()).await;
    render_table(handler, &table, Some(TableStatus::Deleting), None, &Counts::default(), Reply::TableDescription)
}

pub(super) async fn describe_table(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = DescribeTable::parse(handler.body)?;
    let table = handler.require_table(&input.table).await?;
    let counts = match table.status {
        TableStatus::Active | TableStatus::Updating => count_items(handler, table.allowed, &table).await,
        TableStatus::Creating | TableStatus::Deleting => Counts::default(),
    };
    render_table(handler, &table, None, None, &counts, Reply::Table)
}

pub(super) async fn list_tables(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = ListTables::parse(handler.body)?;
    // The local catalog copy may lack a table that was just created through another node.
    input.render(&*handler.newest_catalog().await, &mut handler.out);
    Ok(())
}

pub(super) async fn describe_time_to_live(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = DescribeTimeToLive::parse(handler.body)?;
    let table = handler.require_table(&input.table).await?;
    input.render(&table, &mut handler.out);
    Ok(())
}

pub(super) async fn update_time_to_live(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = UpdateTimeToLive::parse(handler.body)?;
    let allowed = handler.find_table(&input.table).await?.allowed;
    let table = change_table(handler, allowed, input.change()).await?;
    let is_complete = |catalog: &Catalog| {
        let changing = catalog.table_by_id(table.id).and_then(|table| table.time_to_live.as_ref());
        changing.is_none_or(|time_to_live| !time_to_live.is_changing())
    };
    handler.wait_until(&is_complete).await;
    input.render(&mut handler.out);
    Ok(())
}

pub(super) async fn update_contributor_insights(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = UpdateContributorInsights::parse(handler.body)?;
    let table = insights_table(handler, &input.table, input.index.as_deref()).await?;
    handler.change(table.allowed, input.change()).await?;
    input.render(&mut handler.out);
    Ok(())
}

pub(super) async fn describe_contributor_insights(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = DescribeContributorInsights::parse(handler.body)?;
    let table = insights_table(handler, &input.table, input.index.as_deref()).await?;
    input.render(&table, &*handler.newest_catalog().await, &mut handler.out)
}

/// Authorizes the operation on the table, or on its index if the request names one, and returns the table.
async fn insights_table(
    handler: &mut OperationHandler<'_>,
    table: &TableReference,
    index: Option<&str>,
) -> Result<AuthorizedTable, ApiError> {
    let action = TableAction { index, ..handler.operation.on(table) };
    handler.find_table_for(action, &()).await?.ok_or_else(|| ApiError::table_not_found(&table.name))
}

pub(super) async fn list_contributor_insights(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = ListContributorInsights::parse(handler.body)?;
    if let Some(table) = &input.table {
        handler.check_owner(table)?;
    }
    input.render(&*handler.newest_catalog().await, &mut handler.out)
}

pub(super) fn describe_endpoints(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let head = handler.call.head;
    let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or(head.uri.authority().map(|authority| authority.as_str())).unwrap_or_default();
    DescribeEndpoints::parse(handler.body)?.render(host, &mut handler.out);
    Ok(())
}

pub(super) fn describe_limits(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let table_units_max = stator_catalog::table_units_max(&handler.gateway.tables.catalog());
    DescribeLimits::parse(handler.body)?.render(table_units_max, &mut handler.out);
    Ok(())
}

pub(super) async fn change_tags(handler: &mut OperationHandler<'_>, input: ChangeTags) -> Result<(), ApiError> {
    let keys = input.condition_keys();
    let (allowed, change) = match &input.resource {
        PolicyResource::Table(table) => {
            let action = handler.operation.on(table);
            (handler.find_table_for(action, &keys).await?.allowed, input.change(&table.name, None))
        }
        PolicyResource::Stream(stream) => {
            let Authorized { allowed, resource: (table, stream) } = find_stream(handler, stream, &keys).await?;
            (allowed, input.change(&table.name, Some(stream.label)))
        }
    };
    match handler.change(allowed, change).await {
        Err(ApiError::ResourceNotFound(_)) => Err(ApiError::tagged_not_found(input.resource.arn())),
        done => done.map(|_| ()),
    }
}

pub(super) async fn list_tags(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = ListTags::parse(handler.body)?;
    match &input.resource {
        PolicyResource::Table(table) => {
            let found = handler.find_table(table).await?.resource;
            input.render(&found.ok_or_else(|| ApiError::tagged_not_found(&table.given))?.tags, &mut handler.out);
        }
        PolicyResource::Stream(stream) => {
            // The local catalog copy may lack tags that were just set through another node.
            let catalog = handler.newest_catalog().await;
            let (table, stream) = find_stream(handler, stream, &()).await?.resource;
            input.render(stream_tags(&catalog, table.id, stream.label), &mut handler.out);
        }
    }
    Ok(())
}

/// Applies a catalog change and returns the table that it affected.
async fn change_table(
    handler: &mut OperationHandler<'_>,
    allowed: Allowed,
    change: Change,
) -> Result<Arc<TableDescription>, ApiError> {
    let Outcome::Table(table) = handler.change(allowed, change).await? else { return Err(ApiError::internal()) };
    *handler.table = Some(table.clone());
    Ok(table)
}

async fn count_items(handler: &OperationHandler<'_>, allowed: Allowed, table: &TableDescription) -> Counts {
    fan_out::counts(handler.client(allowed), table, handler.gateway.deadline_in(COUNT_TIMEOUT)).await
}

fn render_table(
    handler: &mut OperationHandler<'_>,
    table: &TableDescription,
    status: Option<TableStatus>,
    requested: Option<&TableSpec>,
    counts: &Counts,
    reply: Reply,
) -> Result<(), ApiError> {
    let owner = handler.gateway.owner()?;
    let now_ms = handler.gateway.environment.clock.wall_ms();
    let Counts { items: counts, global: global_counts } = counts;
    let catalog = handler.gateway.tables.catalog();
    let may_disassociate = catalog.regions().may_disassociate(table.id);
    let restore = catalog.archive.restore(table.id).map(|restore| &**restore);
    let view = TableView {
        table,
        status,
        requested,
        counts,
        global_counts,
        owner: &owner,
        global: catalog.regions().replicas(table.id),
        strong: catalog.regions().strong().tables.get(&table.id).map(|strong| &**strong),
        may_disassociate,
        restore,
        encryption: stator_catalog::encryption::EncryptionStatus::of_cluster(&catalog),
        now_ms,
    };
    view.render(reply, &mut handler.out);
    Ok(())
}

impl OperationHandler<'_> {
    /// Like [`find_table`](OperationHandler::find_table), but fails if the table does not exist.
    pub async fn require_table(&mut self, reference: &TableReference) -> Result<AuthorizedTable, ApiError> {
        let found = self.find_table(reference).await?;
        found.ok_or_else(|| ApiError::table_not_found(&reference.name))
    }

    /// Returns the table that the request names, if it exists. Fails unless the operation is allowed to the caller.
    pub async fn find_table(
        &mut self,
        reference: &TableReference,
    ) -> Result<Authorized<Option<Arc<TableDescription>>>, ApiError> {
        self.find_table_for(self.operation.on(reference), &()).await
    }

    async fn find_table_for(
        &mut self,
        action: TableAction<'_>,
        context: &(impl Context + Sync),
    ) -> Result<Authorized<Option<Arc<TableDescription>>>, ApiError> {
        let reference = action.table;
        let found = self.look_up_table(reference).await?;
        let allowed = self.authorize_with(action, found.as_deref(), context)?;
        let catalog = self.gateway.tables.catalog();
        // While a table is still receiving its initial items (backfill, restore or import), only DescribeTable sees it.
        // DeleteTable also sees a table that is being restored or imported, and reports it as in use.
        let is_filling = |table: &Arc<TableDescription>| {
            is_backfilling(&catalog, table.id)
                || (is_loading(&catalog, table.id) && self.operation != Operation::DeleteTable)
        };
        if self.operation != Operation::DescribeTable && found.as_ref().is_some_and(is_filling) {
            return Err(ApiError::table_not_found(&reference.name));
        }
        Ok(allowed.on(found))
    }

    /// Returns the leader's version of the catalog, or the local copy if no leader answers.
    pub async fn newest_catalog(&self) -> Arc<Catalog> {
        self.gateway.tables.newest(self.deadline).await
    }

    /// Brings the local catalog copy up to date with the leader. Used before rejecting a request because of something
    /// the copy lacks.
    pub async fn refresh_catalog(&self) -> Result<(), ApiError> {
        self.gateway.tables.fresh(self.deadline).await.map(drop).ok_or_else(ApiError::internal)
    }

    /// Applies a catalog change.
    pub async fn change(&self, allowed: Allowed, change: Change) -> Result<Outcome, ApiError> {
        self.gateway.change_catalog(allowed, change, self.deadline, ApiError::from).await
    }

    /// Waits until the catalog shows that a change is complete, for at most `COMPLETION_TIMEOUT`.
    pub async fn wait_until(&self, is_complete: CatalogPredicate<'_>) {
        self.gateway.tables.wait_until_catalog(is_complete, self.gateway.deadline_in(COMPLETION_TIMEOUT)).await;
    }
}

/// Returns the table's status, or `None` if the table does not exist.
fn status(catalog: &Catalog, table: TableId) -> Option<TableStatus> {
    catalog.table_by_id(table).map(|table| table.status)
}
