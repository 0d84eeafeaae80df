//! Authenticates requests by verifying their signatures against long-term access keys and temporary credentials.

mod principals;
mod signature_cache;

pub(crate) use principals::{CredentialKind, Principal};
pub use principals::{OpenSession, Session};
pub(crate) use signature_cache::SignatureCache;

use crate::settings::Authentication;
use http::request;
use parking_lot::Mutex;
use principals::Principals;
use stator_aws::{
    Error,
    sigv4::{self, Caller, Credential, Keyring, SignedRequest, SigningKey, SigningKeyCache, SigningRegion, s3},
};
use stator_cluster::Tables;
use stator_environment::Clock;
use stator_iam::session::Credentials;
use std::{cell::Cell, sync::Arc};

/// Capacity of the signing key cache, which has one entry per access key, day, region and service in use. It fits two
/// keys for each of 5,000 users.
const SIGNING_KEYS_MAX: usize = 12_000;

/// The sender of an admitted request.
#[derive(Clone)]
pub enum Sender {
    /// Authentication is disabled, so no policy applies.
    Anyone,
    /// The request has no signature, and its service [accepts that](crate::Service::ACCEPTS_UNSIGNED). It has no
    /// permissions.
    Unsigned,
    Signed(Authenticated),
}

impl Sender {
    /// Returns the access key and region of the signature, if there is one.
    pub fn caller(&self) -> Option<&Caller> {
        if let Sender::Signed(signed) = self { Some(&signed.caller) } else { None }
    }
}

/// A caller whose signature was verified, with its identity and permissions at that time.
#[derive(Clone)]
pub struct Authenticated {
    pub(crate) caller: Caller,
    pub(crate) principal: Arc<Principal>,
}

/// A request whose headers name a valid credential, but whose signature has not been verified yet.
pub(crate) struct Claim<'h> {
    signature: Signature<'h>,
    principal: Arc<Principal>,
}

enum Signature<'h> {
    /// The headers match those in the connection's cache.
    Cached(sigv4::CachedClaim<'h>),
    /// The headers were parsed. They replace the cached ones once the signature is verified.
    Parsed(Box<sigv4::Claim<'h>>, Option<&'h SignatureCache>),
}

/// Verifies the Signature Version 4 of requests.
pub struct Authenticator {
    authentication: Authentication,
    tables: Arc<dyn Tables>,
    clock: Arc<dyn Clock>,
    principals: Principals,
    signing_keys: Mutex<SigningKeyCache>,
}

impl Authenticator {
    pub(crate) fn new(
        authentication: Authentication,
        tables: Arc<dyn Tables>,
        clock: Arc<dyn Clock>,
        sessions: Vec<OpenSession>,
    ) -> Authenticator {
        let signing_keys = Mutex::new(SigningKeyCache::new(SIGNING_KEYS_MAX));
        Authenticator { authentication, tables, clock, principals: Principals::new(sessions), signing_keys }
    }

