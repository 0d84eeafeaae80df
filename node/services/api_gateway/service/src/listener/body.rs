//! The body of a request or a response, in either direction.

use crate::listener::budget::{Budget, Reservation, UNCOUNTED_BYTES_MAX};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use stator_environment::{BoxFuture, Environment};
use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

/// The reason why a body could not be read to its end.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the body exceeds its size limit")]
    TooLarge,
    #[error("the memory for bodies is used up: retry, or raise --web-memory")]
    OverBudget,
    #[error("the body did not arrive in time")]
    Timeout,
    #[error("the body is incomplete: {0}")]
    Incomplete(String),
}

pub(crate) type PolledFrame<T = Bytes> = Poll<Option<Result<Frame<T>, BodyError>>>;

/// A full or a streamed body. The default is empty.
#[derive(Default)]
pub struct Body {
    /// The content, unless the body is streamed.
    pub(crate) full: Bytes,
    stream: Option<Pin<Box<dyn HttpBody<Data = Bytes, Error = BodyError> + Send>>>,
    /// The number of bytes that the stream may still yield.
    remaining_max: usize,
}

impl From<Bytes> for Body {
    fn from(full: Bytes) -> Body {
        Body { full, ..Body::default() }
    }
}

impl Body {
    /// Returns a body that sends each chunk as it arrives. An error aborts the message, so that the receiver sees it as
    /// incomplete. The stream must bound its own waits and the size of its chunks.
    pub fn from_stream(chunks: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static) -> Body {
        Body::streamed(StreamBody::new(chunks.map_ok(Frame::data)))
    }

    pub(crate) fn streamed(body: impl HttpBody<Data = Bytes, Error = BodyError> + Send + 'static) -> Body {
        Body { full: Bytes::new(), stream: Some(Box::pin(body)), remaining_max: usize::MAX }
    }

    /// Returns the content, or `None` if the body is streamed.
    pub fn as_full(&self) -> Option<&Bytes> {
        self.stream.is_none().then_some(&self.full)
    }

    /// Returns the number of unread bytes, if it is known.
    pub fn length(&self) -> Option<u64> {
        self.size_hint().exact()
    }

    /// Limits the body to `bytes_max`. [`BodyError::TooLarge`] is returned at once if the length is known, and
    /// otherwise when the stream passes the limit.
    pub fn limited(self, bytes_max: usize) -> Result<Body, BodyError> {
        if self.size_hint().lower() > bytes_max as u64 {
            return Err(BodyError::TooLarge);
        }
        Ok(Body { remaining_max: self.remaining_max.min(bytes_max), ..self })
    }

    /// Reads the whole body, up to `bytes_max`. Memory is reserved as data arrives, never by the declared length, and
    /// stays reserved until the last clone of the result is dropped.
    pub async fn read(self, bytes_max: usize, budget: &Budget) -> Result<Bytes, BodyError> {
        let mut body = self.limited(bytes_max)?;
        if body.stream.is_none() {
            return Ok(body.full);
        }
        let capacity_max = body.length().map_or(bytes_max, |length| length as usize);
        let (mut bytes, mut reservation) = (Vec::new(), budget.reserve(0).ok_or(BodyError::OverBudget)?);
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            let needed = bytes.len() + data.len();
            if needed > bytes.capacity() {
                let capacity = (2 * bytes.capacity()).min(capacity_max).max(needed);
                if !reservation.grow_to(capacity) {
                    return Err(BodyError::OverBudget);
                }
                bytes.reserve_exact(capacity - bytes.len());
            }
            bytes.extend_from_slice(&data);
        }
        Ok(Bytes::from_owner(ReservedBytes { bytes: bytes.into(), _reservation: reservation }))
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let Some(stream) = &mut self.stream else {
            let full = mem::take(&mut self.full);
            return Poll::Ready((!full.is_empty()).then(|| Ok(Frame::data(full))));
        };
        let Some(frame) = ready!(stream.as_mut().poll_frame(cx)).transpose()? else { return Poll::Ready(None) };
        let length = frame.data_ref().map_or(0, Bytes::len);
        self.remaining_max = self.remaining_max.checked_sub(length).ok_or(BodyError::TooLarge)?;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.as_ref().map_or(self.full.is_empty(), |stream| stream.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.stream.as_ref().map_or(SizeHint::with_exact(self.full.len() as u64), |stream| stream.size_hint())
    }
}

impl Budget {
    /// Reserves memory for `bytes` until the last clone of the result is dropped, or fails with `OverBudget`.
    pub fn track(&self, bytes: Bytes) -> Result<Bytes, BodyError> {
        if bytes.len() <= UNCOUNTED_BYTES_MAX {
            return Ok(bytes);
        }
        let reservation = self.reserve(bytes.len()).ok_or(BodyError::OverBudget)?;
        Ok(Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation }))
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A body from the network, with a timer that starts at the first wait. Most bodies never need the timer.
pub(crate) struct TimedBody {
    pub incoming: Incoming,
    pub timeout: Duration,
    pub timer: Option<BoxFuture<'static, ()>>,
}

impl TimedBody {
    pub fn poll(&mut self, environment: &Environment, cx: &mut Context<'_>) -> PolledFrame {
        while let Poll::Ready(frame) = Pin::new(&mut self.incoming).poll_frame(cx) {
            // Trailers are dropped, because they would bypass the checks of headers.
            if !matches!(&frame, Some(Ok(frame)) if frame.is_trailers()) {
                return Poll::Ready(frame).map_err(|error| BodyError::Incomplete(error.to_string()));
            }
        }
        let timeout = self.timeout;
        let timer = self.timer.get_or_insert_with(|| {
            let environment = environment.clone();
            Box::pin(async move { environment.sleep(timeout).await })
        });
        ready!(timer.as_mut().poll(cx));
        self.timer = None;
        Poll::Ready(Some(Err(BodyError::Timeout)))
    }
}
