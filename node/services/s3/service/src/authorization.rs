//! Finds buckets and objects, and decides whether the caller may use them.
//!
//! Source: Service Authorization Reference, "Actions, resources, and condition keys for Amazon S3".

use crate::request::{Answer, Request, S3Error};
use http::Method;
use stator_aws::{Error, tags::Tags};
use stator_catalog::Catalog;
use stator_gateway::{Action, Allowed, Authorized, Context, Keys, Resource, find_tag};
use stator_policy::s3_object_arn;
use stator_s3_model::{
    request::{Input, Operation},
    state::{Bucket, Buckets, ObjectResource, bucket_arn},
};
use stator_s3_store::{StoreError, StoredObject};
use std::{borrow::Cow, sync::Arc};

/// The headers that are condition keys, with the prefix `s3:`.
const HEADER_KEYS: [&str; 8] = [
    "if-match",
    "if-none-match",
    "x-amz-acl",
    "x-amz-content-sha256",
    "x-amz-copy-source",
    "x-amz-metadata-directive",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
];

pub(crate) fn action(name: &str) -> Action<'_> {
    Action { service: "s3", name }
}

/// Returns the condition keys of a request that sets these tags on an object.
pub(crate) fn request_tag_keys(tags: &Tags) -> Keys {
    let keys = Keys::default().with("s3:RequestObjectTagKeys", tags.keys());
    tags.keys().fold(keys, |keys, key| keys.with(&format!("s3:RequestObjectTag/{key}"), find_tag(tags, key)))
}

/// The condition keys `s3:ExistingObjectTag/<key>`.
struct ExistingTags<'a>(Option<&'a StoredObject>);

impl Context for ExistingTags<'_> {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        let tag = || find_tag(&self.0?.attributes.tags, key.strip_prefix("s3:existingobjecttag/")?);
        Vec::from_iter(tag().map(Cow::from))
    }
}

/// The condition keys that follow from the request's head.
impl Context for Request<'_> {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        use Operation::*;
        let (input, name) = (self.input, key.strip_prefix("s3:").unwrap_or_default());
        let is_listing = matches!(self.operation, ListObjects | ListObjectsV2 | ListObjectVersions);
        let value = match name {
            "prefix" | "delimiter" | "max-keys" if is_listing => input.parameter(name),
            "objectcreationoperation" => match self.operation {
                PutObject | PostObject | CopyObject | CompleteMultipartUpload => Some("true"),
                CreateMultipartUpload | UploadPart | UploadPartCopy => Some("false"),
                _ => None,
            },
            "resourceaccount" => return Vec::from_iter(self.account().ok().map(Cow::from)),
            // The source is decoded, so that another spelling of it avoids no `Deny`.
            "x-amz-copy-source" => {
                return Vec::from_iter(input.copy_source().ok().map(|(bucket, key)| format!("{bucket}/{key}").into()));
            }
            "authtype" | "signatureversion" if self.call.is_unsigned() => None,
            "authtype" if self.operation == PostObject => Some("POST"),
            "authtype" if input.header("authorization").is_some() => Some("REST-HEADER"),
            "authtype" => Some("REST-QUERY-STRING"),
            "signatureversion" if has_version_4(input) => Some("AWS4-HMAC-SHA256"),
            "signatureversion" => Some("AWS"),
            // These operations ignore the headers, which therefore must not satisfy a policy that requires a condition.
            "if-match" | "if-none-match" if self.operation == DeleteObjects => None,
            "if-none-match" if self.operation == DeleteObject => None,
            _ => input.header(name).filter(|_| HEADER_KEYS.contains(&name)),
        };
        Vec::from_iter(value.map(Cow::from))
    }
}

fn has_version_4(input: &Input) -> bool {
    let is_version_2 = input.parameter("AWSAccessKeyId").is_some() || input.header("awsaccesskeyid").is_some();
    !is_version_2 && (input.header("x-amz-credential").is_some() || input.header("authorization").is_some())
}

