//! Adaptive capacity between nodes: when a pool of a table is empty, the node asks the nodes that lead other partitions of the table for
//! capacity that these do not use.
//!
//! Capacity is taken from the lender's pool before it is sent, and added to the borrower's once. So lost, late or repeated messages never
//! let the nodes together allow more than the table has. A lender keeps the capacity of one second, so that its own partitions can serve
//! a sudden request.

use crate::{
    catalog::{Answer, Message, decode, encode},
    router::Router,
};
use futures::future::join_all;
use stator_environment::Service;
use stator_item::NodeId;
use stator_partition::throttle::Loan;
use stator_replica::CapacityRequest;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Between two rounds of requests for capacity.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How long one request may take. The capacity of a later answer is lost.
const ASK_MAX: Duration = Duration::from_millis(500);
/// Pools for which one round asks.
const POOLS_MAX: usize = 64;

pub(crate) struct Lending {
    pub router: Arc<Router>,
}

impl Lending {
    /// Runs for as long as the node does. Waits while no request is throttled.
    pub async fn run(self) {
        let meters = &self.router.host.parts.meters;
        let mut refused = meters.refused();
        while refused.changed().await.is_ok() {
            let requests = meters.take_requests(POOLS_MAX);
            join_all(requests.into_iter().map(|request| self.borrow(request))).await;
            self.router.client.environment.sleep(ASK_EVERY).await;
        }
    }

    async fn borrow(&self, CapacityRequest { rows: table_id, pool, wanted }: CapacityRequest) {
        let client = &self.router.client;
        let catalog = client.copy.catalog();
        let others: BTreeSet<NodeId> = catalog
            .routing()
            .partitions(table_id)
            .flat_map(|partition| partition.members.iter().map(|member| member.node))
            .filter(|node| *node != client.node)
            .collect();
        let mut wanted = wanted;
        for node in others {
            if wanted.is_empty() {
                return;
            }
            let question = encode(&Message::Lend { table_id, pool, wanted });
            let reply = client.network.call(node, Service::Catalog, question, ASK_MAX).await;
            if let Some(Answer::Lent(loan)) = reply.ok().and_then(|bytes| decode::<Answer>(&bytes)) {
                self.router.host.parts.meters.borrow(table_id, pool, loan);
                wanted = Loan::rest(wanted, loan);
            }
        }
    }
}

#[cfg(test)]
mod tests;
