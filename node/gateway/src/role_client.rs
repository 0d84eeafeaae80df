//! Sends requests through the pipeline as a role that a service assumes. They have ordinary temporary credentials, so
//! they are admitted, authorized and audited like those of any client. They are not signed, because they never leave
//! the process.

use crate::{Gateway, Peer, PublicCaller, authentication::Sender};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::Body;
use parking_lot::Mutex;
use stator_aws::Error;
use stator_iam::{
    ServiceRole,
    session::{Credentials, Principal, RoleSession, Session, SessionKey},
};
use std::{collections::BTreeMap, sync::Arc};

const SESSION_LIFETIME_MS: u64 = 15 * 60 * 1_000;
/// Credentials are reused for at most this time, so that the gateway's caches of principals and decisions apply.
const REUSE_MS: u64 = 60_000;
/// Capacity of the cache of credentials. An entry has less than 2 KiB.
const SESSIONS_MAX: usize = 1_024;
/// Maximum size of a streamed response, such as an object, that is read into memory.
const STREAM_BYTES_MAX: u64 = 16 << 20;

/// The extension that authenticates the requests of a [`RoleClient`].
#[derive(Clone)]
pub(crate) struct SentByService {
    pub sender: Sender,
    /// The only service for which `sender` is valid, like the scope of a signature.
    pub signing_name: &'static str,
}

/// Assumes roles for one service principal.
pub struct RoleClient {
    service: &'static str,
    session_name: &'static str,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    /// The catalog's revision and the period of [`REUSE_MS`] in which all entries were issued.
    version: (u64, u64),
    by_role_id: BTreeMap<String, Arc<Credentials>>,
}

impl RoleClient {
    /// Creates a client for a service principal such as `apigateway.amazonaws.com`.
    pub fn new(service: &'static str, session_name: &'static str) -> RoleClient {
        RoleClient { service, session_name, cache: Mutex::default() }
    }

    /// Returns the receiving service's response, which may have an error status. If authentication is disabled, the
    /// role is ignored. The trust policy can test `source_arn` as `aws:SourceArn`. The request's URI has only a path
    /// and a query. The receiving service finds its extensions in [`Call::head`](crate::Call::head).
    ///
    /// # Errors
    /// `AccessDenied` if the role is missing or does not trust the service. `UnknownOperation` if no service recognizes
    /// the request, or its response is a stream of unknown length. `Validation` for an object of more than 16 MiB.
    pub async fn send_http(
        &self,
        gateway: &Gateway,
        (role_arn, source_arn): (&str, &str),
        signing_name: &'static str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        let sender = self.sender(gateway, (role_arn, source_arn))?;
        let peer = Peer { is_secure: true, ..Peer::default() };
        self.send_as(gateway, (sender, peer), signing_name, request).await
    }

    /// Like [`send_http`](RoleClient::send_http), with the credentials and the address of a client of the public
    /// listener instead of a role. The request gets the decision that the client's own would get.
    pub async fn send_as_caller(
        &self,
        gateway: &Gateway,
        caller: &PublicCaller,
        signing_name: &'static str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        self.send_as(gateway, caller.sender(gateway)?, signing_name, request).await
    }

    /// Returns a session of the role, given its ARN and `aws:SourceArn`.
    pub(crate) fn sender(&self, gateway: &Gateway, role: (&str, &str)) -> Result<Sender, Error> {
        if !gateway.authenticator.is_enabled() {
            return Ok(Sender::Anyone);
        }
        let (owner, now_ms) = (gateway.owner()?, gateway.environment.clock.wall_ms());
        let credentials = self.assume(gateway, role, now_ms)?;
        gateway.authenticator.sender_of(&credentials, &owner.region)
    }

    async fn send_as(
        &self,
        gateway: &Gateway,
        (sender, peer): (Sender, Peer),
        signing_name: &'static str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        let (mut head, body) = request.into_parts();
        head.headers.insert(header::HOST, HeaderValue::from_static("localhost"));
        // Without a target, services recognize their requests by the scope of the signature.
        if !head.headers.contains_key("x-amz-target") {
            let scope = ["AWS4-HMAC-SHA256 Credential=none/none/none/", signing_name, "/aws4_request"].concat();
            head.headers.insert(header::AUTHORIZATION, scope.try_into().map_err(|_| Error::internal())?);
        }
        head.extensions.insert(SentByService { sender, signing_name });
        head.headers.insert(header::USER_AGENT, HeaderValue::from_static(self.service));
        let response = gateway.route_complete(&head, body, peer).await;
        let response = response.filter(|response| response.body().size_hint().exact().is_some());
        let (head, body) = response.ok_or(Error::UnknownOperation)?.into_parts();
        let stream_bytes = body.stream_bytes;
        if stream_bytes.is_some_and(|bytes| bytes > STREAM_BYTES_MAX) {
            return Err(Error::validation("The object has more than 16 MiB. Request a range of it."));
        }
        let Ok(body) = body.collect().await.map(|body| body.to_bytes());
        if stream_bytes.is_some_and(|bytes| bytes != body.len() as u64) {
            return Err(Error::unavailable());
        }
        Ok(Response::from_parts(head, body))
    }

    /// Evaluates the role's trust policy, and returns credentials for the role.
    fn assume(
        &self,
        gateway: &Gateway,
        (role_arn, source_arn): (&str, &str),
        now_ms: u64,
    ) -> Result<Arc<Credentials>, Error> {
        let catalog = gateway.tables.catalog();
        let role = ServiceRole { service: self.service, source_arn, role_arn };
        let role = role.check_trust(&catalog, now_ms).map_err(Error::AccessDenied)?;
        let (version, mut cache) = ((catalog.revision(), now_ms / REUSE_MS), self.cache.lock());
        if cache.version != version || cache.by_role_id.len() >= SESSIONS_MAX {
            *cache = Cache { version, ..Cache::default() };
        }
        if let Some(credentials) = cache.by_role_id.get(&role.meta.id) {
            return Ok(credentials.clone());
        }
        let (role_arn, role_id, name) = (role.meta.arn.clone(), role.meta.id.clone(), self.session_name.to_owned());
        let principal = Principal::Role(Box::new(RoleSession { role_arn, role_id, name, ..RoleSession::default() }));
        let session =
            Session { issued_ms: now_ms, expires_ms: now_ms + SESSION_LIFETIME_MS, parent_key: None, principal };
        let key = SessionKey::of(&catalog, now_ms).ok_or_else(Error::unavailable)?;
        let random = std::array::from_fn(|_| gateway.environment.random.next_u128());
        let credentials = Arc::new(key.issue(&session, random).map_err(|_| Error::internal())?);
        cache.by_role_id.insert(role.meta.id.clone(), credentials.clone());
        Ok(credentials)
    }
}
