//! A minimal HTTP client, for requests that a proper client would never send.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpStream},
    time::Duration,
};

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// An HTTP response. `status` is 0 if the connection closed without a status line.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub body: String,
}

/// Sends a GET request and returns the response. Fails if the server does not respond.
pub fn get(address: &str, path: &str) -> std::io::Result<Reply> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    exchange(address, request.as_bytes(), AfterSend::Listen)
}

/// Sends an unsigned request for a DynamoDB operation, with `body` as the raw body.
pub fn post(address: &str, operation: &str, body: &[u8]) -> std::io::Result<Reply> {
    let head = format!(
        "POST / HTTP/1.1\r\nhost: {address}\r\nx-amz-target: DynamoDB_20120810.{operation}\r\ncontent-type: \
         application/x-amz-json-1.0\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    exchange(address, &[head.as_bytes(), body].concat(), AfterSend::Listen)
}

/// The client's behavior after it has sent all its bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AfterSend {
    Listen,
    /// Like [`AfterSend::Listen`], but first shuts down the sending side. A node does not have to respond in that case.
    CloseSending,
}

/// Sends the bytes, and reads the response until the connection closes.
pub fn exchange(address: &str, bytes: &[u8], after_send: AfterSend) -> std::io::Result<Reply> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    // A server that rejects a request may close the connection before the whole request has been sent.
    let _ = stream.write_all(bytes);
    if after_send == AfterSend::CloseSending {
        let _ = stream.shutdown(Shutdown::Write);
    }
    let mut answer = Vec::new();
    if let Err(error) = stream.read_to_end(&mut answer)
        && answer.is_empty()
    {
        return Err(error);
    }
    let answer = String::from_utf8_lossy(&answer);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Ok(Reply { status, body: body.to_owned() })
}
