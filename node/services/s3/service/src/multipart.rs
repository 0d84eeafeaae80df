//! Multipart uploads. An upload's id is valid only with its bucket and key.

use crate::{
    authorization::request_tag_keys,
    checksums::{self, Expected, parse_algorithm, parse_checksum, type_name},
    listings::{ESCAPED, PAGE_MAX},
    request::{Answer, Reply, Request, S3Error, add_headers, document, quoted, time_element},
    writes::{ENCRYPTION, POLICY_HEADERS, chunks, take_body},
};
use futures::{StreamExt, TryStreamExt};
use percent_encoding::utf8_percent_encode;
use stator_aws::pagination;
use stator_gateway::{Authorized, Keys, reply};
use stator_s3_model::{
    error::{invalid_argument, invalid_request},
    request::{byte_range, is_virtual_hosted, unquoted},
    state::{Bucket, ObjectResource},
    xml::{self, Element, element, optional, parent},
};
use stator_s3_store::{
    ChecksumAlgorithm, CompletedPart, Completion, PARTS_MAX, StoreError, Upload, UploadChecksum, UploadId,
};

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

impl Request<'_> {
    pub async fn create_upload(&self) -> Answer<Reply> {
        let (input, bucket) = (self.input, self.bucket().await?);
        let (attributes, checksum) = (self.attributes()?, self.upload_checksum()?);
        let store = self.store(self.authorize_write(&bucket, &attributes.tags)?);
        let upload = store.create_upload(bucket.id, &input.key, attributes, checksum, self.origin()?.principal).await?;
        let id = element("UploadId", format!("{:032x}", upload.id));
        let mut reply = document(
            "InitiateMultipartUploadResult",
            [element("Bucket", &bucket.name), element("Key", &input.key), id],
        );
        add_headers(&mut reply, [ENCRYPTION]);
        if let Some(UploadChecksum { algorithm, is_full_object }) = checksum {
            add_headers(&mut reply, [("x-amz-checksum-algorithm", algorithm.name())]);
            add_headers(&mut reply, [("x-amz-checksum-type", type_name(is_full_object))]);
        }
        Ok(reply)
    }

    fn upload_checksum(&self) -> Answer<Option<UploadChecksum>> {
        use ChecksumAlgorithm::{Crc32, Crc32c, Crc64Nvme};
        let algorithm = self.input.header("x-amz-checksum-algorithm").map(parse_algorithm).transpose()?;
        let is_full_object = match (algorithm, self.input.header("x-amz-checksum-type")) {
            (Some(Crc64Nvme), None) | (Some(Crc32 | Crc32c | Crc64Nvme), Some("FULL_OBJECT")) => true,
            (_, None) => false,
            (Some(algorithm), Some("COMPOSITE")) if algorithm != Crc64Nvme => false,
            _ => return Err(invalid_request("The checksum type does not fit the checksum algorithm.").into()),
        };
        Ok(algorithm.map(|algorithm| UploadChecksum { algorithm, is_full_object }))
    }

    /// Returns the request's upload if it exists, and the operation's action is allowed. The decision needs the
    /// upload's tags, so that is read first.
    async fn authorized_upload(&self, bucket: &Bucket) -> Answer<Authorized<Option<Upload>>> {
        let (key, store) = (self.input.key.as_str(), self.s3.objects.get_unchecked());
        let upload = match store.upload(bucket.id, key, self.upload_id()?).await {
            Err(StoreError::NoSuchUpload) => None,
            found => Some(found?),
        };
        let keys = upload.as_ref().map(creation_keys).unwrap_or_default();
        Ok(self.authorize(self.operation.action(), &ObjectResource { bucket, key }, &keys)?.on(upload))
    }

    async fn existing_upload(&self) -> Answer<Authorized<Upload>> {
        let bucket = self.bucket().await?;
        self.authorized_upload(&bucket).await?.ok_or_else(|| StoreError::NoSuchUpload.into())
    }

    fn upload_id(&self) -> Answer<UploadId> {
        parse_upload_id(self.input.parameter("uploadId").unwrap_or_default())
    }

    fn part_number(&self) -> Answer<u16> {
        let number = self.input.number("partNumber")?.filter(|number| (1..=PARTS_MAX).contains(number));
        Ok(number.ok_or_else(|| invalid_argument(format!("The partNumber must be from 1 to {PARTS_MAX}.")))?)
    }

    pub async fn upload_part(&self) -> Answer<Reply> {
        let (number, expected) = (self.part_number()?, Expected::of(self.input)?);
        let upload = self.existing_upload().await?;
        if let Some((own, sent)) = upload.checksum.map(|checksum| checksum.algorithm).zip(expected.algorithm)
            && own != sent
        {
            return Err(invalid_request(format!("The parts of this upload need {} checksums.", own.name())).into());
        }
        let ((mut body, length), store) = (take_body(self)?, self.store(upload.allowed));
        let written = store.write_part(&upload, length, expected.algorithm, chunks(&mut body)).await?;
        expected.check(&written, body.trailers())?;
        let (part, mut reply) = (store.commit_part(&upload, number, written).await?, reply::plain(200, ""));
        add_headers(&mut reply, [("etag", quoted(&part.etag()).as_str()), ENCRYPTION]);
        add_headers(&mut reply, part.checksum.as_ref().map(checksums::header));
        Ok(reply)
    }

    pub async fn copy_part(&self) -> Answer<Reply> {
        let (number, upload) = (self.part_number()?, self.existing_upload().await?);
        let (_, source) = self.copy_source().await?;
        let mut range = 0..source.summary.size;
        if let Some(header) = self.input.header("x-amz-copy-source-range") {
            let is_exact = |range: &std::ops::Range<u64>| header == format!("bytes={}-{}", range.start, range.end - 1);
            let invalid = || invalid_argument("The source range must be bytes=FIRST-LAST, within the source object.");
            range = byte_range(header, range.end).ok().flatten().filter(is_exact).ok_or_else(invalid)?;
        }
        let (store, length) = (self.store(upload.allowed), range.end - range.start);
        let bytes = self.store(source.allowed).read(&source, range).await?.err_into::<S3Error>().boxed();
        let written = store.write_part(&upload, length, None, bytes).await?;
        let part = store.commit_part(&upload, number, written).await?;
        let (etag, time) = (element("ETag", quoted(&part.etag())), time_element("LastModified", part.modified_ms));
        Ok(document("CopyPartResult", [etag, time, checksums::value_xml(part.checksum.as_ref())]))
    }

    /// A missing upload is left to the store, which lets the retry of a successful request succeed.
    pub async fn complete_upload(&self) -> Answer<Reply> {
        let (input, bucket) = (self.input, self.bucket().await?);
        let store = self.store(self.authorized_upload(&bucket).await?.allowed);
        let parts = {
            let root = Element::root(self.body, "CompleteMultipartUpload")?;
            root.only(&["Part"])?.children.iter().map(completed_part).collect::<Answer<Vec<_>>>()?
        };
        if parts.is_empty() {
            return Err(xml::malformed().into());
        }
        let size = input.header("x-amz-mp-object-size").map(str::parse).transpose();
        let size = size.map_err(|_| invalid_argument("x-amz-mp-object-size must be a number."))?;
        let (checksum, precondition) = (checksums::declared(input)?, self.write_precondition(&bucket).await?);
        let completion =
            Completion { parts, checksum, size, origin: self.origin()?, precondition, lineage: self.call.lineage() };
        let summary = store.complete(bucket.id, &input.key, self.upload_id()?, completion).await?.summary;
        let elements = [
            element("Location", self.location()),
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

    pub async fn abort_upload(&self) -> Answer<Reply> {
        let upload = self.existing_upload().await?;
        self.store(upload.allowed).abort(&upload).await?;
        Ok(reply::plain(204, ""))
    }

    pub async fn list_parts(&self) -> Answer<Reply> {
        let (input, upload) = (self.input, self.existing_upload().await?);
        let after = input.number::<u16>("part-number-marker")?.unwrap_or(0);
        let limit = pagination::limit(input.number::<usize>("max-parts")?, PAGE_MAX);
        let (parts, is_truncated) = self.store(upload.allowed).list_parts(&upload, after, limit).await?;
        let mut elements = vec![
            element("Bucket", &input.bucket),
            element("Key", &input.key),
            upload_xml(&upload),
            self.owner_xml()?,
            element("PartNumberMarker", after),
            element("NextPartNumberMarker", parts.last().map_or(after, |part| part.number)),
            element("MaxParts", limit),
            element("IsTruncated", is_truncated),
        ];
        elements.extend(parts.iter().map(|part| {
            let (number, time) = (element("PartNumber", part.number), time_element("LastModified", part.modified_ms));
            let (etag, checksum) =
                (element("ETag", quoted(&part.etag())), checksums::value_xml(part.checksum.as_ref()));
            parent("Part", [number, time, etag, element("Size", part.size), checksum])
        }));
        Ok(document("ListPartsResult", elements))
    }
}
