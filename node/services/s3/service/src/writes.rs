//! PutObject and CopyObject, and what they share with forms and multipart uploads.

use crate::{
    authorization::request_tag_keys,
    checksums::{self, Expected},
    listings::ESCAPED,
    request::{Answer, Reply, Request, S3Error, add_headers, document, parse_header, quoted, time_element},
};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream::BoxStream};
use percent_encoding::utf8_percent_encode;
use stator_aws::{rest, tags::Tags};
use stator_gateway::{Allowed, Authorized, BodyStream, Keys, reply};
use stator_s3_model::{
    documents,
    error::{invalid_argument, invalid_request, not_implemented},
    request::{Operation, is_virtual_hosted, unquoted},
    state::{Bucket, ObjectResource},
    xml::element,
};
use stator_s3_store::{self as store, Attributes, Commit, Origin, Precondition, StoreError, StoredObject};
use std::{collections::BTreeMap, sync::Arc};

/// The headers of HTTP that are stored with an object, and that a read can override.
pub(crate) const STANDARD_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
/// The headers that are stored because they are condition keys of a multipart upload's later requests.
pub(crate) const POLICY_HEADERS: [&str; 3] = ["x-amz-acl", "x-amz-server-side-encryption", "x-amz-storage-class"];
pub(crate) const ENCRYPTION: (&str, &str) = ("x-amz-server-side-encryption", "AES256");
const METADATA_PREFIX: &str = "x-amz-meta-";
/// S3's limits for the user-defined metadata, and for all headers.
const METADATA_BYTES_MAX: usize = 2 << 10;
const HEADERS_BYTES_MAX: usize = 8 << 10;

/// Returns the request's body, and its length.
pub(crate) fn take_body(request: &Request<'_>) -> Answer<(BodyStream, u64)> {
    let body = BodyStream::take(request.call)?;
    let missing = || S3Error::new(411, "MissingContentLength", "An upload needs a Content-Length header.");
    body.length().map(|length| (body, length)).ok_or_else(missing)
}

pub(crate) fn chunks(body: &mut BodyStream) -> BoxStream<'_, Answer<Bytes>> {
    async fn next(body: &mut BodyStream) -> Answer<Option<(Bytes, &mut BodyStream)>> {
        Ok(body.next().await?.map(|chunk| (chunk, body)))
    }
    futures::stream::try_unfold(body, next).boxed()
}

/// Returns the reply to a request that has uploaded an object.
pub(crate) fn stored_reply(status: u16, object: &StoredObject) -> Reply {
    let mut reply = reply::plain(status, "");
    add_headers(&mut reply, [("etag", quoted(&object.summary.etag).as_str()), ENCRYPTION]);
    add_headers(&mut reply, checksums::object_headers(object.summary.checksum.as_ref()));
    reply
}

