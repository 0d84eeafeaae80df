//! Tracks client connections and enforces the limits on unauthenticated ones.
//!
//! A connection is *unauthenticated* until it has sent a request with a valid signature. Unauthenticated connections
//! share separate limits, so they cannot take resources from authenticated clients. A new connection is always
//! accepted. If there are too many, the oldest connection of the network with the most connections is evicted. If they
//! hold too much memory, the slowest sender is evicted. An attacker therefore mostly evicts its own connections.

use crate::{
    admission::{Budget, Permit},
    authentication::SignatureCache,
    metrics::{ConnectionMetrics, UnauthenticatedLimit},
    peer::Peer,
    settings::Settings,
    socket::CloseWatch,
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

/// A connection that holds at most this much memory is never evicted to free memory. Together, such connections hold
/// only a fraction of the limit.
const PROTECTED_BYTES_MAX: usize = 16 << 10;
/// Added to each connection's received bytes when choosing the slowest sender, because the rate of a request that has
/// just started is unreliable.
const HEAD_START_BYTES: usize = 512 << 10;
/// An unauthenticated client with more than this many bytes of unread replies gets no further replies.
const UNSENT_BYTES_MAX: usize = 64 << 10;
/// Approximate memory overhead of a reply, in addition to its body.
const REPLY_OVERHEAD_BYTES: usize = 1 << 10;

/// The client's network, and a sequence number that increases with each connection.
type ConnectionId = (IpAddr, u64);

/// All unauthenticated connections of a node.
pub(crate) struct UnauthenticatedConnections {
    connections_max: usize,
    bytes_max: usize,
    authenticated_budget: Arc<Budget>,
    metrics: ConnectionMetrics,
    next_number: AtomicU64,
    /// Makes large uploads wait for each other, so that together they fit in memory. Has one permit per KiB of
    /// `bytes_max`.
    large_bodies: Semaphore,
    open: Mutex<ConnectionTable>,
}

#[derive(Default)]
struct ConnectionTable {
    by_id: BTreeMap<ConnectionId, ConnectionEntry>,
    /// The total memory held by all unauthenticated connections.
    bytes: usize,
}

struct ConnectionEntry {
    /// The memory that this connection's requests hold.
    bytes: usize,
    /// Monotonic time at which `bytes` first exceeded [`PROTECTED_BYTES_MAX`].
    since: Duration,
    /// Closes the connection.
    abort: AbortHandle,
}

impl UnauthenticatedConnections {
    pub fn new(settings: &Settings, metrics: ConnectionMetrics) -> Arc<UnauthenticatedConnections> {
        Arc::new(UnauthenticatedConnections {
            connections_max: settings.unauthenticated_connections_max,
            bytes_max: settings.unauthenticated_bytes_max,
            authenticated_budget: Budget::new(settings.connections_max),
            metrics,
            next_number: AtomicU64::new(0),
            large_bodies: Semaphore::new(settings.unauthenticated_bytes_max >> 10),
            open: Mutex::default(),
        })
    }

    /// Registers a new connection as unauthenticated, and evicts older unauthenticated connections if there are too
    /// many.
    pub fn accept(self: &Arc<Self>, peer: Peer, abort: AbortHandle) -> Arc<ClientConnection> {
        let id = (network(peer.address), self.next_number.fetch_add(1, Ordering::Relaxed));
        let mut open = self.open.lock();
        while open.by_id.len() >= self.connections_max.max(1) {
            let Some(oldest) = open.oldest_of_largest_network() else { break };
            open.close(oldest);
            self.metrics.record_eviction(UnauthenticatedLimit::Connections);
        }
        open.by_id.insert(id, ConnectionEntry { bytes: 0, since: Duration::ZERO, abort: abort.clone() });
        self.metrics.unauthenticated.set(open.by_id.len() as i64);
        drop(open);
        Arc::new(ClientConnection {
            peer,
            abort,
            id,
            unauthenticated: self.clone(),
            authenticated_permit: OnceLock::new(),
            requests: RequestCounts::default(),
            unsent_bytes: AtomicUsize::new(0),
            close_watch: CloseWatch::default(),
            signature_cache: SignatureCache::default(),
        })
    }

    /// Waits until a large request body of `bytes` bytes fits into the budget that all large bodies share, and returns
    /// a permit. The permit only limits concurrent large uploads. The memory itself is reserved by
    /// [`UnauthenticatedMemory`].
    pub async fn large_body_permit(&self, bytes: usize) -> Result<SemaphorePermit<'_>, AcquireError> {
        let kib = bytes.min(self.bytes_max) >> 10;
        self.large_bodies.acquire_many(u32::try_from(kib).unwrap_or(u32::MAX)).await
    }

    fn remove(&self, id: ConnectionId) {
        let mut open = self.open.lock();
        open.remove(id);
        self.metrics.unauthenticated.set(open.by_id.len() as i64);
    }
}

