//! `Content-MD5` and the `x-amz-checksum-*` headers and trailers.
//!
//! Source: S3 User Guide, "Checking object integrity in Amazon S3".

use crate::request::{Answer, Request, S3Error};
use base64::{Engine, engine::general_purpose::STANDARD};
use md5::{Digest, Md5};
use stator_s3_model::{
    error::{invalid_request, not_implemented},
    request::{Input, Operation},
    xml::element,
};
use stator_s3_store::{Checksum, ChecksumAlgorithm, Written};

const PREFIX: &str = "x-amz-checksum-";

/// What a client has declared about a body.
pub(crate) struct Expected {
    md5: Option<Vec<u8>>,
    /// The algorithm of the checksum to compute.
    pub algorithm: Option<ChecksumAlgorithm>,
    checksum: Option<Checksum>,
    /// The name of the trailer that has the checksum.
    trailer: Option<String>,
}

pub(crate) fn parse_algorithm(name: &str) -> Answer<ChecksumAlgorithm> {
    let found = ChecksumAlgorithm::parse(name);
    Ok(found.ok_or_else(|| not_implemented(&format!("the checksum algorithm {name:.32}")))?)
}

pub(crate) fn parse_checksum(algorithm: &str, text: &str) -> Answer<Checksum> {
    let algorithm = parse_algorithm(algorithm)?;
    let invalid = || invalid_request(format!("The value of the {} checksum is invalid.", algorithm.name()));
    Ok(Checksum::parse(algorithm, text.trim()).ok_or_else(invalid)?)
}

/// Returns the checksum in a request's headers.
pub(crate) fn declared(input: &Input) -> Answer<Option<Checksum>> {
    let named = input.headers.iter().filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value)));
    let mut named = named.filter(|(name, _)| !matches!(*name, "algorithm" | "mode" | "type"));
    let checksum = named.next().map(|(name, value)| parse_checksum(name, value)).transpose()?;
    match named.next() {
        Some(_) => Err(invalid_request("A request can have only one x-amz-checksum- header.").into()),
        None => Ok(checksum),
    }
}

fn mismatch(name: &str) -> S3Error {
    S3Error::new(400, "BadDigest", format!("The {name} that you specified does not match the body."))
}

impl Expected {
    pub fn of(input: &Input) -> Answer<Expected> {
        let md5 = input.header("content-md5").map(|text| STANDARD.decode(text).ok().filter(|md5| md5.len() == 16));
        let invalid = || S3Error::new(400, "InvalidDigest", "The Content-MD5 is not 16 bytes in Base64.");
        let (md5, mut checksum) = (md5.map(|md5| md5.ok_or_else(invalid)).transpose()?, declared(input)?);
        let trailer = input.header("x-amz-trailer").map(str::to_ascii_lowercase);
        let algorithm = match (&checksum, trailer.as_deref()) {
            (Some(_), Some(_)) => return Err(invalid_request("Send a checksum as a header or as a trailer.").into()),
            (Some(checksum), None) => Some(checksum.algorithm),
            (None, Some(name)) => Some(parse_algorithm(name.strip_prefix(PREFIX).unwrap_or(name))?),
            (None, None) => {
                let named = input.header("x-amz-checksum-algorithm").or(input.header("x-amz-sdk-checksum-algorithm"));
                named.map(parse_algorithm).transpose()?
            }
        };
        // The JavaScript SDK presigns a URL with the CRC32 of an empty body, because it does not know the real one.
        if input.parameter("x-amz-checksum-crc32") == Some("AAAAAA==") {
            checksum = None;
        }
        Ok(Expected { md5, algorithm, checksum, trailer })
    }

    /// Fails unless the bytes that were written match.
    pub fn check(&self, written: &Written, trailers: &[(String, String)]) -> Answer<()> {
        if self.md5.as_ref().is_some_and(|md5| *md5 != written.md5) {
            return Err(mismatch("Content-MD5"));
        }
        let mut expected = self.checksum.clone();
        if let Some((name, algorithm)) = self.trailer.as_ref().zip(self.algorithm) {
            let missing = || S3Error::new(400, "MalformedTrailerError", format!("The body lacks the trailer {name}."));
            let (_, text) = trailers.iter().find(|(other, _)| other == name).ok_or_else(missing)?;
            expected = Some(parse_checksum(algorithm.name(), text)?);
        }
        match expected {
            Some(expected) if written.checksum.as_ref() != Some(&expected) => Err(mismatch(expected.algorithm.name())),
            _ => Ok(()),
        }
    }
}

/// Checks the digests of a body that is not streamed.
pub(crate) fn check_document(request: &Request<'_>) -> Answer<()> {
    let expected = Expected::of(request.input)?;
    if expected.md5.is_some_and(|md5| md5[..] != Md5::digest(request.body)[..]) {
        return Err(mismatch("Content-MD5"));
    }
    // The checksum of CompleteMultipartUpload is that of the object.
    match expected.checksum.filter(|_| request.operation != Operation::CompleteMultipartUpload) {
        Some(expected) if Checksum::of(expected.algorithm, request.body) != expected => {
            Err(mismatch(expected.algorithm.name()))
        }
        _ => Ok(()),
    }
}

pub(crate) fn type_name(is_full_object: bool) -> &'static str {
    if is_full_object { "FULL_OBJECT" } else { "COMPOSITE" }
}

/// Returns the header with a checksum.
pub(crate) fn header(checksum: &Checksum) -> (String, String) {
    (format!("{PREFIX}{}", checksum.algorithm.name().to_ascii_lowercase()), checksum.to_string())
}

/// Returns the headers with an object's checksum and its type.
pub(crate) fn object_headers(checksum: Option<&Checksum>) -> impl Iterator<Item = (String, String)> {
    let type_header = |checksum: &Checksum| (format!("{PREFIX}type"), type_name(checksum.parts.is_none()).to_owned());
    checksum.map(|checksum| [header(checksum), type_header(checksum)]).into_iter().flatten()
}

/// Returns the element with a checksum, or an empty string.
pub(crate) fn value_xml(checksum: Option<&Checksum>) -> String {
    checksum.map(|it| element(&format!("Checksum{}", it.algorithm.name()), it)).unwrap_or_default()
}

/// Returns the element with the type of an object's checksum, or an empty string.
pub(crate) fn type_xml(checksum: Option<&Checksum>) -> String {
    checksum.map(|it| element("ChecksumType", type_name(it.parts.is_none()))).unwrap_or_default()
}
