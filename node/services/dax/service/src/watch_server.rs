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
#[derive(Default)]
struct Session {
    id: u128,
    /// The number of the latest poll, which holds this lock while it changes the subscriptions.
    last_poll: tokio::sync::Mutex<u64>,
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
        let id = request.session.unwrap_or_else(|| {
            let id = self.node.environment().random.next_u128();
            sessions.insert((from, id), Arc::new(Session { id, last_request: Mutex::new(now), ..Session::default() }));
            id
        });
        let session = sessions.get(&(from, id)).cloned();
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

    async fn respond(&self, from: NodeId, request: WatchRequest) -> Result<WatchResponse, &'static str> {
        let node = &self.node;
        let Some(session) = self.session(from, &request) else { return Ok(WatchResponse(None)) };
        let poll = session.begin_poll(request.number).ok_or("the poll is out of order")?;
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
        drop(poll);
        if started.is_empty() {
            node.environment().timeout(LONG_POLL_WAIT, session.watcher.wait_for_invalidations()).await;
        }
        // Grant the cache leases before collecting the invalidations. This order ensures that a write whose
        // invalidation is not in this response waits for the next poll, or for the lease to expire.
        let (leased, waiting) = session.grant_leases(node);
        let (invalidations, last) = session.watcher.invalidations();
        Ok(WatchResponse(Some(WatchUpdate { session: session.id, started, invalidations, last, leased, waiting })))
    }
}

impl Session {
    /// Returns `None` for a poll that is out of order. It could replace or end a subscription that has a lease, and
    /// writes would then no longer wait for that cache.
    fn begin_poll(&self, number: u64) -> Option<tokio::sync::MutexGuard<'_, u64>> {
        let mut last = self.last_poll.try_lock().ok().filter(|last| **last < number)?;
        *last = number;
        Some(last)
    }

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
            Ok(stator_format::encode(&server.respond(from, request).await?, 64).into())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poll_is_refused_if_it_is_late_repeated_or_would_overtake_an_earlier_one() {
        let session = Session::default();
        let running = session.begin_poll(2);
        assert!(running.is_some() && session.begin_poll(3).is_none());
        drop(running);
        assert_eq!([1, 2, 4].map(|number| session.begin_poll(number).is_some()), [false, false, true]);
    }
}
