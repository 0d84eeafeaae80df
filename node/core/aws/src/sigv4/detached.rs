//! Verifies the signatures that authenticate a connection instead of a request, as in the DAX protocol. The client
//! signs a fixed HTTP request that it never sends, and the signature does not cover the session token.

use super::{
    Caller, Claim, Credential, Form, Keyring, Now, SignedRequest, check_scope, claim_of, claims::Claims, date,
};
use crate::Error;

/// The signature of an empty `POST /` request, sent without that request.
#[derive(Clone, Copy)]
pub struct DetachedSignature<'a> {
    /// The signing name that the credential scope must have.
    pub service: &'a str,
    /// The `host` values that the client may have signed.
    pub hosts: &'a [&'a [u8]],
    /// The id of the client's access key.
    pub access_key: &'a str,
    /// The signature, in hexadecimal.
    pub signature: &'a str,
    /// The client's string to sign. Only the time and the credential scope are read from it.
    pub string_to_sign: &'a str,
    /// The session token of temporary credentials.
    pub session_token: Option<&'a str>,
}

/// Authenticates a connection. Returns the caller and its credential. Requests on the connection belong to that caller
/// for as long as the credential stays valid.
pub fn authorize_connection(
    given: &DetachedSignature<'_>,
    keyring: &dyn Keyring,
    now: Now,
) -> Result<(Caller, Credential), Error> {
    let mut lines = given.string_to_sign.split('\n').skip(1);
    let (date_text, scope) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let date_ms = date::read_basic(date_text).ok_or_else(|| {
        Error::IncompleteSignature("The string to sign has no date in ISO-8601 basic format.".to_owned())
    })?;
    let mut refusal = Error::UnrecognizedClient;
    for &host in given.hosts {
        let headers = [("host", host), ("x-amz-date", date_text.as_bytes())];
        let head = SignedRequest { method: "POST", path: "/", query: "", headers: &headers, body: b"" };
        let claims = Claims {
            form: Form::Header,
            credential: format!("{}/{scope}", given.access_key).into(),
            signed_headers: vec!["host", "x-amz-date"],
            signature: given.signature.into(),
            date_text: date_text.into(),
            date_ms,
            session_token: given.session_token.map(Into::into),
        };
        check_scope(&claims.scope(), date_text, given.service)?;
        let claim: Claim<'_> = claim_of(head, claims, keyring, now)?;
        match claim.verify_signature(b"", keyring) {
            Ok(caller) => return Ok((caller, claim.credential)),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

#[cfg(test)]
mod tests {
    use super::{super::SKEW_MS, *};
    use std::sync::Arc;

    struct OneKey {
        token: Option<&'static str>,
    }

    impl Keyring for OneKey {
        fn credential(&self, access_key: &str) -> Option<Credential> {
            let session_token = self.token.map(Arc::from);
            (access_key == "AKID").then(|| Credential { secret: "secret".into(), session_token, disabled: false })
        }
    }

    /// Returns an authorization that a DAX client signed on 21 December 2026.
    fn signed() -> DetachedSignature<'static> {
        DetachedSignature {
            service: "dax",
            hosts: &[b"dax.amazonaws.com", b"https://dax.amazonaws.com"],
            access_key: "AKID",
            signature: "42072a2f6d8c92a21aecd176b7eeee3a52b5daeb55e7f818166d0d2e32ac2934",
            string_to_sign: "AWS4-HMAC-SHA256\n20261221T162649Z\n20261221/us-east-1/dax/aws4_request\n\
                             e848009593867a6bd25a9ef84d8c29ab6088c37790a6701d41274d5d1c0820e8",
            session_token: None,
        }
    }

    const SIGNED_MS: u64 = 1_797_870_409_000;

    fn check(given: &DetachedSignature<'_>, token: Option<&'static str>, ms: u64) -> Result<String, Error> {
        let now = Now { ms, skew_ms: SKEW_MS };
        authorize_connection(given, &OneKey { token }, now).map(|(caller, _)| caller.access_key)
    }

    #[test]
    fn dax_connection_requires_a_valid_and_recent_signature() {
        assert_eq!(check(&signed(), None, SIGNED_MS), Ok("AKID".to_owned()));
        for ms in [SIGNED_MS - SKEW_MS - 1_000, SIGNED_MS + SKEW_MS + 1_000] {
            assert!(matches!(check(&signed(), None, ms), Err(Error::InvalidSignature(_))), "{ms}");
        }
        let zeros = "0".repeat(64);
        let forged = DetachedSignature { signature: &zeros, ..signed() };
        assert!(matches!(check(&forged, None, SIGNED_MS), Err(Error::InvalidSignature(_))));
        let of_another_service = signed().string_to_sign.replace("/dax/", "/dynamodb/");
        let other = DetachedSignature { string_to_sign: &of_another_service, ..signed() };
        assert!(matches!(check(&other, None, SIGNED_MS), Err(Error::InvalidSignature(_))));
        let empty = DetachedSignature { string_to_sign: "", ..signed() };
        assert!(matches!(check(&empty, None, SIGNED_MS), Err(Error::IncompleteSignature(_))));
    }

    #[test]
    fn dax_connection_checks_the_session_token_although_the_signature_does_not_cover_it() {
        assert_eq!(check(&signed(), Some("token"), SIGNED_MS), Err(Error::UnrecognizedClient));
        let with_token = DetachedSignature { session_token: Some("token"), ..signed() };
        assert_eq!(check(&with_token, Some("token"), SIGNED_MS), Ok("AKID".to_owned()));
        assert_eq!(check(&with_token, None, SIGNED_MS), Err(Error::UnexpectedSessionToken));
        for wrong in ["Session-token", "session-tokeN", "session-session-token", "token", ""] {
            let given = DetachedSignature { session_token: Some(wrong), ..signed() };
            assert_eq!(check(&given, Some("session-token"), SIGNED_MS), Err(Error::UnrecognizedClient), "{wrong}");
        }
    }
}
