//! An object store on an S3-compatible server.
//!
//! The `object_store` crate only resolves credentials and signs requests. The put, get, list and delete requests are
//! built here, because that crate's path type cannot represent every key in a client's bucket. For example, a single
//! key containing `//` makes its whole listing fail.

mod client;
mod listing;
mod request;

use crate::{PrefixFilter, check_bucket_name};
use bytes::Bytes;
use client::PooledConnector;
use http::{Method, StatusCode};
use object_store::{
    RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider},
    client::HttpClient,
};
use parking_lot::Mutex;
use request::Request;
use stator_environment::{Bucket, Buckets, Object, ObjectCall, ObjectError, Objects};
use std::{fmt, ops::Range, str::FromStr, sync::Arc, time::Duration};
use url::Url;

/// An S3-compatible server and the credentials that this process uses for it.
pub struct S3 {
    /// The server's URL without a trailing slash, or `None` for AWS.
    endpoint: Option<String>,
    region: String,
    credentials: AwsCredentialProvider,
    client: HttpClient,
}

impl S3 {
    /// Creates a client without contacting the server. The region and credentials come from the AWS environment
    /// variables. If these hold no credentials, a web identity or the container's or instance's role is used. The error
    /// describes the invalid setting.
    pub fn new(endpoint: Option<&str>, tls: rustls::ClientConfig) -> Result<Arc<S3>, String> {
        let builder = AmazonS3Builder::from_env();
        let endpoint = endpoint.map(S3::check_endpoint).transpose()?;
        let region = builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or_else(|| "us-east-1".to_owned());
        if !is_region(&region) {
            return Err(format!("AWS_REGION: {region:?} is not a valid region name"));
        }
        let connector = PooledConnector::new(tls)?;
        let retry = RetryConfig { max_retries: 1, retry_timeout: Duration::from_secs(10), ..Default::default() };
        let builder = builder.with_bucket_name("any").with_http_connector(connector.clone()).with_retry(retry);
        let store = builder.build().map_err(|error| format!("invalid AWS environment variables: {error}"))?;
        Ok(Arc::new(S3 {
            endpoint,
            region,
            credentials: store.credentials().clone(),
            client: HttpClient::new(connector),
        }))
    }

    /// Returns the region of the AWS environment variables.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns the id, secret and session token of the current access key, for requests to other AWS services.
    pub async fn access_key(&self) -> Result<(String, String, Option<String>), String> {
        let key = self.credentials.get_credential().await.map_err(|error| error.to_string())?;
        Ok((key.key_id.clone(), key.secret_key.clone(), key.token.clone()))
    }

    /// Validates an endpoint URL and returns it in normalized form, without a trailing slash.
    pub fn check_endpoint(text: &str) -> Result<String, String> {
        let is_plain = |url: &Url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && (url.password(), url.query(), url.fragment()) == (None, None, None)
        };
        let url = Url::parse(text).ok().filter(is_plain);
        let url = url.ok_or("an S3 endpoint must have the form https://HOST[:PORT] or http://HOST[:PORT]")?;
        Ok(url.as_str().trim_end_matches('/').to_owned())
    }

    /// Returns the object store at `location`. Its keys are relative to that location's prefix.
    pub fn objects(self: &Arc<S3>, location: &S3Location) -> S3Objects {
        let prefix = if location.folder.is_empty() { String::new() } else { format!("{}/", location.folder) };
        let bucket = Bucket { name: location.bucket.clone(), ..Bucket::default() };
        S3Objects::new(self, bucket, prefix)
    }
}

fn is_region(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// A location in S3: `s3://bucket` or `s3://bucket/folder`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct S3Location {
    bucket: String,
    /// The key prefix, without a leading or trailing slash.
    folder: String,
}

impl S3Location {
    /// Splits the location into the location of the whole bucket and the key prefix.
    pub fn split(self) -> (S3Location, String) {
        (S3Location { folder: String::new(), ..self }, self.folder)
    }

    pub fn bucket(&self) -> &str {
        &self.bucket
    }
}

impl FromStr for S3Location {
    type Err = String;

    fn from_str(text: &str) -> Result<S3Location, String> {
        let path =
            text.strip_prefix("s3://").ok_or("an S3 location must have the form s3://BUCKET or s3://BUCKET/PREFIX")?;
        let (bucket, folder) = path.split_once('/').unwrap_or((path, ""));
        check_bucket_name(bucket).map_err(|error| error.to_string())?;
        let folder = folder.trim_end_matches('/');
        if folder.len() > 512 || (!folder.is_empty() && folder.split('/').any(|name| matches!(name, "" | "." | ".."))) {
            return Err(
                "an S3 prefix must be at most 512 bytes long and must not contain an empty, `.` or `..` path segment"
                    .to_owned(),
            );
        }
        Ok(S3Location { bucket: bucket.to_owned(), folder: folder.to_owned() })
    }
}

impl fmt::Display for S3Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(format!("s3://{}/{}", self.bucket, self.folder).trim_end_matches('/'))
    }
}

/// An object store in an S3 bucket, or under a prefix in one. Keys with a `.` or `..` segment are denied, because
/// servers and proxies interpret them differently.
pub struct S3Objects {
    server: Arc<S3>,
    bucket: Bucket,
    /// The prefix that is prepended to every key. Either empty or ending in `/`.
    prefix: String,
    /// The bucket's region. Starts as the configured region, and is updated if the server reports a different one.
    region: Mutex<String>,
    /// Whether the server has refused a conditional write of an existing key.
    has_conditional_writes: Mutex<bool>,
}

