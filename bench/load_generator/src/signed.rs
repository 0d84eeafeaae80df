//! Encodes requests of DynamoDB's JSON protocol in wire format, signed the way an SDK signs them.

use super::request::Identity;
use stator_aws::sigv4::{SignedRequest, Signer};
use stator_client::Address;
use std::io::Write;

const CONTENT: &str = "application/x-amz-json-1.0";

/// Signs and encodes requests, reusing one buffer.
pub struct SignedRequests {
    signer: Signer,
    /// The header line with the session token, or an empty string.
    token_header: String,
    wire: Vec<u8>,
}

impl SignedRequests {
    pub fn new(identity: &Identity) -> SignedRequests {
        let token_header = identity.session_token.as_ref().map(|token| format!("\r\nx-amz-security-token: {token}"));
        SignedRequests { signer: identity.signer(), token_header: token_header.unwrap_or_default(), wire: Vec::new() }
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
            &self.token_header,
        ] {
            self.wire.extend_from_slice(text.as_bytes());
        }
        write!(self.wire, "\r\n{more_headers}content-length: {}\r\n\r\n{body}", body.len())
            .expect("writing to a Vec cannot fail");
        &self.wire
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_token_is_signed_and_sent_only_if_there_is_one() {
        let address = Address::parse("127.0.0.1:8000").expect("valid address");
        for session_token in [None, Some("TOKEN".to_owned())] {
            let has_token = session_token.is_some();
            let identity =
                Identity { access_key: "A".into(), secret_key: "S".into(), session_token, region: "r".into() };
            let mut requests = SignedRequests::new(&identity);
            let request = String::from_utf8_lossy(requests.write(("Target", ""), "{}", &address, 0));
            assert_eq!(request.contains("\r\nx-amz-security-token: TOKEN\r\n"), has_token);
            assert_eq!(request.contains(";x-amz-security-token;"), has_token);
        }
    }
}
