//! Connections of clients, and the limits for strangers.
//!
//! A *stranger* is a connection over which no request with a valid signature has come yet. All strangers share limits of their own, so
//! they take nothing from authenticated clients. A new connection is always accepted. If there are too many strangers, the oldest one of
//! the network with the most is closed; if they hold too much memory, the one that sends slowest is. So an attacker displaces mostly
//! himself.

use crate::{
    admission::{Budget, Permit},
    authorization::Peer,
    metrics::{ConnectionMetrics, StrangerLimit},
    settings::Settings,
};
use futures::future::AbortHandle;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};

/// A stranger that holds no more memory than this is never closed for it: all such strangers together hold a fraction of the limit.
const PROTECTED_BYTES_MAX: usize = 16 << 10;
/// Added to what each stranger has sent when the slowest is looked for: the pace of a request that has just begun says little.
const HEAD_START_BYTES: usize = 512 << 10;
/// A stranger that has left more bytes of replies unread than this gets no further reply.
const UNSENT_BYTES_MAX: usize = 64 << 10;
/// About what a reply holds in memory beside its body.
const REPLY_BYTES: usize = 1 << 10;

/// A stranger's network, and a number that grows with each connection.
type StrangerId = (IpAddr, u64);

/// All strangers of a node.
pub(crate) struct Strangers {
    connections_max: usize,
    bytes_max: usize,
    known_connections: Arc<Budget>,
    metrics: ConnectionMetrics,
    next_number: AtomicU64,
    /// Has a permit for each KiB of `bytes_max`.
    large_bodies: Semaphore,
    open: Mutex<OpenStrangers>,
}

#[derive(Default)]
struct OpenStrangers {
    by_id: BTreeMap<StrangerId, Stranger>,
    /// The sum of all strangers' `bytes`.
    bytes: usize,
}

struct Stranger {
    /// What its requests hold in memory.
    bytes: usize,
    /// Elapsed time since which `bytes` exceeds [`PROTECTED_BYTES_MAX`].
    since: Duration,
    /// Closes the connection.
    abort: AbortHandle,
}

impl Strangers {
    pub fn new(settings: &Settings, metrics: ConnectionMetrics) -> Arc<Strangers> {
        Arc::new(Strangers {
            connections_max: settings.strangers_max,
            bytes_max: settings.strangers_bytes_max,
            known_connections: Budget::new(settings.connections_max),
            metrics,
            next_number: AtomicU64::new(0),
            large_bodies: Semaphore::new(settings.strangers_bytes_max >> 10),
            open: Mutex::default(),
        })
    }

    /// Takes a new connection as a stranger, and closes older strangers if there are too many.
    pub fn accept(self: &Arc<Self>, peer: Peer, abort: AbortHandle) -> Arc<ClientConnection> {
        let id = (network(peer.address), self.next_number.fetch_add(1, Ordering::Relaxed));
        let mut open = self.open.lock();
        while open.by_id.len() >= self.connections_max.max(1) {
            let Some(oldest) = open.oldest_of_largest_network() else { break };
            open.close(oldest);
            self.metrics.dismissed(StrangerLimit::Connections);
        }
        open.by_id.insert(id, Stranger { bytes: 0, since: Duration::ZERO, abort: abort.clone() });
        self.metrics.strangers.set(open.by_id.len() as i64);
        drop(open);
        Arc::new(ClientConnection {
            peer,
            abort,
            id,
            strangers: self.clone(),
            known_permit: OnceLock::new(),
            requests: RequestCounts::default(),
            unsent_bytes: AtomicUsize::new(0),
        })
    }

    /// Waits until other large bodies leave room for one of `bytes`, which it keeps until the permit is dropped. Only spreads large
    /// bodies over time: the memory itself is reserved by [`StrangerMemory`].
    pub async fn large_body_permit(&self, bytes: usize) -> Result<SemaphorePermit<'_>, AcquireError> {
        let kib = bytes.min(self.bytes_max) >> 10;
        self.large_bodies.acquire_many(u32::try_from(kib).unwrap_or(u32::MAX)).await
    }

    fn remove(&self, id: StrangerId) {
        let mut open = self.open.lock();
        open.remove(id);
        self.metrics.strangers.set(open.by_id.len() as i64);
    }
}

impl OpenStrangers {
    /// The oldest stranger of the network that has the most.
    fn oldest_of_largest_network(&self) -> Option<StrangerId> {
        let mut networks: Vec<(StrangerId, usize)> = Vec::new();
        for id in self.by_id.keys() {
            match networks.last_mut() {
                Some((oldest, count)) if oldest.0 == id.0 => *count += 1,
                _ => networks.push((*id, 1)),
            }
        }
        networks.into_iter().max_by_key(|(_, count)| *count).map(|(oldest, _)| oldest)
    }

