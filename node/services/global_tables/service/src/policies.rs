//! Enforces resource-based policies across regions, so that `ReplicaUpdates` cannot bypass a `Deny`.
//!
//! A new replica starts with a copy of its source's policy. A request to change or delete another region's replica is
//! checked against the policy of that replica.

use crate::{
    links::Links,
    messages::{Answer, Message, Principal, ReplicaAccess},
    sharing::{REFRESH_TIMEOUT, ShareError, call, catalog_unavailable, unexpected},
};
use stator_catalog::{Catalog, Change, ExpectedPolicy, ResourcePolicyChange, global_table};
use stator_cluster::Node;
use stator_item::{RegionId, TableId};
use stator_policy::{Action, Caller, Denial, Keys, Kind, Layer, Policy, Request};
use std::time::Duration;

/// Timeout for another region's authorization decision. A client is waiting for the result.
const AUTHORIZE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for storing a copied policy.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);

/// Another region's decision on a [`ReplicaAccess`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Access {
    Allowed,
    /// The policy denies the request. Holds the error message for the client.
    Denied(String),
    /// The region returned no decision. Holds the reason, for example that the region is down.
    Unknown(String),
}

impl Links {
    /// Asks `region` whether the policy of its replica allows a request.
    pub async fn authorize(&self, region: RegionId, access: ReplicaAccess) -> Access {
        match self.ask(region, &Message::Authorize(Box::new(access)), AUTHORIZE_TIMEOUT).await {
            Ok(Answer::Done) => Access::Allowed,
            Ok(Answer::Denied(message)) => Access::Denied(message),
            Ok(other) => Access::Unknown(unexpected(other).to_string()),
            Err(error) => Access::Unknown(error.to_string()),
        }
    }
}

/// Handles [`Message::Authorize`] by evaluating the local replica's policy.
pub(crate) async fn authorize(node: &Node, access: &ReplicaAccess) -> Answer {
    let Some(catalog) = node.fresh_catalog(node.deadline(REFRESH_TIMEOUT)).await else { return catalog_unavailable() };
    let Some(identity) = catalog.identity() else { return catalog_unavailable() };
    let strong = catalog.regions().strong().of_group(access.group).map(|(table, _)| table);
    let table = strong.or_else(|| global_table::table_of(&catalog, access.group).map(|(table, _)| table));
    let table = table.and_then(|table| catalog.table_by_id(table));
    let Some((table, stored)) = table.and_then(|table| Some((table, catalog.resource_policies().get(table.id, None)?)))
    else {
        return Answer::Done;
    };
    let policy = match Policy::parse(&stored.document, Kind::Resource) {
        Ok(policy) => policy,
        Err(error) => return Answer::Refused(error.to_string()),
    };
    let caller = &caller(&catalog, &identity.account_id, &access.principal);
    let resource = &format!("arn:aws:dynamodb:{}:{}:table/{}", identity.region, identity.account_id, table.name);
    let (now_ms, is_secure, source) = (node.environment().clock.wall_ms(), access.is_secure, access.address);
    let tags = Keys::default().with_resource_tags(&table.tags);
    let mut requests = access.actions.iter().map(|name| {
        let action = Action { service: "dynamodb", name };
        Request { caller, action, resource, now_ms, is_secure, source, region: &identity.region, context: &tags }
    });
    match requests.find(|request| policy.denies(request, access.principal.has_boundary())) {
        None => Answer::Done,
        Some(request) => Answer::Denied(Denial::Explicit(Layer::Resource).message(&request)),
    }
}

fn caller(catalog: &Catalog, account: &str, principal: &Principal) -> Caller {
    match principal {
        Principal::AccessKey(id) if catalog.access_keys().get(id).is_some_and(|key| key.is_root) => {
            Caller::root(account)
        }
        Principal::AccessKey(id) => Caller::user(account, id),
        Principal::Session { role_arn, name } => Caller::session(account, role_arn, name),
        Principal::User { name, path, attributes } => attributes.apply(Caller::user(account, name).with_path(path)),
        Principal::RoleSession { role_arn, name, aliases, attributes } => {
            attributes.apply(Caller::session(account, role_arn, name).with_role_aliases(aliases))
        }
    }
}

/// Copies the table's policy, if it has one, to the replica that is being created in region `to`.
///
/// Fails if that region has not created its table yet.
pub async fn copy_policy(node: &Node, to: RegionId, table: TableId) -> Result<(), ShareError> {
    let catalog = node.catalog();
    let (Some(global), Some(policy)) = (catalog.regions().table(table), catalog.resource_policies().get(table, None))
    else {
        return Ok(());
    };
    match call(node, to, &Message::CopyPolicy { group: global.group, document: policy.document.to_string() }).await? {
        Answer::Done => Ok(()),
        other => Err(unexpected(other)),
    }
}

/// Handles [`Message::CopyPolicy`]. A replica that already serves requests keeps its policy. Until then each copy
/// replaces the previous one, because the source's policy may change during the backfill.
pub(crate) async fn store_copied_policy(node: &Node, from: RegionId, group: u128, document: &str) -> Answer {
    let Some(catalog) = node.fresh_catalog(node.deadline(REFRESH_TIMEOUT)).await else { return catalog_unavailable() };
    let table = global_table::table_of(&catalog, group).and_then(|(table, _)| catalog.table_by_id(table));
    let (Some(table), Some(source), Some(identity)) = (table, catalog.regions().with_id(from), catalog.identity())
    else {
        return Answer::Refused("the table does not exist in the remote region".to_owned());
    };
    if !global_table::is_backfilling(&catalog, table.id) {
        return Answer::Done;
    }
    let document = document.replace(&format!(":dynamodb:{}:", source.name), &format!(":dynamodb:{}:", identity.region));
    if let Err(error) = Policy::parse(&document, Kind::Resource) {
        return Answer::Refused(error.to_string());
    }
    let current = catalog.resource_policies().get(table.id, None);
    if current.is_some_and(|current| *current.document == *document) {
        return Answer::Done;
    }
    // Make the policy update conditional, so that a delayed update cannot overwrite a policy that a client set after
    // the replica became active.
    let expected = current.map_or(ExpectedPolicy::Nothing, |current| ExpectedPolicy::Revision(current.revision));
    let (expected, document) = (Some(expected), Some(document.into()));
    let change = ResourcePolicyChange { table: table.name.clone(), stream: None, expected, document };
    match node.change(Change::ResourcePolicy(Box::new(change)), node.deadline(CHANGE_TIMEOUT)).await {
        Ok(_) => Answer::Done,
        Err(error) => Answer::Refused(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_for_another_region_keeps_the_boundary_flag() {
        // Without a boundary, a user that is named after its key is sent as that key.
        let user = Caller::user("1", "key");
        let session = Caller::session("1", "arn:aws:iam::1:role/admin", "ada").with_id("AROA1");
        for caller in [user, session] {
            for has_boundary in [false, true] {
                assert_eq!(Principal::of(&caller, "key", has_boundary).has_boundary(), has_boundary);
            }
        }
    }
}
