//! Temporary credentials for functions. The access key id encodes the function and the expiry time, and the session
//! token ends with the role. The secret and the rest of the token are derived from these and from a key that only the
//! cluster's nodes know. Any node can therefore verify the credentials, and nothing is stored.

use crate::state::FunctionId;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use stator_catalog::{Catalog, ClusterKeys, TrustedAuthorities};
use std::fmt;

/// The prefix of a function's access key id: AWS's prefix for temporary keys, plus `F` for function.
const PREFIX: &str = "ASIAF";
/// The number of hex digits in each field of an access key id: function id, expiry time and a random number. The id's
/// last four digits identify the cluster key from which the credentials were derived.
const DIGITS: [usize; 3] = [16, 16, 16];
/// The length in bytes of the authentication code with which a session token starts.
const CODE_BYTES: usize = 32;

/// Issues and verifies the temporary credentials of a cluster's functions.
#[derive(Clone, Debug)]
pub struct SessionKey(ClusterKeys);

/// The temporary credentials that a function signs its requests with.
#[derive(Clone, PartialEq, Eq)]
pub struct Session {
    /// The function that the credentials were issued to.
    pub function: FunctionId,
    /// The ARN of the execution role.
    pub role: String,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The access key id (`AWS_ACCESS_KEY_ID`).
    pub access_key: String,
    /// The secret access key (`AWS_SECRET_ACCESS_KEY`).
    pub secret: String,
    /// The session token (`AWS_SESSION_TOKEN`).
    pub token: String,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

impl SessionKey {
    /// Derives the key for issuing function credentials from the cluster CA. Returns `None` if the cluster is not
    /// initialized yet.
    pub fn of(catalog: &Catalog, now_ms: u64) -> Option<SessionKey> {
        TrustedAuthorities::of(catalog).keys("sessions of functions", now_ms).map(SessionKey)
    }

    /// Issues credentials for `function` and `role`, valid until `expires_ms`. `random` makes the access key id unique.
    pub fn issue(&self, function: FunctionId, role: &str, expires_ms: u64, random: u64) -> Session {
        let number = random & !0xFFFF | key_fingerprint(&self.0.current);
        let access_key = format!("{PREFIX}{:016X}{expires_ms:016X}{number:016X}", function.0);
        derive(&self.0.current, function, role.to_owned(), expires_ms, access_key)
    }

    /// Reconstructs a function's temporary credentials from their access key id and the role in their token. Returns
    /// `None` if they are malformed or expired. This does not authenticate the client: its token must still be compared
    /// with the returned one, and its signature checked against the secret.
    pub fn open(&self, access_key: &str, token: &str, now_ms: u64) -> Option<Session> {
        let digits = access_key.strip_prefix(PREFIX)?;
        (digits.len() == DIGITS.iter().sum::<usize>()).then_some(())?;
        digits.bytes().all(|digit| digit.is_ascii_digit() || (b'A'..=b'F').contains(&digit)).then_some(())?;
        let number = |from: usize| u64::from_str_radix(digits.get(from..from + 16)?, 16).ok();
        let (function, expires_ms, random) = (FunctionId(number(0)?), number(16)?, number(32)?);
        // With an unknown fingerprint, derive credentials that the caller's comparison then rejects.
        let key = self.0.all().find(|key| key_fingerprint(key) == random & 0xFFFF).unwrap_or(&self.0.current);
        let role = String::from_utf8(STANDARD.decode(token).ok()?.get(CODE_BYTES..)?.to_vec()).ok()?;
        (now_ms < expires_ms).then(|| derive(key, function, role, expires_ms, access_key.to_owned()))
    }
}

fn derive(key: &[u8; 32], function: FunctionId, role: String, expires_ms: u64, access_key: String) -> Session {
    // The access key id has a fixed length, so no other id and role give the same text.
    let subject = format!("{access_key}{role}");
    let secret = STANDARD.encode(code(key, "secret ", &subject));
    let token = STANDARD.encode([code(key, "token ", &subject).as_slice(), role.as_bytes()].concat());
    Session { function, role, expires_ms, secret, token, access_key }
}

/// Returns a 16-bit fingerprint that identifies a cluster key.
fn key_fingerprint(key: &[u8; 32]) -> u64 {
    let [first, second, ..] = code(key, "mark", "");
    u64::from_be_bytes([0, 0, 0, 0, 0, 0, first, second])
}

fn code(key: &[u8; 32], purpose: &str, subject: &str) -> [u8; CODE_BYTES] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts a key of any length");
    mac.update(purpose.as_bytes());
    mac.update(subject.as_bytes());
    mac.finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROLE: &str = "arn:aws:iam::000000000000:role/reader";

    fn key(own: u8) -> SessionKey {
        SessionKey(ClusterKeys { current: [own; 32], others: Vec::new() })
    }

    #[test]
    fn function_secret_key_can_be_derived_from_its_access_key_id_until_it_expires() {
        let session = key(1).issue(FunctionId(7), ROLE, 5_000, 42);
        assert_eq!(key(1).open(&session.access_key, &session.token, 4_999), Some(session.clone()));
        assert_eq!(key(1).open(&session.access_key, &session.token, 5_000), None);
        let other_cluster =
            key(2).open(&session.access_key, &session.token, 0).expect("the access key id should be well-formed");
        assert_ne!(other_cluster.secret, session.secret);
        let longer = session.access_key.replace("1388", "ffff");
        assert_eq!(key(1).open(&longer, &session.token, 0), None, "lower-case hex digits should be rejected");
        let longer = key(1)
            .open(&session.access_key.replace("1388", "FFFF"), &session.token, 0)
            .expect("the access key id should be well-formed");
        assert!(
            longer.secret != session.secret && longer.token != session.token,
            "changing the expiry time should change the secret and the token"
        );
        // During a CA rotation, and for a while afterwards, function credentials derived from either CA remain valid.
        let both = SessionKey(ClusterKeys { current: [2; 32], others: vec![[3; 32], [1; 32]] });
        assert_eq!(both.open(&session.access_key, &session.token, 0), Some(session.clone()));
        assert_ne!(both.issue(FunctionId(7), ROLE, 5_000, 42), session);
        for other in ["", "ASIAF", "AKIATESTROOT00000001", &"ASIAF".repeat(10)] {
            assert_eq!(key(1).open(other, &session.token, 0), None);
        }
    }

    #[test]
    fn changing_or_removing_the_role_in_a_token_changes_the_secret_and_the_expected_token() {
        let session = key(1).issue(FunctionId(7), ROLE, 5_000, 42);
        let decoded = STANDARD.decode(&session.token).expect("the token should be base64");
        for role in ["", "arn:aws:iam::000000000000:role/admin"] {
            let token = STANDARD.encode([&decoded[..CODE_BYTES], role.as_bytes()].concat());
            let opened = key(1).open(&session.access_key, &token, 0).expect("the token should be well-formed");
            assert!(opened.role == role && opened.secret != session.secret && opened.token != token);
        }
        for token in ["", "AAAA", "not base64"] {
            assert_eq!(key(1).open(&session.access_key, token, 0), None);
        }
    }

    #[test]
    fn derivation_of_credentials_is_stable() {
        let session = key(1).issue(FunctionId(7), "", 5_000, 42);
        assert_eq!(
            (session.secret.as_str(), session.token.as_str()),
            ("ChAO9N4s2zcA4jTL+vLpsxYYRWfDEGplW40OOU0GJ0s=", "yPa1vwJwKS1dayTE9mVrqx73nCt8+aSEI26rPrNmuOk=")
        );
    }
}
