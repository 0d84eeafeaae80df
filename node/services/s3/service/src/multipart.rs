//! Multipart uploads. An upload's id is valid only with its bucket and key.

use crate::{
    authorization::request_tag_keys,
    checksums::{self, Expected, parse_algorithm, parse_checksum, type_name},
    listings::PAGE_MAX,
    request::{Answer, Reply, Request, S3Error, add_headers, document, quoted, time_element},
    writes::{ENCRYPTION, POLICY_HEADERS, chunks, take_body},
};
use futures::{StreamExt, TryStreamExt};
use stator_aws::pagination;
use stator_gateway::{Authorized, Keys, reply};
use stator_s3_model::{
    error::{invalid_argument, invalid_request},
    request::{byte_range, unquoted},
    state::{Bucket, ObjectResource},
    xml::{self, Element, element, optional, parent},
};
use stator_s3_store::{
    ChecksumAlgorithm, CompletedPart, Completion, PARTS_MAX, StoreError, Upload, UploadChecksum, UploadId,
};
use std::time::{Duration, UNIX_EPOCH};

pub(crate) fn parse_upload_id(text: &str) -> Answer<UploadId> {
    Ok(UploadId::from_str_radix(text, 16).map_err(|_| StoreError::NoSuchUpload)?)
}

/// Returns the elements that both listings have for an upload.
pub(crate) fn upload_xml(upload: &Upload) -> String {
    let elements = [
        element("UploadId", format!("{:032x}", upload.id)),
        parent("Initiator", [element("ID", &upload.initiator)]),
        element("StorageClass", "STANDARD"),
        optional("ChecksumAlgorithm", upload.checksum.map(|checksum| checksum.algorithm.name())),
        optional("ChecksumType", upload.checksum.map(|checksum| type_name(checksum.is_full_object))),
    ];
    elements.concat()
}

/// Returns the condition keys with which an upload was created, so that a policy allows its parts too.
fn creation_keys(upload: &Upload) -> Keys {
    let add = |keys: Keys, name: &&str| keys.with(&format!("s3:{name}"), upload.attributes.headers.get(*name));
    POLICY_HEADERS.iter().fold(request_tag_keys(&upload.attributes.tags), add)
}

fn completed_part(part: &Element) -> Answer<CompletedPart> {
    let named = part.children.iter().find_map(|child| Some((child.name.strip_prefix("Checksum")?, &child.text)));
    let checksum = named.map(|(algorithm, text)| parse_checksum(algorithm, text)).transpose()?;
    let (number, etag) = part.value("PartNumber")?.zip(part.child_text("ETag")).ok_or_else(xml::malformed)?;
    Ok(CompletedPart { number, etag: unquoted(etag).to_owned(), checksum })
}

pub(crate) async fn create_upload(request: &Request<'_>) -> Answer<Reply> {
    let (input, bucket) = (request.input, request.bucket().await?);
    let (attributes, checksum) = (request.attributes()?, upload_checksum(request)?);
    let store = request.store(request.authorize_write(&bucket, &attributes.tags)?);
    let upload = store.create_upload(bucket.id, &input.key, attributes, checksum, request.origin()?.principal).await?;
    let id = element("UploadId", format!("{:032x}", upload.id));
    let mut reply =
        document("InitiateMultipartUploadResult", [element("Bucket", &bucket.name), element("Key", &input.key), id]);
    let abort_date =
        httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(store.abort_time_ms(upload.created_ms)));
    add_headers(&mut reply, [ENCRYPTION, ("x-amz-abort-date", &abort_date)]);
    if let Some(UploadChecksum { algorithm, is_full_object }) = checksum {
        add_headers(&mut reply, [("x-amz-checksum-algorithm", algorithm.name())]);
        add_headers(&mut reply, [("x-amz-checksum-type", type_name(is_full_object))]);
    }
    Ok(reply)
}

