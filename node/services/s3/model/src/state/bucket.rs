//! A bucket's settings, and the bucket and its objects as resources of IAM.

use serde::{Deserialize, Serialize};
use stator_aws::{arn::Owner, tags::Tags};
use stator_catalog::{Catalog, ResourcePolicy};
use stator_iam::Resource;
use stator_policy::{Action, find_tag, s3_object_arn};

/// A bucket that the cluster serves itself. Its field names are an archive format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bucket {
    /// The name, which a later bucket may have again.
    pub name: String,
    /// A random number, under which the objects are stored. No other bucket ever has it.
    #[serde(with = "id_text")]
    pub id: u128,
    /// The time of creation, in milliseconds since 1970.
    pub created_ms: u64,
    /// The bucket policy.
    pub policy: Option<ResourcePolicy>,
    /// The CORS rules, of which the first that matches applies.
    pub cors: Vec<CorsRule>,
    /// The tags, by key. They are also the `aws:ResourceTag` keys of the objects.
    pub tags: Tags,
    /// The public access block, or `None` if it has been deleted.
    pub public_access_block: Option<PublicAccessBlock>,
}

/// S3's `CORSRule`. An origin or a header may have one `*`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CorsRule {
    /// `ID`.
    pub id: Option<String>,
    /// `AllowedOrigin`.
    pub origins: Vec<String>,
    /// `AllowedMethod`.
    pub methods: Vec<String>,
    /// `AllowedHeader`.
    pub headers: Vec<String>,
    /// `ExposeHeader`.
    pub exposed_headers: Vec<String>,
    /// `MaxAgeSeconds`.
    pub max_age_s: Option<u32>,
}

/// S3's `PublicAccessBlockConfiguration`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublicAccessBlock {
    /// `BlockPublicAcls`. It is only reported, because there are no ACLs.
    pub blocks_acls: bool,
    /// `IgnorePublicAcls`. It is only reported.
    pub ignores_acls: bool,
    /// `BlockPublicPolicy`: a new policy must not be public.
    pub blocks_policy: bool,
    /// `RestrictPublicBuckets`: anonymous requests are denied, whatever the policy says.
    pub restricts_bucket: bool,
}

/// An object, which need not exist. Its bucket's policy and tags apply to it.
#[derive(Clone, Copy)]
pub struct ObjectResource<'a> {
    /// The object's bucket.
    pub bucket: &'a Bucket,
    /// The object's key, in which no character is a wildcard.
    pub key: &'a str,
}

/// Returns the ARN of the bucket `name`.
pub fn bucket_arn(name: &str) -> String {
    format!("arn:aws:s3:::{name}")
}

impl Bucket {
    /// Returns a bucket with S3's defaults, which block all public access. `id` must be a random number.
    pub fn new(name: &str, id: u128, created_ms: u64) -> Bucket {
        let block =
            PublicAccessBlock { blocks_acls: true, ignores_acls: true, blocks_policy: true, restricts_bucket: true };
        let (name, cors, tags) = (name.to_owned(), Vec::new(), Tags::new());
        Bucket { name, id, created_ms, policy: None, cors, tags, public_access_block: Some(block) }
    }

    /// Returns whether the policy decides anonymous requests. Otherwise they are all denied.
    pub fn admits_anonymous(&self) -> bool {
        self.policy.is_some() && self.public_access_block.is_none_or(|block| !block.restricts_bucket)
    }

    pub(super) fn variable_bytes(&self) -> usize {
        let cors = self.cors.iter().flat_map(|rule| {
            rule.id.iter().chain(&rule.origins).chain(&rule.methods).chain(&rule.headers).chain(&rule.exposed_headers)
        });
        let texts = cors.chain(self.tags.keys()).chain(self.tags.values());
        texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
            + self.policy.as_ref().map_or(0, |policy| policy.document.len())
    }
}

impl Resource for Bucket {
    fn arn(&self, _: &Owner) -> String {
        bucket_arn(&self.name)
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.policy.as_ref()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&self.tags, key)
    }

    /// As at S3, the root can always repair a policy.
    fn exempts_root(&self, action: Action<'_>) -> bool {
        matches!(action.name, "GetBucketPolicy" | "PutBucketPolicy" | "DeleteBucketPolicy")
    }
}

impl Resource for ObjectResource<'_> {
    fn arn(&self, _: &Owner) -> String {
        s3_object_arn(&self.bucket.name, self.key)
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.bucket.policy.as_ref()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&self.bucket.tags, key)
    }
}

/// Stores an id as 32 hexadecimal digits, because the JSON of a backup has no numbers of 128 bits.
mod id_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(id: &u128, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(&format!("{id:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<u128, D::Error> {
        u128::from_str_radix(&String::deserialize(input)?, 16).map_err(D::Error::custom)
    }
}
