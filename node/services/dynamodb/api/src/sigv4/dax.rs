//! Verifies the signatures of DAX connections. The client signs a fixed HTTP request that it never sends, and the
//! signature does not cover the session token.

use super::{
    Caller, Claim, Credential, DAX_SERVICE, Form, Keyring, Now, SignedRequest, check_scope, claim_of, claims::Claims,
    date,
};
use crate::error_table::ApiError;
use stator_dax_protocol::Authorization;

/// The `host` values that DAX clients sign. The Go client uses the URL form.
const HOSTS: [&[u8]; 2] = [b"dax.amazonaws.com", b"https://dax.amazonaws.com"];

/// Authenticates a DAX connection. Returns the caller and its credential. Requests on the connection belong to that
/// caller for as long as the credential stays valid.
pub fn authorize_connection(
    given: &Authorization,
    keyring: &dyn Keyring,
    now: Now,
) -> Result<(Caller, Credential), ApiError> {
    let mut lines = given.string_to_sign.split('\n').skip(1);
    let (date_text, scope) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let date_ms = date::read_basic(date_text).ok_or_else(|| {
        ApiError::IncompleteSignature("The string to sign has no date in ISO-8601 basic format.".to_owned())
    })?;
    let mut refusal = ApiError::UnrecognizedClient;
    for host in HOSTS {
        let headers = [("host", host), ("x-amz-date", date_text.as_bytes())];
        let head = SignedRequest { method: "POST", path: "/", query: "", headers: &headers, body: b"" };
        let claims = Claims {
            form: Form::Header,
            credential: format!("{}/{scope}", given.access_key).into(),
            signed_headers: vec!["host", "x-amz-date"],
            signature: given.signature.as_str().into(),
            date_text: date_text.into(),
            date_ms,
            session_token: given.session_token.as_deref().map(Into::into),
        };
        check_scope(&claims.scope(), date_text, DAX_SERVICE)?;
        let claim: Claim<'_> = claim_of(head, claims, keyring, now)?;
        match claim.verify_signature(b"", keyring) {
            Ok(caller) => return Ok((caller, claim.credential)),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

/// Returns whether the access key that authorized a connection still exists, is enabled and has the same secret.
pub fn is_still_valid(caller: &Caller, credential: &Credential, keyring: &dyn Keyring) -> bool {
    let now = keyring.credential(&caller.access_key);
    now.is_some_and(|now| !now.disabled && now.secret == credential.secret)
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
    fn signed() -> Authorization {
        Authorization {
            access_key: "AKID".to_owned(),
            signature: "42072a2f6d8c92a21aecd176b7eeee3a52b5daeb55e7f818166d0d2e32ac2934".to_owned(),
            string_to_sign: "AWS4-HMAC-SHA256\n20261221T162649Z\n20261221/us-east-1/dax/aws4_request\n\
                             e848009593867a6bd25a9ef84d8c29ab6088c37790a6701d41274d5d1c0820e8"
                .to_owned(),
            session_token: None,
        }
    }

    const SIGNED_MS: u64 = 1_797_870_409_000;

    fn check(given: &Authorization, token: Option<&'static str>, ms: u64) -> Result<String, ApiError> {
        let now = Now { ms, skew_ms: SKEW_MS };
        authorize_connection(given, &OneKey { token }, now).map(|(caller, _)| caller.access_key)
    }

    #[test]
    fn dax_connection_requires_a_valid_and_recent_signature() {
        assert_eq!(check(&signed(), None, SIGNED_MS), Ok("AKID".to_owned()));
        for ms in [SIGNED_MS - SKEW_MS - 1_000, SIGNED_MS + SKEW_MS + 1_000] {
            assert!(matches!(check(&signed(), None, ms), Err(ApiError::InvalidSignature(_))), "{ms}");
        }
        let forged = Authorization { signature: "0".repeat(64), ..signed() };
        assert!(matches!(check(&forged, None, SIGNED_MS), Err(ApiError::InvalidSignature(_))));
        let of_another_service = signed().string_to_sign.replace("/dax/", "/dynamodb/");
        let other = Authorization { string_to_sign: of_another_service, ..signed() };
        assert!(matches!(check(&other, None, SIGNED_MS), Err(ApiError::InvalidSignature(_))));
        let empty = Authorization { string_to_sign: String::new(), ..signed() };
        assert!(matches!(check(&empty, None, SIGNED_MS), Err(ApiError::IncompleteSignature(_))));
    }

    #[test]
    fn dax_connection_checks_the_session_token_although_the_signature_does_not_cover_it() {
        assert_eq!(check(&signed(), Some("token"), SIGNED_MS), Err(ApiError::UnrecognizedClient));
        let with_token = Authorization { session_token: Some("token".to_owned()), ..signed() };
        assert_eq!(check(&with_token, Some("token"), SIGNED_MS), Ok("AKID".to_owned()));
        assert_eq!(check(&with_token, None, SIGNED_MS), Err(ApiError::UnexpectedSessionToken));
    }
}
