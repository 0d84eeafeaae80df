//! Limits the number of unauthenticated connections, which anyone who can reach the port can open.
//!
//! A new connection is always accepted. At the limit, the oldest connection is evicted, so idle connections cannot lock
//! out other clients. Each source network also has its own limit, so a flood from one network does not evict
//! connections from another.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent connections to the peer port that have not presented a certificate.
pub const UNAUTHENTICATED_PEERS_MAX: usize = 512;
const PER_NETWORK_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct UnauthenticatedConnections(Mutex<State>);

#[derive(Default)]
struct State {
    last: u64,
    /// The connections by sequence number, and therefore oldest first.
    connections: BTreeMap<u64, Entry>,
}

struct Entry {
    network: IpAddr,
    evicted: CancellationToken,
}

/// The slot of one unauthenticated connection. Dropping it frees the slot.
pub(crate) struct ConnectionSlot {
    connections: Arc<UnauthenticatedConnections>,
    number: u64,
    evicted: CancellationToken,
}

impl UnauthenticatedConnections {
    /// Registers an unauthenticated connection from this address. Evicts the oldest connection if a limit is reached.
    pub fn register(self: &Arc<UnauthenticatedConnections>, from: IpAddr) -> ConnectionSlot {
        let network = network(from);
        let mut state = self.0.lock();
        let same_network = state.connections.iter().filter(|(_, entry)| entry.network == network);
        let same_network: Vec<u64> = same_network.map(|(number, _)| *number).collect();
        let oldest = match same_network.first() {
            Some(oldest) if same_network.len() >= PER_NETWORK_MAX => Some(*oldest),
            _ if state.connections.len() >= UNAUTHENTICATED_PEERS_MAX => state.connections.keys().next().copied(),
            _ => None,
        };
        if let Some(entry) = oldest.and_then(|oldest| state.connections.remove(&oldest)) {
            entry.evicted.cancel();
        }
        state.last += 1;
        let (number, evicted) = (state.last, CancellationToken::new());
        state.connections.insert(number, Entry { network, evicted: evicted.clone() });
        ConnectionSlot { connections: self.clone(), number, evicted }
    }
}

impl ConnectionSlot {
    /// Waits until the connection is evicted in favour of a newer one.
    pub async fn wait_for_eviction(&self) {
        self.evicted.cancelled().await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.connections.0.lock().connections.remove(&self.number);
    }
}

/// Returns the source network of an address: the address itself for IPv4, and the /64 prefix for IPv6, because one
/// client usually controls a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(connections: &Arc<UnauthenticatedConnections>, from: &str) -> ConnectionSlot {
        connections.register(from.parse().expect("the IP address should be valid"))
    }

    fn evicted_count(slots: &[ConnectionSlot]) -> usize {
        slots.iter().filter(|slot| slot.evicted.is_cancelled()).count()
    }

    #[test]
    fn flood_from_one_network_evicts_only_connections_from_that_network() {
        let connections = Arc::default();
        let other = register(&connections, "10.0.0.1");
        let many: Vec<ConnectionSlot> =
            (0..PER_NETWORK_MAX + 3).map(|number| register(&connections, &format!("2001:db8::{number:x}"))).collect();
        assert_eq!((evicted_count(&many[..3]), evicted_count(&many), evicted_count(&[other])), (3, 3, 0));
        drop(many);
        assert!(connections.0.lock().connections.is_empty());
    }

    #[test]
    fn oldest_connection_is_evicted_at_the_global_limit() {
        let connections = Arc::default();
        let all: Vec<ConnectionSlot> = (0..UNAUTHENTICATED_PEERS_MAX + 2)
            .map(|number| register(&connections, &format!("10.0.{}.{}", number / 256, number % 256)))
            .collect();
        assert_eq!((evicted_count(&all[..2]), evicted_count(&all)), (2, 2));
    }
}
