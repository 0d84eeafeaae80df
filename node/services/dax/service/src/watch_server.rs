//! The leader's side of the cache invalidation protocol: serves the nodes that cache items of partitions led by this
//! node.

use crate::{
    messages::{WatchRequest, WatchResponse, WatchStart, WatchUpdate},
    watches::LONG_POLL_WAIT,
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_cluster::Node;
use stator_environment::{BoxFuture, Handler};
use stator_item::{NodeId, PartitionId};
use stator_replica::{CACHE_LEASE_DURATION, CacheLease, Replica, Watcher};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// A caching node's subscriptions (its session) expire if it sends no poll for this long. That node must then start a
/// new session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of cache watches (invalidation subscriptions) that one request may start.
const NEW_WATCHES_MAX: usize = 4_096;

/// One caching node's subscriptions to the invalidations of partitions led by this node.
struct Session {
    watcher: Arc<Watcher>,
    partitions: Mutex<BTreeSet<PartitionId>>,
    /// The time of the last request, on the monotonic clock.
    last_request: Mutex<Duration>,
}

struct WatchServer {
    node: Arc<Node>,
    sessions: Mutex<BTreeMap<(NodeId, u128), Arc<Session>>>,
}

impl WatchServer {
    fn session(&self, from: NodeId, request: &WatchRequest) -> Option<Arc<Session>> {
        let now = self.node.environment().clock.elapsed();
        let mut sessions = self.sessions.lock();
        let expired = sessions.extract_if(.., |_, session| now > *session.last_request.lock() + SESSION_TIMEOUT);
        let expired: Vec<_> = expired.collect();
        if request.is_first {
            let new =
                || Session { watcher: Arc::default(), partitions: Mutex::default(), last_request: Mutex::new(now) };
            sessions.entry((from, request.session)).or_insert_with(|| Arc::new(new()));
        }
        let session = sessions.get(&(from, request.session)).cloned();
        drop(sessions);
        for (_, session) in expired {
            let partitions = std::mem::take(&mut *session.partitions.lock());
            partitions
                .iter()
                .filter_map(|partition| self.node.locator().replica(*partition))
                .for_each(|r| r.unwatch(&session.watcher));
        }
        let session = session?;
        *session.last_request.lock() = now;
        Some(session)
    }

    async fn respond(&self, from: NodeId, request: WatchRequest) -> WatchResponse {
        let node = &self.node;
        let Some(session) = self.session(from, &request) else { return WatchResponse(None) };
        session.watcher.confirm(request.confirmed);
        for partition in request.end {
            session.partitions.lock().remove(&partition);
            if let Some(replica) = node.locator().replica(partition) {
                replica.unwatch(&session.watcher);
            }
        }
        let mut started = Vec::new();
        for (partition, wait_policy) in request.start.into_iter().take(NEW_WATCHES_MAX) {
            let replica = node.locator().replica(partition);
            let from = match &replica {
                Some(replica) => replica.watch(&session.watcher, wait_policy).await,
                None => None,
            };
            started.push((
                partition,
                wait_policy,
                match from {
                    Some(entry) => {
                        session.partitions.lock().insert(partition);
                        WatchStart::From(entry)
                    }
                    None => WatchStart::NotLeader(replica.and_then(|replica| leader_of(&replica))),
                },
            ));
        }
        if started.is_empty() {
            node.environment().timeout(LONG_POLL_WAIT, session.watcher.wait_for_invalidations()).await;
        }
        // Grant the cache leases before collecting the invalidations. This order ensures that a write whose
        // invalidation is not in this response waits for the next poll, or for the lease to expire.
        let (leased, waiting) = session.grant_leases(node);
        let (invalidations, last) = session.watcher.invalidations();
        WatchResponse(Some(WatchUpdate { started, invalidations, last, leased, waiting }))
    }
}

impl Session {
    /// Grants the caching node a lease on each partition that it subscribes to. Returns the leased partitions, and
    /// those that are still subscribed but cannot be leased now.
    fn grant_leases(&self, node: &Node) -> (BTreeSet<PartitionId>, BTreeSet<PartitionId>) {
        let (mut leased, mut waiting) = (BTreeSet::new(), BTreeSet::new());
        self.partitions.lock().retain(|partition| {
            match node.locator().replica(*partition).map_or(CacheLease::WatchEnded, |replica| {
                replica.grant_cache_lease(&self.watcher, CACHE_LEASE_DURATION)
            }) {
                CacheLease::Granted => leased.insert(*partition),
                CacheLease::NotNow => waiting.insert(*partition),
                CacheLease::WatchEnded => false,
            }
        });
        (leased, waiting)
    }
}

fn leader_of(replica: &Replica) -> Option<NodeId> {
    replica.leadership().leader.map(|(_, node)| node)
}

/// Handles the polls for cache invalidations from all nodes, including this one.
pub(crate) struct WatchHandler(Arc<WatchServer>);

impl WatchHandler {
    pub fn new(node: &Arc<Node>) -> WatchHandler {
        WatchHandler(Arc::new(WatchServer { node: node.clone(), sessions: Mutex::default() }))
    }
}

impl Handler for WatchHandler {
    fn handle(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let server = self.0.clone();
        Box::pin(async move {
            let request = stator_format::decode(&body).map_err(|error| error.to_string())?;
            Ok(stator_format::encode(&server.respond(from, request).await, 64).into())
        })
    }
}
