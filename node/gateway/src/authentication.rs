//! Authenticates requests by verifying their signatures against the access keys in the catalog.

use crate::settings::Authentication;
use http::request;
use parking_lot::Mutex;
use stator_aws::{
    Error,
    sigv4::{self, Caller, Claim, Credential, Keyring, SignedRequest, SigningKey, SigningKeyCache},
};
use stator_catalog::Catalog;
use stator_cluster::Tables;
use stator_environment::Clock;
use std::sync::Arc;

/// Capacity of the signing key cache, which has one entry per access key, day and region in use.
const SIGNING_KEYS_MAX: usize = 1_000;

/// Temporary credentials that a service has issued for a role, such as those of a Lambda function.
pub struct Session {
    pub credential: Credential,
    pub role_arn: String,
    /// The role session name, which is the last part of the caller's ARN.
    pub name: String,
}

/// Looks up the temporary credentials with an access key id. Returns `None` if there are none that are valid at the
/// given time, in milliseconds since the Unix epoch.
pub type OpenSession = fn(&Catalog, &str, u64) -> Option<Session>;

/// Verifies the Signature Version 4 of requests.
pub struct Authenticator {
    authentication: Authentication,
    keys: CatalogKeys,
}

impl Authenticator {
    pub(crate) fn new(
        authentication: Authentication,
        tables: Arc<dyn Tables>,
        clock: Arc<dyn Clock>,
        sessions: Vec<OpenSession>,
    ) -> Authenticator {
        let derived = Mutex::new(SigningKeyCache::new(SIGNING_KEYS_MAX));
        Authenticator { authentication, keys: CatalogKeys { tables, clock, sessions, derived } }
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
    pub(crate) fn claim<'h>(
        &self,
        head: &'h request::Parts,
        headers: &'h [(&'h str, &'h [u8])],
        signing_name: &str,
    ) -> Result<Option<Claim<'h>>, Error> {
        if self.authentication == Authentication::Anyone {
            return Ok(None);
        }
        sigv4::claim(&without_body(head, headers), signing_name, &self.keys, self.keys.now()).map(Some)
    }

    /// Authenticates a connection of a protocol that signs once per connection, and returns its caller and credential.
    /// Returns `None` if authentication is disabled.
    pub fn authenticate_connection(
        &self,
        signature: &sigv4::DetachedSignature<'_>,
    ) -> Result<Option<(Caller, Credential)>, Error> {
        self.is_enabled().then(|| sigv4::authorize_connection(signature, &self.keys, self.keys.now())).transpose()
    }

    /// Returns whether the credential that authenticated a connection is still valid.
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
    pub(crate) fn verify_signature(&self, claim: &Claim<'_>, body: &[u8]) -> Result<Caller, Error> {
        claim.verify_signature(body, &self.keys)
    }

    pub(crate) fn session(&self, catalog: &Catalog, access_key: &str) -> Option<Session> {
        self.keys.session(catalog, access_key)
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

/// Looks up access keys in the catalog and among the temporary credentials that services have issued, and caches their
/// derived signing keys.
struct CatalogKeys {
    tables: Arc<dyn Tables>,
    clock: Arc<dyn Clock>,
    sessions: Vec<OpenSession>,
    derived: Mutex<SigningKeyCache>,
}

impl CatalogKeys {
    fn now(&self) -> sigv4::Now {
        sigv4::Now { ms: self.clock.wall_ms(), skew_ms: sigv4::SKEW_MS }
    }

    fn session(&self, catalog: &Catalog, access_key: &str) -> Option<Session> {
        self.sessions.iter().find_map(|open| open(catalog, access_key, self.clock.wall_ms()))
    }
}

impl Keyring for CatalogKeys {
    fn credential(&self, access_key: &str) -> Option<Credential> {
        let catalog = self.tables.catalog();
        let Some(key) = catalog.access_keys().get(access_key) else {
            return self.session(&catalog, access_key).map(|session| session.credential);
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
