//! The body of every response, in pieces: items are sent from where they were read, without a copy.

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

#[derive(Clone, Debug, Default)]
pub(crate) struct ReplyBody {
    pieces: VecDeque<Bytes>,
    /// The memory of a large reply. It is held until the last piece is written.
    pub pending: Option<Arc<PendingReply>>,
}

impl ReplyBody {
    /// Bytes that are not sent yet.
    pub fn len(&self) -> usize {
        self.pieces().map(Bytes::len).sum()
    }

    pub fn pieces(&self) -> impl Iterator<Item = &Bytes> {
        self.pieces.iter()
    }

    /// Drops `guard` only after the last byte was sent. The body itself is dropped earlier, as the connection takes its pieces.
    pub fn guarded<G: Send + Sync + 'static>(self, guard: G) -> ReplyBody {
        let guard = Arc::new(guard);
        let pieces = self.pieces.into_iter().map(|bytes| Bytes::from_owner(Guarded { bytes, _guard: guard.clone() }));
        ReplyBody { pieces: pieces.collect(), pending: self.pending }
    }

    /// The next piece for the connection. A large reply is handed over in short pieces, which shows the client's
    /// progress.
    fn next_piece(&mut self) -> Option<Bytes> {
        let mut piece = self.pieces.pop_front()?;
        let Some(pending) = &self.pending else { return Some(piece) };
        if piece.len() > PendingReply::PROGRESS_BYTES {
            self.pieces.push_front(piece.split_off(PendingReply::PROGRESS_BYTES));
        }
        pending.advance(piece.len());
        if self.pieces.is_empty() {
            piece = Bytes::from_owner(Guarded { bytes: piece, _guard: pending.clone() });
        }
        Some(piece)
    }
}

/// A piece that keeps the guard alive.
struct Guarded<G> {
    bytes: Bytes,
    _guard: Arc<G>,
}

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl FromIterator<Bytes> for ReplyBody {
    fn from_iter<I: IntoIterator<Item = Bytes>>(pieces: I) -> ReplyBody {
        ReplyBody { pieces: pieces.into_iter().filter(|piece| !piece.is_empty()).collect(), pending: None }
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

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.get_mut().next_piece().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.pieces.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    #[tokio::test]
    async fn pieces_are_sent_as_one() {
        let body: ReplyBody = ["one, ", "", "two"].into_iter().map(Bytes::from).collect();
        assert_eq!((body.len(), body.size_hint().exact(), body.is_end_stream()), (8, Some(8), false));
        assert_eq!(body.collect().await.map(|sent| sent.to_bytes()), Ok(Bytes::from("one, two")));
        assert!(ReplyBody::from("").is_end_stream(), "nobody waits for an empty piece");
    }

    #[tokio::test]
    async fn a_guard_stays_as_long_as_any_byte() {
        let guard = Arc::new(());
        let body: ReplyBody = ["one, ", "two"].into_iter().map(Bytes::from).collect();
        let sent = body.guarded(guard.clone()).collect().await.expect("nothing can fail");
        assert_eq!(Arc::strong_count(&guard), 2, "the body is gone, its bytes are not");
        assert_eq!(sent.to_bytes(), "one, two");
        assert_eq!(Arc::strong_count(&guard), 1);
    }
}