impl S3Objects {
    fn new(server: &Arc<S3>, bucket: Bucket, prefix: String) -> S3Objects {
        let region = Mutex::new(server.region.clone());
        S3Objects { server: server.clone(), bucket, prefix, region, has_conditional_writes: Mutex::new(false) }
    }

    fn write_if_absent<'a>(&'a self, key: &'a str, body: Bytes) -> Request<'a> {
        let mut request = self.write(key, body);
        request.headers.push(("if-none-match", "*".to_owned()));
        request
    }

    fn write<'a>(&'a self, key: &'a str, body: Bytes) -> Request<'a> {
        let mut request = Request { body, ..Request::new(Method::PUT, key) };
        if let Some(key_id) = &self.bucket.kms {
            request.headers.push(("x-amz-server-side-encryption", "aws:kms".to_owned()));
            request.headers.extend(key_id.clone().map(|id| ("x-amz-server-side-encryption-aws-kms-key-id", id)));
        }
        request
    }

    async fn read(
        &self,
        key: &str,
        version: Option<&str>,
        range: Range<u64>,
        etag: Option<&str>,
    ) -> Result<Bytes, ObjectError> {
        // Servers parse range offsets as signed integers, and an HTTP range cannot be empty.
        let (start, end) = (range.start.min(1 << 62), range.end.min(1 << 62));
        let mut request = Request { range: Some(start..end.max(start)), ..Request::new(Method::GET, key) };
        request.headers.push(("range", format!("bytes={start}-{}", end.saturating_sub(1).max(start))));
        request.headers.extend(etag.map(|etag| ("if-match", format!("\"{etag}\""))));
        request.query.extend(version.map(|version| ("versionId", version.to_owned())));
        let reply = self.send(&request).await?;
        let etag_differs = etag.is_some_and(|etag| ![etag, ""].contains(&reply.etag().as_str()));
        match reply.status {
            StatusCode::OK | StatusCode::PARTIAL_CONTENT if !etag_differs => Ok(reply.body),
            StatusCode::OK | StatusCode::PARTIAL_CONTENT | StatusCode::PRECONDITION_FAILED => {
                Err(ObjectError::Changed(self.name_of(key)))
            }
            StatusCode::RANGE_NOT_SATISFIABLE => Ok(Bytes::new()),
            _ => Err(reply.error(&self.name_of(key))),
        }
    }

    fn name_of(&self, key: &str) -> String {
        format!("s3://{}/{}{key}", self.bucket.name, self.prefix)
    }
}

impl Objects for S3Objects {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        Box::pin(async move {
            let reply = self.send(&self.write(key, bytes)).await?;
            if reply.status.is_success() { Ok(reply.etag()) } else { Err(reply.error(&self.name_of(key))) }
        })
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            let reply = self.send(&self.write_if_absent(key, bytes.clone())).await?;
            match reply.status {
                status if status.is_success() => Ok(()),
                // After a retry, the existing object may come from our own earlier attempt, whose response was lost.
                StatusCode::PRECONDITION_FAILED
                    if reply.was_retried && self.get(key, 0..bytes.len() as u64 + 1, None).await? == bytes =>
                {
                    Ok(())
                }
                StatusCode::PRECONDITION_FAILED => Err(ObjectError::AlreadyExists(self.name_of(key))),
                _ => Err(reply.error(&self.name_of(key))),
            }
        })
    }

    fn check_create<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            if *self.has_conditional_writes.lock() {
                return Ok(());
            }
            // The first write may create the object.
            for _ in 0..2 {
                let reply = self.send(&self.write_if_absent(key, Bytes::new())).await?;
                if reply.status == StatusCode::PRECONDITION_FAILED {
                    *self.has_conditional_writes.lock() = true;
                    return Ok(());
                } else if !reply.status.is_success() {
                    return Err(reply.error(&self.name_of(key)));
                }
            }
            Err(ObjectError::Denied(format!(
                "the server of {} ignores conditional writes (If-None-Match), so two writers could overwrite each \
                 other's files: use a server that supports them",
                self.location()
            )))
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        Box::pin(self.read(key, None, range, etag))
    }

    fn get_version<'a>(&'a self, key: &'a str, version: &'a str, range: Range<u64>) -> ObjectCall<'a, Bytes> {
        Box::pin(self.read(key, Some(version), range, None))
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        Box::pin(self.page(prefix, after))
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            let reply = self.send(&Request::new(Method::DELETE, key)).await?;
            match (!reply.status.is_success()).then(|| reply.error(&self.name_of(key))) {
                None | Some(ObjectError::NotFound(_)) => Ok(()),
                Some(error) => Err(error),
            }
        })
    }

    fn location(&self) -> String {
        self.name_of("").trim_end_matches('/').to_owned()
    }
}

/// The buckets of an S3 server, accessed with this process's credentials.
pub struct S3Buckets {
    server: Arc<S3>,
    archive: Option<S3Location>,
}

impl S3Buckets {
    /// Creates the bucket provider. The objects under `archive` are hidden from clients.
    pub fn new(server: Arc<S3>, archive: Option<S3Location>) -> S3Buckets {
        S3Buckets { server, archive }
    }
}

impl Buckets for S3Buckets {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        check_bucket_name(&bucket.name)?;
        let objects = Arc::new(S3Objects::new(&self.server, bucket.clone(), String::new()));
        Ok(match self.archive.as_ref().filter(|archive| archive.bucket.eq_ignore_ascii_case(&bucket.name)) {
            Some(archive) => Arc::new(PrefixFilter::new(objects, &archive.folder)),
            None => objects,
        })
    }
}
