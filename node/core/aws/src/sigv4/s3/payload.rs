//! Checks a body against `x-amz-content-sha256` as it arrives, and removes the framing of `aws-chunked`.
//!
//! Source: Amazon S3 API Reference, "Transferring Payload in Multiple Chunks" and "Including Trailing Headers".

use super::{CONTENT_SHA256, EMPTY_SHA256, UNSIGNED_PAYLOAD};
use crate::{
    Error, ErrorResponse,
    sigv4::{
        ALGORITHM, SignedRequest, SigningKey,
        canonical::{HEXADECIMAL_BYTES, Hexadecimal},
        is_same_secret,
    },
};
use bytes::Bytes;
use ring::digest::{Context, SHA256, digest};
use std::mem;

/// Maximum size of a chunk's first line, and of all trailers together.
const FRAMING_BYTES_MAX: usize = 1_024;
const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature";

/// The reason why a body must not be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("The provided 'x-amz-content-sha256' header does not match what was computed.")]
    HashMismatch,
    #[error("The signature of a chunk or of the trailers does not match the one that was calculated.")]
    SignatureMismatch,
    #[error("The body does not have the number of bytes that the request declares.")]
    Incomplete,
    #[error("The body is not valid in the encoding aws-chunked.")]
    MalformedChunk,
    #[error("The body's trailers are malformed, or are not those that x-amz-trailer names.")]
    MalformedTrailer,
    #[error("The request's body did not arrive in time. Retry the request.")]
    Timeout,
}

/// Converts to S3's error codes.
impl From<PayloadError> for ErrorResponse {
    fn from(error: PayloadError) -> ErrorResponse {
        let (status, code) = match error {
            PayloadError::HashMismatch => (400, "XAmzContentSHA256Mismatch"),
            PayloadError::SignatureMismatch => (403, "SignatureDoesNotMatch"),
            PayloadError::Incomplete => (400, "IncompleteBody"),
            PayloadError::MalformedChunk => (400, "InvalidRequest"),
            PayloadError::MalformedTrailer => (400, "MalformedTrailerError"),
            PayloadError::Timeout => (400, "RequestTimeout"),
        };
        ErrorResponse::new(status, code, error.to_string())
    }
}

/// Verifies a chain of signatures, each of which covers the previous one. The first is that of the request's head.
pub(super) struct ChunkSigner {
    pub key: SigningKey,
    pub date_and_scope: String,
    pub previous: String,
}

impl ChunkSigner {
    fn verify(&mut self, kind: &str, hashes: &str, sent: &str) -> Result<(), PayloadError> {
        let text = format!("{ALGORITHM}-{kind}\n{}\n{}\n{hashes}", self.date_and_scope, self.previous);
        self.previous = self.key.sign(&text);
        is_same_secret(self.previous.as_bytes(), sent.as_bytes()).then_some(()).ok_or(PayloadError::SignatureMismatch)
    }
}

/// The part of the body that comes next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// The whole body, which is not in chunks.
    Plain,
    ChunkHeader,
    /// A chunk's data, with the number of bytes left.
    Data(u64),
    /// The line break after a chunk's data.
    ChunkEnd,
    Trailers,
}

/// Decodes one body in constant memory. Its bytes are unverified until [`finish`](PayloadDecoder::finish) succeeds.
pub struct PayloadDecoder {
    position: Position,
    /// The hash of a plain body or of the current chunk, if it is checked.
    hash: Option<Context>,
    /// The declared hash of a plain body, or the signature of the current chunk.
    expected: String,
    signer: Option<ChunkSigner>,
    /// The incomplete line, or the trailers so far.
    framing: Vec<u8>,
    trailer_names: Vec<String>,
    length: Option<u64>,
    decoded_bytes: u64,
}

