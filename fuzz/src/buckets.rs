//! Fuzz targets for S3's requests.

use crate::client::{UnknownSecretKeyring, split_request};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use stator_aws::sigv4::{Now, SKEW_MS, SignedRequest, s3};
use stator_s3_model::{
    cors, documents,
    form_policy::{Fields, FormPolicy},
    request::{Input, byte_range},
    state::PublicAccessBlock,
};

/// Fuzzes S3's signatures, `aws-chunked` and routing. The input is that of [`signature`](crate::client::signature).
pub fn request(input: &[u8]) {
    let Some((method, path, query, headers, body)) = split_request(input) else { return };
    let request = SignedRequest { method, path, query, headers: &headers, body };
    let now = Now { ms: 1_700_000_000_000, skew_ms: SKEW_MS };
    assert!(s3::verify_head(&request, None, &UnknownSecretKeyring, now).is_err(), "a forged signature was accepted");
    assert_eq!(decode(&request, 1), decode(&request, usize::MAX), "the body depends on how it is read");

    let head = http::Request::builder().method(method).uri(format!("{path}?{query}"));
    let Ok(head) = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value)).body(()) else { return };
    let input = Input::read(&head.into_parts().0, &["db.test".to_owned()]);
    assert!(!input.bucket.contains(['*', '?', '/', ':']), "a bucket's name has a meaning in an ARN");
    let _ = (input.check_supported(), input.copy_source(), input.is_modified("", "etag", now.ms));
    if let Ok(Some(range)) = byte_range(input.header("range").unwrap_or_default(), 10) {
        assert!(range.start < range.end && range.end <= 10, "{range:?} is not within the object");
    }
}

fn decode(request: &SignedRequest<'_>, read_bytes: usize) -> Option<Vec<u8>> {
    let (mut decoder, mut decoded) = (s3::unsigned_decoder(request).ok()?, Vec::new());
    for mut input in request.body.chunks(read_bytes).map(Bytes::copy_from_slice) {
        while let Some(data) = decoder.decode(&mut input).ok()? {
            decoded.extend(data);
        }
    }
    decoder.finish().ok().map(|_| decoded)
}

/// Parses the input as each of the documents in S3's requests. Accepted CORS rules must survive a round trip.
pub fn document(input: &[u8]) {
    let _ = (documents::policy("b", input), documents::tagging(input), documents::tag_resource(input));
    let _ = (documents::create_bucket(input, "us-east-1"), documents::check_encryption(input));
    let _ = (documents::check_acl(input, "owner"), documents::deletions(input), PublicAccessBlock::from_xml(input));
    let _ =
        stator_s3_store::Checksum::parse(stator_s3_store::ChecksumAlgorithm::Crc32, &String::from_utf8_lossy(input));
    if let Ok(rules) = cors::from_xml(input) {
        assert_eq!(cors::from_xml(cors::to_xml(&rules).as_bytes()), Ok(rules));
    }
    if let Ok(policy) = FormPolicy::parse(&BASE64_STANDARD.encode(input)) {
        let _ = policy.check(&Fields::from([("bucket".to_owned(), "b".to_owned())]), 0);
    }
}