    /// Returns the request's headers in the form needed to verify its signature. Empty if authentication is disabled.
    pub fn headers<'h>(&self, head: &'h request::Parts) -> Vec<(&'h str, &'h [u8])> {
        if self.authentication == Authentication::Anyone {
            return Vec::new();
        }
        all_headers(head)
    }

    /// Returns the credential that the request claims, or `None` if authentication is disabled. Checks everything
    /// except the signature, which needs the body. `cache` belongs to the request's connection, if it has one.
    pub(crate) fn claim<'h>(
        &self,
        head: &'h request::Parts,
        headers: &'h [(&'h str, &'h [u8])],
        signing_name: &str,
        cache: Option<&'h SignatureCache>,
    ) -> Result<Option<Claim<'h>>, Error> {
        if self.authentication == Authentication::Anyone {
            return Ok(None);
        }
        let (lookup, request) = (Lookup::new(self), without_body(head, headers));
        if let Some((cached, principal)) = cache.and_then(SignatureCache::get)
            && let Some(claim) = cached.claim(&request, signing_name, lookup.now())
            && principal.is_current(&self.tables.catalog(), lookup.now_ms)
        {
            return Ok(Some(Claim { signature: Signature::Cached(claim), principal }));
        }
        let claim = sigv4::claim(&request, signing_name, &lookup, lookup.now())?;
        let signature = Signature::Parsed(Box::new(claim), cache);
        Ok(Some(Claim { signature, principal: lookup.into_principal()? }))
    }

    /// Verifies the signature over the body as it was sent, and returns the sender. The body may have taken minutes to
    /// arrive, so the credential and its permissions are brought up to date.
    pub(crate) fn verify_signature(&self, claim: Option<Claim<'_>>, body: &[u8]) -> Result<Sender, Error> {
        let Some(Claim { signature, principal }) = claim else { return Ok(Sender::Anyone) };
        let lookup = Lookup::new(self);
        let (caller, to_cache) = match signature {
            Signature::Cached(claim) => (claim.verify_signature(body)?, None),
            Signature::Parsed(claim, None) => (claim.verify_signature(body, &lookup)?, None),
            Signature::Parsed(claim, Some(cache)) => {
                let (caller, headers) = claim.verify_and_cache(body, &lookup)?;
                (caller, Some(cache).zip(headers))
            }
        };
        let sender = self.current_sender(caller, principal, lookup.now_ms)?;
        if let (Some((cache, headers)), Sender::Signed(signed)) = (to_cache, &sender) {
            cache.set(headers, &signed.principal);
        }
        Ok(sender)
    }

    /// Authenticates a request from its head, by S3's rules. Returns the sender, whether it has shown that it holds a
    /// secret key, and the decoder that must verify the body. A request without a signature is [`Sender::Unsigned`].
    pub(crate) fn verify_head(
        &self,
        head: &request::Parts,
        bucket_in_host: Option<&str>,
    ) -> Result<(Sender, bool, s3::PayloadDecoder), Error> {
        let (headers, lookup) = (all_headers(head), Lookup::new(self));
        let (request, now) = (without_body(head, &headers), lookup.now());
        let unsigned = |sender, has_key| Ok((sender, has_key, s3::unsigned_decoder(&request)?));
        // A preflight has the URL of the request that follows it, whose signature is for another method.
        if head.method == http::Method::OPTIONS {
            return unsigned(if self.is_enabled() { Sender::Unsigned } else { Sender::Anyone }, false);
        }
        if !self.is_enabled() {
            s3::check_expiry(request.query, now.ms)?;
            return unsigned(Sender::Anyone, true);
        }
        match s3::verify_head(&request, bucket_in_host, &lookup, now) {
            Ok(s3::VerifiedHead { caller, is_presigned, decoder }) => {
                Ok((self.current_sender(caller, lookup.into_principal()?, now.ms)?, !is_presigned, decoder))
            }
            Err(Error::MissingAuthenticationToken) => unsigned(Sender::Unsigned, false),
            Err(error) => Err(error),
        }
    }

    /// Returns the signer of a POST form's policy.
    pub(crate) fn verify_form(&self, signature: &s3::FormSignature<'_>) -> Result<Sender, Error> {
        let lookup = Lookup::new(self);
        let (caller, now_ms) = (signature.verify(&lookup)?, lookup.now_ms);
        self.current_sender(caller, lookup.into_principal()?, now_ms)
    }

    /// Authenticates a connection of a protocol that signs once per connection. Pass the result to
    /// [`refresh`](Authenticator::refresh) before each request.
    pub fn authenticate_connection(&self, signature: &sigv4::DetachedSignature<'_>) -> Result<Sender, Error> {
        if self.authentication == Authentication::Anyone {
            return Ok(Sender::Anyone);
        }
        let lookup = Lookup::new(self);
        let (now, now_ms) = (lookup.now(), lookup.now_ms);
        let (caller, _) = sigv4::authorize_connection(signature, &lookup, now)?;
        self.current_sender(caller, lookup.into_principal()?, now_ms)
    }

    /// Returns the sender that authenticated a connection, with its current permissions.
    ///
    /// # Errors
    /// `ExpiredToken`, or `UnrecognizedClient` if the credential has been revoked.
    pub fn refresh(&self, sender: &Sender) -> Result<Sender, Error> {
        let Sender::Signed(Authenticated { caller, principal }) = sender else { return Ok(sender.clone()) };
        self.current_sender(caller.clone(), principal.clone(), self.clock.wall_ms())
    }

    /// Returns the sender that a signature with `credentials` would have. This process must have issued them.
    pub(crate) fn sender_of(&self, credentials: &Credentials, region: &str) -> Result<Sender, Error> {
        let (access_key, now_ms) = (credentials.access_key.clone(), self.clock.wall_ms());
        let principal =
            self.principals.find(&self.tables.catalog(), &access_key, Some(&credentials.token.0), now_ms)?;
        let caller = Caller { access_key, region: SigningRegion::new(region).ok_or_else(Error::internal)? };
        self.current_sender(caller, principal.ok_or(Error::UnrecognizedClient)?, now_ms)
    }

    fn current_sender(&self, caller: Caller, verified: Arc<Principal>, now_ms: u64) -> Result<Sender, Error> {
        let principal = self.principals.confirm(&self.tables.catalog(), &caller.access_key, verified, now_ms)?;
        Ok(Sender::Signed(Authenticated { caller, principal }))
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
}