    /// The stranger that took the longest for each byte, of those that hold more than [`PROTECTED_BYTES_MAX`].
    fn slowest(&self, now: Duration) -> Option<StrangerId> {
        let time_per_byte = |stranger: &Stranger| {
            now.saturating_sub(stranger.since).as_nanos() / (stranger.bytes + HEAD_START_BYTES) as u128
        };
        let unprotected = self.by_id.iter().filter(|(_, stranger)| stranger.bytes > PROTECTED_BYTES_MAX);
        unprotected.max_by_key(|(_, stranger)| time_per_byte(stranger)).map(|(id, _)| *id)
    }

    fn close(&mut self, id: StrangerId) {
        if let Some(stranger) = self.remove(id) {
            stranger.abort.abort();
        }
    }

    fn remove(&mut self, id: StrangerId) -> Option<Stranger> {
        let stranger = self.by_id.remove(&id)?;
        self.bytes -= stranger.bytes;
        Some(stranger)
    }
}

/// The IPv4 address, or the /64 network of an IPv6 address, as one client usually has all of that.
fn network(address: Option<IpAddr>) -> IpAddr {
    match address.map(|address| address.to_canonical()) {
        Some(IpAddr::V6(address)) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        Some(address) => address,
        None => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// Numbers of requests that have come over a connection.
#[derive(Default)]
struct RequestCounts {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// A client's open connection.
pub(crate) struct ClientConnection {
    pub peer: Peer,
    /// Closes the connection.
    pub abort: AbortHandle,
    id: StrangerId,
    strangers: Arc<Strangers>,
    /// Set once the connection is no stranger any more.
    known_permit: OnceLock<Permit>,
    requests: RequestCounts,
    /// What unsent replies hold in memory. Counted only for strangers.
    unsent_bytes: AtomicUsize,
}

impl ClientConnection {
    /// Whether it is no stranger any more.
    pub fn is_known(&self) -> bool {
        self.known_permit.get().is_some()
    }

    /// Notes that a request of a known sender has come. If there are too many known connections, this one stays a stranger.
    pub fn mark_known(&self) {
        if self.is_known() {
            return;
        }
        let permit = Permit::acquire(&self.strangers.known_connections, &self.strangers.metrics.connections);
        if permit.is_some_and(|permit| self.known_permit.set(permit).is_ok()) {
            self.strangers.remove(self.id);
        }
    }

    /// The memory of one request while the connection is a stranger, at first none.
    pub fn stranger_memory(&self) -> StrangerMemory<'_> {
        StrangerMemory { connection: self, bytes: 0 }
    }

    /// Counts a reply with a body of `length` bytes until it is sent. `None`: the client has left too many earlier replies unread.
    pub fn reserve_reply(self: &Arc<Self>, length: usize) -> Option<UnsentReply> {
        let bytes = length + REPLY_BYTES;
        let before = self.unsent_bytes.fetch_add(bytes, Ordering::Relaxed);
        let unsent = UnsentReply { connection: self.clone(), bytes };
        (before <= UNSENT_BYTES_MAX).then_some(unsent)
    }

    /// How many requests have begun, and whether all of them have ended.
    pub fn requests(&self) -> (u64, bool) {
        let begun = self.requests.begun.load(Ordering::Relaxed);
        (begun, self.requests.ended.load(Ordering::Relaxed) == begun)
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        if !self.is_known() {
            self.strangers.remove(self.id);
        }
    }
}

/// A request that is being answered.
pub(crate) struct RequestInFlight(pub Arc<ClientConnection>);

impl RequestInFlight {
    pub fn begin(client: &Arc<ClientConnection>) -> RequestInFlight {
        client.requests.begun.fetch_add(1, Ordering::Relaxed);
        RequestInFlight(client.clone())
    }
}

impl Drop for RequestInFlight {
    fn drop(&mut self) {
        self.0.requests.ended.fetch_add(1, Ordering::Relaxed);
    }
}

/// A reply that is not sent yet.
pub(crate) struct UnsentReply {
    connection: Arc<ClientConnection>,
    bytes: usize,
}

impl Drop for UnsentReply {
    fn drop(&mut self) {
        self.connection.unsent_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Part of the memory that all strangers share, given back when dropped.
pub(crate) struct StrangerMemory<'c> {
    connection: &'c ClientConnection,
    bytes: usize,
}

impl StrangerMemory<'_> {
    /// Reserves `amount` more; `now` is elapsed time. Slower strangers are closed to make room. `false`: there is none, as no other
    /// stranger is slower.
    pub fn grow(&mut self, amount: usize, now: Duration) -> bool {
        let (id, strangers) = (self.connection.id, &self.connection.strangers);
        let mut open = strangers.open.lock();
        // The connection is known by now, or being closed.
        let Some(stranger) = open.by_id.get_mut(&id) else { return true };
        if stranger.bytes <= PROTECTED_BYTES_MAX {
            stranger.since = now;
        }
        stranger.bytes += amount;
        open.bytes += amount;
        self.bytes += amount;
        while open.bytes > strangers.bytes_max {
            strangers.metrics.dismissed(StrangerLimit::Memory);
            match open.slowest(now) {
                Some(slowest) if slowest != id => open.close(slowest),
                _ => return false,
            }
        }
        true
    }
}

impl Drop for StrangerMemory<'_> {
    fn drop(&mut self) {
        // Requests of known clients never hold any, and should not contend for the lock.
        if self.bytes == 0 {
            return;
        }
        let mut open = self.connection.strangers.open.lock();
        if let Some(stranger) = open.by_id.get_mut(&self.connection.id) {
            stranger.bytes -= self.bytes;
            open.bytes -= self.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use futures::FutureExt;
    use prometheus_client::registry::Registry;

    struct TestClient {
        connection: Arc<ClientConnection>,
        abort: AbortHandle,
    }

    impl TestClient {
        fn is_closed(&self) -> bool {
            self.abort.is_aborted()
        }
    }

    fn strangers(strangers_max: usize, strangers_bytes_max: usize) -> Arc<Strangers> {
        let settings = Settings { connections_max: 1, strangers_max, strangers_bytes_max, ..Settings::default() };
        Strangers::new(&settings, Metrics::new(&mut Registry::default()).connections)
    }

    fn connect(strangers: &Arc<Strangers>, address: &str) -> TestClient {
        let abort = AbortHandle::new_pair().0;
        let peer = Peer { address: Some(address.parse().expect("an address")), ..Peer::default() };
        TestClient { connection: strangers.accept(peer, abort.clone()), abort }
    }

    #[test]
    fn newcomers_displace_the_oldest_from_where_the_most_come() {
        let strangers = strangers(3, 100);
        let alone = connect(&strangers, "10.0.0.1");
        let many = [connect(&strangers, "2001:db8::1"), connect(&strangers, "2001:db8::2")];
        let newcomer = connect(&strangers, "10.0.0.2");
        assert!(many[0].is_closed() && !many[1].is_closed(), "addresses of one network are one sender's");
        assert!(!alone.is_closed() && !newcomer.is_closed());
        drop(alone);
        let next = connect(&strangers, "10.0.0.3");
        assert!(!many[1].is_closed() && !newcomer.is_closed(), "who left makes room");
        drop((many, newcomer, next));
        assert!(strangers.open.lock().by_id.is_empty());
    }

    #[test]
    fn known_senders_are_no_strangers_as_far_as_there_are_permits() {
        let strangers = strangers(1, 100);
        let known = connect(&strangers, "10.0.0.1");
        known.connection.mark_known();
        let unlucky = connect(&strangers, "10.0.0.1");
        unlucky.connection.mark_known();
        assert!(known.connection.is_known() && !unlucky.connection.is_known());
        let newcomer = connect(&strangers, "10.0.0.1");
        assert!(!known.is_closed() && unlucky.is_closed() && !newcomer.is_closed());
        drop(known);
        newcomer.connection.mark_known();
        assert!(newcomer.connection.is_known(), "its permit came back");
    }

    const KIB: usize = 1 << 10;

    #[test]
    fn who_is_slowest_makes_room_for_the_others() {
        let strangers = strangers(10, 1_000 * KIB);
        let at = Duration::from_secs;
        let [slow, fast, small] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|address| connect(&strangers, address));
        let (mut little, mut stalled) = (small.connection.stranger_memory(), slow.connection.stranger_memory());
        assert!(little.grow(KIB, at(0)) && stalled.grow(100 * KIB, at(0)));
        let mut upload = fast.connection.stranger_memory();
        assert!(upload.grow(400 * KIB, at(9)) && upload.grow(400 * KIB, at(10)));
        assert!(!slow.is_closed());
        assert!(upload.grow(150 * KIB, at(10)), "though it holds most");
        assert!(slow.is_closed() && !small.is_closed() && !fast.is_closed());
        assert!(!upload.grow(100 * KIB, at(11)), "nobody is slower but who holds next to nothing");
        drop((little, stalled, upload));
        assert_eq!(strangers.open.lock().bytes, 0);
        assert!(!fast.is_closed() && fast.connection.stranger_memory().grow(1_000 * KIB, at(12)));
    }

    #[test]
    fn large_bodies_wait_for_each_other() {
        let strangers = strangers(10, 80 * KIB);
        let first = strangers.large_body_permit(45 * KIB).now_or_never();
        assert!(first.is_some() && strangers.large_body_permit(45 * KIB).now_or_never().is_none());
        drop(first);
        assert!(strangers.large_body_permit(usize::MAX).now_or_never().is_some(), "none is too large to have one");
    }

    #[test]
    fn who_takes_no_replies_gets_no_more() {
        let client = connect(&strangers(10, 100), "10.0.0.1");
        let large = client.connection.reserve_reply(10 * UNSENT_BYTES_MAX);
        assert!(large.is_some() && client.connection.reserve_reply(0).is_none());
        drop(large);
        assert!(client.connection.reserve_reply(0).is_some());
        let small: Vec<UnsentReply> = std::iter::from_fn(|| client.connection.reserve_reply(0)).take(1_000).collect();
        assert_eq!(small.len(), UNSENT_BYTES_MAX / REPLY_BYTES + 1, "empty ones count, too");
    }
}
