//! Encodes requests of DynamoDB's JSON protocol in wire format, signed the way an SDK signs them.

use crate::Address;
use stator_aws::sigv4::{SignedRequest, Signer};
use std::io::Write;

const CONTENT: &str = "application/x-amz-json-1.0";

/// Signs and encodes requests, reusing one buffer.
pub struct SignedRequests {
    signer: Signer,
    wire: Vec<u8>,
}

impl SignedRequests {
    pub fn new(signer: Signer) -> SignedRequests {
        SignedRequests { signer, wire: Vec::new() }
    }

    /// Returns the head and body of a signed request to `address`. `more_headers` holds extra header lines, which are
    /// not signed.
    pub fn write(&mut self, (target, more_headers): (&str, &str), body: &str, address: &Address, now_ms: u64) -> &[u8] {
        let headers: [(&str, &[u8]); 3] = [
            ("content-type", CONTENT.as_bytes()),
            ("host", address.as_str().as_bytes()),
            ("x-amz-target", target.as_bytes()),
        ];
        let signed = SignedRequest { method: "POST", path: "/", query: "", headers: &headers, body: body.as_bytes() };
        let signature = self.signer.sign(&signed, now_ms);
        self.wire.clear();
        for text in [
            "POST / HTTP/1.1\r\nhost: ",
            address.as_str(),
            "\r\ncontent-type: ",
            CONTENT,
            "\r\nx-amz-target: ",
            target,
            "\r\nx-amz-date: ",
            &signature.date,
            "\r\nauthorization: ",
            &signature.authorization,
        ] {
            self.wire.extend_from_slice(text.as_bytes());
        }
        write!(self.wire, "\r\n{more_headers}content-length: {}\r\n\r\n{body}", body.len())
            .expect("writing to a Vec cannot fail");
        &self.wire
    }
}
