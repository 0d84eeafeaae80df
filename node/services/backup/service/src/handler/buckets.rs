//! Authorizes access to buckets. A node uses its own credentials for them, so the caller's `s3:` permissions are
//! checked when the job starts, for all objects that the job may read or write.

use stator_backup_model::state::import::Source;
use stator_dynamodb_model::api::ApiError;
use stator_gateway::{Action, Call, Keys};
use stator_s3_model::state::{AnyObjectTags, NamedResource};

/// Fails unless the caller may list and read every object under the source's prefix.
pub(super) fn authorize_read(call: &Call<'_>, source: &Source) -> Result<(), ApiError> {
    let prefix = source.prefix.as_deref().unwrap_or_default();
    let bucket = NamedResource::bucket(&source.bucket);
    call.authorize_with(action("ListBucket"), &bucket, &Keys::default().with("s3:prefix", [prefix]))?;
    authorize_objects(call, "GetObject", &source.bucket, prefix)
}

/// Fails unless the caller may write every object of an export or a bulk operation with this output prefix.
pub(super) fn authorize_write(call: &Call<'_>, bucket: &str, prefix: Option<&str>) -> Result<(), ApiError> {
    let prefix = prefix.unwrap_or_default();
    let slash = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
    authorize_objects(call, "PutObject", bucket, &format!("{prefix}{slash}AWSDynamoDB/"))
}

fn authorize_objects(call: &Call<'_>, name: &str, bucket: &str, prefix: &str) -> Result<(), ApiError> {
    call.authorize_with(action(name), &NamedResource::prefix(bucket, prefix), &AnyObjectTags)?;
    Ok(())
}

fn action(name: &str) -> Action<'_> {
    Action { service: "s3", name }
}
