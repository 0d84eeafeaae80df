//! Builds requests of DynamoDB's JSON protocol, and signs each with the signer of AWS's SDK.

use crate::{Error, connection::OutgoingRequest, request::Identity};
use bytes::Bytes;
use http::{
    Request,
    header::{CONTENT_TYPE, HOST},
};
use stator_client::Address;
use stator_signer::Signer;

pub struct SignedRequests(Signer);

impl SignedRequests {
    pub fn new(identity: &Identity) -> SignedRequests {
        let signer = Signer::new(&identity.access_key, &identity.secret_key, &identity.region);
        SignedRequests(signer.with_session_token(identity.session_token.as_deref()))
    }

    /// Fails if a header cannot hold the address or the credentials.
    pub fn request(
        &self,
        target: &str,
        extra_header: Option<(&str, &str)>,
        body: String,
        address: &Address,
        now_ms: u64,
    ) -> Result<OutgoingRequest, Error> {
        let mut builder = Request::post("/")
            .header(HOST, address.as_str())
            .header(CONTENT_TYPE, "application/x-amz-json-1.0")
            .header("x-amz-target", target);
        if let Some((name, value)) = extra_header {
            builder = builder.header(name, value);
        }
        let mut request =
            builder.body(()).map_err(|_| Error::Arguments(format!("the address {address} is not valid in a URL")))?;
        self.0.sign(&mut request, body.as_bytes(), now_ms).map_err(|error| Error::Arguments(error.to_string()))?;
        Ok(OutgoingRequest::Http1(Box::new(request.map(|()| Bytes::from(body)))))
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
            let request = SignedRequests::new(&identity).request("Target", None, "{}".into(), &address, 0);
            let request = crate::tests::request(request.expect("valid credentials"));
            let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
            assert_eq!(header("x-amz-security-token"), has_token.then_some("TOKEN"));
            assert_eq!(header("authorization").expect("signed").contains(";x-amz-security-token;"), has_token);
        }
    }
}
