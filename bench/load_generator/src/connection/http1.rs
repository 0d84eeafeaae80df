//! A minimal HTTP/1.1 client for load generation. It does one write per request, requires a Content-Length in replies,
//! and counts body bytes in the read buffer.
//!
//! hyper's client would work, but it keeps a task, two channels and header maps per connection. That doubles the load
//! generator's CPU time, which is then unavailable to a server on the same machine.

use super::{REFUSAL_BYTES_MAX, Reply};
use stator_client::ROUTE_HEADER;
use std::io::{self, ErrorKind};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Size of the read buffer. A reply's head must fit in it. Longer bodies are read in chunks of this size.
const BUFFER_BYTES: usize = 64 * 1024;
const HEADERS_MAX: usize = 64;

pub struct Http1 {
    stream: TcpStream,
    buffer: Box<[u8]>,
    /// Whether the server keeps the connection open for another request.
    pub keep_alive: bool,
    /// The `x-stator-route` header of the last reply.
    pub route_hint: Option<String>,
}

/// The parsed head of an HTTP reply, including its length in bytes.
#[derive(PartialEq, Eq, Debug)]
struct Head {
    head_bytes: usize,
    status: u16,
    body_bytes: usize,
    keep_alive: bool,
    route_hint: Option<String>,
}

impl Http1 {
    pub fn new(stream: TcpStream) -> Http1 {
        Http1 { stream, buffer: vec![0; BUFFER_BYTES].into(), keep_alive: true, route_hint: None }
    }

    /// Sends a request (head and body) and reads the whole reply.
    pub async fn exchange(&mut self, request: &[u8], keep_bytes_max: usize) -> io::Result<Reply> {
        self.stream.write_all(request).await?;
        let (Head { head_bytes, status, body_bytes, keep_alive, route_hint }, mut filled) = self.head().await?;
        (self.keep_alive, self.route_hint) = (keep_alive, route_hint);
        let keep_bytes_max = if status == 200 { keep_bytes_max } else { REFUSAL_BYTES_MAX };
        let (mut kept, mut from, mut left) = (Vec::new(), head_bytes, body_bytes);
        loop {
            let part = self.buffer.get(from..filled).unwrap_or_default();
            left = left
                .checked_sub(part.len())
                .ok_or_else(|| invalid("the reply body is longer than its Content-Length"))?;
            kept.extend(part.iter().take(keep_bytes_max - kept.len()));
            if left == 0 {
                break;
            }
            (from, filled) = (0, self.read(0).await?);
        }
        match status {
            200 => Ok(Reply::Success { body_bytes, kept }),
            status => Ok(Reply::Refused { status, body: String::from_utf8_lossy(&kept).into_owned() }),
        }
    }

    /// Reads the head of the reply. Returns it with the number of bytes in the buffer.
    async fn head(&mut self) -> io::Result<(Head, usize)> {
        let mut filled = 0;
        loop {
            filled = self.read(filled).await?;
            if let Some(head) = parse(self.buffer.get(..filled).unwrap_or_default())? {
                return Ok((head, filled));
            }
            if filled == self.buffer.len() {
                return Err(invalid("the head of the reply is too long"));
            }
        }
    }

    /// Reads more bytes into the buffer after the first `filled`, and returns the new number of bytes in the buffer.
    async fn read(&mut self, filled: usize) -> io::Result<usize> {
        match self.stream.read(self.buffer.get_mut(filled..).unwrap_or_default()).await? {
            0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")),
            read => Ok(filled + read),
        }
    }
}

/// Parses the head of a reply. Returns `None` if the head is still incomplete.
fn parse(bytes: &[u8]) -> io::Result<Option<Head>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let status = response.parse(bytes).map_err(|error| invalid(&error.to_string()))?;
    let (httparse::Status::Complete(head_bytes), Some(status)) = (status, response.code) else { return Ok(None) };
    let (mut body_bytes, mut keep_alive, mut route_hint) = (None, true, None);
    for header in response.headers {
        if header.name.eq_ignore_ascii_case("content-length") {
            body_bytes = std::str::from_utf8(header.value).ok().and_then(|value| value.trim().parse().ok());
        } else if header.name.eq_ignore_ascii_case("connection") {
            keep_alive = !header.value.eq_ignore_ascii_case(b"close");
        } else if header.name.eq_ignore_ascii_case(ROUTE_HEADER) {
            route_hint = std::str::from_utf8(header.value).ok().map(str::to_owned);
        }
    }
    let body_bytes = body_bytes.ok_or_else(|| invalid("replies without a Content-Length are not supported"))?;
    Ok(Some(Head { head_bytes, status, body_bytes, keep_alive, route_hint }))
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Reads a reply that arrives in the given chunks. Returns its status, body length and keep-alive flag, or `None`
    /// on an error.
    async fn check(chunks: &'static [&'static str]) -> Option<(u16, usize, bool)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let stream =
            TcpStream::connect(listener.local_addr().expect("bound")).await.expect("the listener accepts connections");
        let (mut peer, _) = listener.accept().await.expect("the client has connected");
        peer.set_nodelay(true).expect("TCP_NODELAY can be set");
        let writer = tokio::spawn(async move {
            let mut request_bytes = [0; 3];
            peer.read_exact(&mut request_bytes).await.expect("the client sends a request");
            for chunk in chunks {
                peer.write_all(chunk.as_bytes()).await.expect("the client is still reading");
                tokio::task::yield_now().await;
            }
        });
        let mut connection = Http1::new(stream);
        let reply = connection.exchange(b"ask", 4).await;
        writer.await.expect("the writer task does not panic");
        match reply.ok()? {
            Reply::Success { body_bytes, kept } => {
                assert!(kept.len() <= 4);
                Some((200, body_bytes, connection.keep_alive))
            }
            Reply::Refused { status, body } => Some((status, body.len(), connection.keep_alive)),
        }
    }

    #[tokio::test]
    async fn fragmented_replies_are_read_and_malformed_ones_rejected() {
        for (chunks, expected) in [
            (&["HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"] as &[&str], Some((200, 5, true))),
            (&["HTTP/1.1 20", "0 OK\r\ncontent-length:5\r", "\n\r\nhe", "llo"], Some((200, 5, true))),
            (&["HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"], Some((200, 0, false))),
            (&["HTTP/1.1 400 Bad\r\nContent-Length: 6\r\n\r\nno", " way"], Some((400, 6, true))),
            (&["HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel"], None),
            (&["HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhel"], None),
            (&["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"], None),
            (&["SSH-2.0-x\r\n"], None),
            (&[], None),
        ] {
            assert_eq!(check(chunks).await, expected, "{chunks:?}");
        }
    }
}
