//! A request body that the handler reads piece by piece.

use crate::{
    body::{BODY_BYTES_MAX, BodyReader, BodyTimeout},
    gateway::Gateway,
    pipeline::Call,
};
use bytes::Bytes;
use futures::FutureExt;
use http::{header, request};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Incoming};
use prometheus_client::metrics::counter::Counter;
use stator_aws::{
    Error,
    sigv4::s3::{PayloadDecoder, PayloadError},
};
use stator_environment::Environment;
use std::{mem, sync::Arc, time::Duration};
use tokio::sync::Mutex;

/// An upload that stays below this rate times out, so that a few bytes now and then cannot hold a slot.
const BYTES_PER_SECOND_MIN: u32 = 1 << 10;

/// A body from a connection, or from within the node.
pub(crate) type RawBody = Either<Incoming, Full<Bytes>>;

/// The body as it is sent. The pipeline shares it with the handler, to drain what that leaves unread.
pub(super) struct Source {
    body: RawBody,
    /// Whether the body has been polled, which makes hyper send `100 Continue`.
    is_started: bool,
}

impl Source {
    pub fn new(body: RawBody) -> Arc<Mutex<Source>> {
        Arc::new(Mutex::new(Source { body, is_started: false }))
    }

    pub fn start(&mut self) -> &mut RawBody {
        self.is_started = true;
        &mut self.body
    }

    /// Discards a limited rest of the body, because many clients read the response only after they have sent all of it.
    /// Returns whether the body has ended.
    pub async fn drain(source: &Mutex<Source>, gateway: &Gateway, head: &request::Parts) -> bool {
        let Ok(mut source) = source.try_lock() else { return false };
        if !source.is_started && head.headers.contains_key(header::EXPECT) {
            return source.body.is_end_stream();
        }
        let timeout = BodyTimeout::WholeBody(gateway.settings.body_timeout);
        BodyReader::new(source.start(), &gateway.environment, timeout).discard(BODY_BYTES_MAX).await == Ok(true)
    }
}

enum State {
    Reading(Box<PayloadDecoder>),
    /// The body is verified, and has these trailers.
    Ended(Vec<(String, String)>),
    Failed(PayloadError),
}

/// The body of a request for which [`Service::is_streamed`](crate::Service::is_streamed) is true. It holds at most one
/// read from the connection. `Expect: 100-continue` is answered at the first [`next`](BodyStream::next).
pub struct BodyStream {
    source: Arc<Mutex<Source>>,
    state: State,
    /// Received bytes that are not decoded yet.
    input: Bytes,
    length: Option<u64>,
    environment: Environment,
    timeout: Duration,
    /// How long the client may still keep the reader waiting. Data raises it, up to `timeout`.
    time_left: Duration,
    received_bytes: Counter,
}

impl BodyStream {
    pub(super) async fn new(gateway: &Gateway, source: &Arc<Mutex<Source>>, decoder: PayloadDecoder) -> BodyStream {
        let sent_bytes = source.lock().await.body.size_hint().exact();
        BodyStream {
            source: source.clone(),
            length: decoder.length().or(sent_bytes.filter(|_| !decoder.is_chunked())),
            state: State::Reading(Box::new(decoder)),
            input: Bytes::new(),
            environment: gateway.environment.clone(),
            timeout: gateway.settings.body_timeout,
            time_left: gateway.settings.body_timeout,
            received_bytes: gateway.metrics.received_bytes.clone(),
        }
    }

    /// Takes the request's body.
    ///
    /// # Errors
    /// The error with which the request was rejected. `Internal` if it is not streamed, or the body is already taken.
    pub fn take(call: &Call<'_>) -> Result<BodyStream, Error> {
        call.admitted()?.object.as_ref().and_then(|object| object.stream.lock().take()).ok_or_else(Error::internal)
    }

    /// Returns the number of bytes that a successful stream yields, if the client has declared it.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns the trailers of an `aws-chunked` body, with lowercase names. Empty before the end of the stream.
    pub fn trailers(&self) -> &[(String, String)] {
        if let State::Ended(trailers) = &self.state { trailers } else { &[] }
    }

    /// Returns the next bytes, which are not verified yet. Returns `None` only after the whole body has matched its
    /// length, its hash and its signatures. An error is final.
    pub async fn next(&mut self) -> Result<Option<Bytes>, PayloadError> {
        self.advance().await.inspect_err(|error| self.state = State::Failed(*error))
    }

    async fn advance(&mut self) -> Result<Option<Bytes>, PayloadError> {
        loop {
            let data = match &mut self.state {
                State::Reading(decoder) => decoder.decode(&mut self.input)?,
                State::Ended(_) => return Ok(None),
                State::Failed(error) => return Err(*error),
            };
            if data.is_some() {
                return Ok(data);
            }
            if let Some(input) = self.receive().await? {
                self.input = input;
            } else if let State::Reading(decoder) = mem::replace(&mut self.state, State::Ended(Vec::new())) {
                self.state = State::Ended(decoder.finish()?);
            }
        }
    }

    /// Returns the next bytes from the connection, or `None` at the end of the body.
    async fn receive(&mut self) -> Result<Option<Bytes>, PayloadError> {
        let mut source = self.source.lock().await;
        let arrived = source.start().frame().now_or_never();
        let frame = match arrived {
            Some(frame) => frame,
            None => {
                let (clock, waiting) = (&self.environment.clock, source.start().frame());
                let deadline = clock.elapsed() + self.time_left;
                let frame = self.environment.timeout(self.time_left, waiting).await;
                self.time_left = deadline.saturating_sub(clock.elapsed());
                frame.ok_or(PayloadError::Timeout)?
            }
        };
        let Some(frame) = frame else { return Ok(None) };
        let data = frame.map_err(|_| PayloadError::Incomplete)?.into_data().unwrap_or_default();
        self.received_bytes.inc_by(data.len() as u64);
        let earned = Duration::from_secs(data.len() as u64) / BYTES_PER_SECOND_MIN;
        self.time_left = self.timeout.min(self.time_left + earned);
        Ok(Some(data))
    }
}
