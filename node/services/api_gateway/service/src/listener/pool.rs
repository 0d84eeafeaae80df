//! The idle connections to upstream servers.

use crate::listener::Body;
use http::uri::Authority;
use hyper::client::conn::http1::SendRequest;
use stator_environment::ScopedTask;
use std::{collections::VecDeque, time::Duration};

/// A request fails if the server closes the connection at the same moment, so connections expire before the 5 s after
/// which Node.js, Apache and Uvicorn close them.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The most idle connections, which bounds the search for an origin.
const IDLE_MAX: usize = 1_024;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    pub is_https: bool,
    pub authority: Authority,
}

/// An HTTP/1.1 connection, which is closed on drop.
pub(crate) struct UpstreamConnection {
    pub origin: Origin,
    pub sender: SendRequest<Body>,
    pub _task: ScopedTask,
}

/// Idle connections with their expiry times, the oldest first.
#[derive(Default)]
pub(crate) struct Pool(VecDeque<(Duration, UpstreamConnection)>);

impl Pool {
    /// Removes and returns the most recently used connection to `origin` that can take a request.
    pub fn take(&mut self, origin: &Origin, now: Duration) -> Option<UpstreamConnection> {
        self.expire(now);
        let index = self.0.iter().rposition(|(_, idle)| idle.sender.is_ready() && idle.origin == *origin)?;
        self.0.remove(index).map(|(_, connection)| connection)
    }

    pub fn put(&mut self, connection: UpstreamConnection, now: Duration) {
        if connection.sender.is_closed() {
            return;
        }
        if self.0.len() == IDLE_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now + IDLE_TIMEOUT, connection));
    }

    /// Closes the oldest connection that is still open. Returns `false` if there is none.
    pub fn close_oldest(&mut self) -> bool {
        std::iter::from_fn(|| self.0.pop_front()).any(|(_, idle)| !idle.sender.is_closed())
    }

    pub fn expire(&mut self, now: Duration) {
        while self.0.front().is_some_and(|(expiry, _)| *expiry <= now) {
            self.0.pop_front();
        }
    }
}
