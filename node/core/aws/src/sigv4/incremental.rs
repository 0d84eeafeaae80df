//! Computes the signatures of consecutive requests without hashing their common beginning again.
//!
//! Without SHA instructions in the CPU, hashing is most of a signature's cost, and the headers of a small request are
//! several times as long as its body.

use super::{
    SigningKey,
    canonical::{CanonicalRequest, Hexadecimal},
    is_same_secret,
};
use ring::{digest, hmac};

/// A longer part of a canonical request is not stored. This fits the usual headers with a session token of 2 KiB.
const PART_BYTES_MAX: usize = 2_560;

/// Signs canonical requests with one key. The result never depends on earlier requests, but the time does.
pub(super) struct IncrementalSigner {
    key: SigningKey,
    /// The key's scope: `date/region/service/aws4_request`.
    scope: String,
    /// The last signing time, and the result of [`SigningKey::start`] for it.
    started: Option<(String, hmac::Context)>,
    /// The leading parts of the last canonical request, each with the hash state after it.
    checkpoints: Vec<(Vec<u8>, digest::Context)>,
}

impl IncrementalSigner {
    pub fn new(key: SigningKey, scope: String) -> IncrementalSigner {
        IncrementalSigner { key, scope, started: None, checkpoints: Vec::new() }
    }

    /// Returns the signature of a request with the signing time `date`, such as `20150830T123600Z`.
    pub fn sign(&mut self, request: &CanonicalRequest, date: &str) -> Hexadecimal {
        let hash = Hexadecimal::of(self.hash(request));
        self.started.take_if(|(last, _)| last.as_str() != date);
        let (_, started) = self.started.get_or_insert_with(|| (date.to_owned(), self.key.start(date, &self.scope)));
        let mut state = started.clone();
        state.update(hash.as_bytes());
        Hexadecimal::of(state.sign())
    }

    fn hash(&mut self, request: &CanonicalRequest) -> digest::Digest {
        let [head @ .., body_hash] = request.parts();
        // Compare in constant time, because a signed header may hold a secret.
        let same = self.checkpoints.iter().zip(head).take_while(|((last, _), part)| is_same_secret(last, part)).count();
        self.checkpoints.truncate(same);
        let last = self.checkpoints.last();
        let mut state = last.map_or_else(|| digest::Context::new(&digest::SHA256), |(_, state)| state.clone());
        for (position, part) in head.into_iter().enumerate().skip(same) {
            state.update(part);
            // A state covers all earlier parts too, so it is stored only if they are.
            if self.checkpoints.len() == position && part.len() <= PART_BYTES_MAX {
                self.checkpoints.push((part.to_vec(), state.clone()));
            }
        }
        state.update(body_hash);
        state.finish()
    }
}
