//! What all operations share: the request, its errors and the parts of replies.

use crate::{checksums, handler::S3};
use http::{HeaderName, HeaderValue, Response};
use stator_aws::{Error, ErrorResponse, date_time, sigv4::s3::PayloadError};
use stator_catalog::CatalogRefusal;
use stator_gateway::{Allowed, Call, ReplyBody, reply};
use stator_s3_model::{
    request::{Input, Operation},
    state::{BucketChange, BucketRefusal, Buckets},
    xml::{self, element},
};
use stator_s3_store::{ObjectStore, StoreError};

pub(crate) const XML: HeaderValue = HeaderValue::from_static("application/xml");

pub(crate) type Answer<T> = Result<T, S3Error>;
pub(crate) type Reply = Response<ReplyBody>;

/// An error of S3's API.
#[derive(Debug)]
pub struct S3Error(pub ErrorResponse);

impl S3Error {
    pub(crate) fn new(status: u16, code: &'static str, message: impl Into<String>) -> S3Error {
        S3Error(ErrorResponse::new(status, code, message))
    }

    pub(crate) fn is_no_such_bucket(&self) -> bool {
        self.0.short_name() == "NoSuchBucket"
    }
}

impl From<ErrorResponse> for S3Error {
    fn from(error: ErrorResponse) -> S3Error {
        S3Error(error)
    }
}

impl From<Error> for S3Error {
    fn from(error: Error) -> S3Error {
        S3Error(error.into())
    }
}

impl From<PayloadError> for S3Error {
    fn from(error: PayloadError) -> S3Error {
        S3Error(error.into())
    }
}

impl From<StoreError> for S3Error {
    fn from(error: StoreError) -> S3Error {
        let (status, code) = match &error {
            StoreError::NoSuchBucket => (404, "NoSuchBucket"),
            StoreError::BucketNotEmpty => (409, "BucketNotEmpty"),
            StoreError::NoSuchKey => (404, "NoSuchKey"),
            StoreError::NoSuchUpload => (404, "NoSuchUpload"),
            StoreError::PreconditionFailed => (412, "PreconditionFailed"),
            StoreError::InvalidPart(_) => (400, "InvalidPart"),
            StoreError::InvalidPartOrder => (400, "InvalidPartOrder"),
            StoreError::EntityTooSmall(_) => (400, "EntityTooSmall"),
            StoreError::EntityTooLarge => (400, "EntityTooLarge"),
            StoreError::IncompleteBody => (400, "IncompleteBody"),
            StoreError::BadDigest => (400, "BadDigest"),
            StoreError::RequestTimeout => (400, "RequestTimeout"),
            StoreError::InvalidArgument(_) => (400, "InvalidArgument"),
            StoreError::SlowDown | StoreError::EventsWaiting => (503, "SlowDown"),
            StoreError::Damaged(_) => (500, "InternalError"),
            StoreError::Unavailable(_) => (503, "ServiceUnavailable"),
        };
        S3Error::new(status, code, error.to_string())
    }
}

fn refused(refusal: CatalogRefusal) -> S3Error {
    let (status, code) = match refusal.get::<Buckets>() {
        Some(BucketRefusal::Exists) => (409, "BucketAlreadyOwnedByYou"),
        Some(BucketRefusal::NotFound) => (404, "NoSuchBucket"),
        Some(BucketRefusal::TooMany) => (400, "TooManyBuckets"),
        Some(BucketRefusal::TooManyTags) => (400, "InvalidTag"),
        Some(BucketRefusal::TooLarge) | None => (400, "InvalidRequest"),
    };
    S3Error::new(status, code, refusal.to_string())
}

/// A request that is being answered.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub s3: &'a S3,
    pub call: &'a Call<'a>,
    pub input: &'a Input,
    pub operation: Operation,
    /// The body, unless it is streamed.
    pub body: &'a [u8],
}

impl Request<'_> {
    /// Makes the checks that are the same for all operations.
    pub fn check(&self) -> Answer<()> {
        self.input.check_supported()?;
        for name in ["x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner", "x-amz-account-id"] {
            if let Some(expected) = self.input.header(name)
                && expected != self.account()?
            {
                return Err(Error::AccessDenied(format!("The account in {name} does not own the bucket.")).into());
            }
        }
        if self.body.is_empty() { Ok(()) } else { checksums::check_document(self) }
    }

    pub fn store(&self, allowed: Allowed) -> &ObjectStore {
        self.s3.objects.get(allowed)
    }

    pub fn account(&self) -> Answer<String> {
        Ok(self.call.gateway.owner()?.account_id)
    }

    pub async fn change(&self, allowed: Allowed, change: BucketChange) -> Answer<()> {
        let gateway = self.call.gateway;
        gateway.change_catalog(allowed, change.into(), gateway.request_deadline(), refused).await.map(drop)
    }

    /// Returns the `Owner` element of every bucket and object. The account's id stands for its canonical user id.
    pub fn owner_xml(&self) -> Answer<String> {
        Ok(xml::parent("Owner", [element("ID", self.account()?)]))
    }

    /// Returns the ACL of every bucket and object.
    pub fn acl(&self) -> Answer<Reply> {
        let grant = format!(
            "<Grant><Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"CanonicalUser\">{}\
             </Grantee><Permission>FULL_CONTROL</Permission></Grant>",
            element("ID", self.account()?)
        );
        Ok(document("AccessControlPolicy", [self.owner_xml()?, xml::parent("AccessControlList", [grant])]))
    }
}

/// Returns a successful reply with an XML document.
pub(crate) fn document(name: &str, children: impl IntoIterator<Item = String>) -> Reply {
    reply::typed(200, xml::document(name, children), XML)
}

/// Sets headers. Their names and values have been checked, or come from other headers.
pub(crate) fn add_headers(reply: &mut Reply, headers: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) {
    let valid = headers.into_iter().filter_map(|(name, value)| parse_header(name.as_ref(), value.as_ref()));
    for (name, value) in valid {
        reply.headers_mut().insert(name, value);
    }
}

pub(crate) fn parse_header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok())
}

pub(crate) fn quoted(etag: &str) -> String {
    format!("\"{etag}\"")
}

/// Returns an element with a time in whole seconds, so that it equals the `Last-Modified` header.
pub(crate) fn time_element(name: &str, ms: u64) -> String {
    element(name, date_time::seconds(ms) + ".000Z")
}
