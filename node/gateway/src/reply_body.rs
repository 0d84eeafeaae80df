//! The response body type. It is a list of chunks, so that items can be sent from their read buffers without copying.

use crate::reply_memory::PendingReply;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::{
    collections::VecDeque,
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::mpsc;

/// The body of a response.
#[derive(Debug, Default)]
pub struct ReplyBody {
    chunks: VecDeque<Bytes>,
    /// The memory reservation of a large reply, held until the last chunk is written.
    pub pending: Option<Arc<PendingReply>>,
    /// The source of a streamed reply, whose `chunks` are empty.
    stream: Option<mpsc::Receiver<Bytes>>,
    /// The bytes that `stream` has yet to deliver, if that is known.
    pub(crate) stream_bytes: Option<u64>,
    /// Whether the chunks refer to static memory.
    is_static: bool,
}

impl ReplyBody {
    pub(crate) fn streamed(stream: mpsc::Receiver<Bytes>) -> ReplyBody {
        ReplyBody { stream: Some(stream), ..ReplyBody::default() }
    }

    /// Creates a body from bytes that refer to static memory.
    pub(crate) fn from_static(bytes: Bytes) -> ReplyBody {
        ReplyBody { is_static: true, ..ReplyBody::from(bytes) }
    }

    /// Returns the memory that the unsent bytes occupy.
    pub(crate) fn allocated_bytes(&self) -> usize {
        if self.is_static { 0 } else { self.len() }
    }

    /// Returns the number of bytes not yet sent, or 0 for a streamed reply.
    pub fn len(&self) -> usize {
        self.chunks().map(Bytes::len).sum()
    }

    /// Returns whether all bytes have been sent.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.stream.is_none()
    }

    pub fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        self.chunks.iter()
    }

    /// Keeps `guard` alive until the last byte has been sent. The body itself is dropped earlier, once the connection
    /// has taken its chunks.
    pub fn guarded<G: Send + Sync + 'static>(self, guard: G) -> ReplyBody {
        let guard = Arc::new(guard);
        let chunks =
            self.chunks.into_iter().map(|bytes| Bytes::from_owner(GuardedChunk { bytes, _guard: guard.clone() }));
        ReplyBody { chunks: chunks.collect(), ..self }
    }

    /// Returns the next chunk to send. A large reply is split into small chunks, so that the client's read progress can
    /// be measured.
    fn next_chunk(&mut self) -> Option<Bytes> {
        let mut chunk = self.chunks.pop_front()?;
        let Some(pending) = &self.pending else { return Some(chunk) };
        if chunk.len() > PendingReply::PROGRESS_BYTES {
            self.chunks.push_front(chunk.split_off(PendingReply::PROGRESS_BYTES));
        }
        pending.advance(chunk.len());
        if self.chunks.is_empty() {
            chunk = Bytes::from_owner(GuardedChunk { bytes: chunk, _guard: pending.clone() });
        }
        Some(chunk)
    }
}

/// A body chunk that keeps a guard alive.
struct GuardedChunk<G> {
    bytes: Bytes,
    _guard: Arc<G>,
}

impl<G> AsRef<[u8]> for GuardedChunk<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl FromIterator<Bytes> for ReplyBody {
    fn from_iter<I: IntoIterator<Item = Bytes>>(chunks: I) -> ReplyBody {
        ReplyBody {
            chunks: chunks.into_iter().filter(|chunk| !chunk.is_empty()).collect(),
            pending: None,
            stream: None,
            stream_bytes: None,
            is_static: false,
        }
    }
}

impl<T: Into<Bytes>> From<T> for ReplyBody {
    fn from(whole: T) -> ReplyBody {
        ReplyBody::from_iter([whole.into()])
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let body = self.get_mut();
        let next = match &mut body.stream {
            None => Poll::Ready(body.next_chunk()),
            Some(stream) => stream.poll_recv(cx),
        };
        if let (Some(left), Poll::Ready(Some(chunk))) = (&mut body.stream_bytes, &next) {
            *left = left.saturating_sub(chunk.len() as u64);
        }
        next.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        let bytes = if self.stream.is_some() { self.stream_bytes } else { Some(self.len() as u64) };
        bytes.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    #[tokio::test]
    async fn chunks_are_concatenated_and_empty_chunks_are_skipped() {
        let body: ReplyBody = ["one, ", "", "two"].into_iter().map(Bytes::from).collect();
        assert_eq!((body.len(), body.size_hint().exact(), body.is_end_stream()), (8, Some(8), false));
        assert_eq!(body.collect().await.map(|sent| sent.to_bytes()), Ok(Bytes::from("one, two")));
        assert!(ReplyBody::from("").is_end_stream(), "an empty body should end immediately");
    }

    #[tokio::test]
    async fn reply_body_keeps_its_guard_alive_until_all_of_its_chunks_are_dropped() {
        let guard = Arc::new(());
        let body: ReplyBody = ["one, ", "two"].into_iter().map(Bytes::from).collect();
        let sent = body.guarded(guard.clone()).collect().await.expect("reading an in-memory body cannot fail");
        assert_eq!(Arc::strong_count(&guard), 2, "the chunks should keep the guard alive after the body is dropped");
        assert_eq!(sent.to_bytes(), "one, two");
        assert_eq!(Arc::strong_count(&guard), 1);
    }
}
