//! Writes failure records to one of the cluster's own buckets, or to one of `--buckets`.
//!
//! As in an export, the node writes with its own credentials, and only to the buckets that the operator allows. Source
//! of the keys: AWS Lambda Developer Guide, "Capturing records of Lambda asynchronous invocations" and "Retain
//! discarded records for a DynamoDB event source".

use crate::Functions;
use bytes::Bytes;
use stator_aws::date_time;
use stator_cluster::Deadline;
use stator_environment::{Bucket, Buckets, ObjectError};
use stator_lambda_model::api::LambdaError;

/// The prefix that is listed to check a bucket. No record's key starts with it, so the listing is cheap.
const CHECKED_PREFIX: &str = "aws/lambda/none/";

/// Returns the key of a record. `source` is `async/FUNCTION` or `MAPPING/SHARD`, and `id` is a UUID.
pub(crate) fn record_key(source: &str, at_ms: u64, id: &str) -> String {
    let time = date_time::seconds(at_ms).replace(':', ".");
    let day = time.split('T').next().unwrap_or_default().replace('-', "/");
    format!("aws/lambda/{source}/{day}/{time}-{id}")
}

/// Writes a record, which is durable when this returns. The store limits the duration of the call.
pub(crate) async fn put_record(
    buckets: &dyn Buckets,
    bucket: &str,
    key: &str,
    record: Bytes,
) -> Result<(), ObjectError> {
    let store = buckets.open(&Bucket { name: bucket.to_owned(), ..Bucket::default() })?;
    store.put(key, record).await.map(drop)
}

impl Functions {
    /// Rejects a destination bucket that does not exist or that this node may not list.
    pub(crate) async fn check_destination_bucket(&self, bucket: &str, deadline: Deadline) -> Result<(), LambdaError> {
        let invalid =
            |why: &str| LambdaError::invalid(format!("The destination ARN arn:aws:s3:::{bucket} is invalid: {why}"));
        let listing = async {
            let store = self.buckets.open(&Bucket { name: bucket.to_owned(), ..Bucket::default() })?;
            store.list(CHECKED_PREFIX, None).await
        };
        let unavailable = |why: &str| LambdaError::Service(format!("Cannot check the bucket {bucket}: {why}"));
        match self.environment.timeout(deadline.0.saturating_sub(self.environment.clock.elapsed()), listing).await {
            Some(Ok(_)) => Ok(()),
            Some(Err(ObjectError::NoSuchBucket(why) | ObjectError::Denied(why))) => Err(invalid(&why)),
            Some(Err(error)) => Err(unavailable(&error.to_string())),
            None => Err(unavailable("the object store did not answer in time")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_key_has_the_source_the_day_and_the_time() {
        let key = record_key("async/my-function", 1_431_379_293_291, "ID");
        assert_eq!(key, "aws/lambda/async/my-function/2015/05/11/2015-05-11T21.21.33-ID");
    }
}
