//! Reads and changes the settings of a bucket.

use crate::{
    buckets::FIRST_REGION,
    request::{Answer, Reply, Request, S3Error, XML, document},
};
use stator_aws::{Error, tags::Tags};
use stator_gateway::{Keys, reply};
use stator_s3_model::{
    cors, documents,
    request::Operation::*,
    state::{Bucket, BucketChange, BucketUpdate, PublicAccessBlock},
    xml::{element, parent, tag_list},
};

fn missing(code: &'static str, setting: &str) -> S3Error {
    S3Error::new(404, code, format!("The bucket has no {setting}."))
}

/// Returns the condition keys of a request that replaces all tags, and thereby removes the others.
fn replacement_keys(old: &Tags, new: &Tags) -> Keys {
    Keys::tagging(new).with("aws:TagKeys", old.keys().filter(|key| !new.contains_key(*key)))
}

/// Of a feature that is refused, this returns what S3 does for a bucket without it. Terraform reads them all.
pub(crate) async fn get_setting(request: &Request<'_>) -> Answer<Reply> {
    let bucket = request.authorized_bucket().await?;
    let policy = || bucket.policy.as_ref().ok_or_else(|| missing("NoSuchBucketPolicy", "policy"));
    Ok(match request.operation {
        GetBucketLocation => {
            let region = Some(request.call.gateway.owner()?.region).filter(|region| region != FIRST_REGION);
            document("LocationConstraint", region)
        }
        GetBucketPolicy => {
            let json = http::HeaderValue::from_static("application/json");
            reply::typed(200, policy()?.document.to_string(), json)
        }
        GetBucketPolicyStatus => document("PolicyStatus", [element("IsPublic", policy()?.parsed().is_public())]),
        GetPublicAccessBlock => {
            let missing = || missing("NoSuchPublicAccessBlockConfiguration", "public access block");
            reply::typed(200, bucket.public_access_block.ok_or_else(missing)?.to_xml(), XML)
        }
        GetBucketCors if bucket.cors.is_empty() => return Err(missing("NoSuchCORSConfiguration", "CORS rules")),
        GetBucketCors => reply::typed(200, cors::to_xml(&bucket.cors), XML),
        GetBucketTagging if bucket.tags.is_empty() => return Err(missing("NoSuchTagSet", "tags")),
        GetBucketTagging => document("Tagging", [tag_list("TagSet", &bucket.tags)]),
        ListTagsForResource => document("ListTagsForResourceResult", [tag_list("Tags", &bucket.tags)]),
        GetBucketEncryption => {
            let default = parent("ApplyServerSideEncryptionByDefault", [element("SSEAlgorithm", "AES256")]);
            let rule = parent("Rule", [default, element("BucketKeyEnabled", false)]);
            document("ServerSideEncryptionConfiguration", [rule])
        }
        GetBucketAcl => request.acl()?,
        GetBucketOwnershipControls => {
            document("OwnershipControls", [parent("Rule", [element("ObjectOwnership", "BucketOwnerEnforced")])])
        }
        GetBucketVersioning => document("VersioningConfiguration", None),
        GetBucketAccelerateConfiguration => document("AccelerateConfiguration", None),
        GetBucketLogging => document("BucketLoggingStatus", None),
        GetBucketRequestPayment => document("RequestPaymentConfiguration", [element("Payer", "BucketOwner")]),
        GetBucketWebsite => return Err(missing("NoSuchWebsiteConfiguration", "website")),
        GetBucketLifecycleConfiguration => return Err(missing("NoSuchLifecycleConfiguration", "lifecycle rules")),
        GetBucketReplication => return Err(missing("ReplicationConfigurationNotFoundError", "replication")),
        GetObjectLockConfiguration => return Err(missing("ObjectLockConfigurationNotFoundError", "object lock")),
        _ => return Err(Error::internal().into()),
    })
}

pub(crate) async fn put_setting(request: &Request<'_>) -> Answer<Reply> {
    let bucket = request.bucket().await?;
    let update = read_update(request, &bucket);
    let keys = match &update {
        Ok(Some(BucketUpdate::Tags(tags))) => replacement_keys(&bucket.tags, tags),
        Ok(Some(BucketUpdate::SomeTags(remove, set))) => Keys::tagging(set).with("aws:TagKeys", remove),
        _ => Keys::default(),
    };
    // An invalid update is reported after the decision, because its error can reveal the bucket's settings.
    let allowed = request.authorize(request.operation.action(), &bucket, &keys)?;
    if let Some(update) = update? {
        request.change(allowed, BucketChange::Update(bucket.id, update)).await?;
    }
    let is_ok = matches!(request.operation, PutPublicAccessBlock | PutBucketCors | PutBucketEncryption | PutBucketAcl);
    Ok(reply::plain(if is_ok { 200 } else { 204 }, ""))
}

/// Returns `None` if the request asks for what every bucket has.
fn read_update(request: &Request<'_>, bucket: &Bucket) -> Answer<Option<BucketUpdate>> {
    let body = request.body;
    Ok(Some(match request.operation {
        PutBucketPolicy => {
            let (text, policy) = documents::policy(&bucket.name, body)?;
            if policy.is_public() && bucket.public_access_block.is_some_and(|block| block.blocks_policy) {
                let message = "The policy is public, which the bucket's BlockPublicPolicy setting prevents. Name \
                               the principals, or change the setting with PutPublicAccessBlock.";
                return Err(Error::AccessDenied(message.to_owned()).into());
            }
            BucketUpdate::Policy(Some(text.into()))
        }
        DeleteBucketPolicy => BucketUpdate::Policy(None),
        PutPublicAccessBlock => BucketUpdate::PublicAccessBlock(Some(PublicAccessBlock::from_xml(body)?)),
        DeletePublicAccessBlock => BucketUpdate::PublicAccessBlock(None),
        PutBucketCors => BucketUpdate::Cors(cors::from_xml(body)?),
        DeleteBucketCors => BucketUpdate::Cors(Vec::new()),
        PutBucketTagging => BucketUpdate::Tags(documents::tagging(body)?),
        DeleteBucketTagging => BucketUpdate::Tags(Tags::new()),
        TagResource => BucketUpdate::SomeTags(Vec::new(), documents::tag_resource(body)?),
        UntagResource => {
            let keys = request.input.query.iter().filter(|(name, _)| name == "tagKeys");
            BucketUpdate::SomeTags(keys.map(|(_, key)| key.clone()).collect(), Tags::new())
        }
        PutBucketEncryption => return Ok(documents::check_encryption(body).map(|()| None)?),
        DeleteBucketEncryption => return Ok(None),
        PutBucketAcl => return Ok(documents::check_acl(body, &request.account()?).map(|()| None)?),
        _ => return Err(Error::internal().into()),
    }))
}
