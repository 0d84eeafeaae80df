//! The caller of a request whose work continues after the reply, such as a redrive. The work stores its caller, and
//! decides each step with that caller's current permissions.

use crate::{
    Identity, Resource, WithTags, denial_message, owner_of,
    session::{ParentKey, Session},
};
use serde::{Deserialize, Serialize};
use stator_catalog::Catalog;
use stator_policy::{Action, Request, decide};
use std::net::IpAddr;

/// A caller and its connection. It holds no secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredCaller {
    /// The credential that signed the request.
    pub credential: StoredCredential,
    /// The value of `aws:SourceIp`, if it is known.
    pub source: Option<IpAddr>,
    /// The value of `aws:SecureTransport`.
    pub is_secure: bool,
}

/// A credential. Its revocation ends the work, but its expiry does not.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StoredCredential {
    /// A long-term access key.
    AccessKey(ParentKey),
    /// Temporary credentials from STS.
    Sts(Session),
    /// The credentials of a function.
    Function {
        /// The ARN of the function's role.
        role_arn: String,
        /// The role's unique id, or `None` if the role is not adopted yet.
        role_id: Option<String>,
        /// The role session name.
        name: String,
        /// The session's condition keys, such as `aws:TokenIssueTime`, with their values.
        keys: Vec<(String, Vec<String>)>,
    },
}

impl StoredCredential {
    fn identity(&self, catalog: &Catalog) -> Option<Identity> {
        match self {
            StoredCredential::AccessKey(key) => {
                Identity::of_access_key(catalog, &key.id).filter(|_| key.is_valid(catalog))
            }
            StoredCredential::Sts(session) => session.identity(catalog),
            StoredCredential::Function { role_arn, role_id, name, keys } => {
                let Identity { caller, permissions } = Identity::of_role(catalog, role_arn, name)
                    .unwrap_or_else(|| Identity::of_unusable_role(catalog, role_arn, name));
                let caller = keys.iter().fold(caller, |caller, (key, values)| caller.with_key(key, values.clone()));
                (role_id.is_none() || caller.unique_id() == role_id.as_deref())
                    .then_some(Identity { caller, permissions })
            }
        }
    }
}

impl StoredCaller {
    /// Decides each of `actions` on a resource, given as its ARN and its policy. `keys` are the resource's condition
    /// keys, such as its tags.
    ///
    /// # Errors
    /// The message of the first denial, or one that says that the credential is revoked.
    pub fn authorize(
        &self,
        catalog: &Catalog,
        actions: &[Action<'_>],
        resource: &dyn Resource,
        now_ms: u64,
    ) -> Result<(), String> {
        let Identity { caller, permissions } =
            &self.credential.identity(catalog).ok_or("The credentials that started the task have been revoked")?;
        let region = catalog.identity().map_or("", |identity| identity.region.as_str());
        let (is_secure, source) = (self.is_secure, self.source);
        let keys = &WithTags { context: &(), resource, catalog, is_iam_resource: false };
        let (resource, policy) = (&resource.arn(&owner_of(catalog)), resource.policy(catalog).map(|it| it.parsed()));
        actions.iter().try_for_each(|&action| {
            let request = Request { caller, action, resource, now_ms, is_secure, source, region, context: keys };
            decide(&request, permissions, policy).map_err(|denial| denial_message(denial, permissions, &request))
        })
    }
}
