//! Sends a worker's requests to the nodes of their partitions, for `--route-by-partition`.

use super::{
    connection::{Connection, Protocol, Reply},
    request::DynamoRequests,
    worker::{Failure, now_ms},
    workload::Call,
};
use crate::Error;
use stator_client::{ROUTE_HEADER, Router};

/// One worker's connections, at most one to each node. Only one of them has a request in flight.
pub struct RoutedConnections {
    router: Router,
    idle: Vec<Connection>,
}

impl RoutedConnections {
    pub fn new(router: Router) -> RoutedConnections {
        RoutedConnections { router, idle: Vec::new() }
    }

    pub async fn call(&mut self, requests: &mut DynamoRequests, call: Call) -> Result<(), Failure> {
        let (target, body, reply_bytes) = requests.json(call);
        let attempt = self.router.attempt(target, body.as_bytes());
        let address = attempt.address().clone();
        let no_reply = |error: Error| {
            self.router.endpoints().report_failure(&address);
            Failure::NoReply(error)
        };
        // A connection to a failed node would cause an error after that node has restarted.
        self.idle.retain(|connection| self.router.endpoints().is_alive(&connection.address));
        let mut connection = match self.idle.iter().position(|connection| connection.address == address) {
            Some(index) => self.idle.swap_remove(index),
            None => Connection::open(address.clone(), Protocol::Http1).await.map_err(no_reply)?,
        };
        let opt_in = attempt.is_routable().then_some((ROUTE_HEADER, "1"));
        let request = requests.signed.request(target, opt_in, body, &address, now_ms()).map_err(Failure::NoReply)?;
        let reply = connection.exchange(request, 0).await.map_err(no_reply)?;
        let status = if let Reply::Refused { status, .. } = &reply { *status } else { 200 };
        attempt.finish(status, connection.route_hint());
        if connection.is_reusable() {
            self.idle.push(connection);
        }
        Failure::check(reply, &reply_bytes)
    }
}
