//! The signatures are those of the examples in the Amazon S3 API Reference.

use super::*;
use crate::sigv4::{Credential, SKEW_MS};
use bytes::Bytes;
use proptest::prelude::*;

/// 20130524T000000Z.
const NOW_MS: u64 = 1_369_353_600_000;
const CREDENTIAL: &str = "AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request";
const PRESIGNED: &str = "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400\
    &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-SignedHeaders=host\
    &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";

struct ExampleKey;

impl Keyring for ExampleKey {
    fn credential(&self, _: &str) -> Option<Credential> {
        let secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into();
        Some(Credential { secret, session_token: None, disabled: false })
    }
}

fn verify(method: &str, target: &str, headers: &[(&str, &str)], ms: u64) -> Result<VerifiedHead, Error> {
    let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let head = SignedRequest { method, path, query, headers: &headers, body: b"" };
    verify_head(&head, None, &ExampleKey, Now { ms, skew_ms: SKEW_MS })
}

/// Returns the decoder of the example upload. `headers` are signed too.
fn chunked_upload(headers: &[(&str, &str)], payload: &str, signature: &str) -> PayloadDecoder {
    let mut all = vec![
        ("content-encoding", "aws-chunked"),
        ("host", "s3.amazonaws.com"),
        (CONTENT_SHA256, payload),
        ("x-amz-date", "20130524T000000Z"),
        ("x-amz-decoded-content-length", "66560"),
        ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
    ];
    all.extend(headers);
    all.sort();
    let names = all.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let authorization = format!("AWS4-HMAC-SHA256 Credential={CREDENTIAL},SignedHeaders={names},Signature={signature}");
    all.push(("authorization", &authorization));
    verify("PUT", "/examplebucket/chunkObject.txt", &all, NOW_MS).unwrap().decoder
}

fn example_chunks([first, second, last]: [&str; 3]) -> String {
    let chunk = |size, signature| format!("{size:x};chunk-signature={signature}\r\n{}", "a".repeat(size));
    [chunk(65_536, first), chunk(1_024, second), chunk(0, last)].join("\r\n")
}

type Decoded = Result<(Vec<u8>, Vec<(String, String)>), PayloadError>;

fn decode(mut decoder: PayloadDecoder, body: &[u8], read_bytes: usize) -> Decoded {
    let mut decoded = Vec::new();
    for mut input in body.chunks(read_bytes).map(Bytes::copy_from_slice) {
        while let Some(data) = decoder.decode(&mut input)? {
            decoded.extend(data);
        }
    }
    Ok((decoded, decoder.finish()?))
}

fn unsigned(headers: &[(&str, &str)]) -> PayloadDecoder {
    let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
    unsigned_decoder(&SignedRequest { method: "PUT", path: "/", query: "", headers: &headers, body: b"" }).unwrap()
}

#[test]
fn presigned_url_is_valid_only_for_its_method_path_headers_and_period() {
    let host = ("host", "examplebucket.s3.amazonaws.com");
    let send = |method, path, headers: &[_], ms| verify(method, &format!("{path}?{PRESIGNED}"), headers, ms);
    for path in ["/test.txt", "/test%2Etxt"] {
        assert!(send("GET", path, &[host], NOW_MS + 86_400_000).unwrap().is_presigned);
    }
    for (method, path) in [("PUT", "/test.txt"), ("GET", "//test.txt"), ("GET", "/a/../test.txt")] {
        assert!(matches!(send(method, path, &[host], NOW_MS), Err(Error::InvalidSignature(_))), "{method} {path}");
    }
    for (headers, ms) in [(&[host][..], NOW_MS + 86_400_001), (&[host, ("x-amz-copy-source", "a/b")], NOW_MS)] {
        assert!(matches!(send("GET", "/test.txt", headers, ms), Err(Error::AccessDenied(_))), "{headers:?}");
    }
}

#[test]
fn signed_chunks_are_accepted_only_unchanged_and_complete() {
    let seed = "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9";
    let decoder = || chunked_upload(&[("content-length", "66824")], "STREAMING-AWS4-HMAC-SHA256-PAYLOAD", seed);
    let body = example_chunks([
        "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
        "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
        "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
    ]) + "\r\n";
    assert_eq!(decode(decoder(), body.as_bytes(), 77), Ok((vec![b'a'; 66_560], Vec::new())));
    for changed in [body.replacen("aaaa", "aaab", 1), body.replace("b6c6", "b6c7")] {
        assert_eq!(decode(decoder(), changed.as_bytes(), 77), Err(PayloadError::SignatureMismatch));
    }
    assert_eq!(decode(decoder(), &body.as_bytes()[..66_738], 77), Err(PayloadError::Incomplete));
}

#[test]
fn signed_trailer_cannot_be_changed_or_removed() {
    let seed = "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e";
    let payload = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER";
    let chunks = example_chunks([
        "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
        "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
        "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
    ]);
    let with = |trailer: &str| {
        let signature = "x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435";
        let decoder = chunked_upload(&[("x-amz-trailer", "x-amz-checksum-crc32c")], payload, seed);
        decode(decoder, format!("{chunks}{trailer}{signature}\r\n\r\n").as_bytes(), 999).map(|(_, trailers)| trailers)
    };
    let trailers = vec![("x-amz-checksum-crc32c".to_owned(), "sOO8/Q==".to_owned())];
    assert_eq!(with("x-amz-checksum-crc32c:sOO8/Q==\r\n"), Ok(trailers));
    assert_eq!(with("x-amz-checksum-crc32c:AAAAAA==\r\n"), Err(PayloadError::SignatureMismatch));
    assert_eq!(with(""), Err(PayloadError::MalformedTrailer));
}

#[test]
fn plain_body_must_have_its_declared_hash_and_length() {
    assert!(decode(unsigned(&[(CONTENT_SHA256, EMPTY_SHA256)]), b"", 1).is_ok());
    assert_eq!(decode(unsigned(&[(CONTENT_SHA256, EMPTY_SHA256)]), b"a", 1), Err(PayloadError::HashMismatch));
    for body in [&b"a"[..], b"abc"] {
        assert_eq!(decode(unsigned(&[("content-length", "2")]), body, 1), Err(PayloadError::Incomplete));
    }
}

#[test]
fn version_2_url_with_a_parameter_that_it_does_not_sign_is_refused() {
    for added in ["prefix=a", "policy", "partNumber=1%26uploadId=2", "x-amz-meta-a=1%0Ax-amz-tagging:b"] {
        let target = format!("/b/k?AWSAccessKeyId=a&Expires=9999999999&Signature=c&{added}");
        assert!(matches!(verify("GET", &target, &[], NOW_MS), Err(Error::AccessDenied(_))), "{added}");
    }
}

proptest! {
    #[test]
    fn unsigned_chunks_decode_to_their_data_however_they_are_read(
        chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..40), 0..6),
        read_bytes in 1..50usize,
    ) {
        let frame = |chunk: &Vec<u8>| [format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat();
        let body: Vec<u8> = chunks.iter().flat_map(frame).chain(*b"0\r\nA:b\r\n\r\n").collect();
        let decoder = unsigned(&[(CONTENT_SHA256, "STREAMING-UNSIGNED-PAYLOAD-TRAILER"), ("x-amz-trailer", "a")]);
        prop_assert_eq!(decode(decoder, &body, read_bytes), Ok((chunks.concat(), vec![("a".into(), "b".into())])));
    }
}
