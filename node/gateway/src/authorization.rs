//! Rejects requests that the resource-based policy of a table or stream denies. Everything else is allowed.

use crate::{audit::AuditTrail, dynamodb::OperationHandler, gateway::Gateway, service::Call};
use parking_lot::Mutex;
use stator_catalog::{Catalog, Function, ResourcePolicy, StreamLabel, TableDescription};
use stator_dynamodb_api::{
    ApiError, Operation,
    operation::{TableAction, TableReference, streams::label_text},
    sigv4,
};
use stator_lambda_api::SessionKey;
use stator_policy::{Caller, Policy, Request};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

/// Capacity of the cache of parsed policies.
const POLICIES_MAX: usize = 1_000;

/// Information about the client side of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Peer {
    /// The client's IP address, or `None` if the request did not arrive over the network.
    pub address: Option<IpAddr>,
    /// Whether the connection uses TLS or does not leave this machine.
    pub is_secure: bool,
    /// Whether the client connected to [`Port::Operators`](crate::Port), which serves only probes and metrics.
    pub is_operator: bool,
}

/// Cache of parsed policies, keyed by their unique revision. It is cleared when it reaches [`POLICIES_MAX`] entries.
#[derive(Default)]
pub(crate) struct PolicyCache(Mutex<BTreeMap<u64, Arc<Policy>>>);

impl PolicyCache {
    fn get(&self, stored: &ResourcePolicy) -> Result<Arc<Policy>, ApiError> {
        let mut policies = self.0.lock();
        if let Some(policy) = policies.get(&stored.revision) {
            return Ok(policy.clone());
        }
        // Policies are validated before they are stored, but a newer release may have stored one that this release
        // cannot parse.
        let policy = Policy::parse(&stored.document).map_err(|error| {
            tracing::warn!(%error, revision = stored.revision, "cannot parse a resource-based policy, so requests that it covers are rejected");
            ApiError::internal()
        })?;
        if policies.len() >= POLICIES_MAX {
            policies.clear();
        }
        Ok(policies.entry(stored.revision).or_insert(Arc::new(policy)).clone())
    }
}

impl OperationHandler<'_> {
    /// Rejects the ARN of a table in another region or account. With authentication disabled, clients use arbitrary
    /// regions and accounts, so any ARN is accepted.
    pub(crate) fn check_owner(&self, table: &TableReference) -> Result<(), ApiError> {
        // Fast path: most requests give a table name instead of an ARN.
        if self.call.caller().is_none() || table.given == table.name {
            return Ok(());
        }
        self.gateway.owner()?.check(&table.given).map_err(|error| match error {
            ApiError::AccessDenied(text) => self.call.trail.denied(text),
            error => error,
        })
    }

    fn rights(&self) -> Rights<'_> {
        Rights { gateway: self.gateway, call: self.call }
    }

    /// Fails if the table's policy denies the action to the caller.
    pub(crate) fn authorize(&self, action: TableAction<'_>) -> Result<(), ApiError> {
        let checked = self.rights().check_table(action.name, &action.table.name, action.index);
        AuditTrail::action(self, action.name, &action.table.name, checked.is_err());
        checked
    }

    /// Fails if the stream's policy denies the operation to the caller.
    pub(crate) fn authorize_stream(&self, table: &TableDescription, stream: StreamLabel) -> Result<(), ApiError> {
        let checked = self.rights().check_stream(self.operation.name(), table, stream);
        AuditTrail::action(self, self.operation.name(), &table.name, checked.is_err());
        checked
    }

    /// Rejects a new policy that would prevent the caller from replacing it later.
    pub(crate) fn check_lockout(&self, policy: &Policy, resource: &str) -> Result<(), ApiError> {
        let Some(caller) = self.rights().principal(&self.gateway.tables.catalog())? else { return Ok(()) };
        if policy.denies(&self.rights().policy_request(&caller, "dynamodb:PutResourcePolicy", resource)) {
            return Err(ApiError::validation(
                "The new resource-based policy would not let its caller change it in the future. Set \
                 ConfirmRemoveSelfResourceAccess to true if this is intended",
            ));
        }
        Ok(())
    }
}

/// Checks the permissions of a request's caller.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    pub(crate) gateway: &'a Gateway,
    pub(crate) call: &'a Call<'a>,
}