fn upload_checksum(request: &Request<'_>) -> Answer<Option<UploadChecksum>> {
    use ChecksumAlgorithm::{Crc32, Crc32c, Crc64Nvme};
    let algorithm = request.input.header("x-amz-checksum-algorithm").map(parse_algorithm).transpose()?;
    let is_full_object = match (algorithm, request.input.header("x-amz-checksum-type")) {
        (Some(Crc64Nvme), None) | (Some(Crc32 | Crc32c | Crc64Nvme), Some("FULL_OBJECT")) => true,
        (_, None) => false,
        (Some(algorithm), Some("COMPOSITE")) if algorithm != Crc64Nvme => false,
        _ => return Err(invalid_request("The checksum type does not fit the checksum algorithm.").into()),
    };
    Ok(algorithm.map(|algorithm| UploadChecksum { algorithm, is_full_object }))
}

/// Returns the request's upload if it exists, and the operation's action is allowed. The decision needs the
/// upload's tags, so that is read first.
async fn authorized_upload(request: &Request<'_>, bucket: &Bucket) -> Answer<Authorized<Option<Upload>>> {
    let (key, store) = (request.input.key.as_str(), request.s3.objects.get_unchecked());
    let upload = match store.upload(bucket.id, key, upload_id(request)?).await {
        Err(StoreError::NoSuchUpload) => None,
        found => Some(found?),
    };
    let keys = upload.as_ref().map(creation_keys).unwrap_or_default();
    Ok(request.authorize(request.operation.action(), &ObjectResource { bucket, key }, &keys)?.on(upload))
}

async fn existing_upload(request: &Request<'_>) -> Answer<Authorized<Upload>> {
    let bucket = request.bucket().await?;
    authorized_upload(request, &bucket).await?.ok_or_else(|| StoreError::NoSuchUpload.into())
}

fn upload_id(request: &Request<'_>) -> Answer<UploadId> {
    parse_upload_id(request.input.parameter("uploadId").unwrap_or_default())
}

fn part_number(request: &Request<'_>) -> Answer<u16> {
    let number = request.input.number("partNumber")?.filter(|number| (1..=PARTS_MAX).contains(number));
    Ok(number.ok_or_else(|| invalid_argument(format!("The partNumber must be from 1 to {PARTS_MAX}.")))?)
}

pub(crate) async fn upload_part(request: &Request<'_>) -> Answer<Reply> {
    let (number, expected) = (part_number(request)?, Expected::of(request.input)?);
    let upload = existing_upload(request).await?;
    if let Some((own, sent)) = upload.checksum.map(|checksum| checksum.algorithm).zip(expected.algorithm)
        && own != sent
    {
        return Err(invalid_request(format!("The parts of this upload need {} checksums.", own.name())).into());
    }
    let ((mut body, length), store) = (take_body(request)?, request.store(upload.allowed));
    let written = store.write_part(&upload, length, expected.algorithm, chunks(&mut body)).await?;
    expected.check(&written, body.trailers())?;
    let (part, mut reply) = (store.commit_part(&upload, number, written).await?, reply::plain(200, ""));
    add_headers(&mut reply, [("etag", quoted(&part.etag()).as_str()), ENCRYPTION]);
    add_headers(&mut reply, part.checksum.as_ref().map(checksums::header));
    Ok(reply)
}

pub(crate) async fn copy_part(request: &Request<'_>) -> Answer<Reply> {
    let (number, upload) = (part_number(request)?, existing_upload(request).await?);
    let (_, source) = request.copy_source().await?;
    let mut range = 0..source.summary.size;
    if let Some(header) = request.input.header("x-amz-copy-source-range") {
        let is_exact = |range: &std::ops::Range<u64>| header == format!("bytes={}-{}", range.start, range.end - 1);
        let invalid = || invalid_argument("The source range must be bytes=FIRST-LAST, within the source object.");
        range = byte_range(header, range.end).ok().flatten().filter(is_exact).ok_or_else(invalid)?;
    }
    let (store, length) = (request.store(upload.allowed), range.end - range.start);
    let bytes = request.store(source.allowed).read(&source, range).await?.err_into::<S3Error>().boxed();
    let written = store.write_part(&upload, length, None, bytes).await?;
    let part = store.commit_part(&upload, number, written).await?;
    let (etag, time) = (element("ETag", quoted(&part.etag())), time_element("LastModified", part.modified_ms));
    Ok(document("CopyPartResult", [etag, time, checksums::value_xml(part.checksum.as_ref())]))
}

