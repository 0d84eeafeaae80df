//! GetObject and HeadObject, and the tags and the ACL of an object.

use crate::{
    authorization::request_tag_keys,
    checksums,
    request::{Answer, Reply, Request, S3Error, add_headers, document, parse_header, quoted},
    writes::{ENCRYPTION, STANDARD_HEADERS},
};
use stator_aws::tags::Tags;
use stator_gateway::{Keys, reply, sized_reply};
use stator_s3_model::{
    documents,
    error::{invalid_argument, invalid_request},
    request::{Operation, byte_range},
    state::ObjectResource,
    xml::tag_list,
};
use stator_s3_store::{StoreError, StoredObject};
use std::{
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

pub(crate) async fn get_object(request: &Request<'_>) -> Answer<Reply> {
    let (input, bucket) = (request.input, request.bucket().await?);
    let resource = ObjectResource { bucket: &bucket, key: &input.key };
    let object = request.authorized_object("GetObject", resource, &Keys::default()).await?;
    let (summary, headers) = (&object.summary, &object.attributes.headers);
    let mut reply = reply::plain(200, "");
    let modified = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(summary.modified_ms));
    add_headers(&mut reply, [("etag", quoted(&summary.etag)), ("last-modified", modified)]);
    if !input.is_modified("", &summary.etag, summary.modified_ms)? {
        add_headers(&mut reply, ["cache-control", "expires"].iter().filter_map(|it| headers.get_key_value(*it)));
        *reply.status_mut() = http::StatusCode::NOT_MODIFIED;
        return Ok(reply);
    }
    add_headers(&mut reply, [("accept-ranges", "bytes"), ("content-type", "binary/octet-stream"), ENCRYPTION]);
    add_headers(&mut reply, headers.iter().filter(|(name, _)| *name != "x-amz-acl"));
    override_headers(request, &mut reply)?;
    let selected = selected_range(request, &object, &mut reply)?;
    if let Some(Range { start, end }) = selected {
        add_headers(&mut reply, [("content-range", format!("bytes {start}-{}/{}", end - 1, summary.size))]);
        *reply.status_mut() = http::StatusCode::PARTIAL_CONTENT;
    }
    let range = selected.unwrap_or(0..summary.size);
    let length = range.end - range.start;
    if length == summary.size && input.header("x-amz-checksum-mode") == Some("ENABLED") {
        add_headers(&mut reply, checksums::object_headers(summary.checksum.as_ref()));
    }
    if !object.attributes.tags.is_empty() && request.may_read_tags(&bucket, &object) {
        add_headers(&mut reply, [("x-amz-tagging-count", object.attributes.tags.len().to_string())]);
    }
    add_headers(&mut reply, [("content-length", length.to_string())]);
    if request.operation == Operation::GetObject && length > 0 {
        let chunks = request.store(object.allowed).read(&object, range).await?;
        *reply.body_mut() = sized_reply(request.call, length, chunks)?;
    }
    Ok(reply)
}

/// Applies the `response-*` parameters.
fn override_headers(request: &Request<'_>, reply: &mut Reply) -> Answer<()> {
    for name in STANDARD_HEADERS {
        let Some(value) = request.input.parameter(&format!("response-{name}")) else { continue };
        if request.call.is_unsigned() {
            return Err(invalid_request("An anonymous request cannot override the headers of the response.").into());
        }
        let invalid = || invalid_argument(format!("The value of response-{name} is not valid in a header."));
        let (name, value) = parse_header(name, value).ok_or_else(invalid)?;
        reply.headers_mut().insert(name, value);
    }
    Ok(())
}

/// Returns the bytes that `Range` or `partNumber` selects, which are not empty, or `None` for the whole object.
fn selected_range(request: &Request<'_>, object: &StoredObject, reply: &mut Reply) -> Answer<Option<Range<u64>>> {
    let (summary, header) = (&object.summary, request.input.range_header(&object.summary.etag));
    let Some(number) = request.input.number::<usize>("partNumber")? else {
        return Ok(header.map_or(Ok(None), |header| byte_range(header, summary.size))?);
    };
    if header.is_some() {
        return Err(invalid_request("A request cannot have both a Range header and a partNumber.").into());
    }
    let sizes = object.part_sizes();
    if !(1..=sizes.len().max(1)).contains(&number) {
        return Err(S3Error::new(416, "InvalidPartNumber", "The object has no part with this number."));
    }
    if summary.etag.contains('-') {
        add_headers(reply, [("x-amz-mp-parts-count", sizes.len().to_string())]);
    }
    let offset = |parts: usize| sizes.iter().take(parts).sum::<u64>();
    Ok(Some(offset(number - 1)..offset(number)).filter(|range| !range.is_empty()))
}

/// Answers the operations that read an object's tags or ACL, or set the one ACL that there is.
pub(crate) async fn object_setting(request: &Request<'_>) -> Answer<Reply> {
    let bucket = request.bucket().await?;
    let resource = ObjectResource { bucket: &bucket, key: &request.input.key };
    let object = request.authorized_object(request.operation.action(), resource, &Keys::default()).await?;
    match request.operation {
        Operation::GetObjectTagging => Ok(document("Tagging", [tag_list("TagSet", &object.attributes.tags)])),
        Operation::GetObjectAcl => request.acl(),
        _ => Ok(documents::check_acl(request.body, &request.account()?).map(|()| reply::plain(200, ""))?),
    }
}

pub(crate) async fn set_object_tags(request: &Request<'_>) -> Answer<Reply> {
    let (tags, status) = match request.operation {
        Operation::PutObjectTagging => (documents::object_tags(documents::tagging(request.body)?)?, 200),
        _ => (Tags::new(), 204),
    };
    let bucket = request.bucket().await?;
    let resource = ObjectResource { bucket: &bucket, key: &request.input.key };
    let object = request.authorized_object(request.operation.action(), resource, &request_tag_keys(&tags)).await?;
    match request.store(object.allowed).set_tags(&object, tags).await {
        Err(StoreError::PreconditionFailed) => {
            Err(S3Error::new(409, "OperationAborted", "Another request has changed the object. Try again."))
        }
        outcome => Ok(outcome.map(|()| reply::plain(status, ""))?),
    }
}
