//! Signs notifications with the operator's RSA key (`SignatureVersion` 2).

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::{
    rand::SystemRandom,
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use stator_sns_model::api::notification::Sign;
use std::sync::Arc;

/// An RSA key. Its `Debug` output shows only the public key.
#[derive(Clone, Debug)]
pub struct SigningKey(Arc<RsaKeyPair>);

/// A key with the URL at which subscribers find its certificate.
#[derive(Clone, Debug)]
pub struct Signer {
    pub key: SigningKey,
    pub certificate_url: String,
}

impl SigningKey {
    /// Reads a key of 2,048 to 4,096 bits in the DER encoding of PKCS #8 or PKCS #1. The error is the reason.
    pub fn from_der(der: &[u8]) -> Result<SigningKey, String> {
        let key = RsaKeyPair::from_pkcs8(der).or_else(|error| RsaKeyPair::from_der(der).map_err(|_| error));
        key.map(|key| SigningKey(Arc::new(key))).map_err(|error| error.to_string())
    }
}

impl Sign for Signer {
    fn sign(&self, text: &str) -> String {
        let mut signature = vec![0; self.key.0.public().modulus_len()];
        // The padding of PKCS #1 is deterministic, so the random source is not read.
        if self.key.0.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature).is_err() {
            tracing::error!("cannot sign a notification, so its receiver will reject it");
        }
        STANDARD.encode(signature)
    }

    fn certificate_url(&self) -> &str {
        &self.certificate_url
    }
}
