//! The roles that services assume for their resources, such as the role of a rule, a schedule or a function.
//!
//! Source: IAM User Guide, "The confused deputy problem", on the condition keys of a trust policy.

use crate::{Iam, Identity, Role};
use stator_catalog::Catalog;
use stator_policy::{Action, Caller, Keys, Permissions};

/// The trust policies in Amazon Data Firehose's guide require the account as `sts:ExternalId`.
const SERVICE_WITH_EXTERNAL_ID: &str = "firehose.amazonaws.com";

/// A role that a service uses on behalf of one of its resources.
#[derive(Clone, Copy, Debug)]
pub struct ServiceRole<'a> {
    /// The service principal, such as `events.amazonaws.com`.
    pub service: &'a str,
    /// The resource's ARN, which the trust policy can test as `aws:SourceArn`.
    pub source_arn: &'a str,
    /// The role's ARN, or an alias of it.
    pub role_arn: &'a str,
}

impl ServiceRole<'_> {
    /// Returns the role if it trusts the service for the resource.
    ///
    /// # Errors
    /// The message for a missing role, or of the trust policy's denial.
    pub fn check_trust<'c>(&self, catalog: &'c Catalog, now_ms: u64) -> Result<&'c Role, String> {
        let role = catalog.section::<Iam>().role_with_arn(self.role_arn);
        let role = role.ok_or_else(|| format!("The role {} does not exist", self.role_arn))?;
        let account = catalog.identity().map_or("", |identity| identity.account_id.as_str());
        let service = Identity { caller: Caller::service(account, self.service), permissions: Permissions::default() };
        let keys = Keys::default()
            .with("aws:SourceArn", [self.source_arn])
            .with("aws:SourceAccount", [account])
            .with("sts:ExternalId", (self.service == SERVICE_WITH_EXTERNAL_ID).then_some(account));
        let action = Action { service: "sts", name: "AssumeRole" };
        service.authorize(catalog, action, &role.meta.arn, Some(role.trust_policy().as_ref()), &keys, now_ms)?;
        Ok(role)
    }

    /// Returns the identity of a session that begins now.
    ///
    /// # Errors
    /// As for [`check_trust`](ServiceRole::check_trust).
    pub fn assume(&self, catalog: &Catalog, session_name: &str, now_ms: u64) -> Result<Identity, String> {
        self.session(catalog, session_name, now_ms, now_ms)
    }

    /// Like [`assume`](ServiceRole::assume), for a session whose credentials were issued at `issued_ms`.
    pub fn session(&self, catalog: &Catalog, name: &str, issued_ms: u64, now_ms: u64) -> Result<Identity, String> {
        self.check_trust(catalog, now_ms)?;
        let identity = Identity::of_role(catalog, self.role_arn, name).ok_or("The cluster is not initialized yet")?;
        Ok(identity.with_session_keys(issued_ms))
    }
}
