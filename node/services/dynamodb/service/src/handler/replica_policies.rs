//! Checks `ReplicaUpdates` against resource-based policies, beyond the `UpdateTable` action itself.
//!
//! The actions are those that AWS requires for adding and deleting a replica (Developer Guide, "Using IAM with global
//! tables").

use super::{OperationHandler, Rights};
use stator_catalog::{ReplicaAction, ReplicaStatus, ReplicaUpdate, TableDescription};
use stator_dynamodb_api::ApiError;
use stator_global_tables_service::{Access, Principal, ReplicaAccess};

/// The actions that a caller must be allowed on the source table to create a replica. They are required because a
/// replica exposes all items, and its writes reach the source.
const CREATE_ACTIONS: [&str; 8] =
    ["CreateTableReplica", "Query", "Scan", "GetItem", "PutItem", "UpdateItem", "DeleteItem", "BatchWriteItem"];

/// Fails if the policy of `table`, or of the affected replica, denies `update` to the caller.
pub(crate) async fn authorize(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
    update: &ReplicaUpdate,
) -> Result<(), ApiError> {
    let rights = Rights(handler.call);
    let actions: &[&str] = match update.action {
        ReplicaAction::Create(_) => {
            authorize_creation(rights, table)?;
            return check_policy_copying(handler, table).await;
        }
        ReplicaAction::Update(_) => &["UpdateTable"],
        ReplicaAction::Delete => &["DeleteTable", "DeleteTableReplica"],
        ReplicaAction::Disassociate => return Ok(()),
    };
    let (Some(signed), Some(links)) = (handler.call.caller(), &handler.service.links) else { return Ok(()) };
    let catalog = handler.gateway.tables.fresh(handler.deadline).await.ok_or_else(ApiError::internal)?;
    let Some(caller) = handler.call.principal(&catalog)? else { return Ok(()) };
    // No check is needed if the replica does not exist, because the catalog rejects the update.
    let Some((own, global)) = catalog.regions().own().zip(catalog.regions().table(table.id)) else { return Ok(()) };
    let Some((region, replica)) = global.others(own).find(|(_, replica)| replica.region == update.region) else {
        return Ok(());
    };
    let principal = match caller.role_session() {
        Some((role_arn, name)) => Principal::Session { role_arn: role_arn.to_owned(), name: name.to_owned() },
        None => Principal::AccessKey(signed.access_key.to_string()),
    };
    let (actions, peer) = (actions.iter().map(|action| (*action).to_owned()).collect(), handler.call.peer);
    let access =
        ReplicaAccess { group: global.group, actions, principal, address: peer.address, is_secure: peer.is_secure };
    let has_served = !matches!(replica.status, ReplicaStatus::Creating | ReplicaStatus::Failed(_));
    match links.authorize(region, access).await {
        Access::Denied(message) => Err(handler.call.trail.denied(message).into()),
        // The root access key skips this policy check, because an operator must be able to remove a region that is gone
        // for good.
        Access::Unknown(reason) if has_served && !caller.is_root() => Err(ApiError::Unavailable(format!(
            "The policy of the replica in region {} cannot be checked: {reason}. Retry when that region answers, or \
             use the root access key.",
            update.region
        ))),
        Access::Allowed | Access::Unknown(_) => Ok(()),
    }
}

fn authorize_creation(rights: Rights<'_>, table: &TableDescription) -> Result<(), ApiError> {
    CREATE_ACTIONS.iter().try_for_each(|action| rights.check_table(action, &table.name, None))?;
    // The replica gets its own stream with the same records, so the caller must be allowed to read the source's stream.
    table.stream().map_or(Ok(()), |stream| rights.check_stream("GetRecords", table, stream.label))
}

/// Refuses to add a replica to a table that has a resource policy, unless all active replicas run a release that copies
/// policies. Any of them may activate the new replica, and an older release would do so without the policy.
async fn check_policy_copying(handler: &OperationHandler<'_>, table: &TableDescription) -> Result<(), ApiError> {
    let Some(links) = &handler.service.links else { return Ok(()) };
    let catalog = handler.gateway.tables.fresh(handler.deadline).await.ok_or_else(ApiError::internal)?;
    let Some((own, global)) = catalog.regions().own().zip(catalog.regions().table(table.id)) else { return Ok(()) };
    if catalog.resource_policies().get(table.id, None).is_none() {
        return Ok(());
    }
    // Probe each region's release with an authorization request that lists no actions. It cannot be denied, so the
    // response shows only whether the region supports such requests.
    let principal = Principal::AccessKey(String::new());
    let probe = ReplicaAccess { group: global.group, actions: Vec::new(), principal, address: None, is_secure: false };
    for (region, replica) in &global.replicas {
        if *region == own || replica.status != ReplicaStatus::Active {
            continue;
        }
        if let Access::Unknown(reason) = links.authorize(*region, probe.clone()).await {
            return Err(ApiError::Unavailable(format!(
                "The table has a policy, and region {} does not confirm that it copies policies to new replicas: \
                 {reason}. Retry when that region answers, and upgrade it if it runs an older release.",
                replica.region
            )));
        }
    }
    Ok(())
}