impl Rights<'_> {
    /// Fails if the table's policy denies the action, such as `GetItem`.
    pub fn check_table(&self, action: &str, table: &str, index: Option<&str>) -> Result<(), ApiError> {
        let catalog = self.gateway.tables.catalog();
        // Fast path: most clusters have no policies, so skip the table lookup.
        if catalog.resource_policies().is_empty() {
            return Ok(());
        }
        let Some(table) = catalog.table(table) else { return Ok(()) };
        let Some(policy) = catalog.resource_policies().get(table.id, None) else { return Ok(()) };
        let owner = self.gateway.owner()?;
        let resource = match index {
            Some(index) => owner.index_arn(&table.name, index),
            None => owner.table_arn(&table.name),
        };
        self.check_policy(&catalog, policy, action, &resource)
    }

    /// Fails if the stream's policy denies the action.
    pub fn check_stream(&self, action: &str, table: &TableDescription, stream: StreamLabel) -> Result<(), ApiError> {
        let catalog = self.gateway.tables.catalog();
        let Some(policy) = catalog.resource_policies().get(table.id, Some(stream)) else { return Ok(()) };
        let resource = self.gateway.owner()?.stream_arn(&table.name, &label_text(stream));
        self.check_policy(&catalog, policy, action, &resource)
    }

    /// Fails if the policy of the backup's table denies the action, even after that table was deleted.
    pub(crate) fn check_backup(&self, action: &str, table: &TableDescription) -> Result<(), ApiError> {
        let catalog = self.gateway.tables.catalog();
        let Some(policy) = catalog.resource_policies().get(table.id, None) else { return Ok(()) };
        self.check_policy(&catalog, policy, action, &self.gateway.owner()?.table_arn(&table.name))
    }

    /// Denies all admin operations to Lambda functions, and allows only the root key to change the cluster.
    pub(crate) fn check_administration(&self, name: &str, changes_cluster: bool) -> Result<(), ApiError> {
        let catalog = self.gateway.tables.catalog();
        let Some((caller, signed)) = self.principal(&catalog)?.zip(self.call.caller()) else { return Ok(()) };
        let reason = if catalog.access_keys().get(&signed.access_key).is_none() {
            "functions cannot administer the cluster"
        } else if changes_cluster && !caller.is_root() {
            "it takes the root access key, or --data on a node's machine"
        } else {
            return Ok(());
        };
        let user = caller.arn();
        Err(self
            .call
            .trail
            .denied(format!("User: {user} is not authorized to perform: stator:{name} because {reason}")))
    }

    fn check_policy(
        &self,
        catalog: &Catalog,
        policy: &ResourcePolicy,
        name: &str,
        resource: &str,
    ) -> Result<(), ApiError> {
        let Some(caller) = self.principal(catalog)? else { return Ok(()) };
        // "The root principal in your Amazon Web Services account can perform DeleteResourcePolicy requests, even if your
        // resource-based policy explicitly denies the root principal's access" (AWS API reference, DeleteResourcePolicy).
        if name == Operation::DeleteResourcePolicy.name() && caller.is_root() {
            return Ok(());
        }
        let action = format!("dynamodb:{name}");
        if self.gateway.policies.get(policy)?.denies(&self.policy_request(&caller, &action, resource)) {
            return Err(self.call.trail.denied(format!(
                "User: {} is not authorized to perform: {action} on resource: {resource} with an explicit deny in a \
                 resource-based policy",
                caller.arn()
            )));
        }
        Ok(())
    }

    fn policy_request<'r>(&self, caller: &'r Caller, action: &'r str, resource: &'r str) -> Request<'r> {
        let (peer, now_ms) = (self.call.peer, self.gateway.environment.clock.wall_ms());
        Request { caller, action, resource, now_ms, is_secure: peer.is_secure, source: peer.address }
    }

    /// Returns the caller as an IAM principal, or `None` if authentication is disabled. The cluster's first access key
    /// is the account root, any other key is a user, and a Lambda function is a session of its role.
    pub(crate) fn principal(&self, catalog: &Catalog) -> Result<Option<Caller>, ApiError> {
        let Some(sigv4::Caller { access_key }) = self.call.caller() else { return Ok(None) };
        let identity = catalog.identity().ok_or_else(ApiError::unavailable)?;
        let account = &identity.account_id;
        if let Some(key) = catalog.access_keys().get(access_key) {
            return Ok(Some(if key.is_root { Caller::root(account) } else { Caller::user(account, access_key) }));
        }
        let now_ms = self.gateway.environment.clock.wall_ms();
        let session = SessionKey::of(catalog, now_ms).and_then(|key| key.open(access_key, now_ms));
        let owns_session =
            |function: &&Arc<Function>| session.as_ref().is_some_and(|session| session.function == function.id);
        // The key or function was deleted after the signature was verified.
        let function = catalog.functions().iter().find(owns_session).ok_or(ApiError::UnrecognizedClient)?;
        Ok(Some(Caller::session(account, &function.latest.configuration.role, &function.name)))
    }
}
