//! Parses and checks the documents of requests, other than [CORS rules](crate::cors).

use crate::{
    error::{acls_not_supported, not_implemented},
    request::{check_version, checked_key},
    state::{PublicAccessBlock, bucket_arn},
    xml::{self, Element, element},
};
use serde_json::Value;
use stator_aws::{
    ErrorResponse,
    tags::{TagRules, Tags},
    wildcard,
};
use stator_policy::{Kind, Policy, ResourceType};

const OBJECT_TAGS_MAX: usize = 10;
const DELETED_KEYS_MAX: usize = 1_000;
const TAG_RULES: TagRules<ErrorResponse> =
    TagRules::new(|error| ErrorResponse::new(400, "InvalidTag", error.to_string()));
const BLOCK_ELEMENTS: [&str; 4] = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

/// Source: Service Authorization Reference, "Actions, resources, and condition keys for Amazon S3".
const BUCKET: ResourceType = ResourceType {
    name: "a bucket or its objects",
    service: "s3",
    actions: "AbortMultipartUpload BypassGovernanceRetention CreateBucket DeleteBucket DeleteBucketPolicy \
        DeleteBucketWebsite DeleteObject DeleteObjectTagging DeleteObjectVersion DeleteObjectVersionTagging \
        GetAccelerateConfiguration GetAnalyticsConfiguration GetBucketAbac GetBucketAcl GetBucketCORS \
        GetBucketLocation GetBucketLogging GetBucketNotification GetBucketObjectLockConfiguration \
        GetBucketOwnershipControls GetBucketPolicy GetBucketPolicyStatus GetBucketPublicAccessBlock \
        GetBucketRequestPayment GetBucketTagging GetBucketVersioning GetBucketWebsite GetEncryptionConfiguration \
        GetIntelligentTieringConfiguration GetInventoryConfiguration GetLifecycleConfiguration \
        GetMetricsConfiguration GetObject GetObjectAcl GetObjectAttributes GetObjectLegalHold GetObjectRetention \
        GetObjectTagging GetObjectTorrent GetObjectVersion GetObjectVersionAcl GetObjectVersionAttributes \
        GetObjectVersionForReplication GetObjectVersionTagging GetObjectVersionTorrent GetReplicationConfiguration \
        InitiateReplication ListBucket ListBucketMultipartUploads ListBucketVersions ListMultipartUploadParts \
        ListTagsForResource ObjectOwnerOverrideToBucketOwner PutAccelerateConfiguration PutAnalyticsConfiguration \
        PutBucketAbac PutBucketAcl PutBucketCORS PutBucketLogging PutBucketNotification \
        PutBucketObjectLockConfiguration PutBucketOwnershipControls PutBucketPolicy PutBucketPublicAccessBlock \
        PutBucketRequestPayment PutBucketTagging PutBucketVersioning PutBucketWebsite PutEncryptionConfiguration \
        PutIntelligentTieringConfiguration PutInventoryConfiguration PutLifecycleConfiguration \
        PutMetricsConfiguration PutObject PutObjectAcl PutObjectLegalHold PutObjectRetention PutObjectTagging \
        PutObjectVersionAcl PutObjectVersionTagging PutReplicationConfiguration ReplicateDelete ReplicateObject \
        ReplicateTags RestoreObject TagResource UntagResource UpdateObjectEncryption",
    is_strict: false,
};

/// Parses the policy of `bucket`, and returns its text too. A resource that is not the bucket or in it is refused,
/// because a `Deny` on it would protect nothing.
pub fn policy<'b>(bucket: &str, body: &'b [u8]) -> Result<(&'b str, Policy), ErrorResponse> {
    let malformed = |message: String| ErrorResponse::new(400, "MalformedPolicy", message);
    let text = str::from_utf8(body).map_err(|_| malformed("The policy is not valid JSON".to_owned()))?;
    let policy = Policy::parse(text, Kind::Resource).and_then(|policy| policy.validate_for(&BUCKET).map(|()| policy));
    let policy = policy.map_err(|error| malformed(error.to_string()))?;
    let (json, arn) = (serde_json::from_str::<Value>(text).unwrap_or_default(), bucket_arn(bucket));
    let resources = one_or_many(&json["Statement"]).iter().flat_map(|statement| one_or_many(&statement["Resource"]));
    let is_other =
        |resource: &&str| !wildcard::matches(resource.split('/').next().unwrap_or_default().split('*'), &arn);
    match resources.filter_map(Value::as_str).find(is_other) {
        Some(other) => Err(malformed(format!("Policy has invalid resource: {other} is not {arn} or in it."))),
        None => Ok((text, policy)),
    }
}

fn one_or_many(json: &Value) -> &[Value] {
    json.as_array().map_or(std::slice::from_ref(json), Vec::as_slice)
}

/// Returns the tags in the child `list` of an element. There are none without that child.
fn tags_in(parent: &Element, list: &str) -> Result<Tags, ErrorResponse> {
    let mut tags = Tags::new();
    for tag in parent.all(list).flat_map(|list| &list.children) {
        let pair = tag.child_text("Key").zip(tag.child_text("Value")).filter(|_| tag.name == "Tag");
        let (key, value) = pair.ok_or_else(xml::malformed)?;
        TAG_RULES.insert(&mut tags, key, value)?;
    }
    Ok(tags)
}

/// Parses a `Tagging` document.
pub fn tagging(body: &[u8]) -> Result<Tags, ErrorResponse> {
    tags_in(Element::root(body, "Tagging")?.only(&["TagSet"])?, "TagSet")
}

