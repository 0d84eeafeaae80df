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
use stator_catalog::{Catalog, Secret};
use stator_cluster::Node;
use stator_cognito_model::state::{PoolChange, PoolKeys, PoolUpdate, SigningKey, UserPool, UserPools};
use stator_environment::{Holder, Random};
use stator_jobs::{Job, change_catalog};
use std::{convert::Infallible, sync::Arc, time::Duration};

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

fn generate_signing_keys(random: &dyn Random) -> Option<[SigningKey; 2]> {
    let mut keys = (0..8).filter_map(|_| generate_key(random));
    Some([keys.next()?, keys.next()?])
}

/// Generates the keys of a new pool.
pub(crate) async fn generate(cognito: &Cognito) -> Answer<PoolKeys> {
    let (random, secret) = (cognito.environment.random.clone(), Secret(cognito.random()));
    let job = move || {
        let [id_token, access_token] = generate_signing_keys(&*random)?;
        Some(PoolKeys { id_token, access_token, secret })
    };
    let turn = (Holder::of(""), GENERATION_WAIT_MAX);
    let generated = cognito.threads.key_generation.run(&cognito.environment, turn, job).await;
    let busy = || errors::TOO_MANY_REQUESTS.response("Too many user pools are being created: try again later.");
    generated.ok_or_else(busy)?.ok_or_else(|| unavailable("cannot generate a key"))
}

/// Gives signing keys to the pools of a clone or a restore.
pub(crate) struct KeyGeneration(pub Arc<Node>);

impl Job for KeyGeneration {
    const NAME: &'static str = "user pool key generation";
    const CONCURRENCY: usize = 1;
    /// The id of a pool.
    type Id = String;
    type Error = String;

    fn due(&self, catalog: &Catalog) -> Vec<String> {
        let pools = catalog.section::<UserPools>().iter();
        pools.filter(|pool| !pool.has_signing_keys()).map(|pool| pool.id.clone()).collect()
    }

    async fn work(&self, id: &String) -> Result<(), String> {
        if !self.due(&self.0.catalog()).contains(id) {
            return Ok(());
        }
        let random = self.0.environment().random.clone();
        let keys = self.0.environment().blocking(move || generate_signing_keys(&*random)).await.flatten();
        let update = PoolUpdate::SigningKeys(Box::new(keys.ok_or("cannot generate a key")?));
        let change = PoolChange::Update(id.clone(), Box::new(update));
        change_catalog(&self.0, change.into()).await.map_err(|error| error.to_string())
    }

    async fn failed(&self, pool: &String, error: String, _: Duration) {
        tracing::warn!(error, pool, "cannot give new keys to a cloned or restored user pool; will retry");
    }
}

/// Returns the pool once it has signing keys. Fails with status 500 if [`KeyGeneration`] does not reach it in time.
pub(crate) async fn wait(cognito: &Cognito, pool: &Arc<UserPool>) -> Answer<Arc<UserPool>> {
    if pool.has_signing_keys() {
        return Ok(pool.clone());
    }
    let find =
        |catalog: &Catalog| catalog.section::<UserPools>().get(&pool.id).filter(|it| it.has_signing_keys()).cloned();
    let tables = &cognito.items.tables;
    tables.wait_until_catalog(&|catalog| find(catalog).is_some(), cognito.deadline()).await;
    find(&tables.catalog()).ok_or_else(|| unavailable("a cloned or restored user pool has no new keys yet"))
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
