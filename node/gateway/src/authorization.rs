//! Decides whether a caller may perform an action on a resource. Services name actions and resources, and never
//! evaluate a policy themselves.
//!
//! The rules are those of [`stator_policy::decide`]. Everything that a decision needs is in this node's catalog.

mod denials;
mod fields;
mod proof;
mod roles;

pub use denials::{Denials, UncomputedKeys};
pub use proof::{Allowed, Authorized, Guarded};
pub use roles::ProxyRoles;

use crate::{
    authentication::{CredentialKind, Principal, Sender},
    peer::Peer,
    pipeline::Call,
    role_client::SentByService,
};
use stator_aws::{Error, arn::Owner};
use stator_catalog::{Catalog, ResourcePolicy};
use stator_iam::{
    Iam, Identity, Resource, StoredCaller, StoredCredential, WithTags, denial_message,
    session::{ParentKey, Session},
};
use stator_item::{Lineage, lineage::TRACE_HEADER};
use stator_policy::{Action, Caller, Context, Denial, Keys, Layer, Permissions, Policy, Request, decide};
use std::sync::{Arc, atomic::Ordering};

const PASS_ROLE: Action<'static> = Action { service: "iam", name: "PassRole" };

/// The resource of actions that apply to no particular one, such as ListTables.
pub const ANY_RESOURCE: &str = "*";

/// An IAM role, given by its ARN. It need not exist.
struct RoleArn<'a>(&'a str);

impl<'a> RoleArn<'a> {
    /// Replaces an alias with the role's own ARN, so that a `Deny` on the role cannot be avoided.
    fn canonical(catalog: &'a Catalog, arn: &'a str) -> RoleArn<'a> {
        RoleArn(catalog.section::<Iam>().role_with_arn(arn).map_or(arn, |role| role.meta.arn.as_str()))
    }
}

impl Resource for RoleArn<'_> {
    fn arn(&self, _: &Owner) -> String {
        self.0.to_owned()
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        catalog.section::<Iam>().role_tag(self.0, key)
    }
}

fn pass_role_keys(service: &str, resource_arn: &str) -> Keys {
    Keys::default().with("iam:PassedToService", [service]).with("iam:AssociatedResourceArn", [resource_arn])
}

/// A denied request: the resource's ARN, and the message for the client.
struct Denied {
    arn: String,
    message: String,
}

/// Makes the result of [`evaluate`](Call::evaluate) a decision on the request. A denial is one too, because a batch
/// reports it in a successful reply.
fn conclude(
    call: &Call<'_>,
    action: Action<'_>,
    resource: &dyn Resource,
    denied: Option<Denied>,
) -> Result<Allowed, Error> {
    call.is_decided.store(true, Ordering::Relaxed);
    call.record(action, denied, || Some(resource.arn(&call.gateway.owner().ok()?)))?;
    Ok(Allowed(()))
}

/// Returns the denial of an unsigned request, or `None` if the resource's policy allows the action for everybody.
fn evaluate_anonymous(
    call: &Call<'_>,
    action: Action<'_>,
    resource: &dyn Resource,
    context: &dyn Context,
) -> Result<Option<Denied>, Error> {
    let (catalog, owner) = (call.gateway.tables.catalog(), call.gateway.owner()?);
    let (caller, arn) = (Caller::anonymous(&owner.account_id), resource.arn(&owner));
    let context = WithTags { context, resource, catalog: &catalog, is_iam_resource: false };
    let request = call.policy_request(&caller, action, &arn, &owner, &context);
    let decision = decide(&request, &Permissions::default(), resource.policy(&catalog).map(ResourcePolicy::parsed));
    // The usual message would reveal whether the resource has a policy.
    Ok(decision.is_err().then(|| Denied { arn, message: "Access Denied".to_owned() }))
}

