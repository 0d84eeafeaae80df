//! Sends each request to a node that can serve it without forwarding. See `docs/design/routing.md`.
//!
//! The routes are learned from the replies of nodes that had to forward a request. They affect only speed, because any
//! node serves any request. A request without a usable route goes to the next live node.

mod request;
mod table;
#[cfg(test)]
mod tests;

use crate::{Address, Endpoints};
use parking_lot::RwLock;
use request::KeyedRequest;
use stator_aws::route_hint::RouteHint;
use stator_item::Token;
use std::sync::Arc;
use table::RoutingTable;

/// Chooses the node for each request by the request's partition key. Cheap to clone, and clones share their routes.
#[derive(Clone, Debug)]
pub struct Router {
    endpoints: Endpoints,
    routes: Arc<RwLock<RoutingTable>>,
}

impl Router {
    /// Creates a router without routes. It chooses only among the live nodes of `endpoints`.
    pub fn new(endpoints: Endpoints) -> Router {
        Router { endpoints, routes: Arc::default() }
    }

    /// Returns the nodes among which this router chooses.
    pub fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// Chooses the node for one attempt of the request with this `X-Amz-Target` header and JSON body. Never blocks.
    pub fn attempt(&self, target: &str, body: &[u8]) -> Attempt<'_> {
        let request = KeyedRequest::parse(target, body);
        let (token, address) = request.as_ref().and_then(|request| self.route(request)).unzip();
        let address = address.unwrap_or_else(|| self.endpoints.next());
        Attempt { router: self, address, table: request.map(|request| request.table), token }
    }

    /// Returns the request's token and a live node of its partition, if the partition is known.
    fn route(&self, request: &KeyedRequest<'_>) -> Option<(Token, Address)> {
        let routes = self.routes.read();
        let token = request.token(routes.key(&request.table)?)?;
        let nodes = routes.nodes(&request.table, token)?;
        let candidates = if request.needs_leader { nodes.get(..1)? } else { nodes };
        // Start at a random replica, so that the reads of one partition are spread over all its replicas.
        let (before, after) = candidates.split_at(fastrand::usize(..candidates.len().max(1)));
        let address = after.iter().chain(before).find(|address| self.endpoints.is_alive(address))?;
        Some((token, address.clone()))
    }

    fn learn(&self, table: &str, hint: &RouteHint) {
        // A reply must not be able to send signed requests to an address that discovery has not listed.
        let mut nodes = hint.nodes.iter().map(|node| self.endpoints.find(node));
        let Some(leader) = nodes.next().flatten() else {
            self.routes.write().remove(table, &hint.tokens);
            return;
        };
        let nodes = std::iter::once(leader).chain(nodes.flatten()).collect();
        self.routes.write().insert(table, &hint.key, &hint.tokens, nodes);
    }
}

/// One attempt of a request. Send the request to [`address`](Attempt::address), and pass the reply to
/// [`finish`](Attempt::finish).
///
/// Dropping an unfinished attempt discards the route that it used. So the retry after a timeout or a broken connection
/// does not depend on the same node.
#[derive(Debug)]
pub struct Attempt<'r> {
    router: &'r Router,
    address: Address,
    /// The request's table, if the request is for a single partition key.
    table: Option<String>,
    /// The token whose route chose the address, until a reply confirms that the node works.
    token: Option<Token>,
}

impl Attempt<'_> {
    /// Returns the node to which the request should be sent.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Returns whether the request should carry the header [`ROUTE_HEADER`](crate::ROUTE_HEADER), which may have any
    /// value and need not be signed.
    pub fn is_routable(&self) -> bool {
        self.table.is_some()
    }

    /// Records the reply's HTTP status, and its [`ROUTE_HEADER`](crate::ROUTE_HEADER) if it has one.
    pub fn finish(mut self, status: u16, hint: Option<&str>) {
        // A node that is isolated, is overloaded or has a wrong clock still answers discovery, so only its errors show
        // that the route is useless. A hint shows that the node has accepted the request.
        if status >= 500 || status >= 400 && hint.is_none() {
            return;
        }
        self.token = None;
        if let (Some(table), Some(hint)) = (&self.table, hint.and_then(RouteHint::parse)) {
            self.router.learn(table, &hint);
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let (Some(table), Some(token)) = (&self.table, self.token) {
            self.router.routes.write().remove(table, &(token..=token));
        }
    }
}
