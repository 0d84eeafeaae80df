//! Authenticates requests by verifying their signatures against the access keys in the catalog.

use crate::settings::Authentication;
use http::request;
use parking_lot::Mutex;
use stator_cluster::Tables;
use stator_dax_protocol::Authorization;
use stator_dynamodb_api::{
    ApiError,
    sigv4::{self, Caller, Claim, Credential, Keyring, SignedRequest, SigningKey, SigningKeyCache},
};
use stator_environment::Clock;
use stator_lambda_api::{Session, SessionKey};
use std::sync::Arc;

/// Capacity of the signing key cache, which has one entry per access key, day and region in use.
const SIGNING_KEYS_MAX: usize = 1_000;

/// Verifies the Signature Version 4 of requests.
pub(crate) struct Authenticator {
    authentication: Authentication,
    keys: CatalogKeys,
}

impl Authenticator {
    pub fn new(authentication: Authentication, tables: Arc<dyn Tables>, clock: Arc<dyn Clock>) -> Authenticator {
        let derived = Mutex::new(SigningKeyCache::new(SIGNING_KEYS_MAX));
        Authenticator { authentication, keys: CatalogKeys { tables, clock, derived } }
    }

    /// Returns the request's headers in the form needed to verify its signature. Empty if authentication is disabled.
    pub fn headers<'h>(&self, head: &'h request::Parts) -> Vec<(&'h str, &'h [u8])> {
        if self.authentication == Authentication::Anyone {
            return Vec::new();
        }
        let mut headers: Vec<(&str, &[u8])> = Vec::with_capacity(head.headers.len() + 1);
        headers.extend(head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
        // HTTP/2 carries the host in `:authority` instead of a `Host` header.
        if !head.headers.contains_key(http::header::HOST)
            && let Some(authority) = head.uri.authority()
        {
            headers.push(("host", authority.as_str().as_bytes()));
        }
        headers
    }

    /// Returns the caller identity that the request claims, or `None` if authentication is disabled. Checks everything
    /// except the signature, which needs the body.
    pub fn claim<'h>(
        &self,
        head: &'h request::Parts,
        headers: &'h [(&'h str, &'h [u8])],
        wall_ms: u64,
    ) -> Result<Option<Claim<'h>>, ApiError> {
        if self.authentication == Authentication::Anyone {
            return Ok(None);
        }
        let now = sigv4::Now { ms: wall_ms, skew_ms: sigv4::SKEW_MS };
        sigv4::claim(&without_body(head, headers), &self.keys, now).map(Some)
    }

    /// Authenticates a DAX connection, and returns its caller and credential. Returns `None` if authentication is
    /// disabled.
    pub fn authorize_connection(
        &self,
        given: &Authorization,
        wall_ms: u64,
    ) -> Result<Option<(Caller, Credential)>, ApiError> {
        if self.authentication == Authentication::Anyone {
            return Ok(None);
        }
        let now = sigv4::Now { ms: wall_ms, skew_ms: sigv4::SKEW_MS };
        sigv4::authorize_connection(given, &self.keys, now).map(Some)
    }

    /// Returns whether the credential that authorized a connection is still valid.
    pub fn is_still_valid(&self, caller: &Caller, credential: &Credential) -> bool {
        sigv4::is_still_valid(caller, credential, &self.keys)
    }

    /// Whether requests need a signature.
    pub fn is_enabled(&self) -> bool {
        self.authentication == Authentication::Verify
    }

    /// Returns the region that the request is signed for, or `None` if authentication is disabled or the signature is
    /// malformed.
    pub fn region(&self, head: &request::Parts) -> Option<String> {
        (self.authentication == Authentication::Verify)
            .then(|| sigv4::signed_region(&without_body(head, &self.headers(head))))
            .flatten()
    }

    /// Verifies the signature over the body as it was sent, and returns the caller.
    pub fn verify_signature(&self, claim: &Claim<'_>, body: &[u8]) -> Result<Caller, ApiError> {
        claim.verify_signature(body, &self.keys)
    }

    /// Returns whether a Lambda function may have sent the request: it was signed with a function's session
    /// credentials, or authentication is disabled.
    pub fn may_be_function(&self, verified: Option<&Caller>) -> bool {
        verified.is_none_or(|caller| self.keys.session(&caller.access_key).is_some())
    }
}

fn without_body<'h>(head: &'h request::Parts, headers: &'h [(&'h str, &'h [u8])]) -> SignedRequest<'h> {
    SignedRequest {
        method: head.method.as_str(),
        path: head.uri.path(),
        query: head.uri.query().unwrap_or_default(),
        headers,
        body: b"",
    }
}

/// Looks up access keys in the catalog and in Lambda function sessions, and caches their derived signing keys.
struct CatalogKeys {
    tables: Arc<dyn Tables>,
    clock: Arc<dyn Clock>,
    derived: Mutex<SigningKeyCache>,
}

impl CatalogKeys {
    fn session(&self, access_key: &str) -> Option<Session> {
        let catalog = self.tables.catalog();
        let now_ms = self.clock.wall_ms();
        let session = SessionKey::of(&catalog, now_ms)?.open(access_key, now_ms)?;
        // A session becomes invalid when its function is deleted.
        catalog.functions().iter().any(|function| function.id == session.function).then_some(session)
    }
}

impl Keyring for CatalogKeys {
    fn credential(&self, access_key: &str) -> Option<Credential> {
        let catalog = self.tables.catalog();
        let Some(key) = catalog.access_keys().get(access_key) else {
            let session = self.session(access_key)?;
            let session_token = Some(session.token.into());
            return Some(Credential { secret: session.secret.into(), session_token, disabled: false });
        };
        Some(Credential { secret: key.secret.0.clone(), session_token: None, disabled: key.disabled })
    }

    fn cached_signing_key(&self, credential_scope: &str, secret: &Arc<str>) -> Option<SigningKey> {
        self.derived.lock().find(credential_scope, secret)
    }

    fn cache_signing_key(&self, credential_scope: &str, secret: &Arc<str>, key: SigningKey) {
        self.derived.lock().insert(credential_scope, secret, key);
    }
}
