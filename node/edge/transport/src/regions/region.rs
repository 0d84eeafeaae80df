//! One linked region: its proof, and this node's connection to one of its nodes.

use super::{MESSAGE_BYTES_MAX, fencing::Fence};
use crate::{
    authorities::Authorities,
    dial::{Demand, dial_foreign},
    error::TransportError,
    lane::CONNECT_MAX,
    link::chain,
    network::Local,
    peer::retry_after,
    security::{Credentials, client_of},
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

/// Handlers at work for one region. Further messages wait, at most until their deadline.
const HANDLERS_MAX: usize = 64;

pub(crate) struct Region {
    pub id: RegionId,
    pub authorities: Authorities,
    /// Proves each to the other when this node calls.
    client: RwLock<Arc<ClientConfig>>,
    way: Mutex<Way>,
    /// For handlers that work for it.
    pub room: Arc<Semaphore>,
    pub unlinked: CancellationToken,
    pub(super) fence: Fence,
}

type Connecting = Shared<oneshot::Receiver<Result<Channel, String>>>;

/// The connection, and where the next one goes. Without one, the next call opens it, but not before `retry_at`.
#[derive(Default)]
struct Way {
    /// Tried in this order: the one that worked last comes first.
    contacts: Vec<String>,
    /// The same addresses in the catalog's order, which all nodes share: the newest comes first.
    linked_addresses: Vec<String>,
    connection: Option<Connecting>,
    /// Of the connection: tells late news of an old one.
    number: u64,
    failures: u32,
    retry_at: Duration,
    reason: String,
}

impl Region {
    pub fn new(id: RegionId, authority_pem: &str, own: &Credentials) -> Result<Region, TransportError> {
        let unlinked = CancellationToken::new();
        let authorities = Authorities::new(authority_pem, unlinked.clone())?;
        Ok(Region {
            id,
            client: RwLock::new(client_of(authorities.fingerprints(), Some(own))?),
            authorities,
            way: Mutex::default(),
            room: Arc::new(Semaphore::new(HANDLERS_MAX)),
            unlinked,
            fence: Fence::default(),
        })
    }

    /// Believes these from now on.
    pub fn replace_authorities(&self, authority_pem: &str, own: &Credentials) -> Result<(), TransportError> {
        if self.authorities.replace(authority_pem)? { self.renew(own) } else { Ok(()) }
    }

    /// The next call opens a new connection, on which both prove themselves anew. Calls under way keep the old one.
    pub fn renew(&self, own: &Credentials) -> Result<(), TransportError> {
        *self.client.write() = client_of(self.authorities.fingerprints(), Some(own))?;
        let mut way = self.way.lock();
        way.connection = None;
        way.retry_at = Duration::ZERO;
        Ok(())
    }

    /// Those that are known keep their order. A new one may be tried at once.
    pub fn set_contacts(&self, mut contacts: Vec<String>) {
        let mut way = self.way.lock();
        way.linked_addresses.clone_from(&contacts);
        way.contacts.retain(|known| contacts.contains(known));
        contacts.retain(|contact| !way.contacts.contains(contact));
        if !contacts.is_empty() {
            way.contacts.append(&mut contacts);
            way.retry_at = Duration::ZERO;
        }
    }

    /// The region's addresses, the newest first.
    pub fn linked_addresses(&self) -> Vec<String> {
        self.way.lock().linked_addresses.clone()
    }

    /// Sends a message to some node of the region.
    pub async fn call(
        self: &Arc<Region>,
        local: &Arc<Local>,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, RegionError> {
        let clock = &local.environment.clock;
        let begun = clock.elapsed();
        let unreachable = |reason: String| RegionError::Unreachable(self.id, reason);
        let (number, connection) = self.connection(local).map_err(unreachable)?;
        let connected = connection.await.unwrap_or_else(|_| Err("the node stops".to_owned()));
        let lost = |reason: String| {
            self.lose(local, number, &reason);
            unreachable(reason)
        };
        let channel = connected.map_err(lost)?;
        let mut request = Request::new(Message { body, sender: Some(local.process()) });
        request.set_timeout(deadline.saturating_sub(clock.elapsed() - begun));
        let mut client = RegionClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        match client.call(request).await {
            Ok(answer) => {
                let Message { body, sender } = answer.into_inner();
                // A write that only the copy has received must not count as delivered.
                if sender.is_some_and(|process| self.fence.is_duplicate(&process)) {
                    return Err(lost("a copy of it answers at one of its addresses: stop the copy".to_owned()));
                }
                self.way.lock().failures = 0;
                Ok(body)
            }
            Err(status) => {
                let is_over = clock.elapsed() - begun >= deadline;
                Err(self.refused(&status, is_over).unwrap_or_else(|| lost(chain(&status))))
            }
        }
    }

    /// What the region itself says, or that the call's time is over; `None`: the connection is.
    fn refused(&self, status: &Status, is_over: bool) -> Option<RegionError> {
        match status.code() {
            Code::FailedPrecondition | Code::OutOfRange => {
                Some(RegionError::Refused(self.id, status.message().to_owned()))
            }
            // What was under way on a connection that ends is cancelled, too.
            Code::DeadlineExceeded | Code::Cancelled if is_over => Some(RegionError::TimedOut(self.id)),
            _ => None,
        }
    }

    /// The connection and its number, begun if need be; or why there is none for the moment.
    fn connection(self: &Arc<Region>, local: &Arc<Local>) -> Result<(u64, Connecting), String> {
        let mut way = self.way.lock();
        if let Some(connection) = &way.connection {
            return Ok((way.number, connection.clone()));
        }
        if local.environment.clock.elapsed() < way.retry_at {
            return Err(way.reason.clone());
        }
        // A task of its own: callers may have less time than it takes.
        let (sender, connected) = oneshot::channel();
        let (region, of, contacts) = (self.clone(), local.clone(), way.contacts.clone());
        let connect = async move { drop(sender.send(region.dial_any(&of, contacts).await)) };
        local.environment.tasks.spawn("connect region", Box::pin(connect));
        let connected = connected.shared();
        way.number += 1;
        way.connection = Some(connected.clone());
        Ok((way.number, connected))
    }

    /// Opens a new connection to any node of the region at `address`. The caller sets the timeout.
    pub async fn dial(&self, address: &str) -> io::Result<Channel> {
        let any_name = ServerName::try_from("node.stator").map_err(io::Error::other)?;
        let demand = Demand(self.client.read().clone(), any_name);
        dial_foreign(demand, address).await
    }

    async fn dial_any(&self, local: &Local, contacts: Vec<String>) -> Result<Channel, String> {
        let mut reasons = Vec::new();
        for contact in contacts {
            match local.environment.timeout(CONNECT_MAX, self.dial(&contact)).await {
                Some(Ok(channel)) => {
                    self.way.lock().contacts.sort_by_key(|known| *known != contact);
                    return Ok(channel);
                }
                Some(Err(error)) => reasons.push(format!("{contact}: {}", explained(&error))),
                None => reasons.push(format!("{contact}: no connection in time")),
            }
        }
        Err(if reasons.is_empty() { "no address of it is known".to_owned() } else { reasons.join("; ") })
    }

    /// The connection of that number is over. The next one is tried elsewhere first.
    fn lose(&self, local: &Local, number: u64, reason: &str) {
        let mut way = self.way.lock();
        if way.number == number && way.connection.take().is_some() {
            way.failures += 1;
            way.retry_at =
                local.environment.clock.elapsed() + retry_after(way.failures, local.environment.random.next_u64());
            way.reason = reason.to_owned();
            if !way.contacts.is_empty() {
                way.contacts.rotate_left(1);
            }
        }
    }
}

/// The region's TLS says only that it does not know who has signed this node's certificate.
fn explained(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(AlertDescription::UnknownCA)) => {
            "it does not know this region: it has removed the link, or has not heard of it yet".to_owned()
        }
        _ => chain(error),
    }
}

impl fmt::Debug for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Region({})", self.id)
    }
}
