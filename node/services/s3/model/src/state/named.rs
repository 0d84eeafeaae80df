//! Buckets and objects that the request of another service names, such as an export. The name may also be that of an
//! outside bucket, which has no policy or tags here.

use super::{Buckets, bucket_arn};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, ResourcePolicy};
use stator_iam::Resource;
use stator_policy::{Context, EVERY_VALUE, s3_object_arn};
use std::borrow::Cow;

/// A resource of S3 that has the policy and the tags of the cluster's own bucket of its name, if there is one.
pub struct NamedResource<'a> {
    bucket: &'a str,
    arn: String,
}

impl<'a> NamedResource<'a> {
    /// Returns a bucket.
    pub fn bucket(bucket: &'a str) -> NamedResource<'a> {
        NamedResource { bucket, arn: bucket_arn(bucket) }
    }

    /// Returns one object.
    pub fn object(bucket: &'a str, key: &str) -> NamedResource<'a> {
        NamedResource { bucket, arn: s3_object_arn(bucket, key) }
    }

    /// Returns all objects with a prefix: an `Allow` must cover all of them, and a `Deny` of any of them applies.
    pub fn prefix(bucket: &'a str, prefix: &str) -> NamedResource<'a> {
        NamedResource { bucket, arn: format!("{}/{prefix}*", bucket_arn(bucket)) }
    }
}

impl Resource for NamedResource<'_> {
    fn arn(&self, _: &Owner) -> String {
        self.arn.clone()
    }

    fn policy<'a>(&'a self, catalog: &'a Catalog) -> Option<&'a ResourcePolicy> {
        catalog.section::<Buckets>().get(self.bucket)?.policy.as_ref()
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        catalog.section::<Buckets>().get(self.bucket)?.tag(catalog, key)
    }
}

/// The condition keys of a read that is authorized before its objects are known. Every `Deny` that tests their tags
/// applies.
pub struct AnyObjectTags;

impl Context for AnyObjectTags {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        Vec::from_iter(key.starts_with("s3:existingobjecttag/").then_some(EVERY_VALUE.into()))
    }
}