/// Parses the document of S3 Control's TagResource.
pub fn tag_resource(body: &[u8]) -> Result<Tags, ErrorResponse> {
    tags_in(Element::root(body, "TagResourceRequest")?.only(&["Tags"])?, "Tags")
}

/// Checks the tags of an object, which can have fewer than a bucket.
pub fn object_tags(given: impl IntoIterator<Item = (String, String)>) -> Result<Tags, ErrorResponse> {
    let tags = TAG_RULES.validate(given)?;
    if tags.len() > OBJECT_TAGS_MAX {
        return Err(ErrorResponse::new(
            400,
            "InvalidTag",
            format!("An object can have {OBJECT_TAGS_MAX} tags at most."),
        ));
    }
    Ok(tags)
}

/// Parses the optional document of CreateBucket in `region`, and returns the bucket's tags.
pub fn create_bucket(body: &[u8], region: &str) -> Result<Tags, ErrorResponse> {
    if body.is_empty() {
        return Ok(Tags::new());
    }
    let root = Element::root(body, "CreateBucketConfiguration")?;
    if root.child_text("LocationConstraint").is_some_and(|location| !location.is_empty() && location != region) {
        let message = format!("This cluster has buckets only in {region}. Use that location constraint, or none.");
        return Err(ErrorResponse::new(400, "IllegalLocationConstraintException", message));
    }
    tags_in(root.only(&["LocationConstraint", "Tags"])?, "Tags")
}

/// Fails unless a `ServerSideEncryptionConfiguration` document asks for what every bucket does.
pub fn check_encryption(body: &[u8]) -> Result<(), ErrorResponse> {
    let root = Element::root(body, "ServerSideEncryptionConfiguration")?;
    let mut defaults = root.all("Rule").flat_map(|rule| rule.all("ApplyServerSideEncryptionByDefault"));
    let has_key = |one: &Element| one.child_text("KMSMasterKeyID").is_some_and(|key| !key.is_empty());
    if defaults.any(|one| one.child_text("SSEAlgorithm") != Some("AES256") || has_key(one)) {
        return Err(not_implemented("KMS keys: use the algorithm AES256"));
    }
    Ok(())
}

/// Fails unless the body is empty, or an `AccessControlPolicy` document that grants access only to `owner`.
pub fn check_acl(body: &[u8], owner: &str) -> Result<(), ErrorResponse> {
    if body.is_empty() {
        return Ok(());
    }
    let root = Element::root(body, "AccessControlPolicy")?;
    let is_for_owner = |grant: &Element| {
        grant.child_text("Permission") == Some("FULL_CONTROL")
            && grant.all("Grantee").all(|grantee| grantee.child_text("ID") == Some(owner))
    };
    let is_private = root.all("AccessControlList").flat_map(|list| &list.children).all(is_for_owner);
    if is_private { Ok(()) } else { Err(acls_not_supported()) }
}

impl PublicAccessBlock {
    /// Parses a `PublicAccessBlockConfiguration` document. A missing setting is `false`.
    pub fn from_xml(body: &[u8]) -> Result<PublicAccessBlock, ErrorResponse> {
        let root = Element::root(body, "PublicAccessBlockConfiguration")?;
        root.only(&BLOCK_ELEMENTS)?;
        let [a, b, c, d] = BLOCK_ELEMENTS.map(|name| root.value::<bool>(name).map(Option::unwrap_or_default));
        Ok(PublicAccessBlock { blocks_acls: a?, ignores_acls: b?, blocks_policy: c?, restricts_bucket: d? })
    }

    /// Returns the `PublicAccessBlockConfiguration` document.
    pub fn to_xml(self) -> String {
        let flags = [self.blocks_acls, self.ignores_acls, self.blocks_policy, self.restricts_bucket];
        let children = BLOCK_ELEMENTS.iter().zip(flags).map(|(name, flag)| element(name, flag));
        xml::document("PublicAccessBlockConfiguration", children)
    }
}

/// An object that DeleteObjects names.
#[derive(Debug)]
pub struct Deletion {
    /// The object's key, which is not empty.
    pub key: String,
    /// The ETag that the object must have, as in `If-Match`.
    pub etag: Option<String>,
    /// Whether the request names the version `null`.
    pub has_version: bool,
}

/// Parses the document of DeleteObjects. Returns the objects, and whether the response lists only failures.
pub fn deletions(body: &[u8]) -> Result<(Vec<Deletion>, bool), ErrorResponse> {
    let root = Element::root(body, "Delete")?;
    let objects = root.only(&["Object", "Quiet"])?.all("Object").map(|object| {
        let key = object.only(&["Key", "VersionId", "ETag"])?.child_text("Key").filter(|key| !key.is_empty());
        let version = object.child_text("VersionId").filter(|version| !version.is_empty());
        version.map_or(Ok(()), check_version)?;
        let key = checked_key(key.ok_or_else(xml::malformed)?.to_owned())?;
        Ok(Deletion { key, etag: object.value("ETag")?, has_version: version.is_some() })
    });
    let objects = objects.collect::<Result<Vec<_>, ErrorResponse>>()?;
    if !(1..=DELETED_KEYS_MAX).contains(&objects.len()) {
        return Err(ErrorResponse::new(400, "MalformedXML", format!("Name 1 to {DELETED_KEYS_MAX} objects.")));
    }
    Ok((objects, root.value("Quiet")?.unwrap_or(false)))
}
