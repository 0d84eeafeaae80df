//! Lists the objects and the multipart uploads of a bucket.

use crate::{
    checksums,
    multipart::{parse_upload_id, upload_xml},
    request::{Answer, Reply, Request, document, quoted, time_element},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use stator_aws::pagination;
use stator_s3_model::{
    error::invalid_argument,
    request::{Input, Operation},
    xml::{element, optional, parent},
};
use stator_s3_store::{ListOptions, Listing, Summary};

/// The most entries in a page.
pub(crate) const PAGE_MAX: usize = 1_000;
/// The bytes that are escaped in a key.
pub(crate) const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The parameters that all listings have.
struct Page<'a> {
    options: ListOptions<'a>,
    /// Whether keys are URL-encoded, because XML cannot represent all of them.
    is_encoded: bool,
}

impl<'a> Page<'a> {
    fn new(input: &'a Input, after: &'a str, limit_name: &str) -> Answer<Page<'a>> {
        let text = |name| input.parameter(name).unwrap_or_default();
        if !matches!(text("encoding-type"), "" | "url") {
            return Err(invalid_argument("The encoding-type must be url.").into());
        }
        let limit = pagination::limit(input.number::<usize>(limit_name)?, PAGE_MAX);
        let options = ListOptions { prefix: text("prefix"), delimiter: text("delimiter"), after, limit };
        Ok(Page { options, is_encoded: text("encoding-type") == "url" })
    }

    fn key(&self, name: &str, key: &str) -> String {
        if self.is_encoded { element(name, utf8_percent_encode(key, ESCAPED)) } else { element(name, key) }
    }

    fn optional_key(&self, name: &str, key: Option<&str>) -> String {
        key.filter(|key| !key.is_empty()).map(|key| self.key(name, key)).unwrap_or_default()
    }

    /// Returns the elements that all responses have.
    fn common_xml<T>(&self, listing: &Listing<T>, limit_name: &str) -> Vec<String> {
        let mut elements = vec![
            self.key("Prefix", self.options.prefix),
            self.optional_key("Delimiter", Some(self.options.delimiter)),
            optional("EncodingType", self.is_encoded.then_some("url")),
            element(limit_name, self.options.limit),
            element("IsTruncated", listing.next.is_some()),
        ];
        elements.extend(listing.common_prefixes.iter().map(|it| parent("CommonPrefixes", [self.key("Prefix", it)])));
        elements
    }

    fn object_xml(&self, object: &Summary) -> String {
        let checksum = object.checksum.as_ref();
        let elements = [
            self.key("Key", &object.key),
            time_element("LastModified", object.modified_ms),
            element("ETag", quoted(&object.etag)),
            optional("ChecksumAlgorithm", checksum.map(|checksum| checksum.algorithm.name())),
            checksums::type_xml(checksum),
            element("Size", object.size),
            element("StorageClass", "STANDARD"),
        ];
        elements.concat()
    }
}

fn empty<T>() -> Listing<T> {
    Listing { entries: Vec::new(), common_prefixes: Vec::new(), next: None }
}

/// Returns the key after which a listing of objects starts.
fn start(input: &Input, operation: Operation) -> Answer<String> {
    let name = match (operation, input.parameter("continuation-token").filter(|token| !token.is_empty())) {
        (Operation::ListObjectsV2, Some(token)) => {
            let key = URL_SAFE_NO_PAD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            return Ok(key.ok_or_else(|| invalid_argument("The continuation token is not one of an earlier page."))?);
        }
        (Operation::ListObjectsV2, None) => "start-after",
        (Operation::ListObjectVersions, _) => "key-marker",
        _ => "marker",
    };
    Ok(input.parameter(name).unwrap_or_default().to_owned())
}

pub(crate) async fn list_objects(request: &Request<'_>) -> Answer<Reply> {
    let (input, after) = (request.input, start(request.input, request.operation)?);
    let (page, bucket) = (Page::new(input, &after, "max-keys")?, request.authorized_bucket().await?);
    let listing = match page.options.limit {
        0 => empty(),
        _ => request.store(bucket.allowed).list(bucket.id, page.options).await?,
    };
    let (mut elements, next) = (vec![element("Name", &bucket.name)], listing.next.as_deref());
    elements.extend(page.common_xml(&listing, "MaxKeys"));
    let (mut root, mut entry, mut shared) = ("ListBucketResult", "Contents", request.owner_xml()?);
    match request.operation {
        Operation::ListObjectsV2 => {
            elements.extend([
                element("KeyCount", listing.entries.len() + listing.common_prefixes.len()),
                page.optional_key("StartAfter", input.parameter("start-after")),
                optional("ContinuationToken", input.parameter("continuation-token")),
                optional("NextContinuationToken", next.map(|key| URL_SAFE_NO_PAD.encode(key))),
            ]);
            if !input.parameter("fetch-owner").is_some_and(|flag| flag.eq_ignore_ascii_case("true")) {
                shared.clear();
            }
        }
        Operation::ListObjectVersions => {
            elements.extend([
                page.key("KeyMarker", &after),
                element("VersionIdMarker", input.parameter("version-id-marker").unwrap_or_default()),
                page.optional_key("NextKeyMarker", next),
                optional("NextVersionIdMarker", next.map(|_| "null")),
            ]);
            (root, entry) = ("ListVersionsResult", "Version");
            shared.extend([element("VersionId", "null"), element("IsLatest", true)]);
        }
        _ => elements.extend([page.key("Marker", &after), page.optional_key("NextMarker", next)]),
    }
    elements.extend(listing.entries.iter().map(|object| parent(entry, [page.object_xml(object) + &shared])));
    Ok(document(root, elements))
}

pub(crate) async fn list_uploads(request: &Request<'_>) -> Answer<Reply> {
    let text = |name| request.input.parameter(name).unwrap_or_default();
    let (after, id_marker) = (text("key-marker"), text("upload-id-marker"));
    let (page, bucket) = (Page::new(request.input, after, "max-uploads")?, request.authorized_bucket().await?);
    let after_id = (!after.is_empty() && !id_marker.is_empty()).then(|| parse_upload_id(id_marker)).transpose()?;
    let listing = match page.options.limit {
        0 => empty(),
        _ => request.store(bucket.allowed).list_uploads(bucket.id, page.options, after_id).await?,
    };
    let (owner, next) = (request.owner_xml()?, listing.next.as_deref());
    let last = listing.entries.last().filter(|last| Some(last.key.as_str()) == next);
    let mut elements = vec![
        element("Bucket", &bucket.name),
        page.key("KeyMarker", after),
        element("UploadIdMarker", id_marker),
        page.optional_key("NextKeyMarker", next),
        optional("NextUploadIdMarker", last.map(|upload| format!("{:032x}", upload.id))),
    ];
    elements.extend(page.common_xml(&listing, "MaxUploads"));
    elements.extend(listing.entries.iter().map(|upload| {
        let initiated = time_element("Initiated", upload.created_ms);
        parent("Upload", [page.key("Key", &upload.key), upload_xml(upload), owner.clone(), initiated])
    }));
    Ok(document("ListMultipartUploadsResult", elements))
}