impl Call<'_> {
    /// Decides whether the caller may perform `action` on `resource`.
    ///
    /// # Errors
    /// `AccessDenied`, which is also recorded for the audit log.
    pub fn authorize(&self, action: Action<'_>, resource: &dyn Resource) -> Result<Allowed, Error> {
        self.authorize_with(action, resource, &())
    }

    /// Like [`authorize`](Call::authorize), with the condition keys that the service supplies.
    pub fn authorize_with(
        &self,
        action: Action<'_>,
        resource: &dyn Resource,
        context: &dyn Context,
    ) -> Result<Allowed, Error> {
        conclude(self, action, resource, self.evaluate(action, resource, context)?)
    }

    /// Like [`authorize_with`](Call::authorize_with), but a denial is not recorded. This is for a first attempt with
    /// this node's catalog: after `None`, decide again with the leader's.
    pub fn try_authorize(&self, action: Action<'_>, resource: &dyn Resource, context: &dyn Context) -> Option<Allowed> {
        self.is_allowed(action, resource, context).then(|| conclude(self, action, resource, None).ok())?
    }

    /// Returns whether the action is allowed. This is no decision on the request, and is not recorded. It is for
    /// replies that leave out the parts that are denied.
    pub fn is_allowed(&self, action: Action<'_>, resource: &dyn Resource, context: &dyn Context) -> bool {
        matches!(self.evaluate(action, resource, context), Ok(None))
    }

    /// Like [`is_allowed`](Call::is_allowed), with the caller's current permissions in this node's catalog. This is for
    /// requests that have waited. Returns `false` if the credential has expired or has been revoked.
    pub fn is_still_allowed(&self, action: Action<'_>, resource: &dyn Resource, context: &dyn Context) -> bool {
        let Ok(sender) = self.sender().and_then(|old| self.gateway.authenticator.refresh(old)) else { return false };
        // Use a new call, because the sender of a call can be replaced only once.
        let call = Call::new(self.gateway, self.id, self.head, self.peer, self.received);
        call.refreshed_sender.get_or_init(|| Box::new(sender));
        call.is_allowed(action, resource, context)
    }

    /// Decides an STS action with the role's trust policy, which is `None` if the role does not exist. `caller`
    /// replaces the request's caller. Pass it only for a web identity whose token has been verified.
    ///
    /// # Errors
    /// `AccessDenied`, or `MissingAuthenticationToken` for an unsigned request without `caller`.
    pub fn authorize_trust(
        &self,
        action: Action<'_>,
        role_arn: &str,
        trust: Option<&Policy>,
        caller: Option<&Caller>,
        context: &dyn Context,
    ) -> Result<Allowed, Error> {
        let no_permissions = Permissions::default();
        let (caller, permissions) = match (caller, self.sender()?) {
            (_, Sender::Anyone) => {
                self.record(action, None, || Some(role_arn.to_owned()))?;
                return self.skip_authorization();
            }
            (Some(caller), _) => {
                self.web_identity.get_or_init(|| Box::new(caller.clone()));
                (caller, &no_permissions)
            }
            (None, Sender::Unsigned) => return Err(Error::MissingAuthenticationToken),
            (None, Sender::Signed(signed)) => {
                (&signed.principal.identity.caller, &signed.principal.identity.permissions)
            }
        };
        let (catalog, owner) = (self.gateway.tables.catalog(), self.gateway.owner()?);
        let role = RoleArn::canonical(&catalog, role_arn);
        let role_arn = role.0;
        let context = WithTags { context, resource: &role, catalog: &catalog, is_iam_resource: true };
        let request = self.policy_request(caller, action, role_arn, &owner, &context);
        let decision = match trust {
            Some(trust) => decide(&request, permissions, Some(trust)),
            None => Err(Denial::Implicit(Layer::Trust)),
        };
        let denied = decision
            .err()
            .map(|denial| Denied { arn: role_arn.to_owned(), message: denial_message(denial, permissions, &request) });
        self.record(action, denied, || Some(role_arn.to_owned()))?;
        self.is_decided.store(true, Ordering::Relaxed);
        Ok(Allowed(()))
    }

    /// Authorizes `iam:PassRole` for giving a role to `service`, such as `lambda.amazonaws.com`, on behalf of the
    /// resource `resource_arn`. Call this in addition to [`authorize`](Call::authorize).
    pub fn authorize_pass_role(&self, role_arn: &str, service: &str, resource_arn: &str) -> Result<(), Error> {
        let (catalog, keys) = (self.gateway.tables.catalog(), pass_role_keys(service, resource_arn));
        let role = RoleArn::canonical(&catalog, role_arn);
        self.record(PASS_ROLE, self.evaluate(PASS_ROLE, &role, &keys)?, || Some(role.0.to_owned()))
    }

    /// Fails if a `Deny` statement applies to passing a role that a resource already has. Call this if a request
    /// changes what that role does. AWS makes no such check, so no `Allow` is needed. The arguments are those of
    /// [`authorize_pass_role`](Call::authorize_pass_role).
    pub fn check_role_not_denied(&self, role_arn: &str, service: &str, resource_arn: &str) -> Result<(), Error> {
        let (catalog, keys) = (self.gateway.tables.catalog(), pass_role_keys(service, resource_arn));
        self.check_not_denied(PASS_ROLE, &RoleArn::canonical(&catalog, role_arn), &keys).map_err(|error| match error {
            Error::AccessDenied(denial) => Error::AccessDenied(format!(
                "{denial}. The request changes what {resource_arn} does with this role. Exempt the role from the Deny \
                 of iam:PassRole. No Allow is needed."
            )),
            other => other,
        })
    }

    /// Declares that the request needs no authorization, because it accesses no resource.
    /// `tests/python/test_architecture.py` lists the callers.
    ///
    /// # Errors
    /// As for [`identity`](Call::identity).
    pub fn skip_authorization(&self) -> Result<Allowed, Error> {
        self.signer()?;
        self.is_decided.store(true, Ordering::Relaxed);
        Ok(Allowed(()))
    }

    /// Admits any caller, signed or not, to an operation that IAM does not govern, such as a sign-in to a user pool.
    /// The operation checks its own credentials. `tests/python/test_architecture.py` lists the callers.
    ///
    /// # Errors
    /// The error with which the request was rejected.
    pub fn allow_anyone(&self) -> Result<Allowed, Error> {
        self.admitted()?;
        self.is_decided.store(true, Ordering::Relaxed);
        Ok(Allowed(()))
    }

    /// Returns whether the caller would be denied `action` on the resource `arn` if it had `policy`, which is not
    /// stored yet.
    pub fn would_be_denied(
        &self,
        policy: &Policy,
        action: Action<'_>,
        arn: &str,
        context: &dyn Context,
    ) -> Result<bool, Error> {
        let Some(Principal { identity, owner, .. }) = self.signer()? else { return Ok(false) };
        let request = self.policy_request(&identity.caller, action, arn, owner, context);
        Ok(decide(&request, &identity.permissions, Some(policy)).is_err())
    }

    /// Fails if a `Deny` statement applies to `action` on `resource`. No `Allow` is needed, so call this only in
    /// addition to [`authorize`](Call::authorize), for a resource that the request reaches indirectly.
    pub fn check_not_denied(
        &self,
        action: Action<'_>,
        resource: &dyn Resource,
        context: &dyn Context,
    ) -> Result<(), Error> {
        let Some(denied) = self.evaluate(action, resource, context)? else { return Ok(()) };
        let is_explicit = self.denials()?.contains(action, resource, context);
        self.record(action, is_explicit.then_some(denied), || None)
    }

    /// Fails if a `Deny` statement applies to AddPermission or RemovePermission of `service`. Call this if a request
    /// replaces the resource's policy. The root key is exempt, so that it can repair any policy.
    pub fn check_permissions_not_denied(&self, service: &str, resource: &dyn Resource) -> Result<(), Error> {
        if self.signer()?.is_some_and(|signer| signer.is_root) {
            return Ok(());
        }
        let check = |name| self.check_not_denied(Action { service, name }, resource, &());
        check("AddPermission").and_then(|()| check("RemovePermission"))
    }

    /// Returns the caller as an IAM principal, or `None` if authentication is disabled.
    ///
    /// # Errors
    /// As for [`identity`](Call::identity).
    pub fn principal(&self, _: &Catalog) -> Result<Option<Caller>, Error> {
        Ok(self.signer()?.map(|principal| principal.identity.caller.clone()))
    }

    /// Returns the caller with its permissions, as they were when the request was admitted or refreshed. Returns
    /// `None` if authentication is disabled.
    ///
    /// # Errors
    /// `MissingAuthenticationToken` for an unsigned request, or the error with which the request was rejected.
    pub fn identity(&self) -> Result<Option<Arc<Identity>>, Error> {
        Ok(self.signer()?.map(|principal| principal.identity.clone()))
    }

    /// Returns the caller for work that continues after the reply, or `None` if authentication is disabled.
    ///
    /// # Errors
    /// As for [`identity`](Call::identity), or `UnrecognizedClient` if the credential has just been revoked.
    pub fn stored_caller(&self) -> Result<Option<StoredCaller>, Error> {
        let (Some(signer), Sender::Signed(signed)) = (self.signer()?, self.sender()?) else { return Ok(None) };
        let caller = &signer.identity.caller;
        let credential = match &signer.kind {
            CredentialKind::LongTerm => ParentKey::of(&self.gateway.tables.catalog(), &signed.caller.access_key)
                .map(StoredCredential::AccessKey),
            CredentialKind::Sts(session) => Some(StoredCredential::Sts(Session::clone(session))),
            CredentialKind::Service => caller.role_session().map(|(role_arn, name)| StoredCredential::Function {
                role_arn: role_arn.to_owned(),
                role_id: caller.unique_id().map(str::to_owned),
                name: name.to_owned(),
                keys: caller.keys().entries().to_vec(),
            }),
        };
        let Peer { address: source, is_secure, .. } = self.peer;
        Ok(Some(StoredCaller { credential: credential.ok_or(Error::UnrecognizedClient)?, source, is_secure }))
    }

    /// Returns the session if the request was signed with temporary credentials from STS.
    pub fn session(&self) -> Option<Arc<Session>> {
        if let CredentialKind::Sts(session) = &self.signer().ok()??.kind { Some(session.clone()) } else { None }
    }

    /// Returns whether the request was signed with temporary credentials that a service such as Lambda holds, or
    /// authentication is disabled. Credentials from STS do not count, because any client may be able to get them.
    pub fn may_be_session(&self) -> bool {
        self.signer().is_ok_and(|signer| signer.is_none_or(|signer| matches!(signer.kind, CredentialKind::Service)))
    }

    /// Returns the request's trace header.
    pub fn trace(&self) -> Option<&str> {
        self.head.headers.get(TRACE_HEADER)?.to_str().ok()
    }

    /// Returns the chain of requests that led to this one. Only a function or a service may report one, because any
    /// other client could keep its writes from invoking functions.
    pub fn lineage(&self) -> Lineage {
        let is_trusted = || self.may_be_session() || self.head.extensions.get::<SentByService>().is_some();
        self.trace().map(Lineage::of_trace).filter(|_| is_trusted()).unwrap_or_default()
    }

    /// Fetches the leader's catalog and returns it. Later decisions use the caller's permissions in that catalog. Call
    /// this before deciding a request that grants access, because this node may not have received a revocation yet.
    ///
    /// # Errors
    /// `Unavailable` if no leader responds, `UnrecognizedClient` for a revoked credential, or `ExpiredToken`.
    pub async fn refresh(&self) -> Result<Arc<Catalog>, Error> {
        let gateway = self.gateway;
        let catalog = gateway.tables.fresh(gateway.request_deadline()).await.ok_or_else(Error::unavailable)?;
        let sender = gateway.authenticator.refresh(self.admitted()?.effective_sender())?;
        self.refreshed_sender.get_or_init(|| Box::new(sender));
        Ok(catalog)
    }

    fn sender(&self) -> Result<&Sender, Error> {
        match self.refreshed_sender.get() {
            Some(sender) => Ok(sender.as_ref()),
            None => Ok(self.admitted()?.effective_sender()),
        }
    }

    /// Returns the principal that signed the request, or `None` only if authentication is disabled.
    pub(crate) fn signer(&self) -> Result<Option<&Principal>, Error> {
        match self.sender()? {
            Sender::Anyone => Ok(None),
            Sender::Unsigned => Err(Error::MissingAuthenticationToken),
            Sender::Signed(signed) => Ok(Some(&*signed.principal)),
        }
    }

    /// Returns the denial, or `None` if the action is allowed.
    fn evaluate(
        &self,
        action: Action<'_>,
        resource: &dyn Resource,
        context: &dyn Context,
    ) -> Result<Option<Denied>, Error> {
        if self.is_unsigned() && self.admitted()?.object.is_some() {
            return evaluate_anonymous(self, action, resource, context);
        }
        let Some(Principal { identity, is_root, owner, decisions, .. }) = self.signer()? else { return Ok(None) };
        let catalog = self.gateway.tables.catalog();
        let stored = resource.policy(&catalog);
        if *is_root && (stored.is_none() || resource.exempts_root(action)) {
            return Ok(None);
        }
        let policy = stored.map(ResourcePolicy::parsed);
        let arn = resource.arn(owner);
        let context = WithTags { context, resource, catalog: &catalog, is_iam_resource: action.service == "iam" };
        let request = self.policy_request(&identity.caller, action, &arn, owner, &context);
        let Err(denial) = decisions.decide(&request, &identity.permissions, policy) else { return Ok(None) };
        let message = denial_message(denial, &identity.permissions, &request);
        Ok(Some(Denied { arn, message }))
    }

    /// Records a decision for the audit log, and converts a denial to its error. `arn` is called only if an allowed
    /// action is recorded.
    fn record(
        &self,
        action: Action<'_>,
        denied: Option<Denied>,
        arn: impl FnOnce() -> Option<String>,
    ) -> Result<(), Error> {
        if let Some(Denied { arn, message }) = denied {
            self.trail.add_authorization(action, &arn, false);
            return Err(self.trail.denied(message));
        }
        if self.trail.records_allowed_actions()
            && let Some(arn) = arn()
        {
            self.trail.add_authorization(action, &arn, true);
        }
        Ok(())
    }

    /// Returns the input of a policy decision, with this request's time and connection.
    pub fn policy_request<'r>(
        &self,
        caller: &'r Caller,
        action: Action<'r>,
        resource: &'r str,
        owner: &'r Owner,
        context: &'r dyn Context,
    ) -> Request<'r> {
        let (now_ms, Peer { is_secure, address: source, .. }) = (self.gateway.environment.clock.wall_ms(), self.peer);
        Request { caller, action, resource, now_ms, is_secure, source, region: &owner.region, context }
    }
}
