//! The head of a request: its operation, bucket, key and parameters.

mod conditions;
mod operation;
#[cfg(test)]
mod tests;
mod unsupported;

pub use conditions::{byte_range, unquoted};
pub use operation::Operation;
pub use unsupported::check_version;

use crate::error::invalid_argument;
use http::{HeaderValue, header, request};
use percent_encoding::percent_decode_str;
use stator_aws::{ErrorResponse, rest};
use std::{collections::BTreeMap, net::Ipv4Addr, str::FromStr};

/// The start of the path of S3 Control's operations for tags. The bucket's ARN follows.
const CONTROL_PATH: &str = "/v20180820/tags/";
/// Outside buckets can have longer names than ours.
const OUTSIDE_NAME_BYTES_MAX: usize = 255;
const KEY_BYTES_MAX: usize = 1_024;
/// The first segments of the paths that a node answers itself.
const RESERVED_NAMES: [&str; 9] =
    ["console", "demo", "functions", "healthz", "localnodes", "metrics", "nodes", "oauth2", "readyz"];

/// What a request's head says.
#[derive(Clone, Debug)]
pub struct Input {
    /// The operation, or the error for a request that is invalid or not supported.
    pub operation: Result<Operation, ErrorResponse>,
    /// The bucket's name, which has no character with a meaning in an ARN. Empty if the request names none.
    pub bucket: String,
    /// The object's key, or an empty string.
    pub key: String,
    /// The decoded query parameters.
    pub query: Vec<(String, String)>,
    /// The headers by lowercase name, with the `x-amz-*` parameters of the query, where presigned URLs have them.
    pub headers: BTreeMap<String, String>,
}

impl Input {
    /// Reads a request that is for S3. `hosts` are the node's host names: see [`bucket_and_key`].
    pub fn read(head: &request::Parts, hosts: &[String]) -> Input {
        let query = rest::query(head.uri.query().unwrap_or_default());
        let mut headers = BTreeMap::<String, String>::new();
        let sent = head.headers.iter().map(|(name, value)| (name.as_str().to_owned(), header_text(value)));
        let in_query = query.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.clone()));
        for (name, value) in sent.chain(in_query.filter(|(name, _)| name.starts_with("x-amz-"))) {
            headers.entry(name).and_modify(|old| add_value(old, &value)).or_insert(value);
        }
        let (bucket, key) = (String::new(), String::new());
        let mut input = Input { operation: Ok(Operation::ListBuckets), bucket, key, query, headers };
        input.operation = input.route(head, hosts);
        input
    }

    fn route(&mut self, head: &request::Parts, hosts: &[String]) -> Result<Operation, ErrorResponse> {
        let control_arn = head.uri.path().strip_prefix(CONTROL_PATH);
        if let Some(arn) = control_arn.filter(|_| self.headers.contains_key("x-amz-account-id")) {
            let arn = decode(arn)?;
            self.bucket = checked_name(arn.strip_prefix("arn:aws:s3:::").unwrap_or(&arn))?;
            return Operation::of_control(&head.method);
        }
        let (bucket, key) = bucket_and_key(head, hosts);
        if !bucket.is_empty() || !key.is_empty() {
            (self.bucket, self.key) = (checked_name(bucket)?, checked_key(decode(key)?)?);
        }
        Operation::of(&head.method, self)
    }

    /// Returns the header with this lowercase name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Returns the first query parameter with this name.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Parses a query parameter as a number. Fails with `InvalidArgument`.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ErrorResponse> {
        let invalid = |_| invalid_argument(format!("The parameter {name} is not an integer, or is out of range."));
        self.parameter(name).map(|text| text.parse().map_err(invalid)).transpose()
    }

    /// Returns the bucket and the key in `x-amz-copy-source`.
    pub fn copy_source(&self) -> Result<(String, String), ErrorResponse> {
        let source = self.header("x-amz-copy-source").unwrap_or_default();
        let (path, version) = source.split_once("?versionId=").unwrap_or((source, "null"));
        check_version(version)?;
        let path = decode(path)?;
        match path.strip_prefix('/').unwrap_or(&path).split_once('/') {
            Some((bucket, key)) if !key.is_empty() => Ok((checked_name(bucket)?, checked_key(key.to_owned())?)),
            _ => Err(invalid_argument("x-amz-copy-source must have the form BUCKET/KEY.")),
        }
    }
}

