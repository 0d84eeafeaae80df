//! Reads request bodies within limits on size, time and memory.

use crate::admission::Reservation;
use bytes::{Bytes, BytesMut};
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use futures::FutureExt;
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use hyper::body::Body;
use stator_environment::Environment;
use std::{io::Read, time::Duration};

/// Default maximum size of a request body, both before and after decompression. This is DynamoDB's limit.
pub const BODY_BYTES_MAX: usize = 16 << 20;
/// The body of a rejected request is drained up to this size, so that the client receives the error response.
pub(crate) const REFUSED_BYTES_MAX: usize = 1 << 20;
/// Minimum sustained upload rate for unauthenticated clients. At this rate the largest body, a function's code, takes
/// about nine minutes.
const BYTES_PER_SECOND_MIN: u32 = 128 << 10;

/// A complete request body. Its size counts against the memory budget for as long as this value exists.
pub struct RequestBody {
    pub bytes: Bytes,
    /// The original bytes, if the body was sent compressed.
    compressed: Option<Bytes>,
    reservation: Reservation,
}

/// The reason why reading a request body failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BodyError {
    TooLarge,
    /// The memory budget shared by all request bodies is exhausted.
    NoMemory,
    /// The connection broke, or the body ended early.
    Broken,
    Timeout,
    /// The `Content-Encoding` is unknown, or the body is not valid in that encoding.
    Encoding,
}

/// How long a client may take to send a body.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BodyTimeout {
    PerChunk(Duration),
    /// Timeout for the whole body, extended by one second for every [`BYTES_PER_SECOND_MIN`] bytes received.
    WholeBody(Duration),
}

/// Reads a request body chunk by chunk.
pub(crate) struct BodyReader<'e, B> {
    body: B,
    environment: &'e Environment,
    /// Monotonic time at which a [`BodyTimeout::WholeBody`] started, which is when the reader first had to wait.
    started_at: Option<Duration>,
    timeout: BodyTimeout,
    bytes_read: usize,
}

