//! Decides whether a caller may perform an action on a resource. Services name actions and resources, and never
//! evaluate a policy themselves.
//!
//! An action is allowed unless the resource's own policy denies it. Admin operations have fixed rules.

use crate::{audit::for_each_string, pipeline::Call};
use parking_lot::Mutex;
use stator_aws::{Error, arn::Owner, sigv4};
use stator_catalog::{Catalog, ResourcePolicy};
use stator_policy::{Caller, Policy, Request};
use std::{
    collections::BTreeMap,
    fmt,
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
};

/// Capacity of the cache of parsed policies.
const POLICIES_MAX: usize = 1_000;

/// Maximum number of field values that [`Call::authorize_fields`] checks in one request. Only a body that repeats a
/// field has more.
const FIELD_VALUES_MAX: usize = 16;

/// No resource has a longer name or ARN. A longer value is not copied into an ARN, and the service rejects it later.
const FIELD_VALUE_BYTES_MAX: usize = 4_096;

/// Information about the client side of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peer {
    /// The client's IP address, or `None` if the request did not arrive over the network.
    pub address: Option<IpAddr>,
    /// Whether the connection uses TLS or does not leave this machine.
    pub is_secure: bool,
    /// Whether the client connected to [`Port::Operators`](crate::Port), which serves only health checks and metrics.
    pub is_operator: bool,
}

/// Cache of parsed policies, keyed by their unique revision. It is cleared when it reaches [`POLICIES_MAX`] entries.
#[derive(Default)]
pub(crate) struct PolicyCache(Mutex<BTreeMap<u64, Arc<Policy>>>);

impl PolicyCache {
    fn get(&self, stored: &ResourcePolicy) -> Result<Arc<Policy>, Error> {
        let mut policies = self.0.lock();
        if let Some(policy) = policies.get(&stored.revision) {
            return Ok(policy.clone());
        }
        // Policies are validated before they are stored, but a newer release may have stored one that this release
        // cannot parse.
        let policy = Policy::parse(&stored.document).map_err(|error| {
            tracing::warn!(
                %error,
                revision = stored.revision,
                "cannot parse a resource-based policy, so requests that it covers are rejected"
            );
            Error::internal()
        })?;
        if policies.len() >= POLICIES_MAX {
            policies.clear();
        }
        Ok(policies.entry(stored.revision).or_insert(Arc::new(policy)).clone())
    }
}

/// An IAM action, such as `dynamodb:GetItem`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Action<'a> {
    /// The service prefix, such as `dynamodb`.
    pub service: &'static str,
    /// The name without the prefix, such as `GetItem`.
    pub name: &'a str,
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.name)
    }
}

/// The resource of an action. The methods are called only if the decision needs them, so most requests format no ARN.
pub trait Resource {
    /// Returns the resource's ARN.
    fn arn(&self, owner: &Owner) -> String;

    /// Returns the resource-based policy that applies, if there is one.
    fn policy<'a>(&'a self, _catalog: &'a Catalog) -> Option<&'a ResourcePolicy> {
        None
    }

    /// Returns whether the account root may perform the action even if the resource's policy denies it.
    fn exempts_root(&self, _action: Action<'_>) -> bool {
        false
    }
}

/// A resource without a policy, given by its ARN.
impl Resource for &str {
    fn arn(&self, _: &Owner) -> String {
        (*self).to_owned()
    }
}

/// The resource of actions that apply to no particular one, such as ListTables.
pub const ANY_RESOURCE: &str = "*";

