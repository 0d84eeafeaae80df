//! Builds the SigV4 canonical request, which both the client and the server hash.

use super::{ALGORITHM, Form, SignedRequest};
use ring::digest::{SHA256, digest};

/// Length of a SHA-256 hash in hexadecimal.
pub(super) const HEXADECIMAL_BYTES: usize = 64;

/// The text whose hash is signed.
pub(super) struct CanonicalRequest {
    pub bytes: Vec<u8>,
    /// The offset of the `x-amz-target` line, or 0 if there is none.
    target_start: usize,
}

impl CanonicalRequest {
    /// Returns the SigV4 string to sign: the algorithm, date, scope and hash of the canonical request.
    pub fn string_to_sign(&self, scope: &str, date: &str) -> String {
        [ALGORITHM, date, scope, Hexadecimal::of(digest(&SHA256, &self.bytes)).as_str()].join("\n")
    }

    /// Splits the text into the part before the operation's name, the rest of the headers, and the hash of the body.
    pub fn parts(&self) -> [&[u8]; 3] {
        let (head, body_hash) = self.bytes.split_at(self.bytes.len() - HEXADECIMAL_BYTES);
        let (before_target, from_target) = head.split_at(self.target_start);
        [before_target, from_target, body_hash]
    }
}

pub(super) fn canonical_request(
    request: &SignedRequest<'_>,
    signed_headers: &[impl AsRef<str>],
    form: Form,
) -> CanonicalRequest {
    assemble(request, signed_headers, form, path, Hexadecimal::of(digest(&SHA256, request.body)).as_bytes())
}

/// Returns S3's canonical request, which ends with what the client declares about the body.
pub(super) fn s3_request(request: &SignedRequest<'_>, signed: &[&str], form: Form, payload: &str) -> CanonicalRequest {
    assemble(request, signed, form, s3_path, payload.as_bytes())
}

fn assemble(
    request: &SignedRequest<'_>,
    signed_headers: &[impl AsRef<str>],
    form: Form,
    path: impl Fn(&str, &mut Vec<u8>),
    payload: &[u8],
) -> CanonicalRequest {
    let (mut out, mut target_start) = (Vec::with_capacity(1_024), 0);
    out.extend_from_slice(request.method.as_bytes());
    out.push(b'\n');
    path(request.path, &mut out);
    out.push(b'\n');
    query(request.query, form, &mut out);
    out.push(b'\n');
    for name in signed_headers.iter().map(AsRef::<str>::as_ref) {
        if name == "x-amz-target" {
            target_start = out.len();
        }
        lower(name, &mut out);
        out.push(b':');
        header_values(request, name, &mut out);
        out.push(b'\n');
    }
    out.push(b'\n');
    for (position, name) in signed_headers.iter().enumerate() {
        if position > 0 {
            out.push(b';');
        }
        lower(name.as_ref(), &mut out);
    }
    out.push(b'\n');
    out.extend_from_slice(payload);
    CanonicalRequest { bytes: out, target_start }
}

/// A SHA-256 hash formatted as lowercase hexadecimal.
pub(super) struct Hexadecimal([u8; HEXADECIMAL_BYTES]);

impl Hexadecimal {
    pub(super) fn of(hash: impl AsRef<[u8]>) -> Hexadecimal {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [0; HEXADECIMAL_BYTES];
        for (pair, byte) in text.chunks_exact_mut(2).zip(hash.as_ref()) {
            pair.copy_from_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
        }
        Hexadecimal(text)
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("digits are ASCII")
    }
}

fn lower(name: &str, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(name.as_bytes());
    if let Some(copied) = out.get_mut(start..) {
        copied.make_ascii_lowercase();
    }
}

/// Writes the canonical path: removes dot segments and repeated slashes, then percent-encodes it. The path is already
/// encoded, but SigV4 requires double encoding.
fn path(path: &str, out: &mut Vec<u8>) {
    if path == "/" {
        out.push(b'/');
        return;
    }
    let mut segments: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    for segment in &segments {
        out.push(b'/');
        escape(segment.as_bytes(), out);
    }
    if segments.is_empty() || path.ends_with('/') {
        out.push(b'/');
    }
}

/// Writes S3's canonical path. It is encoded once and not normalized, because `a//b` and `a/../b` are different keys.
fn s3_path(path: &str, out: &mut Vec<u8>) {
    for segment in path.split('/').skip(1) {
        out.push(b'/');
        escape(&unescaped(segment.as_bytes()), out);
    }
}

/// Writes the canonical query string, sorted by encoded name and value. Omits `X-Amz-Signature` from presigned
/// requests.
fn query(query: &str, form: Form, out: &mut Vec<u8>) {
    let mut parameters: Vec<(Vec<u8>, Vec<u8>)> = parameters(query)
        .filter(|(name, _)| !(matches!(form, Form::Query { .. }) && name == b"X-Amz-Signature"))
        .map(|(name, value)| (escaped(&name), escaped(&value)))
        .collect();
    parameters.sort_unstable();
    for (position, (name, value)) in parameters.iter().enumerate() {
        if position > 0 {
            out.push(b'&');
        }
        out.extend_from_slice(name);
        out.push(b'=');
        out.extend_from_slice(value);
    }
}

/// Returns the percent-decoded parameters of a query string, in their original order. `+` is a space, as it is for the
/// services. Otherwise the holder of a presigned URL could change a signed `%2B` to a space.
pub fn parameters(query: &str) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        [name, value].map(|text| unescaped(text.replace('+', " ").as_bytes())).into()
    })
}

/// Writes all values of a header in their original order, separated by commas. Trims each value and collapses runs of
/// spaces.
fn header_values(request: &SignedRequest<'_>, name: &str, out: &mut Vec<u8>) {
    let values = request.headers.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name));
    for (position, (_, value)) in values.enumerate() {
        if position > 0 {
            out.push(b',');
        }
        let value = value.trim_ascii();
        if memchr::memchr(b' ', value).is_none() || !has_run_of_blanks(value) {
            out.extend_from_slice(value);
            continue;
        }
        let mut blank = false;
        for &byte in value {
            if byte != b' ' || !blank {
                out.push(byte);
            }
            blank = byte == b' ';
        }
    }
}

fn has_run_of_blanks(value: &[u8]) -> bool {
    // Check all bytes without exiting early, so that the compiler can vectorize the loop.
    let pairs = value.iter().zip(value.iter().skip(1));
    pairs.fold(false, |any, (byte, next)| any | ((*byte == b' ') & (*next == b' ')))
}

fn escaped(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len() + 8);
    escape(bytes, &mut out);
    out
}

/// Percent-encodes every byte except the unreserved characters of RFC 3986.
fn escape(bytes: &[u8], out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(byte);
        } else {
            out.extend([b'%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
        }
    }
}

/// Decodes `%XX` escapes. All other bytes, including invalid escapes, are copied unchanged.
fn unescaped(bytes: &[u8]) -> Vec<u8> {
    let digit = |at: usize| bytes.get(at).and_then(|byte| char::from(*byte).to_digit(16)).map(|digit| digit as u8);
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        match (byte, digit(at + 1), digit(at + 2)) {
            (b'%', Some(high), Some(low)) => {
                out.push(high << 4 | low);
                at += 3;
            }
            _ => {
                out.push(byte);
                at += 1;
            }
        }
    }
    out
}
