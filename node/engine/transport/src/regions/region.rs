//! One linked region: its trusted CAs, and this node's connection to one of its nodes.

use super::{MESSAGE_BYTES_MAX, fencing::Fence};
use crate::{
    dial::{TlsTarget, dial_region},
    error::TransportError,
    lane::CONNECT_TIMEOUT,
    link::error_chain,
    network::LocalNode,
    peer::retry_delay,
    security::{Credentials, pinned_client_config},
    trust_store::TrustStore,
};
use bytes::Bytes;
use futures::{FutureExt, future::Shared};
use parking_lot::{Mutex, RwLock};
use rustls::{AlertDescription, ClientConfig};
use rustls_pki_types::ServerName;
use stator_environment::RegionError;
use stator_item::RegionId;
use stator_proto::region::{Message, region_client::RegionClient};
use std::{fmt, io, sync::Arc, time::Duration};
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status, transport::Channel};

/// Maximum number of concurrent handlers per region. Further requests wait, at most until their deadline.
const HANDLERS_MAX: usize = 64;

pub(crate) struct Region {
    pub id: RegionId,
    pub authorities: TrustStore,
    /// The mutual TLS configuration for calls to the region.
    client: RwLock<Arc<ClientConfig>>,
    state: Mutex<ConnectionState>,
    /// Limits the number of concurrent handlers for the region's requests.
    pub handler_permits: Arc<Semaphore>,
    pub unlinked: CancellationToken,
    pub(super) fence: Fence,
}

type Connecting = Shared<oneshot::Receiver<Result<Channel, String>>>;

/// The connection to a region, and the addresses to try next. If there is no connection, the first call at or after
/// `retry_at` opens one.
#[derive(Default)]
struct ConnectionState {
    /// The region's addresses in the order in which they are tried. The address that worked last comes first.
    contacts: Vec<String>,
    /// The region's addresses in the catalog's order, newest first. This order is the same on all nodes.
    linked_addresses: Vec<String>,
    connection: Option<Connecting>,
    /// The sequence number of the connection, used to ignore late failures of an earlier connection.
    number: u64,
    failures: u32,
    retry_at: Duration,
    reason: String,
}

impl Region {
    pub fn new(id: RegionId, ca_pem: &str, own: &Credentials) -> Result<Region, TransportError> {
        let unlinked = CancellationToken::new();
        let authorities = TrustStore::new(ca_pem, unlinked.clone())?;
        Ok(Region {
            id,
            client: RwLock::new(pinned_client_config(authorities.fingerprints(), Some(own))?),
            authorities,
            state: Mutex::default(),
            handler_permits: Arc::new(Semaphore::new(HANDLERS_MAX)),
            unlinked,
            fence: Fence::default(),
        })
    }

    /// Replaces the region's trusted CAs, and reconnects if they have changed.
    pub fn replace_cas(&self, ca_pem: &str, own: &Credentials) -> Result<(), TransportError> {
        if self.authorities.replace(ca_pem)? { self.renew(own) } else { Ok(()) }
    }

    /// Makes the next call open a new connection with a new TLS handshake. Calls in progress keep using the old
    /// connection.
    pub fn renew(&self, own: &Credentials) -> Result<(), TransportError> {
        *self.client.write() = pinned_client_config(self.authorities.fingerprints(), Some(own))?;
        let mut state = self.state.lock();
        state.connection = None;
        state.retry_at = Duration::ZERO;
        Ok(())
    }

    /// Replaces the region's addresses. Known addresses keep their order, and a new address cancels the reconnect
    /// backoff.
    pub fn set_contacts(&self, mut contacts: Vec<String>) {
        let mut state = self.state.lock();
        state.linked_addresses.clone_from(&contacts);
        state.contacts.retain(|known| contacts.contains(known));
        contacts.retain(|contact| !state.contacts.contains(contact));
        if !contacts.is_empty() {
            state.contacts.append(&mut contacts);
            state.retry_at = Duration::ZERO;
        }
    }

    /// Returns the region's addresses, newest first.
    pub fn linked_addresses(&self) -> Vec<String> {
        self.state.lock().linked_addresses.clone()
    }

