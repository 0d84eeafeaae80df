//! Creates, lists and deletes buckets.

use crate::{
    authorization::action,
    request::{Answer, Reply, Request, S3Error, add_headers, document, time_element},
};
use stator_aws::{Error, pagination};
use stator_environment::ObjectError;
use stator_gateway::{Allowed, Keys, reply};
use stator_s3_model::{
    documents,
    request::check_new_name,
    state::{BUCKETS_MAX, Bucket, BucketChange, Buckets, bucket_arn},
    xml::{element, optional, parent},
};

/// The region in which S3 reports no location, and lets the owner of a bucket create it again.
pub(crate) const FIRST_REGION: &str = "us-east-1";
/// The prefix that is listed to find an outside bucket. It is unlikely to have objects, so the listing is cheap.
const CHECKED_PREFIX: &str = "aws/s3/none/";

pub(crate) async fn list_buckets(request: &Request<'_>) -> Answer<Reply> {
    let (gateway, input) = (request.call.gateway, request.input);
    // With `*` as the name, a `Deny` on any one bucket would apply.
    request.authorize("ListAllMyBuckets", &bucket_arn(""), &())?;
    let (catalog, region) = (gateway.tables.newest(gateway.request_deadline()).await, gateway.owner()?.region);
    let (prefix, after) = (input.parameter("prefix"), input.parameter("continuation-token").unwrap_or_default());
    let selected = catalog.section::<Buckets>().iter().filter(|bucket| {
        bucket.name.starts_with(prefix.unwrap_or_default())
            && bucket.name.as_str() > after
            && input.parameter("bucket-region").is_none_or(|expected| expected == region)
    });
    let limit = pagination::limit(input.number::<usize>("max-buckets")?, BUCKETS_MAX);
    let (page, next) = pagination::page(selected, limit, |last| last.name.clone());
    let listed = page.iter().map(|bucket| {
        let (name, created) = (element("Name", &bucket.name), time_element("CreationDate", bucket.created_ms));
        let arn = element("BucketArn", bucket_arn(&bucket.name));
        parent("Bucket", [name, created, element("BucketRegion", &region), arn])
    });
    let (next, prefix) = (optional("ContinuationToken", next), optional("Prefix", prefix));
    Ok(document("ListAllMyBucketsResult", [request.owner_xml()?, parent("Buckets", listed), next, prefix]))
}

pub(crate) async fn create_bucket(request: &Request<'_>) -> Answer<Reply> {
    let (gateway, name) = (request.call.gateway, request.input.bucket.as_str());
    check_new_name(name)?;
    let region = gateway.owner()?.region;
    let (tags, arn) = (documents::create_bucket(request.body, &region)?, bucket_arn(name));
    let (catalog, keys) = (request.call.refresh().await?, Keys::tagging(&tags));
    let allowed = request.authorize("CreateBucket", &arn, &keys)?;
    if !tags.is_empty() {
        request.call.authorize_with(action("TagResource"), &arn, &keys)?;
    }
    let exists = match catalog.section::<Buckets>().get(name) {
        // A DeleteBucket was interrupted after its first step, so the bucket would accept no object.
        Some(old) if request.store(allowed).is_closed(old.id).await? => {
            match request.change(allowed, BucketChange::Delete(old.id)).await {
                Err(error) if !error.is_no_such_bucket() => return Err(error),
                _ => false,
            }
        }
        old => old.is_some(),
    };
    if !exists {
        check_not_outside(request, allowed).await?;
    }
    if !(exists && region == FIRST_REGION && tags.is_empty()) {
        let (id, now_ms) = (gateway.environment.random.next_u128(), gateway.environment.clock.wall_ms());
        let bucket = Bucket { tags, ..Bucket::new(name, id, now_ms) };
        request.change(allowed, BucketChange::Create(Box::new(bucket))).await?;
    }
    let mut reply = reply::plain(200, "");
    add_headers(&mut reply, [("location", format!("/{name}")), ("x-amz-bucket-arn", arn)]);
    Ok(reply)
}

/// Fails if an outside bucket has the name, because the new bucket would receive its exports and deliveries.
async fn check_not_outside(request: &Request<'_>, allowed: Allowed) -> Answer<()> {
    let (gateway, name) = (request.call.gateway, request.input.bucket.as_str());
    let bucket = stator_environment::Bucket { name: name.to_owned(), ..Default::default() };
    let Some(Ok(store)) = request.s3.outside.as_ref().map(|all| all.get(allowed).open(&bucket)) else { return Ok(()) };
    let listed = gateway.environment.timeout(gateway.settings.request_timeout, store.list(CHECKED_PREFIX, None));
    match listed.await {
        Some(Ok(_)) => {
            let message = format!("An outside bucket (--buckets) has the name {name}. Choose another name.");
            Err(S3Error::new(409, "BucketAlreadyExists", message))
        }
        // A store denies every name that the node's credentials are not for, whether it exists or not.
        Some(Err(ObjectError::NoSuchBucket(_) | ObjectError::Denied(_))) => Ok(()),
        _ => {
            let message = "The store of --buckets does not say whether it has a bucket with this name. Try again.";
            Err(Error::Unavailable(message.to_owned()).into())
        }
    }
}

pub(crate) async fn head_bucket(request: &Request<'_>) -> Answer<Reply> {
    let (bucket, mut reply) = (request.authorized_bucket().await?, reply::plain(200, ""));
    let region = request.call.gateway.owner()?.region;
    add_headers(&mut reply, [("x-amz-bucket-region", region), ("x-amz-bucket-arn", bucket_arn(&bucket.name))]);
    Ok(reply)
}

pub(crate) async fn delete_bucket(request: &Request<'_>) -> Answer<Reply> {
    let bucket = request.authorized_bucket().await?;
    request.store(bucket.allowed).close_bucket(bucket.id).await?;
    request.change(bucket.allowed, BucketChange::Delete(bucket.id)).await?;
    Ok(reply::plain(204, ""))
}
