//! The client's side of SRP, by the formulas in `docs/design/user-pools.md`. Its secret `a` is 1, which saves a power.

use base64::{Engine, engine::general_purpose::STANDARD};
use crypto_bigint::{
    BoxedUint, Odd,
    modular::{BoxedMontyForm, BoxedMontyParams},
};
use ring::{
    digest::{SHA256, digest},
    hmac,
};
use serde_json::{Value as Json, json};

/// `A`, which equals the generator.
pub(super) const CLIENT_PUBLIC: &str = "2";
const GENERATOR: &[u8] = &[2];
const BITS: u32 = 3_072;
const TIMESTAMP: &str = "Thu Jan 1 01:00:00 UTC 2026";

fn from_hex(text: &str) -> Vec<u8> {
    hex::decode(format!("{text:0>768}")).expect("the number is in hex")
}

fn pad(number: &[u8]) -> Vec<u8> {
    let digits = Vec::from_iter(number.iter().copied().skip_while(|byte| *byte == 0));
    if digits.first().is_some_and(|first| *first < 0x80) { digits } else { [vec![0], digits].concat() }
}

fn hash(parts: &[&[u8]]) -> Vec<u8> {
    digest(&SHA256, &parts.concat()).as_ref().to_vec()
}

fn sign(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &parts.concat()).as_ref().to_vec()
}

/// Returns the `ChallengeResponses` for the parameters of a challenge `PASSWORD_VERIFIER`.
pub(super) fn respond(pool_id: &str, password: &str, challenge: &Json) -> Json {
    let [name, salt, server, block] =
        ["USER_ID_FOR_SRP", "SALT", "SRP_B", "SECRET_BLOCK"].map(|name| challenge[name].as_str().unwrap_or_default());
    let (prime, server) = (from_hex(stator_cognito_service::SRP_PRIME), from_hex(server));
    let modulus = Odd::new(BoxedUint::from_be_slice_truncated(&prime, BITS)).into_option().expect("the prime is odd");
    let group = BoxedMontyParams::new_vartime(modulus);
    let element = |number: &[u8]| BoxedMontyForm::new(BoxedUint::from_be_slice_truncated(number, BITS), &group);
    let exponent = |number: &[u8]| BoxedUint::from_be_slice_truncated(number, 256);

    let identity = [pool_id.rsplit('_').next().unwrap_or_default(), name].concat().into_bytes();
    let x = exponent(&hash(&[&pad(&from_hex(salt)), &hash(&[&identity, b":", password.as_bytes()])]));
    let (k, u) = (element(&hash(&[&pad(&prime), GENERATOR])), hash(&[GENERATOR, &pad(&server)]));
    // S = (B - k g^x)^(a + ux)
    let base = element(&server).sub(&k.mul(&element(GENERATOR).pow(&x)));
    let secret = base.mul(&base.pow(&exponent(&u)).pow(&x)).retrieve().to_be_bytes();
    let key = sign(&sign(&pad(&u), &[&pad(&secret)]), &[b"Caldera Derived Key\x01"]);
    let signature = sign(&key[..16], &[&identity, &STANDARD.decode(block).unwrap_or_default(), TIMESTAMP.as_bytes()]);
    json!({
        "USERNAME": name, "TIMESTAMP": TIMESTAMP, "PASSWORD_CLAIM_SECRET_BLOCK": block,
        "PASSWORD_CLAIM_SIGNATURE": STANDARD.encode(signature),
    })
}