pub(crate) fn all_headers(head: &request::Parts) -> Vec<(&str, &[u8])> {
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

pub(crate) fn without_body<'h>(head: &'h request::Parts, headers: &'h [(&'h str, &'h [u8])]) -> SignedRequest<'h> {
    SignedRequest {
        method: head.method.as_str(),
        path: head.uri.path(),
        query: head.uri.query().unwrap_or_default(),
        headers,
        body: b"",
    }
}

/// The keyring for one signature. It keeps the principal that it finds, so that a request needs only one lookup.
struct Lookup<'a> {
    authenticator: &'a Authenticator,
    now_ms: u64,
    found: Cell<Option<Arc<Principal>>>,
}

impl<'a> Lookup<'a> {
    fn new(authenticator: &'a Authenticator) -> Lookup<'a> {
        Lookup { authenticator, now_ms: authenticator.clock.wall_ms(), found: Cell::new(None) }
    }

    fn now(&self) -> sigv4::Now {
        sigv4::Now { ms: self.now_ms, skew_ms: sigv4::SKEW_MS }
    }

    fn find(&self, access_key: &str, token: Option<&str>) -> Result<Option<Credential>, Error> {
        let (principals, catalog) = (&self.authenticator.principals, self.authenticator.tables.catalog());
        let principal = principals.find(&catalog, access_key, token, self.now_ms)?;
        let credential = match &principal {
            Some(principal) => Some(principal.credential.clone()),
            // Report an inactive key as such, because an unknown short key gets the error for made-up credentials.
            None => stator_iam::credential(&catalog, access_key).map(|known| Credential { disabled: true, ..known }),
        };
        self.found.set(principal);
        Ok(credential)
    }

    fn into_principal(self) -> Result<Arc<Principal>, Error> {
        self.found.into_inner().ok_or(Error::UnrecognizedClient)
    }
}

impl Keyring for Lookup<'_> {
    fn credential(&self, access_key: &str) -> Option<Credential> {
        self.find(access_key, None).ok().flatten()
    }

    fn session_credential(&self, access_key: &str, token: &str) -> Result<Option<Credential>, Error> {
        self.find(access_key, Some(token))
    }

    fn cached_signing_key(&self, credential_scope: &str, secret: &Arc<str>) -> Option<SigningKey> {
        self.authenticator.signing_keys.lock().find(credential_scope, secret)
    }

    fn cache_signing_key(&self, credential_scope: &str, secret: &Arc<str>, key: SigningKey) {
        self.authenticator.signing_keys.lock().insert(credential_scope, secret, key);
    }
}
