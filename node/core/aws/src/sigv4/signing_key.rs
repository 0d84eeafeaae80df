//! SigV4 signing keys, and a bounded cache for them.

use super::{ALGORITHM, canonical::Hexadecimal};
use ring::hmac;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// A SigV4 signing key, derived from a secret for one day, region and service. Stores the keyed HMAC state, so that
/// signing need not process the key again.
#[derive(Clone)]
pub struct SigningKey(hmac::Key);

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey")
    }
}

impl SigningKey {
    /// Derives the key for a credential scope, `access key/date/region/service/aws4_request`. Returns `None` if the
    /// scope has fewer than five parts.
    pub fn derive(credential_scope: &str, secret: &str) -> Option<SigningKey> {
        let mut parts = credential_scope.rsplitn(5, '/');
        let (terminator, service, region, date) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        parts.next()?;
        let seed = [b"AWS4", secret.as_bytes()].concat();
        let mut key = keyed(&seed);
        for part in [date, region, service, terminator] {
            key = keyed(hmac::sign(&key, part.as_bytes()).as_ref());
        }
        Some(SigningKey(key))
    }

    /// Returns the signature of `string_to_sign` in lowercase hexadecimal.
    pub(super) fn sign(&self, string_to_sign: &str) -> String {
        Hexadecimal::of(hmac::sign(&self.0, string_to_sign.as_bytes())).as_str().to_owned()
    }

    /// Returns the HMAC state after all lines of a string to sign except the last, the canonical request's hash.
    pub(super) fn start(&self, date: &str, scope: &str) -> hmac::Context {
        let mut state = hmac::Context::with_key(&self.0);
        for line in [ALGORITHM, date, scope] {
            state.update(line.as_bytes());
            state.update(b"\n");
        }
        state
    }
}

fn keyed(key: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key)
}

/// A cache of signing keys by credential scope. Holds at most `keys_max` entries, and is cleared when it is full.
///
/// A lookup must present the secret that the entry was derived from. An access key that is recreated with the same id
/// therefore never gets a stale signing key.
#[derive(Debug)]
pub struct SigningKeyCache {
    keys: BTreeMap<String, (Arc<str>, SigningKey)>,
    keys_max: usize,
}

impl SigningKeyCache {
    /// Creates an empty cache that holds at most `keys_max` signing keys.
    pub fn new(keys_max: usize) -> SigningKeyCache {
        SigningKeyCache { keys: BTreeMap::new(), keys_max }
    }

    /// Returns the cached key for the scope, if it was derived from `secret`.
    pub fn find(&self, credential_scope: &str, secret: &Arc<str>) -> Option<SigningKey> {
        let (of, key) = self.keys.get(credential_scope)?;
        (of == secret).then(|| key.clone())
    }

    /// Caches a signing key. Clears the cache first if it is full.
    pub fn insert(&mut self, credential_scope: &str, secret: &Arc<str>, key: SigningKey) {
        if self.keys.len() >= self.keys_max {
            self.keys.clear();
        }
        self.keys.insert(credential_scope.to_owned(), (secret.clone(), key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPE: &str = "AKIDEXAMPLE/20150830/us-east-1/iam/aws4_request";

    /// Uses the worked example from AWS's documentation ("Deriving a signing key").
    #[test]
    fn derived_signing_key_matches_the_aws_example() {
        let key = SigningKey::derive(SCOPE, "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY")
            .expect("the credential scope should have five parts");
        let text = "AWS4-HMAC-SHA256\n20150830T123600Z\n20150830/us-east-1/iam/aws4_request\n\
                    f536975d06c0309214f805bb90ccff089219ecd68b2577efef23edd43b7e1a59";
        assert_eq!(key.sign(text), "5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7");
        assert!(SigningKey::derive("a/b/c/d", "secret").is_none());
    }

    #[test]
    fn signing_key_cache_is_bounded_and_misses_after_a_secret_change() {
        let mut cache = SigningKeyCache::new(2);
        let (old, new): (Arc<str>, Arc<str>) = ("old".into(), "new".into());
        let key = SigningKey::derive(SCOPE, &old).expect("the credential scope should have five parts");
        assert!(cache.find(SCOPE, &old).is_none());
        cache.insert(SCOPE, &old, key.clone());
        assert!(cache.find(SCOPE, &old).is_some() && cache.find(SCOPE, &new).is_none());
        for number in 0..10 {
            cache.insert(&format!("{number}{SCOPE}"), &old, key.clone());
            assert!(cache.keys.len() <= 2);
        }
    }
}