impl ConnectionTable {
    /// Returns the oldest connection of the network that has the most unauthenticated connections.
    fn oldest_of_largest_network(&self) -> Option<ConnectionId> {
        let mut networks: Vec<(ConnectionId, usize)> = Vec::new();
        for id in self.by_id.keys() {
            match networks.last_mut() {
                Some((oldest, count)) if oldest.0 == id.0 => *count += 1,
                _ => networks.push((*id, 1)),
            }
        }
        networks.into_iter().max_by_key(|(_, count)| *count).map(|(oldest, _)| oldest)
    }

    /// Returns the connection with the lowest upload rate among those that hold more than [`PROTECTED_BYTES_MAX`].
    fn slowest(&self, now: Duration) -> Option<ConnectionId> {
        let time_per_byte = |entry: &ConnectionEntry| {
            now.saturating_sub(entry.since).as_nanos() / (entry.bytes + HEAD_START_BYTES) as u128
        };
        let unprotected = self.by_id.iter().filter(|(_, entry)| entry.bytes > PROTECTED_BYTES_MAX);
        unprotected.max_by_key(|(_, entry)| time_per_byte(entry)).map(|(id, _)| *id)
    }

    fn close(&mut self, id: ConnectionId) {
        if let Some(entry) = self.remove(id) {
            entry.abort.abort();
        }
    }

    fn remove(&mut self, id: ConnectionId) -> Option<ConnectionEntry> {
        let entry = self.by_id.remove(&id)?;
        self.bytes -= entry.bytes;
        Some(entry)
    }
}

