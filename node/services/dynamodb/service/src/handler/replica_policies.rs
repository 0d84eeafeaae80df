//! Checks `ReplicaUpdates` against policies, beyond the `UpdateTable` action itself.
//!
//! The actions are those that AWS requires for adding and deleting a replica (Developer Guide, "Using IAM with global
//! tables").

use super::{
    OperationHandler, Rights,
    authorization::{TableResource, action},
};
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, ReplicaAction, ReplicaStatus, ReplicaUpdate, TableDescription, strong_table::NewRegions,
};
use stator_dynamodb_model::{api::ApiError, control::global_tables::ReplicaRequest};
use stator_gateway::{Allowed, Resource, find_tag};
use stator_global_tables_service::{Access, Principal, ReplicaAccess};

/// A table's replica in another region. It is decided with the local table's tags. Only the other region knows its
/// resource-based policy.
struct Replica<'a> {
    table: &'a TableDescription,
    region: &'a str,
}

impl Resource for Replica<'_> {
    fn arn(&self, owner: &Owner) -> String {
        Owner::new(self.region, &owner.account_id).table_arn(&self.table.name)
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&self.table.tags, key)
    }
}

/// Fails unless the caller may make every change that `request` asks for.
pub(crate) async fn authorize(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
    request: &ReplicaRequest,
) -> Result<(), ApiError> {
    let (rights, source) = (Rights(handler.call), TableResource::Described { table, index: None });
    match request {
        ReplicaRequest::One(update) => authorize_update(handler, table, update).await,
        ReplicaRequest::CreateStrong(NewRegions { replicas, witness }) => {
            replicas.iter().try_for_each(|(region, _)| authorize_creation(rights, &Replica { table, region }))?;
            witness.iter().try_for_each(|_| rights.check_unrestricted(&["CreateGlobalTableWitness"], &source))
        }
        ReplicaRequest::DeleteAll { replicas, witness } => {
            for region in replicas.iter().cloned() {
                authorize_update(handler, table, &ReplicaUpdate { region, action: ReplicaAction::Delete }).await?;
            }
            witness.iter().try_for_each(|_| rights.check_unrestricted(&["DeleteGlobalTableWitness"], &source))
        }
    }
}

/// Fails unless the caller's policies allow `update`, and no policy of `table` or of the affected replica denies it.
async fn authorize_update(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
    update: &ReplicaUpdate,
) -> Result<(), ApiError> {
    let (rights, replica) = (Rights(handler.call), Replica { table, region: &update.region });
    let actions: &[&str] = match update.action {
        ReplicaAction::Create(_) => return authorize_creation(rights, &replica),
        ReplicaAction::Update(_) => &["UpdateTable"],
        ReplicaAction::Delete => &["DeleteTable", "DeleteTableReplica"],
        ReplicaAction::Disassociate => return rights.check_table("DisassociateTableReplica", &table.name, None),
    };
    let allowed = Allowed::all(actions.iter().map(|name| handler.call.authorize(action(name), &replica)))?;
    let (Some(signed), Some(links)) = (handler.call.caller(), &handler.service.links) else { return Ok(()) };
    let catalog = handler.gateway.tables.fresh(handler.deadline).await.ok_or_else(ApiError::internal)?;
    let Some(identity) = handler.call.identity()? else { return Ok(()) };
    let (caller, has_boundary) = (&identity.caller, identity.permissions.boundary.is_some());
    // No check is needed if the replica does not exist, because the catalog rejects the update.
    let Some((own, global)) = catalog.regions().own().zip(catalog.regions().replicas(table.id)) else { return Ok(()) };
    let Some((region, replica)) = global.others(own).find(|(_, replica)| replica.region == update.region) else {
        return Ok(());
    };
    // The other region does not know temporary credentials, so name the key that they were issued to.
    let parent_key = handler.call.session().and_then(|session| session.parent_key.as_ref().map(|key| key.id.clone()));
    let principal = Principal::of(caller, &parent_key.unwrap_or_else(|| signed.access_key.to_string()), has_boundary);
    let (actions, peer) = (actions.iter().map(|action| (*action).to_owned()).collect(), handler.call.peer);
    let access =
        ReplicaAccess { group: global.group, actions, principal, address: peer.address, is_secure: peer.is_secure };
    let has_served = !matches!(replica.status, ReplicaStatus::Creating | ReplicaStatus::Failed(_));
    match links.get(allowed).authorize(region, access).await {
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

/// A replica exposes all items and its writes reach the source, so the caller needs every item of both tables.
fn authorize_creation(rights: Rights<'_>, replica: &Replica<'_>) -> Result<(), ApiError> {
    let table = replica.table;
    let source = TableResource::Described { table, index: None };
    rights.check_unrestricted(&["CreateTableReplica"], &source)?;
    rights.check_copy(&source)?;
    // The replica gets its own stream with the same records, so the caller must be allowed to read the source's stream.
    if let Some(stream) = table.stream() {
        rights.check_unrestricted(&["GetRecords"], &TableResource::Stream { table, stream: stream.label })?;
    }
    rights.check_unrestricted(&["CreateTable", "CreateTableReplica"], replica)?;
    rights.check_copy(replica)
}