impl Request<'_> {
    pub async fn put_object(&self) -> Answer<Reply> {
        let (bucket, expected) = (self.bucket().await?, Expected::of(self.input)?);
        let commit = self.authorize_commit(&bucket, self.attributes()?).await?;
        let ((mut body, length), store) = (take_body(self)?, self.store(commit.allowed));
        let written = store.write(bucket.id, length, expected.algorithm, chunks(&mut body)).await?;
        expected.check(&written, body.trailers())?;
        Ok(stored_reply(200, &store.commit(&self.input.key, written, commit.resource).await?))
    }

    /// Like PutObject, for the file of a form, whose length is unknown.
    pub async fn store_object(
        &self,
        bytes_max: u64,
        body: impl Stream<Item = Answer<Bytes>> + Send,
    ) -> Answer<StoredObject> {
        self.check()?;
        let (bucket, expected) = (self.bucket().await?, Expected::of(self.input)?);
        let commit = self.authorize_commit(&bucket, self.attributes()?).await?;
        let store = self.store(commit.allowed);
        let written = store.write_up_to(bucket.id, bytes_max, expected.algorithm, body).await?;
        expected.check(&written, &[])?;
        Ok(store.commit(&self.input.key, written, commit.resource).await?)
    }

    pub async fn copy_object(&self) -> Answer<Reply> {
        let (input, bucket) = (self.input, self.bucket().await?);
        let (source_bucket, source) = self.copy_source().await?;
        let mut attributes = self.attributes()?;
        if !self.replaces("x-amz-metadata-directive")? {
            let is_same = source.bucket == bucket.id && source.summary.key == input.key;
            let changes = ["x-amz-checksum-algorithm", "x-amz-server-side-encryption", "x-amz-storage-class"];
            if is_same && changes.iter().all(|name| input.header(name).is_none()) {
                return Err(invalid_request("A copy of an object to itself must replace its metadata.").into());
            }
            attributes.headers = source.attributes.headers.clone();
        }
        if !self.replaces("x-amz-tagging-directive")? {
            if !source.attributes.tags.is_empty() {
                self.authorize_again("GetObjectTagging", &source_bucket, &source)?;
            }
            attributes.tags = source.attributes.tags.clone();
        }
        let commit = self.authorize_commit(&bucket, attributes).await?;
        let (store, size) = (self.store(commit.allowed), source.summary.size);
        let algorithm = Expected::of(input)?.algorithm.or(source.summary.checksum.as_ref().map(|it| it.algorithm));
        let bytes = self.store(source.allowed).read(&source, 0..size).await?.err_into::<S3Error>().boxed();
        let written = store.write(bucket.id, size, algorithm, bytes).await?;
        let summary = store.commit(&input.key, written, commit.resource).await?.summary;
        let (etag, time) = (element("ETag", quoted(&summary.etag)), time_element("LastModified", summary.modified_ms));
        let checksum = summary.checksum.as_ref();
        let mut reply =
            document("CopyObjectResult", [etag, time, checksums::value_xml(checksum), checksums::type_xml(checksum)]);
        add_headers(&mut reply, [ENCRYPTION]);
        Ok(reply)
    }

    fn replaces(&self, directive: &str) -> Answer<bool> {
        match self.input.header(directive) {
            None | Some("COPY") => Ok(false),
            Some("REPLACE") => Ok(true),
            Some(_) => Err(invalid_argument(format!("{directive} must be COPY or REPLACE.")).into()),
        }
    }

    /// Returns the source of a copy and its bucket, if the caller may read it and the request's conditions on it hold.
    pub async fn copy_source(&self) -> Answer<(Arc<Bucket>, Authorized<StoredObject>)> {
        let (name, key) = self.input.copy_source()?;
        let bucket = self.find_bucket(&name, "GetObject", &key).await?;
        let resource = ObjectResource { bucket: &bucket, key: &key };
        let source = self.authorized_object("GetObject", resource, &Keys::default()).await?;
        if !self.input.is_modified("x-amz-copy-source-", &source.summary.etag, source.summary.modified_ms)? {
            return Err(StoreError::PreconditionFailed.into());
        }
        Ok((bucket, source))
    }

    /// Returns the headers and the tags that the request gives a new object.
    pub fn attributes(&self) -> Answer<Attributes> {
        let (mut headers, mut metadata_bytes) = (BTreeMap::new(), 0);
        for (name, value) in &self.input.headers {
            if let Some(key) = name.strip_prefix(METADATA_PREFIX) {
                metadata_bytes += key.len() + value.len();
            } else if !STANDARD_HEADERS.iter().chain(&POLICY_HEADERS).any(|known| known == name) {
                continue;
            }
            parse_header(name, value).ok_or_else(|| invalid_argument(format!("{name:.100} is not a valid header.")))?;
            headers.insert(name.clone(), value.clone());
        }
        // `aws-chunked` describes the request, and not the object.
        if let Some(codings) = headers.remove("content-encoding") {
            let kept = Vec::from_iter(codings.split(',').filter(|coding| coding.trim() != "aws-chunked")).join(",");
            headers.extend((!kept.is_empty()).then(|| ("content-encoding".to_owned(), kept.trim().to_owned())));
        }
        let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        if metadata_bytes > METADATA_BYTES_MAX || bytes > HEADERS_BYTES_MAX {
            let message = "An object can have 2 KiB of user-defined metadata, and 8 KiB of headers in all.";
            return Err(S3Error::new(400, "MetadataTooLarge", message));
        }
        let tags = documents::object_tags(rest::query(self.input.header("x-amz-tagging").unwrap_or_default()))?;
        Ok(Attributes { headers, tags })
    }

    /// Decides whether the caller may write the request's key with these tags.
    pub fn authorize_write(&self, bucket: &Bucket, tags: &Tags) -> Answer<Allowed> {
        let (resource, keys) = (ObjectResource { bucket, key: &self.input.key }, request_tag_keys(tags));
        let allowed = self.authorize("PutObject", &resource, &keys)?;
        if tags.is_empty() { Ok(allowed) } else { self.authorize("PutObjectTagging", &resource, &keys) }
    }

    async fn authorize_commit(&self, bucket: &Bucket, attributes: Attributes) -> Answer<Authorized<Commit>> {
        let allowed = self.authorize_write(bucket, &attributes.tags)?;
        let precondition = self.write_precondition(bucket).await?;
        Ok(allowed.on(Commit { attributes, origin: self.origin()?, precondition, lineage: self.call.lineage() }))
    }

    /// Returns the condition of a write. One on the ETag needs `s3:GetObject`, because it tests the object's content.
    pub async fn write_precondition(&self, bucket: &Bucket) -> Answer<Precondition> {
        match (self.input.header("if-match").map(unquoted), self.input.header("if-none-match")) {
            (None, None) => Ok(Precondition::None),
            (None, Some("*")) => Ok(Precondition::Absent),
            (Some(etag), None) => self.etag_precondition(ObjectResource { bucket, key: &self.input.key }, etag).await,
            _ => Err(not_implemented("a write with If-None-Match other than *, or together with If-Match").into()),
        }
    }

    pub async fn etag_precondition(&self, resource: ObjectResource<'_>, etag: &str) -> Answer<Precondition> {
        if etag == "*" {
            return Ok(Precondition::Exists);
        }
        self.authorized_object("GetObject", resource, &Keys::default()).await?;
        Ok(Precondition::Etag(etag.to_owned()))
    }

    /// Describes the request for event notifications.
    pub fn origin(&self) -> Answer<Origin> {
        let call = self.call;
        let operation = match self.operation {
            Operation::PostObject => store::Operation::Post,
            Operation::CopyObject => store::Operation::Copy,
            Operation::CompleteMultipartUpload => store::Operation::CompleteMultipartUpload,
            _ => store::Operation::Put,
        };
        let principal = match call.is_unsigned() {
            true => "Anonymous".to_owned(),
            false => format!("AWS:{}", call.identity()?.map_or_else(|| self.account(), |it| Ok(it.caller.user_id()))?),
        };
        let address = call.peer.address.map(|address| address.to_canonical().to_string()).unwrap_or_default();
        Ok(Origin { operation, principal, address, request_id: call.id.as_str().to_owned() })
    }

    /// Returns the URL of the request's object, on the host and in the style of the request.
    pub fn location(&self) -> String {
        let (head, input) = (self.call.head, self.input);
        let host = input.header("host").or_else(|| Some(head.uri.authority()?.as_str())).unwrap_or_default();
        let scheme = if self.call.gateway.settings.clients_use_tls { "https" } else { "http" };
        let bucket = match is_virtual_hosted(head, &self.s3.hosts) {
            true => String::new(),
            false => format!("/{}", input.bucket),
        };
        format!("{scheme}://{host}{bucket}/{}", utf8_percent_encode(&input.key, ESCAPED))
    }
}