    /// Sends a message to any node of the region, and returns the response.
    pub async fn call(
        self: &Arc<Region>,
        local: &Arc<LocalNode>,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, RegionError> {
        let clock = &local.environment.clock;
        let started_at = clock.elapsed();
        let unreachable = |reason: String| RegionError::Unreachable(self.id, reason);
        let (number, connection) = self.connection(local).map_err(unreachable)?;
        let connected = connection.await.unwrap_or_else(|_| Err("this node is shutting down".to_owned()));
        let lost = |reason: String| {
            self.record_failure(local, number, &reason);
            unreachable(reason)
        };
        let channel = connected.map_err(lost)?;
        let mut request = Request::new(Message { body, sender: Some(local.process()) });
        request.set_timeout(deadline.saturating_sub(clock.elapsed() - started_at));
        let mut client = RegionClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        match client.call(request).await {
            Ok(answer) => {
                let Message { body, sender } = answer.into_inner();
                // Ignore a response from a clone of the region (a node on a copied data directory), because a write
                // that only the clone received must not count as delivered.
                if sender.is_some_and(|process| self.fence.is_duplicate(&process)) {
                    return Err(lost(
                        "a copy of the region responds at one of the region's addresses. Stop the copy".to_owned(),
                    ));
                }
                self.state.lock().failures = 0;
                Ok(body)
            }
            Err(status) => {
                let is_expired = clock.elapsed() - started_at >= deadline;
                Err(self.call_error(&status, is_expired).unwrap_or_else(|| lost(error_chain(&status))))
            }
        }
    }

    /// Converts a status into a refusal by the region or a timeout. Returns `None` if the status means that the
    /// connection failed.
    fn call_error(&self, status: &Status, is_expired: bool) -> Option<RegionError> {
        match status.code() {
            Code::FailedPrecondition | Code::OutOfRange => {
                Some(RegionError::Refused(self.id, status.message().to_owned()))
            }
            // These codes count as a timeout only if the deadline has passed, because a call is also cancelled when its
            // connection closes.
            Code::DeadlineExceeded | Code::Cancelled if is_expired => Some(RegionError::TimedOut(self.id)),
            _ => None,
        }
    }

    /// Returns the connection and its sequence number, and starts connecting if necessary. During the backoff, returns
    /// the reason why the last connection failed.
    fn connection(self: &Arc<Region>, local: &Arc<LocalNode>) -> Result<(u64, Connecting), String> {
        let mut state = self.state.lock();
        if let Some(connection) = &state.connection {
            return Ok((state.number, connection.clone()));
        }
        if local.environment.clock.elapsed() < state.retry_at {
            return Err(state.reason.clone());
        }
        // Connect in a separate task, because connecting may take longer than a caller's timeout.
        let (sender, connected) = oneshot::channel();
        let (region, task_local, contacts) = (self.clone(), local.clone(), state.contacts.clone());
        let connect = async move { drop(sender.send(region.dial_any(&task_local, contacts).await)) };
        local.environment.tasks.spawn("connect region", Box::pin(connect));
        let connected = connected.shared();
        state.number += 1;
        state.connection = Some(connected.clone());
        Ok((state.number, connected))
    }

    /// Opens a new connection to any node of the region at `address`. The caller sets the timeout.
    pub async fn dial(&self, address: &str) -> io::Result<Channel> {
        let any_name = ServerName::try_from("node.stator").map_err(io::Error::other)?;
        let target = TlsTarget(self.client.read().clone(), any_name);
        dial_region(target, address).await
    }

    async fn dial_any(&self, local: &LocalNode, contacts: Vec<String>) -> Result<Channel, String> {
        let mut reasons = Vec::new();
        for contact in contacts {
            match local.environment.timeout(CONNECT_TIMEOUT, self.dial(&contact)).await {
                Some(Ok(channel)) => {
                    self.state.lock().contacts.sort_by_key(|known| *known != contact);
                    return Ok(channel);
                }
                Some(Err(error)) => reasons.push(format!("{contact}: {}", describe_error(&error))),
                None => reasons.push(format!("{contact}: the connection attempt timed out")),
            }
        }
        Err(if reasons.is_empty() { "no address of the region is known".to_owned() } else { reasons.join("; ") })
    }

    /// Records that the connection with this sequence number has failed. The next attempt starts with a different
    /// address.
    fn record_failure(&self, local: &LocalNode, number: u64, reason: &str) {
        let mut state = self.state.lock();
        if state.number == number && state.connection.take().is_some() {
            state.failures += 1;
            state.retry_at =
                local.environment.clock.elapsed() + retry_delay(state.failures, local.environment.random.next_u64());
            state.reason = reason.to_owned();
            if !state.contacts.is_empty() {
                state.contacts.rotate_left(1);
            }
        }
    }
}

/// Formats a connection error. The TLS alert for an unknown CA is replaced with its likely cause.
fn describe_error(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(AlertDescription::UnknownCA)) => {
            "the remote region does not trust this region: it has removed the link, or has not learned of the link yet"
                .to_owned()
        }
        _ => error_chain(error),
    }
}

impl fmt::Debug for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Region({})", self.id)
    }
}
