//! Receives the requests of a service with [`Service::SERVES_OBJECTS`]. Their callers are authenticated from the head,
//! so that bodies of any size can be streamed in both directions.
//!
//! Anybody may hold a presigned URL or a form. Such a request never makes its connection count as authenticated.

mod body_stream;

pub use body_stream::BodyStream;

use crate::{
    admission::{Permit, Reservation, shed},
    authentication::{Sender, all_headers, without_body},
    body::{BodyError, BodyReader, BodyTimeout, RequestBody},
    gateway::Gateway,
    peer::Peer,
    pipeline::{Call, answer},
    receive::{AdmittedRequest, ReceivedRequest, UNSIGNED_BYTES_MAX, bytes_of, starting_error},
    reply_body::ReplyBody,
    role_client::SentByService,
    service::Service,
    unauthenticated::{ClientConnection, UnauthenticatedMemory, network},
};
use body_stream::{RawBody, Source};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::{HeaderValue, Method, Response, Version, header, request};
use parking_lot::Mutex;
use stator_aws::{
    Error,
    sigv4::s3::{self, FormSignature, PayloadDecoder, PayloadError},
};
use stator_environment::{FairPool, Holder, Share};
use stator_item::Uuid;
use std::{
    fmt::Display,
    pin::pin,
    sync::{Arc, OnceLock, atomic::Ordering},
};

/// Maximum number of uploads and downloads in progress, in each pool of [`Transfers`].
const TRANSFERS_MAX: usize = 512;
/// The slots that the networks of a pool share, after which each gets only one. A bucket has more buffers than this,
/// so that the holders of one URL leave some for the holders of keys.
const SHARED_BY_NETWORKS: usize = 128;

/// The slots for uploads and downloads. They can last for hours, so they use none of the permits of other requests.
pub(crate) struct Transfers {
    /// For the holders of secret keys, by access key.
    authenticated: FairPool,
    /// For presigned URLs and verified forms, by network.
    presigned: FairPool,
    /// For requests whose head has no signature, by network.
    unsigned: FairPool,
}

impl Default for Transfers {
    fn default() -> Transfers {
        let by_network = || FairPool::with_limit(SHARED_BY_NETWORKS, TRANSFERS_MAX);
        Transfers { authenticated: FairPool::new(TRANSFERS_MAX), presigned: by_network(), unsigned: by_network() }
    }
}

fn transfer_share(gateway: &Gateway, (sender, has_key): (&Sender, bool), peer: Peer) -> Result<Share, Error> {
    let Transfers { authenticated, presigned, unsigned } = &gateway.shares.transfers;
    let (pool, holder) = match sender {
        _ if has_key => (authenticated, Holder::of(&sender.caller().map(|caller| &caller.access_key))),
        Sender::Unsigned => (unsigned, Holder::of(&network(peer.address))),
        Sender::Anyone | Sender::Signed(_) => (presigned, Holder::of(&network(peer.address))),
    };
    pool.try_take(holder, 1).ok_or_else(|| shed(&gateway.metrics))
}

fn transfer_permit(gateway: &Gateway, sender: (&Sender, bool), peer: Peer) -> Result<Permit, Error> {
    Ok(Permit::of_share(transfer_share(gateway, sender, peer)?, &gateway.metrics.requests_in_flight))
}

/// The state that only these requests have.
pub(crate) struct ObjectRequest {
    /// Whether the sender has shown that it holds a secret key, or needs none.
    has_key: bool,
    /// The body of a streamed request, until the handler takes it.
    stream: Mutex<Option<BodyStream>>,
    /// The signer of a verified form, with its slot among the presigned transfers.
    pub form_signer: OnceLock<(Sender, Share)>,
}

