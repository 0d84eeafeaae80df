//! Recovers the spelling of HTTP/1 header names, which the events of REST APIs keep and hyper does not expose.

use parking_lot::Mutex;
use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, ReadBuf};

/// hyper's limit on the number of headers.
const HEADERS_MAX: usize = 100;
/// The capacity that the buffer keeps between requests.
const IDLE_CAPACITY: usize = 2 << 10;

/// A copy of the input from the start of the next head. It is never longer than hyper's read buffer.
#[derive(Default)]
pub(crate) struct HeadBuffer {
    bytes: Vec<u8>,
    /// The number of bytes to skip before the next head.
    body_remaining: u64,
}

impl HeadBuffer {
    fn record(&mut self, input: &[u8]) {
        let skipped = self.skip_body(input.len());
        self.bytes.extend_from_slice(&input[skipped..]);
    }

    fn skip_body(&mut self, available: usize) -> usize {
        let skipped = self.body_remaining.min(available as u64);
        self.body_remaining -= skipped;
        skipped as usize
    }

    /// Returns the names in the head that hyper has just parsed. A body of unknown length ends the recording, so its
    /// request must be the last of the connection.
    pub fn take_names(&mut self, body_length: Option<u64>) -> Vec<String> {
        let mut headers = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut []);
        let Ok(httparse::Status::Complete(length)) = head.parse_with_uninit_headers(&self.bytes, &mut headers) else {
            *self = HeadBuffer { bytes: Vec::new(), body_remaining: u64::MAX };
            return Vec::new();
        };
        let names = head.headers.iter().map(|header| header.name.to_owned()).collect();
        self.body_remaining = body_length.unwrap_or(u64::MAX);
        let skipped = self.skip_body(self.bytes.len() - length);
        self.bytes.drain(..length + skipped);
        self.bytes.shrink_to(IDLE_CAPACITY);
        names
    }
}

/// A reader that copies its input into a [`HeadBuffer`].
pub(crate) struct RecordingReader<R> {
    pub reader: R,
    pub heads: Arc<Mutex<HeadBuffer>>,
}

impl<R: AsyncRead + Unpin> AsyncRead for RecordingReader<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        self.heads.lock().record(&buffer.filled()[start..]);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_names_skips_the_body_wherever_the_input_is_split() {
        let rest = b"X: 1\r\nGET / HTTP/1.1\r\nsECOND: 2\r\n\r\n";
        for split in 0..=rest.len() {
            let mut heads = HeadBuffer::default();
            heads.record(b"PUT / HTTP/1.1\r\nFirst: 1\r\n\r\n");
            heads.record(&rest[..split]);
            assert_eq!(heads.take_names(Some(6)), ["First"]);
            heads.record(&rest[split..]);
            assert_eq!(heads.take_names(Some(0)), ["sECOND"]);
            assert!(heads.bytes.is_empty());
        }
    }
}
