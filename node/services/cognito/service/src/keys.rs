//! Generates a pool's keys, and signs and verifies its tokens (RS256, RFC 7518).

use crate::{
    Cognito,
    api::{Answer, generated::errors},
    unavailable,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256, RsaKeyPair, RsaPublicKeyComponents},
};
use rsa::{
    pkcs1::EncodeRsaPrivateKey,
    rand_core::{TryCryptoRng, TryRng},
    traits::PublicKeyParts,
};
use serde_json::{Map, Value, json};
use stator_catalog::Secret;
use stator_cognito_model::state::{PoolKeys, SigningKey};
use stator_environment::{Holder, Random};
use std::{convert::Infallible, time::Duration};

const KEY_BITS: usize = 2_048;
const EXPONENT: [u8; 3] = [1, 0, 1];
const GENERATION_WAIT_MAX: Duration = Duration::from_secs(20);

struct Generator<'a>(&'a dyn Random);

impl TryRng for Generator<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(self.0.next_u64() as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.next_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill(bytes);
        Ok(())
    }
}

impl TryCryptoRng for Generator<'_> {}

fn generate_key(random: &dyn Random) -> Option<SigningKey> {
    let key = rsa::PrivateKey::new(&mut Generator(random), KEY_BITS).ok()?;
    let (modulus, private) = (key.n_bytes().to_vec(), key.to_pkcs1_der().ok()?.as_bytes().to_vec());
    // ring has stricter rules for keys.
    RsaKeyPair::from_der(&private).ok()?;
    Some(SigningKey { id: URL_SAFE_NO_PAD.encode(digest(&SHA256, &modulus)), modulus, private: Secret(private) })
}

/// Generates the keys of a new pool.
pub(crate) async fn generate(cognito: &Cognito) -> Answer<PoolKeys> {
    let (random, secret) = (cognito.environment.random.clone(), Secret(cognito.random()));
    let job = move || {
        let mut keys = (0..8).filter_map(|_| generate_key(&*random));
        Some(PoolKeys { id_token: keys.next()?, access_token: keys.next()?, secret })
    };
    let turn = (Holder::of(""), GENERATION_WAIT_MAX);
    let generated = cognito.threads.key_generation.run(&cognito.environment, turn, job).await;
    let busy = || errors::TOO_MANY_REQUESTS.response("Too many user pools are being created: try again later.");
    generated.ok_or_else(busy)?.ok_or_else(|| unavailable("cannot generate a key"))
}

/// Returns a JWT. It takes about a millisecond.
pub(crate) fn sign(key: &SigningKey, claims: Map<String, Value>) -> Answer<String> {
    let parts = [json!({"kid": key.id, "alg": "RS256"}), claims.into()];
    let text = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let pair = RsaKeyPair::from_der(&key.private.0).map_err(unavailable)?;
    let mut signature = vec![0; pair.public().modulus_len()];
    // The padding of PKCS #1 is deterministic, so the random source is not read.
    pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature).map_err(unavailable)?;
    Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// Returns the claims of a JWT, without verifying them.
pub(crate) fn unverified_claims(token: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
}

/// Returns whether [`sign`] has made the token with this key.
pub(crate) fn is_signed(key: &SigningKey, token: &str) -> bool {
    let Some((text, signature)) = token.rsplit_once('.') else { return false };
    let public = RsaPublicKeyComponents { n: &key.modulus[..], e: &EXPONENT[..] };
    let is_valid = |signature: Vec<u8>| public.verify(&RSA_PKCS1_2048_8192_SHA256, text.as_bytes(), &signature).is_ok();
    URL_SAFE_NO_PAD.decode(signature).is_ok_and(is_valid)
}