/// A missing upload is left to the store, which lets the retry of a successful request succeed.
pub(crate) async fn complete_upload(request: &Request<'_>) -> Answer<Reply> {
    let (input, bucket) = (request.input, request.bucket().await?);
    let upload = authorized_upload(request, &bucket).await?;
    let store = request.store(upload.allowed);
    if let Some((upload, sent)) = upload.resource.as_ref().zip(input.header("x-amz-checksum-type"))
        && sent != type_name(upload.checksum.is_none_or(|checksum| checksum.is_full_object))
    {
        return Err(S3Error::new(400, "BadDigest", "The upload was created with another x-amz-checksum-type."));
    }
    let parts = {
        let root = Element::root(request.body, "CompleteMultipartUpload")?;
        root.only(&["Part"])?.children.iter().map(completed_part).collect::<Answer<Vec<_>>>()?
    };
    if parts.is_empty() {
        return Err(xml::malformed().into());
    }
    let size = input.header("x-amz-mp-object-size").map(str::parse).transpose();
    let size = size.map_err(|_| invalid_argument("x-amz-mp-object-size must be a number."))?;
    let (checksum, precondition) = (checksums::declared(input)?, request.write_precondition(&bucket).await?);
    let completion =
        Completion { parts, checksum, size, origin: request.origin()?, precondition, lineage: request.call.lineage() };
    let summary = store.complete(bucket.id, &input.key, upload_id(request)?, completion).await?.summary;
    let elements = [
        element("Location", request.location()),
        element("Bucket", &bucket.name),
        element("Key", &input.key),
        element("ETag", quoted(&summary.etag)),
        checksums::value_xml(summary.checksum.as_ref()),
        checksums::type_xml(summary.checksum.as_ref()),
    ];
    let mut reply = document("CompleteMultipartUploadResult", elements);
    add_headers(&mut reply, [ENCRYPTION]);
    Ok(reply)
}

pub(crate) async fn abort_upload(request: &Request<'_>) -> Answer<Reply> {
    let upload = existing_upload(request).await?;
    request.store(upload.allowed).abort(&upload).await?;
    Ok(reply::plain(204, ""))
}

pub(crate) async fn list_parts(request: &Request<'_>) -> Answer<Reply> {
    let (input, upload) = (request.input, existing_upload(request).await?);
    let after = input.number::<u16>("part-number-marker")?.unwrap_or(0);
    let limit = pagination::limit(input.number::<usize>("max-parts")?, PAGE_MAX);
    let (parts, is_truncated) = request.store(upload.allowed).list_parts(&upload, after, limit).await?;
    let mut elements = vec![
        element("Bucket", &input.bucket),
        element("Key", &input.key),
        upload_xml(&upload),
        request.owner_xml()?,
        element("PartNumberMarker", after),
        element("NextPartNumberMarker", parts.last().map_or(after, |part| part.number)),
        element("MaxParts", limit),
        element("IsTruncated", is_truncated),
    ];
    elements.extend(parts.iter().map(|part| {
        let (number, time) = (element("PartNumber", part.number), time_element("LastModified", part.modified_ms));
        let (etag, checksum) = (element("ETag", quoted(&part.etag())), checksums::value_xml(part.checksum.as_ref()));
        parent("Part", [number, time, etag, element("Size", part.size), checksum])
    }));
    Ok(document("ListPartsResult", elements))
}
