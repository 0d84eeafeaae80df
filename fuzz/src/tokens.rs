//! Fuzz targets for session tokens and OpenID Connect tokens.

use stator_catalog::ClusterKeys;
use stator_iam::session::{Session, SessionKey};
use stator_oidc::{KeySet, Token};
use std::hint::black_box;

/// Opens the input as an access key id and a session token, separated by a space. A fuzzer cannot forge a token, so
/// the input is also decoded as a session's record, which must then survive being issued and opened.
pub fn session(input: &[u8]) {
    let key = SessionKey(ClusterKeys { current: [1; 32], others: vec![[2; 32]] });
    if let Some((access_key, token)) = std::str::from_utf8(input).ok().and_then(|text| text.split_once(' ')) {
        black_box(key.open(access_key, token, 0).is_ok());
    }
    let Ok(session) = stator_format::decode::<Session>(input) else { return };
    let Ok(credentials) = key.issue(&session, [1, 2]) else { return };
    let opened = key.open(&credentials.access_key, &credentials.token.0, 0).ok().map(|(opened, _)| opened);
    assert_eq!(opened, (session.expires_ms > 0).then_some(session));
}

/// Checks the JWT on the input's first line with the JSON Web Key Set that follows it.
pub fn jwt(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let (token, keys) = text.split_once('\n').unwrap_or((text, ""));
    if let (Ok(token), Some(keys)) = (Token::parse(token), KeySet::parse(keys.as_bytes())) {
        black_box((keys.check_signature(&token).is_ok(), token.unverified_claims().strings("aud")));
    }
}