/// Returns the client's network: its IPv4 address, or its IPv6 /64 prefix, because one client usually controls a whole
/// /64.
pub(crate) fn network(address: Option<IpAddr>) -> IpAddr {
    match address.map(|address| address.to_canonical()) {
        Some(IpAddr::V6(address)) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        Some(address) => address,
        None => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// Counts of the requests started and finished on a connection.
#[derive(Default)]
struct RequestCounts {
    started: AtomicU64,
    ended: AtomicU64,
}

/// A client's open connection.
pub struct ClientConnection {
    pub peer: Peer,
    /// Closes the connection.
    pub abort: AbortHandle,
    id: ConnectionId,
    unauthenticated: Arc<UnauthenticatedConnections>,
    /// Set once the connection counts as authenticated.
    authenticated_permit: OnceLock<Permit>,
    requests: RequestCounts,
    /// The memory held by unsent replies. Tracked only while the connection is unauthenticated.
    unsent_bytes: AtomicUsize,
    pub(crate) close_watch: CloseWatch,
    pub(crate) signature_cache: SignatureCache,
}

impl ClientConnection {
    /// Returns whether the connection counts as authenticated.
    pub fn is_authenticated(&self) -> bool {
        self.authenticated_permit.get().is_some()
    }

    /// Marks the connection as authenticated. It stays unauthenticated if the limit on authenticated connections is
    /// reached.
    pub fn mark_authenticated(&self) {
        if self.is_authenticated() {
            return;
        }
        let permit =
            Permit::acquire(&self.unauthenticated.authenticated_budget, &self.unauthenticated.metrics.connections);
        if permit.is_some_and(|permit| self.authenticated_permit.set(permit).is_ok()) {
            self.unauthenticated.remove(self.id);
        }
    }

    /// Returns an empty memory reservation for one request on an unauthenticated connection.
    pub fn unauthenticated_memory(&self) -> UnauthenticatedMemory<'_> {
        UnauthenticatedMemory { connection: self, bytes: 0 }
    }

    /// Counts a reply whose body occupies `length` bytes of memory as unsent until the guard is dropped. Returns `None`
    /// if the client has too many unread replies.
    pub fn reserve_reply(self: &Arc<Self>, length: usize) -> Option<UnsentReply> {
        let bytes = length + REPLY_OVERHEAD_BYTES;
        let before = self.unsent_bytes.fetch_add(bytes, Ordering::Relaxed);
        let unsent = UnsentReply { connection: self.clone(), bytes };
        (before <= UNSENT_BYTES_MAX).then_some(unsent)
    }

    /// Returns the number of requests started, and whether all of them have finished.
    pub fn requests(&self) -> (u64, bool) {
        let started = self.requests.started.load(Ordering::Relaxed);
        (started, self.requests.ended.load(Ordering::Relaxed) == started)
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        if !self.is_authenticated() {
            self.unauthenticated.remove(self.id);
        }
    }
}

/// A guard that counts a request as in flight on its connection.
pub(crate) struct RequestInFlight(pub Arc<ClientConnection>);

impl RequestInFlight {
    pub fn start(client: &Arc<ClientConnection>) -> RequestInFlight {
        client.requests.started.fetch_add(1, Ordering::Relaxed);
        RequestInFlight(client.clone())
    }
}

impl Drop for RequestInFlight {
    fn drop(&mut self) {
        self.0.requests.ended.fetch_add(1, Ordering::Relaxed);
    }
}

/// A guard that counts a reply's memory until the reply is sent.
pub struct UnsentReply {
    connection: Arc<ClientConnection>,
    bytes: usize,
}

impl Drop for UnsentReply {
    fn drop(&mut self) {
        self.connection.unsent_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A reservation in the memory that unauthenticated connections share, released when dropped.
pub struct UnauthenticatedMemory<'c> {
    connection: &'c ClientConnection,
    bytes: usize,
}

impl UnauthenticatedMemory<'_> {
    /// Reserves `amount` more bytes, evicting slower connections if needed. Returns `false` if memory is exhausted and
    /// no slower connection can be evicted. `now` is monotonic time.
    pub fn grow(&mut self, amount: usize, now: Duration) -> bool {
        let (id, unauthenticated) = (self.connection.id, &self.connection.unauthenticated);
        let mut open = unauthenticated.open.lock();
        // The connection has been authenticated in the meantime, or is being closed.
        let Some(entry) = open.by_id.get_mut(&id) else { return true };
        if entry.bytes <= PROTECTED_BYTES_MAX {
            entry.since = now;
        }
        entry.bytes += amount;
        open.bytes += amount;
        self.bytes += amount;
        while open.bytes > unauthenticated.bytes_max {
            unauthenticated.metrics.record_eviction(UnauthenticatedLimit::Memory);
            match open.slowest(now) {
                Some(slowest) if slowest != id => open.close(slowest),
                _ => return false,
            }
        }
        true
    }
}

impl Drop for UnauthenticatedMemory<'_> {
    fn drop(&mut self) {
        // Skip the lock if nothing is reserved, which is always the case for authenticated clients.
        if self.bytes == 0 {
            return;
        }
        let mut open = self.connection.unauthenticated.open.lock();
        if let Some(entry) = open.by_id.get_mut(&self.connection.id) {
            entry.bytes -= self.bytes;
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

    fn unauthenticated(
        unauthenticated_connections_max: usize,
        unauthenticated_bytes_max: usize,
    ) -> Arc<UnauthenticatedConnections> {
        let settings = Settings {
            connections_max: 1,
            unauthenticated_connections_max,
            unauthenticated_bytes_max,
            ..Settings::default()
        };
        UnauthenticatedConnections::new(&settings, Metrics::new(&mut Registry::default(), &[]).connections)
    }

    fn connect(unauthenticated: &Arc<UnauthenticatedConnections>, address: &str) -> TestClient {
        let abort = AbortHandle::new_pair().0;
        let peer = Peer { address: Some(address.parse().expect("the IP address should be valid")), ..Peer::default() };
        TestClient { connection: unauthenticated.accept(peer, abort.clone()), abort }
    }

    #[test]
    fn at_the_connection_limit_the_subnet_with_the_most_connections_loses_its_oldest() {
        let unauthenticated = unauthenticated(3, 100);
        let alone = connect(&unauthenticated, "10.0.0.1");
        let many = [connect(&unauthenticated, "2001:db8::1"), connect(&unauthenticated, "2001:db8::2")];
        let newcomer = connect(&unauthenticated, "10.0.0.2");
        assert!(
            many[0].is_closed() && !many[1].is_closed(),
            "addresses in the same /64 network should count as one client"
        );
        assert!(!alone.is_closed() && !newcomer.is_closed());
        drop(alone);
        let next = connect(&unauthenticated, "10.0.0.3");
        assert!(!many[1].is_closed() && !newcomer.is_closed(), "a closed connection should free its slot");
        drop((many, newcomer, next));
        assert!(unauthenticated.open.lock().by_id.is_empty());
    }

    #[test]
    fn authenticating_does_not_protect_a_connection_from_eviction_once_the_limit_is_reached() {
        let unauthenticated = unauthenticated(1, 100);
        let authenticated = connect(&unauthenticated, "10.0.0.1");
        authenticated.connection.mark_authenticated();
        let over_limit = connect(&unauthenticated, "10.0.0.1");
        over_limit.connection.mark_authenticated();
        assert!(authenticated.connection.is_authenticated() && !over_limit.connection.is_authenticated());
        let newcomer = connect(&unauthenticated, "10.0.0.1");
        assert!(!authenticated.is_closed() && over_limit.is_closed() && !newcomer.is_closed());
        drop(authenticated);
        newcomer.connection.mark_authenticated();
        assert!(newcomer.connection.is_authenticated(), "a closed authenticated connection should release its permit");
    }

    const KIB: usize = 1 << 10;

    #[test]
    fn slowest_upload_is_evicted_when_memory_runs_out() {
        let unauthenticated = unauthenticated(10, 1_000 * KIB);
        let at = Duration::from_secs;
        let [slow, fast, small] =
            ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|address| connect(&unauthenticated, address));
        let (mut little, mut stalled) =
            (small.connection.unauthenticated_memory(), slow.connection.unauthenticated_memory());
        assert!(little.grow(KIB, at(0)) && stalled.grow(100 * KIB, at(0)));
        let mut upload = fast.connection.unauthenticated_memory();
        assert!(upload.grow(400 * KIB, at(9)) && upload.grow(400 * KIB, at(10)));
        assert!(!slow.is_closed());
        assert!(
            upload.grow(150 * KIB, at(10)),
            "the fastest upload should continue, although it holds the most memory"
        );
        assert!(slow.is_closed() && !small.is_closed() && !fast.is_closed());
        assert!(
            !upload.grow(100 * KIB, at(11)),
            "growing should fail if the only slower connection is too small to evict"
        );
        drop((little, stalled, upload));
        assert_eq!(unauthenticated.open.lock().bytes, 0);
        assert!(!fast.is_closed() && fast.connection.unauthenticated_memory().grow(1_000 * KIB, at(12)));
    }

    #[test]
    fn large_upload_that_does_not_fit_in_memory_waits_for_other_large_uploads_to_finish() {
        let unauthenticated = unauthenticated(10, 80 * KIB);
        let first = unauthenticated.large_body_permit(45 * KIB).now_or_never();
        assert!(first.is_some() && unauthenticated.large_body_permit(45 * KIB).now_or_never().is_none());
        drop(first);
        assert!(
            unauthenticated.large_body_permit(usize::MAX).now_or_never().is_some(),
            "a body of any size should get a permit"
        );
    }

    #[test]
    fn client_with_too_many_unread_replies_gets_no_further_replies() {
        let client = connect(&unauthenticated(10, 100), "10.0.0.1");
        let large = client.connection.reserve_reply(10 * UNSENT_BYTES_MAX);
        assert!(large.is_some() && client.connection.reserve_reply(0).is_none());
        drop(large);
        assert!(client.connection.reserve_reply(0).is_some());
        let small: Vec<UnsentReply> = std::iter::from_fn(|| client.connection.reserve_reply(0)).take(1_000).collect();
        assert_eq!(
            small.len(),
            UNSENT_BYTES_MAX / REPLY_OVERHEAD_BYTES + 1,
            "empty replies should also count towards the limit"
        );
    }
}