impl<'e, B: Body<Data = Bytes> + Unpin> BodyReader<'e, B> {
    pub fn new(body: B, environment: &'e Environment, timeout: BodyTimeout) -> BodyReader<'e, B> {
        BodyReader { body, environment, started_at: None, timeout, bytes_read: 0 }
    }

    /// Returns how long the reader may wait for the next chunk.
    fn time_left(&mut self) -> Duration {
        match self.timeout {
            BodyTimeout::PerChunk(limit) => limit,
            BodyTimeout::WholeBody(limit) => {
                let now = self.environment.clock.elapsed();
                let extension = Duration::from_secs(self.bytes_read as u64) / BYTES_PER_SECOND_MIN;
                (*self.started_at.get_or_insert(now) + limit + extension).saturating_sub(now)
            }
        }
    }

    /// Returns the next chunk, or `None` at the end of the body.
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        while !self.body.is_end_stream() {
            // Most bodies arrive together with their headers, and need no timer.
            let arrived = self.body.frame().now_or_never();
            let frame = match arrived {
                Some(frame) => frame,
                None => {
                    let left = self.time_left();
                    self.environment.timeout(left, self.body.frame()).await.ok_or(BodyError::Timeout)?
                }
            };
            let Some(frame) = frame else { break };
            if let Ok(data) = frame.map_err(|_| BodyError::Broken)?.into_data() {
                self.bytes_read += data.len();
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Reads the whole body, up to `bytes_max` bytes. `reserve` is called with each chunk's length and returns whether
    /// memory is available. A body whose `Content-Length` is too large is rejected without being read.
    pub async fn read(mut self, bytes_max: usize, mut reserve: impl FnMut(usize) -> bool) -> Result<Bytes, BodyError> {
        if self.body.size_hint().lower() > bytes_max as u64 {
            return Err(BodyError::TooLarge);
        }
        // Most bodies arrive in a single chunk, which is then used without copying.
        let mut first = Bytes::new();
        let mut joined = BytesMut::new();
        while let Some(data) = self.next().await? {
            if self.bytes_read > bytes_max {
                return Err(BodyError::TooLarge);
            }
            if !reserve(data.len()) {
                return Err(BodyError::NoMemory);
            }
            if first.is_empty() && joined.is_empty() {
                first = data;
                continue;
            }
            joined.extend_from_slice(&std::mem::take(&mut first));
            joined.extend_from_slice(&data);
        }
        Ok(if joined.is_empty() { first } else { joined.freeze() })
    }

    /// Reads and discards the body. Returns `false` if it stopped early, because the body exceeded `bytes_max` or timed
    /// out.
    pub async fn discard(mut self, bytes_max: usize) -> Result<bool, BodyError> {
        if self.body.size_hint().lower() > bytes_max as u64 {
            return Ok(false);
        }
        loop {
            match self.next().await {
                Ok(None) => return Ok(true),
                Ok(Some(_)) if self.bytes_read <= bytes_max => {}
                Ok(Some(_)) | Err(BodyError::Timeout) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }
}

impl RequestBody {
    /// Creates a body whose memory is already reserved in `reservation`.
    pub fn new(bytes: Bytes, reservation: Reservation) -> RequestBody {
        RequestBody { bytes, compressed: None, reservation }
    }

    /// The bytes that the request's signature covers.
    pub fn as_sent(&self) -> &Bytes {
        self.compressed.as_ref().unwrap_or(&self.bytes)
    }

    /// Decompresses the body according to its `Content-Encoding`. The result may have at most `bytes_max` bytes.
    pub(crate) fn decode(mut self, headers: &HeaderMap, bytes_max: usize) -> Result<RequestBody, BodyError> {
        let Some(encoding) = headers.get(header::CONTENT_ENCODING) else { return Ok(self) };
        let encoding = encoding.as_bytes();
        if encoding.is_empty() || encoding.eq_ignore_ascii_case(b"identity") {
            return Ok(self);
        }
        let decoded = if encoding.eq_ignore_ascii_case(b"gzip") {
            decompress(MultiGzDecoder::new(&self.bytes[..]), bytes_max)
        } else if encoding.eq_ignore_ascii_case(b"deflate") {
            decompress(ZlibDecoder::new(&self.bytes[..]), bytes_max)
        } else {
            Err(BodyError::Encoding)
        }?;
        if !self.reservation.grow(decoded.len()) {
            return Err(BodyError::NoMemory);
        }
        Ok(RequestBody { bytes: decoded.into(), compressed: Some(self.bytes), reservation: self.reservation })
    }
}

fn decompress(decoder: impl Read, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
    let mut decoded = Vec::new();
    // Read one byte beyond the limit to distinguish "too large" from "exactly at the limit".
    decoder.take(bytes_max as u64 + 1).read_to_end(&mut decoded).map_err(|_| BodyError::Encoding)?;
    if decoded.len() > bytes_max { Err(BodyError::TooLarge) } else { Ok(decoded) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Budget;
    use flate2::{
        Compression,
        write::{GzEncoder, ZlibEncoder},
    };
    use futures::{StreamExt, stream};
    use http_body_util::{Full, StreamBody};
    use hyper::body::Frame;
    use stator_testkit::{TestClock, environment};
    use std::{convert::Infallible, io::Write, sync::Arc};

    fn received(bytes: impl Into<Bytes>, budget: usize) -> RequestBody {
        RequestBody::new(bytes.into(), Reservation::empty(&Budget::new(budget)))
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).expect("writing to memory cannot fail");
        encoder.finish().expect("writing to memory cannot fail")
    }

    fn decode(bytes: Vec<u8>, encoding: &'static str) -> Result<Bytes, BodyError> {
        let headers = [(header::CONTENT_ENCODING, http::HeaderValue::from_static(encoding))].into_iter().collect();
        received(bytes, 64 << 20).decode(&headers, BODY_BYTES_MAX).map(|body| body.bytes)
    }

    #[test]
    fn gzip_body_is_decompressed_up_to_the_size_limit() {
        assert_eq!(decode(gzip(b"{}"), "gzip"), Ok(Bytes::from_static(b"{}")));
        assert_eq!(decode(b"{}".to_vec(), "identity"), Ok(Bytes::from_static(b"{}")));
        assert_eq!(decode(gzip(&vec![0; BODY_BYTES_MAX]), "GZIP").map(|bytes| bytes.len()), Ok(BODY_BYTES_MAX));
        assert_eq!(decode(gzip(&vec![0; BODY_BYTES_MAX + 1]), "gzip"), Err(BodyError::TooLarge));
        assert_eq!(decode(b"{}".to_vec(), "gzip"), Err(BodyError::Encoding));
        assert_eq!(decode(gzip(b"{}")[..12].to_vec(), "gzip"), Err(BodyError::Encoding));
        assert_eq!(decode(b"{}".to_vec(), "br"), Err(BodyError::Encoding));
    }

    #[test]
    fn deflate_body_is_decompressed() {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(b"{}").expect("writing to memory cannot fail");
        let compressed = encoder.finish().expect("writing to memory cannot fail");
        assert_eq!(decode(compressed, "Deflate"), Ok(Bytes::from_static(b"{}")));
        assert_eq!(decode(gzip(b"{}"), "deflate"), Err(BodyError::Encoding));
    }

    async fn read_with_budget(length: usize, budget: &Arc<Budget>) -> Result<RequestBody, BodyError> {
        let (environment, mut reservation) = (Environment::system(), Reservation::empty(budget));
        let timeout = BodyTimeout::WholeBody(Duration::from_secs(9));
        let reader = BodyReader::new(Full::new(Bytes::from(vec![1; length])), &environment, timeout);
        let bytes = reader.read(BODY_BYTES_MAX, |bytes| reservation.grow(bytes)).await?;
        Ok(RequestBody::new(bytes, reservation))
    }

    #[tokio::test]
    async fn body_over_size_limit_or_memory_budget_is_rejected() {
        let budget = Budget::new(100);
        assert_eq!(read_with_budget(60, &budget).await.map(|body| body.bytes.len()), Ok(60));
        let held = read_with_budget(60, &budget).await.ok();
        assert!(held.is_some(), "dropping a body should release its reservation");
        assert_eq!(read_with_budget(60, &budget).await.err(), Some(BodyError::NoMemory));
        assert_eq!(read_with_budget(BODY_BYTES_MAX + 1, &budget).await.err(), Some(BodyError::TooLarge));
    }

    /// Reads a body of `count` chunks of `length` bytes, which arrive `seconds` apart. Returns the total length.
    async fn read_in_chunks(
        count: usize,
        length: usize,
        seconds: u64,
        timeout: fn(Duration) -> BodyTimeout,
    ) -> Result<usize, BodyError> {
        let environment = environment(TestClock::starting_at(0, Duration::ZERO));
        let chunks = stream::iter(0..count).then(move |_| async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok::<_, Infallible>(Frame::data(Bytes::from(vec![1; length])))
        });
        let body = StreamBody::new(Box::pin(chunks));
        let reader = BodyReader::new(body, &environment, timeout(Duration::from_secs(20)));
        reader.read(BODY_BYTES_MAX, |_| true).await.map(|bytes| bytes.len())
    }

    #[tokio::test(start_paused = true)]
    async fn whole_body_timeout_is_extended_only_while_the_client_keeps_the_minimum_upload_rate() {
        assert_eq!(read_in_chunks(60, 128 << 10, 1, BodyTimeout::WholeBody).await, Ok(60 * (128 << 10)));
        assert_eq!(read_in_chunks(30, 1, 1, BodyTimeout::WholeBody).await, Err(BodyError::Timeout));
    }

    #[tokio::test(start_paused = true)]
    async fn per_chunk_timeout_allows_slow_body_but_not_stalled_body() {
        assert_eq!(read_in_chunks(100, 1, 19, BodyTimeout::PerChunk).await, Ok(100));
        assert_eq!(read_in_chunks(2, 1, 21, BodyTimeout::PerChunk).await, Err(BodyError::Timeout));
    }
}