/// Serves one request. `connection` is `None` if it did not arrive on a listener.
pub(crate) async fn serve<S: Service>(
    gateway: &Gateway,
    service: &S,
    request: S::Request,
    (head, body): (&request::Parts, RawBody),
    (peer, connection): (Peer, Option<&Arc<ClientConnection>>),
) -> Response<ReplyBody> {
    let (id, source) = (Uuid(gateway.environment.random.next_u128()).into(), Source::new(body));
    let client = connection.map(|client| (&**client, client.unauthenticated_memory()));
    let mut receiver = Receiver { gateway, head, peer, source: &source, client };
    let bytes_max = (!S::is_streamed(&request)).then(|| S::body_bytes_max(&request));
    let receiving = receiver.receive(S::SIGNING_NAME, S::bucket_in_host(&request), bytes_max);
    let outcome = gateway.catch_panic(&id, receiving).await.unwrap_or_else(|| Err(Error::internal()));
    let received = ReceivedRequest { received_at: gateway.environment.clock.elapsed(), is_fully_read: false, outcome };
    let mut call = Call::new(gateway, &id, head, peer, &received);
    call.connection = connection;
    call.is_decided.store(head.method == Method::OPTIONS, Ordering::Relaxed);
    let mut response = answer(service, request, &call).await;
    // Close the connection, because the unread rest of the body would be parsed as the next request.
    if connection.is_some() && !Source::drain(&source, gateway, head).await && head.version < Version::HTTP_2 {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

struct Receiver<'r> {
    gateway: &'r Gateway,
    head: &'r request::Parts,
    peer: Peer,
    source: &'r Arc<tokio::sync::Mutex<Source>>,
    /// The connection, and the request's memory if that is unauthenticated.
    client: Option<(&'r ClientConnection, UnauthenticatedMemory<'r>)>,
}

impl Receiver<'_> {
    /// Authenticates and admits the request. Reads the body, unless `bytes_max` is `None`.
    async fn receive(
        &mut self,
        signing_name: &str,
        bucket_in_host: Option<&str>,
        bytes_max: Option<usize>,
    ) -> Result<AdmittedRequest, Error> {
        let (gateway, head) = (self.gateway, self.head);
        if gateway.settings.is_starting {
            return Err(starting_error(gateway));
        }
        // The head stays in memory while a refused body is drained, so it is counted before the signature is known.
        let mut reservation = Reservation::empty(&gateway.bodies);
        if !self.reserve(bytes_of(&head.headers) + head.uri.query().map_or(0, str::len), &mut reservation) {
            return Err(shed(&gateway.metrics));
        }
        gateway.check_not_isolated()?;
        let (sender, has_key, decoder) = match head.extensions.get::<SentByService>() {
            Some(sent) if sent.signing_name == signing_name => {
                (sent.sender.clone(), true, s3::unsigned_decoder(&without_body(head, &all_headers(head)))?)
            }
            _ => gateway.authenticator.verify_head(head, bucket_in_host)?,
        };
        if let Some((client, _)) = self.client.as_ref().filter(|_| has_key) {
            client.mark_authenticated();
        }
        let mut object = Box::new(ObjectRequest { has_key, stream: Mutex::new(None), form_signer: OnceLock::new() });
        let Some(bytes_max) = bytes_max else {
            let _permit = transfer_permit(gateway, (&sender, has_key), self.peer)?;
            *object.stream.get_mut() = Some(BodyStream::new(gateway, self.source, decoder).await);
            let body = RequestBody::new(Bytes::new(), reservation);
            return Ok(AdmittedRequest { body, sender, object: Some(object), _permit });
        };
        let is_unsigned = matches!(sender, Sender::Unsigned);
        let bytes_max = if is_unsigned { bytes_max.min(UNSIGNED_BYTES_MAX) } else { bytes_max };
        let sent = self.read(bytes_max, &mut reservation).await.map_err(|error| gateway.body_refusal(error))?;
        gateway.metrics.received_bytes.inc_by(sent.len() as u64);
        let bytes = decode(sent, decoder).map_err(Error::Payload)?;
        let admitted = match is_unsigned {
            true => gateway.admit_unsigned(RequestBody::new(bytes, reservation))?,
            // The body may have taken minutes to arrive, so the permissions are brought up to date.
            false => gateway.admit_authenticated(gateway.authenticator.refresh(&sender)?, bytes, reservation)?,
        };
        Ok(AdmittedRequest { object: Some(object), ..admitted })
    }

    fn reserve(&mut self, bytes: usize, reservation: &mut Reservation) -> bool {
        match &mut self.client {
            Some((client, memory)) if !client.is_authenticated() => {
                memory.grow(bytes, self.gateway.environment.clock.elapsed())
            }
            _ => reservation.grow(bytes),
        }
    }

    async fn read(&mut self, bytes_max: usize, reservation: &mut Reservation) -> Result<Bytes, BodyError> {
        let (gateway, mut source) = (self.gateway, self.source.lock().await);
        let timeout = BodyTimeout::WholeBody(gateway.settings.body_timeout);
        let reader = BodyReader::new(source.start(), &gateway.environment, timeout);
        reader.read(bytes_max, |bytes| self.reserve(bytes, reservation)).await
    }
}

fn decode(mut sent: Bytes, mut decoder: PayloadDecoder) -> Result<Bytes, PayloadError> {
    let mut decoded = Vec::with_capacity(sent.len());
    while let Some(data) = decoder.decode(&mut sent)? {
        decoded.extend_from_slice(&data);
    }
    decoder.finish().map(|_| decoded.into())
}

/// Verifies the signature of a POST form's policy, and makes its signer the sender of the unsigned request. The handler
/// must check the form against the policy. Does nothing if authentication is disabled.
pub fn authenticate_form(call: &Call<'_>, signature: &FormSignature<'_>) -> Result<(), Error> {
    let admitted = call.admitted()?;
    match (&admitted.sender, &admitted.object) {
        (Sender::Anyone, _) => Ok(()),
        (Sender::Unsigned, Some(object)) => {
            let signer = call.gateway.authenticator.verify_form(signature)?;
            let share = transfer_share(call.gateway, (&signer, false), call.peer)?;
            object.form_signer.set((signer, share)).map_err(|_| Error::internal())
        }
        _ => Err(Error::validation("Only one auth mechanism allowed: sign either the request or the form's policy.")),
    }
}

/// Returns a response body of `length` bytes, which a new task pulls from `chunks` as fast as the client reads. If
/// `chunks` fails or ends early, the client sees a body that is shorter than its `Content-Length`.
///
/// `chunks` must bound its own memory. It does not count as reply memory, or slow downloads would throttle tables.
///
/// # Errors
/// `Throttled` if the caller has too many uploads and downloads in progress.
pub fn sized_reply<E: Display + Send>(
    call: &Call<'_>,
    length: u64,
    chunks: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> Result<ReplyBody, Error> {
    if length == 0 {
        return Ok(ReplyBody::default());
    }
    let admitted = call.admitted()?;
    let has_key = admitted.object.as_ref().is_some_and(|object| object.has_key);
    let permit = transfer_permit(call.gateway, (&admitted.sender, has_key), call.peer)?;
    let ((sender, mut body), id) = (call.streamed_reply(), *call.id);
    body.stream_bytes = Some(length);
    let sending = async move {
        let (_permit, mut chunks) = (permit, pin!(chunks));
        while let Some(chunk) = chunks.next().await {
            let warn = |error: E| tracing::warn!(request = id.as_str(), %error, "a download ended early");
            let Ok(chunk) = chunk.map_err(warn) else { return };
            if sender.send_unreserved(chunk).await.is_err() {
                return;
            }
        }
    };
    call.gateway.environment.tasks.spawn("download", Box::pin(sending));
    Ok(body)
}