impl Call<'_> {
    /// Decides whether the caller may perform `action` on `resource`.
    ///
    /// # Errors
    /// `AccessDenied`, which is also recorded for the audit log.
    pub fn authorize(&self, action: Action<'_>, resource: &impl Resource) -> Result<(), Error> {
        self.is_decided.store(true, Ordering::Relaxed);
        let catalog = self.gateway.tables.catalog();
        let Some(policy) = resource.policy(&catalog) else { return Ok(()) };
        let Some(caller) = self.principal(&catalog)? else { return Ok(()) };
        if caller.is_root() && resource.exempts_root(action) {
            return Ok(());
        }
        let arn = resource.arn(&self.gateway.owner()?);
        if self.is_denied_by(&*self.gateway.policies.get(policy)?, &caller, action, &arn) {
            return Err(self.trail.denied(format!(
                "User: {} is not authorized to perform: {action} on resource: {arn} with an explicit deny in a \
                 resource-based policy",
                caller.arn()
            )));
        }
        Ok(())
    }

    /// Authorizes `action` on the resources that the top-level string `fields` of the JSON body name, or on
    /// [`ANY_RESOURCE`] if they name none. `arn` converts a field's value. A repeated field is authorized with each of
    /// its values, so that the decision covers whichever value the service's parser keeps.
    ///
    /// # Errors
    /// `AccessDenied`, or `Validation` if the fields occur more than 16 times in total.
    pub fn authorize_fields(
        &self,
        action: Action<'_>,
        fields: &[&str],
        arn: impl Fn(&Owner, &str) -> String,
    ) -> Result<(), Error> {
        let (owner, mut decision, mut count) = (self.gateway.owner()?, None, 0);
        for_each_string(&self.admitted()?.body.bytes, fields, |value| {
            count += 1;
            if matches!(decision, Some(Err(_))) {
                return;
            }
            decision = Some(if count > FIELD_VALUES_MAX {
                Err(Error::validation(format!("The request repeats {}. Send each member once.", fields.join(" or "))))
            } else if value.len() > FIELD_VALUE_BYTES_MAX {
                self.authorize(action, &ANY_RESOURCE)
            } else {
                self.authorize(action, &arn(&owner, value).as_str())
            });
        });
        decision.unwrap_or_else(|| self.authorize(action, &ANY_RESOURCE))
    }

    /// Authorizes an admin operation: temporary credentials may perform none, and only the root key may change the
    /// cluster.
    pub fn authorize_administration(&self, action: Action<'_>, changes_cluster: bool) -> Result<(), Error> {
        self.is_decided.store(true, Ordering::Relaxed);
        let Some(caller) = self.principal(&self.gateway.tables.catalog())? else { return Ok(()) };
        let reason = if caller.role_session().is_some() {
            "functions cannot administer the cluster"
        } else if changes_cluster && !caller.is_root() {
            "it takes the root access key, or --data on a node's machine"
        } else {
            return Ok(());
        };
        Err(self
            .trail
            .denied(format!("User: {} is not authorized to perform: {action} because {reason}", caller.arn())))
    }

    /// Declares that the request needs no authorization, because it accesses no resource.
    pub fn skip_authorization(&self) {
        self.is_decided.store(true, Ordering::Relaxed);
    }

    /// Returns whether `policy`, which is not stored yet, would deny the caller `action` on the resource `arn`.
    pub fn would_be_denied(&self, policy: &Policy, action: Action<'_>, arn: &str) -> Result<bool, Error> {
        let caller = self.principal(&self.gateway.tables.catalog())?;
        Ok(caller.is_some_and(|caller| self.is_denied_by(policy, &caller, action, arn)))
    }

    fn is_denied_by(&self, policy: &Policy, caller: &Caller, action: Action<'_>, resource: &str) -> bool {
        let (Peer { is_secure, address: source, .. }, action) = (self.peer, &action.to_string());
        let now_ms = self.gateway.environment.clock.wall_ms();
        policy.denies(&Request { caller, action, resource, now_ms, is_secure, source })
    }

    /// Returns the caller as an IAM principal, or `None` if authentication is disabled. The cluster's first access key
    /// is the account root, any other key is a user, and temporary credentials are a session of their role.
    pub fn principal(&self, catalog: &Catalog) -> Result<Option<Caller>, Error> {
        let Some(sigv4::Caller { access_key, .. }) = self.caller() else { return Ok(None) };
        let account = &catalog.identity().ok_or_else(Error::unavailable)?.account_id;
        if let Some(key) = catalog.access_keys().get(access_key) {
            return Ok(Some(if key.is_root { Caller::root(account) } else { Caller::user(account, access_key) }));
        }
        // The access key or temporary credentials may have been deleted after the signature was verified.
        let session = self.gateway.authenticator.session(catalog, access_key).ok_or(Error::UnrecognizedClient)?;
        Ok(Some(Caller::session(account, &session.role_arn, &session.name)))
    }

    /// Returns whether the request was signed with temporary credentials, or authentication is disabled.
    pub fn may_be_session(&self) -> bool {
        let session = |key: &str| self.gateway.authenticator.session(&self.gateway.tables.catalog(), key);
        self.caller().is_none_or(|caller| session(&caller.access_key).is_some())
    }
}