impl Request<'_> {
    /// Returns the catalog that decides a request for the bucket `name`. Only a data operation on a bucket that this
    /// node knows does without the leader.
    pub async fn catalog(&self, name: &str) -> Answer<Arc<Catalog>> {
        let (gateway, catalog) = (self.call.gateway, self.call.gateway.tables.catalog());
        let is_known = catalog.section::<Buckets>().get(name).is_some();
        Ok(match (is_known, self.operation.is_data()) {
            (true, true) => catalog,
            (true, false) if self.call.head.method == Method::GET => {
                gateway.tables.newest(gateway.request_deadline()).await
            }
            _ => self.call.refresh().await?,
        })
    }

    /// Returns the bucket `name`. A caller learns that it is missing only if it may perform the action on `key`, or on
    /// the bucket if that is empty.
    pub async fn find_bucket(&self, name: &str, action_name: &str, key: &str) -> Answer<Arc<Bucket>> {
        let Some(bucket) = self.catalog(name).await?.section::<Buckets>().get(name).cloned() else {
            let arn = if key.is_empty() { bucket_arn(name) } else { s3_object_arn(name, key) };
            self.call.authorize_with(action(action_name), &arn, self)?;
            let message = format!(
                "The bucket {name} does not exist. The objects of an outside bucket (--buckets) are not served here."
            );
            return Err(S3Error::new(404, "NoSuchBucket", message));
        };
        let is_open = bucket.admits_anonymous() && self.operation.is_data();
        if self.call.is_unsigned() && !is_open {
            return Err(Error::AccessDenied("Access Denied".to_owned()).into());
        }
        Ok(bucket)
    }

    /// Returns the request's bucket, without a decision.
    pub async fn bucket(&self) -> Answer<Arc<Bucket>> {
        self.find_bucket(&self.input.bucket, self.operation.action(), &self.input.key).await
    }

    /// Decides an action with the request's condition keys, which `keys` override.
    pub fn authorize(&self, name: &str, resource: &dyn Resource, keys: &dyn Context) -> Answer<Allowed> {
        Ok(self.call.authorize_with(action(name), resource, &(keys, self))?)
    }

    /// Returns the request's bucket, if the operation's action is allowed on it.
    pub async fn authorized_bucket(&self) -> Answer<Authorized<Arc<Bucket>>> {
        let bucket = self.bucket().await?;
        Ok(self.authorize(self.operation.action(), &bucket, &())?.on(bucket))
    }

    /// Returns an object's metadata if the action is allowed on it. The decision needs its tags, so it is read first.
    pub async fn authorized_object(
        &self,
        name: &str,
        resource: ObjectResource<'_>,
        keys: &Keys,
    ) -> Answer<Authorized<StoredObject>> {
        let object = self.s3.objects.get_unchecked().head(resource.bucket.id, resource.key).await?;
        let allowed = self.authorize(name, &resource, &(keys, ExistingTags(object.as_ref())))?;
        if let Some(object) = object {
            return Ok(allowed.on(object));
        }
        // Only a caller that could list the key learns that it is missing.
        let prefix = Keys::default().with("s3:prefix", [resource.key]);
        if !self.call.is_allowed(action("ListBucket"), resource.bucket, &(prefix, self)) {
            self.authorize("ListBucket", resource.bucket, &())?;
        }
        Err(StoreError::NoSuchKey.into())
    }

    /// Decides a further action on an object that has been read.
    pub fn authorize_again(&self, name: &str, bucket: &Bucket, object: &StoredObject) -> Answer<Allowed> {
        self.authorize(name, &ObjectResource { bucket, key: &object.summary.key }, &ExistingTags(Some(object)))
    }

    /// Returns whether a reply may reveal something about an object's tags.
    pub fn may_read_tags(&self, bucket: &Bucket, object: &StoredObject) -> bool {
        let resource = ObjectResource { bucket, key: &object.summary.key };
        self.call.is_allowed(action("GetObjectTagging"), &resource, &(ExistingTags(Some(object)), self))
    }
}
