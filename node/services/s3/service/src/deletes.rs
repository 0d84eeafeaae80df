//! DeleteObject and DeleteObjects.

use crate::request::{Answer, Reply, Request, S3Error, document};
use futures::{FutureExt, StreamExt, stream};
use stator_gateway::{Keys, reply};
use stator_s3_model::{
    documents::{self, Deletion},
    error::status_and_code,
    request::unquoted,
    state::{Bucket, ObjectResource},
    xml::{element, optional, parent},
};
use stator_s3_store::{Precondition, StoreError};
use std::time::Duration;

/// The deletions of one request that are in progress at a time.
const CONCURRENCY: usize = 16;
/// DeleteObjects starts no deletion after this time. SDKs wait a minute for a response.
const BATCH_TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) async fn delete_object(request: &Request<'_>) -> Answer<Reply> {
    let (input, bucket) = (request.input, request.bucket().await?);
    let (etag, has_version) = (input.header("if-match").map(str::to_owned), input.parameter("versionId").is_some());
    delete(request, &bucket, &Deletion { key: input.key.clone(), etag, has_version }).await?;
    Ok(reply::plain(204, ""))
}

pub(crate) async fn delete_objects(request: &Request<'_>) -> Answer<Reply> {
    let (deletions, is_quiet) = documents::deletions(request.body)?;
    let first_key = deletions.first().map_or("", |first| first.key.as_str());
    let bucket = request.find_bucket(&request.input.bucket, "DeleteObject", first_key).await?;
    let deadline = request.call.gateway.deadline_in(BATCH_TIMEOUT).0;
    let each = Vec::from_iter(deletions.iter().map(|one| report(request, &bucket, one, is_quiet, deadline).boxed()));
    Ok(document("DeleteResult", stream::iter(each).buffered(CONCURRENCY).collect::<Vec<String>>().boxed().await))
}

/// Deletes one object of DeleteObjects, and returns its element of the response.
async fn report(
    request: &Request<'_>,
    bucket: &Bucket,
    deletion: &Deletion,
    is_quiet: bool,
    deadline: Duration,
) -> String {
    let outcome = match request.call.gateway.environment.clock.elapsed() < deadline {
        true => Box::pin(delete(request, bucket, deletion)).await,
        false => Err(StoreError::Unavailable("the request took too long: delete this key again".into()).into()),
    };
    let name = element("Key", &deletion.key) + &optional("VersionId", deletion.has_version.then_some("null"));
    match outcome {
        Ok(()) if is_quiet => String::new(),
        Ok(()) => parent("Deleted", [name]),
        Err(S3Error(error)) => {
            parent("Error", [name, element("Code", status_and_code(&error).1), optional("Message", error.message)])
        }
    }
}

async fn delete(request: &Request<'_>, bucket: &Bucket, deletion: &Deletion) -> Answer<()> {
    let resource = ObjectResource { bucket, key: &deletion.key };
    let allowed = request.authorize("DeleteObject", &resource, &Keys::default().with("s3:if-match", &deletion.etag))?;
    let precondition = match &deletion.etag {
        Some(etag) => request.etag_precondition(resource, unquoted(etag)).await?,
        None => Precondition::None,
    };
    Ok(request.store(allowed).delete(bucket.id, &deletion.key, precondition, request.call.lineage()).await?)
}