/// Adds the value of a repeated header, as RFC 9110 does. Some clients send one value in both header and query.
fn add_value(old: &mut String, value: &str) {
    if old != value {
        old.extend([",", value]);
    }
}

/// Decodes a header as UTF-8, or else as Latin-1, which browsers send.
fn header_text(value: &HeaderValue) -> String {
    let bytes = value.as_bytes();
    str::from_utf8(bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), str::to_owned)
}

/// Returns the unchecked bucket and the encoded key of a request. The bucket is in the host if that is a subdomain of
/// `localhost` or of one of `hosts`, and else in the path. Existing buckets have no say in this, or the creator of the
/// bucket `db` would receive all requests for `db.example.com`.
pub fn bucket_and_key<'h>(head: &'h request::Parts, hosts: &[String]) -> (&'h str, &'h str) {
    let path = head.uri.path();
    let path = path.strip_prefix('/').unwrap_or(path);
    match bucket_in_host(head, hosts) {
        Some(bucket) => (bucket, path),
        None => path.split_once('/').unwrap_or((path, "")),
    }
}

/// Returns whether the request has its bucket in the host. See [`bucket_and_key`].
pub fn is_virtual_hosted(head: &request::Parts, hosts: &[String]) -> bool {
    bucket_in_host(head, hosts).is_some()
}

fn bucket_in_host<'h>(head: &'h request::Parts, hosts: &[String]) -> Option<&'h str> {
    let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok()).or_else(|| head.uri.host());
    let host = without_port(host?);
    let own = || hosts.iter().map(|own| without_port(own)).chain(["localhost"]);
    let labels = own().filter_map(|own| host.strip_suffix(own)?.strip_suffix('.')).min_by_key(|labels| labels.len());
    labels.filter(|_| !own().any(|own| own == host))
}

fn without_port(host: &str) -> &str {
    host.split(':').next().unwrap_or(host)
}

fn decode(text: &str) -> Result<String, ErrorResponse> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| ErrorResponse::new(400, "InvalidURI", "The key is not valid UTF-8."))
}

/// Checks the name of a bucket that may be an outside one. It becomes part of an ARN, in which `*` is a wildcard.
pub fn checked_name(name: &str) -> Result<String, ErrorResponse> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    if name.is_empty() || name.len() > OUTSIDE_NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        return Err(ErrorResponse::new(400, "InvalidBucketName", "The specified bucket is not valid."));
    }
    Ok(name.to_owned())
}

/// Fails with `KeyTooLongError` for a key of more than 1,024 bytes.
pub fn checked_key(key: String) -> Result<String, ErrorResponse> {
    if key.len() > KEY_BYTES_MAX {
        return Err(ErrorResponse::new(400, "KeyTooLongError", "A key can have at most 1,024 bytes."));
    }
    Ok(key)
}

/// Checks the name of a new bucket. Source: S3 User Guide, "General purpose bucket naming rules".
pub fn check_new_name(name: &str) -> Result<(), ErrorResponse> {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        !label.is_empty() && label.bytes().all(is_allowed) && !label.starts_with('-') && !label.ends_with('-')
    };
    // SDKs send requests for these suffixes to other endpoints.
    let is_special = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--xa-s3"].iter().any(|end| name.ends_with(end));
    let message = if RESERVED_NAMES.contains(&name) {
        format!("A node answers /{name} itself, so no bucket can have this name. Choose another.")
    } else if !(3..=63).contains(&name.len()) || !name.split('.').all(is_label) {
        "A bucket's name has 3 to 63 lowercase letters, digits, hyphens and periods. It starts and ends with a letter \
         or a digit, as does each part between periods."
            .to_owned()
    } else if is_special || name.parse::<Ipv4Addr>().is_ok() {
        "A bucket's name must not be an IP address, or end in a suffix that S3 reserves.".to_owned()
    } else {
        return Ok(());
    };
    Err(ErrorResponse::new(400, "InvalidBucketName", message))
}
