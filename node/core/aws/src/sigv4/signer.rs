//! Client-side SigV4 signing, used by Stator's own client and by tests.

use super::{
    ALGORITHM, SignedRequest, SigningKey, TERMINATOR, canonical::canonical_request, claims::Form, date,
    incremental::IncrementalSigner,
};
use std::{borrow::Cow, fmt};

/// Signs requests with one access key for one region and service. Caches the signing key of the current day.
pub struct Signer {
    access_key: String,
    secret: String,
    region: String,
    service: &'static str,
    session_token: Option<String>,
    today: Option<Box<IncrementalSigner>>,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer")
            .field("access_key", &self.access_key)
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

/// The headers that the caller must add to a request after signing it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SignerHeaders {
    /// Value of the `Authorization` header.
    pub authorization: String,
    /// Value of the `x-amz-date` header.
    pub date: String,
}

impl Signer {
    /// Creates a signer for DynamoDB with an access key and region, without a session token.
    pub fn new(access_key: impl Into<String>, secret: impl Into<String>, region: impl Into<String>) -> Signer {
        Signer {
            access_key: access_key.into(),
            secret: secret.into(),
            region: region.into(),
            service: "dynamodb",
            session_token: None,
            today: None,
        }
    }

    /// Signs for another service, such as `sts`.
    pub fn with_service(self, service: &'static str) -> Signer {
        Signer { service, today: None, ..self }
    }

    /// Sets the session token of temporary credentials. The token is signed as `x-amz-security-token`, and the caller
    /// must also send that header.
    pub fn with_session_token(self, token: impl Into<String>) -> Signer {
        Signer { session_token: Some(token.into()), ..self }
    }

    /// Signs the request, with all of its headers, at time `now_ms`. The headers must include `host` and must not
    /// include `x-amz-date`.
    pub fn sign(&mut self, request: &SignedRequest<'_>, now_ms: u64) -> SignerHeaders {
        let date = date::basic(now_ms);
        let day = date.get(..8).unwrap_or_default();
        let mut headers: Vec<(&str, &[u8])> = Vec::with_capacity(request.headers.len() + 2);
        headers.extend_from_slice(request.headers);
        headers.push(("x-amz-date", date.as_bytes()));
        if let Some(token) = &self.session_token {
            headers.push(("x-amz-security-token", token.as_bytes()));
        }
        let mut names: Vec<Cow<'_, str>> = headers.iter().map(|(name, _)| lowercase(name)).collect();
        names.sort_unstable();
        names.dedup();

        if self.today.as_ref().is_none_or(|signer| !signer.scope().starts_with(day)) {
            let key = SigningKey::of_day(&self.secret, day, &self.region, self.service);
            let scope = format!("{day}/{}/{}/{TERMINATOR}", self.region, self.service);
            self.today = key.map(|key| Box::new(IncrementalSigner::new(key, scope)));
        }
        let signer = self.today.as_mut().expect("signing key derivation cannot fail, because the scope has five parts");
        let request = SignedRequest { headers: &headers, ..*request };
        let signature = signer.sign(&canonical_request(&request, &names, Form::Header), &date);
        let (access_key, scope, names) = (self.access_key.as_str(), signer.scope(), names.join(";"));
        let signature = signature.as_str();
        let authorization =
            [ALGORITHM, " Credential=", access_key, "/", scope, ", SignedHeaders=", &names, ", Signature=", signature];
        SignerHeaders { authorization: authorization.concat(), date }
    }
}

fn lowercase(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { name.into() }
}