impl PayloadDecoder {
    /// `payload` is the value of `x-amz-content-sha256`. Without `signer`, the signatures of chunks are skipped.
    pub(super) fn new(head: &SignedRequest<'_>, payload: &str, signer: Option<ChunkSigner>) -> Result<Self, Error> {
        let is_hash = payload.len() == HEXADECIMAL_BYTES && payload.bytes().all(|byte| byte.is_ascii_hexdigit());
        let (position, signer) = match payload {
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
                (Position::ChunkHeader, signer)
            }
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => (Position::ChunkHeader, None),
            _ if is_hash || payload == UNSIGNED_PAYLOAD => (Position::Plain, None),
            _ => {
                return Err(Error::validation(format!(
                    "{CONTENT_SHA256} must be {UNSIGNED_PAYLOAD}, STREAMING-UNSIGNED-PAYLOAD-TRAILER, \
                     STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a SHA-256 hash."
                )));
            }
        };
        let header = |name| head.header(name).map(String::from_utf8_lossy);
        let name = if position == Position::Plain { "content-length" } else { "x-amz-decoded-content-length" };
        let length = header(name).map(|length| length.parse()).transpose();
        let trailers = header("x-amz-trailer").unwrap_or_default().to_ascii_lowercase();
        Ok(PayloadDecoder {
            position,
            hash: is_hash.then(|| Context::new(&SHA256)),
            expected: payload.to_ascii_lowercase(),
            signer,
            framing: Vec::new(),
            trailer_names: trailers.split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect(),
            length: length.map_err(|_| Error::validation(format!("The header {name} must be a number of bytes.")))?,
            decoded_bytes: 0,
        })
    }

    /// Returns the declared length of the decoded body, in bytes. A body of another length fails.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns whether the body has the encoding `aws-chunked`.
    pub fn is_chunked(&self) -> bool {
        self.position != Position::Plain
    }

    /// Consumes `input` up to the end of the next piece of data, and returns that without copying it. Returns `None`
    /// once `input` is empty. After an error the decoder must not be used again.
    pub fn decode(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, PayloadError> {
        while !input.is_empty() {
            match self.position {
                Position::Plain => return self.accept(mem::take(input)),
                Position::Data(left) => {
                    let data = input.split_to(usize::try_from(left).unwrap_or(usize::MAX).min(input.len()));
                    let left = left - data.len() as u64;
                    self.position = if left == 0 { Position::ChunkEnd } else { Position::Data(left) };
                    return self.accept(data);
                }
                Position::ChunkHeader | Position::ChunkEnd | Position::Trailers => self.read_framing(input)?,
            }
        }
        Ok(None)
    }

    fn accept(&mut self, data: Bytes) -> Result<Option<Bytes>, PayloadError> {
        self.decoded_bytes += data.len() as u64;
        if self.length.is_some_and(|length| self.decoded_bytes > length) {
            return Err(PayloadError::Incomplete);
        }
        if let Some(hash) = &mut self.hash {
            hash.update(&data);
        }
        Ok(Some(data))
    }

    /// Consumes `input` up to the end of a line.
    fn read_framing(&mut self, input: &mut Bytes) -> Result<(), PayloadError> {
        let end = memchr::memchr(b'\n', input);
        let part = input.split_to(end.map_or(input.len(), |end| end + 1));
        if self.framing.len() + part.len() > FRAMING_BYTES_MAX {
            return Err(PayloadError::MalformedChunk);
        }
        self.framing.extend_from_slice(&part);
        if end.is_none() || self.position == Position::Trailers {
            return Ok(());
        }
        let line = mem::take(&mut self.framing);
        let line = str::from_utf8(&line).ok().and_then(|line| line.strip_suffix("\r\n"));
        match (self.position, line) {
            (Position::ChunkEnd, Some("")) => self.end_chunk(Position::ChunkHeader),
            (Position::ChunkHeader, Some(line)) => {
                let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
                let size = u64::from_str_radix(size, 16).map_err(|_| PayloadError::MalformedChunk)?;
                self.hash = self.signer.is_some().then(|| Context::new(&SHA256));
                (self.position, self.expected) = (Position::Data(size), signature.to_owned());
                if size == 0 { self.end_chunk(Position::Trailers) } else { Ok(()) }
            }
            _ => Err(PayloadError::MalformedChunk),
        }
    }

    fn end_chunk(&mut self, next: Position) -> Result<(), PayloadError> {
        self.position = next;
        let (Some(signer), Some(hash)) = (&mut self.signer, self.hash.take()) else { return Ok(()) };
        let hashes = format!("{EMPTY_SHA256}\n{}", Hexadecimal::of(hash.finish()).as_str());
        signer.verify("PAYLOAD", &hashes, &self.expected)
    }

    /// Verifies the body after its last byte. Returns its trailers, with lowercase names.
    pub fn finish(mut self) -> Result<Vec<(String, String)>, PayloadError> {
        let has_length = self.length.is_none_or(|length| length == self.decoded_bytes);
        if !has_length || !matches!(self.position, Position::Plain | Position::Trailers) {
            return Err(PayloadError::Incomplete);
        }
        if self.hash.is_some_and(|hash| Hexadecimal::of(hash.finish()).as_str() != self.expected) {
            return Err(PayloadError::HashMismatch);
        }
        let (mut trailers, mut signature) = (Vec::new(), "");
        let text = str::from_utf8(&self.framing).map_err(|_| PayloadError::MalformedTrailer)?;
        for line in text.lines().filter(|line| !line.is_empty()) {
            match line.split_once(':').ok_or(PayloadError::MalformedTrailer)? {
                (TRAILER_SIGNATURE, value) => signature = value.trim(),
                (name, value) => trailers.push((name.to_ascii_lowercase(), value.trim().to_owned())),
            }
        }
        trailers.sort();
        self.trailer_names.sort();
        if !trailers.iter().map(|(name, _)| name).eq(&self.trailer_names) {
            return Err(PayloadError::MalformedTrailer);
        }
        if let Some(signer) = self.signer.as_mut().filter(|_| !trailers.is_empty()) {
            let lines: String = trailers.iter().flat_map(|(name, value)| [name, ":", value, "\n"]).collect();
            signer.verify("TRAILER", Hexadecimal::of(digest(&SHA256, lines.as_bytes())).as_str(), signature)?;
        }
        Ok(trailers)
    }
}
