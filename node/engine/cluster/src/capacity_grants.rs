//! Adaptive capacity across nodes. When a table's capacity pool on this node is empty, the node requests unused
//! capacity from the other nodes that host the table's partitions.
//!
//! The granting node deducts the capacity from its pool before it responds, and the requester adds it only once. So
//! lost, late or duplicated messages never let the nodes together exceed the table's capacity. The granting node keeps
//! one second's worth of capacity, so that its own partitions can serve a sudden request.

use crate::{
    catalog::{Answer, Message, decode, encode},
    router::Router,
};
use futures::future::join_all;
use stator_capacity::throttle::CapacityGrant;
use stator_environment::Service;
use stator_item::NodeId;
use stator_replica::CapacityRequest;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Pause between two rounds of asking other nodes for unused table capacity.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of one request for another node's unused table capacity. Capacity granted in a late response is lost.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of per-table capacity pools that one round of requests to other nodes tries to refill.
const POOLS_MAX: usize = 64;

pub(crate) struct CapacityRequester {
    pub router: Arc<Router>,
}

impl CapacityRequester {
    /// Asks other nodes for unused table capacity whenever a client request is throttled, until the node stops.
    pub async fn run(self) {
        let meters = &self.router.host.deps.meters;
        let mut refused = meters.refused();
        while refused.changed().await.is_ok() {
            let requests = meters.take_requests(POOLS_MAX);
            join_all(requests.into_iter().map(|request| self.request_grants(request))).await;
            self.router.client.environment.sleep(REQUEST_INTERVAL).await;
        }
    }

    async fn request_grants(&self, CapacityRequest { rows: table_id, pool, shortfall }: CapacityRequest) {
        let client = &self.router.client;
        let catalog = client.copy.catalog();
        let others: BTreeSet<NodeId> = catalog
            .routing()
            .partitions(table_id)
            .flat_map(|partition| partition.members.iter().map(|member| member.node))
            .filter(|node| *node != client.node)
            .collect();
        let mut shortfall = shortfall;
        for node in others {
            if shortfall.is_empty() {
                return;
            }
            let request = encode(&Message::GrantCapacity { table_id, pool, shortfall });
            let reply =
                client.network.call(node, Service::Catalog, request, REQUEST_TIMEOUT + client.distance.get()).await;
            if let Some(Answer::CapacityGranted(grant)) = reply.ok().and_then(|bytes| decode::<Answer>(&bytes)) {
                self.router.host.deps.meters.receive_grant(table_id, pool, grant);
                shortfall = CapacityGrant::remaining(shortfall, grant);
            }
        }
    }
}

#[cfg(test)]
mod tests;
