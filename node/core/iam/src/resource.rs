//! The resource of an action, as the gateway and the services' own decisions see it.

use crate::Identity;
use stator_aws::{arn::Owner, tags::Tags};
use stator_catalog::{Catalog, ResourcePolicy};
use stator_policy::{Action, Context, EVERY_VALUE, find_tag};
use std::{
    borrow::{Borrow, Cow},
    sync::Arc,
};

/// Returns the region and account in the cluster's ARNs. Both are empty until the cluster has been bootstrapped.
pub fn owner_of(catalog: &Catalog) -> Owner {
    catalog.identity().map_or_else(|| Owner::new("", ""), |cluster| Owner::new(&cluster.region, &cluster.account_id))
}

/// The resource of an action. The methods are called only if the decision needs them, so most requests format no ARN.
pub trait Resource {
    /// Returns the resource's ARN.
    fn arn(&self, owner: &Owner) -> String;

    /// Returns the resource-based policy that applies, if there is one.
    fn policy<'a>(&'a self, _catalog: &'a Catalog) -> Option<&'a ResourcePolicy> {
        None
    }

    /// Returns the value of one of the resource's tags, for the condition key `aws:ResourceTag/<key>`.
    fn tag<'a>(&'a self, _catalog: &'a Catalog, _key: &str) -> Option<&'a str> {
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

impl Resource for String {
    fn arn(&self, _: &Owner) -> String {
        self.clone()
    }
}

impl<R: Resource> Resource for Arc<R> {
    fn arn(&self, owner: &Owner) -> String {
        R::arn(self, owner)
    }

    fn policy<'a>(&'a self, catalog: &'a Catalog) -> Option<&'a ResourcePolicy> {
        R::policy(self, catalog)
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        R::tag(self, catalog, key)
    }

    fn exempts_root(&self, action: Action<'_>) -> bool {
        R::exempts_root(self, action)
    }
}

/// A resource, or the ARN of one that does not exist. A caller that is denied does not learn which.
impl<R: Resource> Resource for Result<&R, String> {
    fn arn(&self, owner: &Owner) -> String {
        self.as_ref().map_or_else(String::clone, |found| found.arn(owner))
    }

    fn policy<'a>(&'a self, catalog: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.as_ref().ok()?.policy(catalog)
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        self.as_ref().ok()?.tag(catalog, key)
    }

    fn exempts_root(&self, action: Action<'_>) -> bool {
        self.as_ref().is_ok_and(|found| found.exempts_root(action))
    }
}

/// A resource without a policy, given by its ARN and, if it exists, its tags.
pub struct Tagged<T>(pub String, pub Option<T>);

impl<T: Borrow<Tags>> Resource for Tagged<T> {
    fn arn(&self, _: &Owner) -> String {
        self.0.clone()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(self.1.as_ref()?.borrow(), key)
    }
}

/// The ARN of resources that may be created later. Every `Deny` that tests their tags applies.
pub struct WithAnyTags(pub String);

impl Resource for WithAnyTags {
    fn arn(&self, _: &Owner) -> String {
        self.0.clone()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, _: &str) -> Option<&'a str> {
        Some(EVERY_VALUE)
    }
}

/// Adds the tags of a resource to the condition keys that its service supplies.
pub struct WithTags<'a> {
    /// The service's keys.
    pub context: &'a dyn Context,
    /// The resource.
    pub resource: &'a dyn Resource,
    /// The catalog that has the resource.
    pub catalog: &'a Catalog,
    /// Whether the tags are also available as `iam:ResourceTag/<key>`.
    pub is_iam_resource: bool,
}

impl Context for WithTags<'_> {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        let iam_key = || key.strip_prefix("iam:resourcetag/").filter(|_| self.is_iam_resource);
        let tag_key = key.strip_prefix("aws:resourcetag/").or_else(iam_key);
        match tag_key.and_then(|tag_key| self.resource.tag(self.catalog, tag_key)) {
            Some(value) => vec![value.into()],
            None => self.context.values(key),
        }
    }
}

impl Identity {
    /// Like [`authorize`](Identity::authorize), with the ARN, the policy and the tags of `resource`.
    pub fn authorize_on(
        &self,
        catalog: &Catalog,
        action: Action<'_>,
        resource: &dyn Resource,
        context: &dyn Context,
        now_ms: u64,
    ) -> Result<(), String> {
        let (arn, policy) = (resource.arn(&owner_of(catalog)), resource.policy(catalog).map(ResourcePolicy::parsed));
        let context = WithTags { context, resource, catalog, is_iam_resource: false };
        self.authorize(catalog, action, &arn, policy, &context, now_ms)
    }
}
