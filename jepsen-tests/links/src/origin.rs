//! Identifies the node that opened a connection by finding the process that owns the socket in `/proc`.

use std::{
    collections::BTreeMap,
    fs,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Lookup attempts. A socket is listed in `/proc/net/tcp` before it is accepted, but its owner may become visible
/// slightly later.
const LOOKUP_ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// A socket's local and remote port. Connections to different destinations can share a local port.
type Ports = (u16, u16);

#[derive(Default)]
pub(super) struct Origins {
    nodes: Mutex<BTreeMap<usize, u32>>,
    sockets: tokio::sync::Mutex<SocketTable>,
}

/// A copy of `/proc/net/tcp`. Lookups that wait share one read, because it can take 100 ms. Separate reads make callers
/// time out and reconnect, and each such connection makes the table longer.
#[derive(Default)]
struct SocketTable {
    read_started: Option<Instant>,
    /// The inode is 0 if the socket's owner has closed it.
    inodes: BTreeMap<Ports, u64>,
}

impl Origins {
    pub fn set(&self, node: usize, pid: Option<u32>) {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        match pid {
            Some(pid) => nodes.insert(node, pid),
            None => nodes.remove(&node),
        };
    }

    pub fn nodes(&self) -> Vec<usize> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    /// Returns the node whose process owns this loopback socket.
    pub async fn find(&self, ports: Ports) -> Option<usize> {
        let mut inode = None;
        for _ in 0..LOOKUP_ATTEMPTS {
            if inode.is_none() {
                inode = self.inode_of(ports).await;
            }
            if inode == Some(0) {
                break;
            }
            let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
            if let Some(inode) = inode
                && let Some((node, _)) = nodes.iter().find(|(_, pid)| owns_socket(**pid, inode))
            {
                return Some(*node);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        None
    }

    async fn inode_of(&self, ports: Ports) -> Option<u64> {
        let (asked, mut table) = (Instant::now(), self.sockets.lock().await);
        if table.read_started <= Some(asked) {
            let read_started = Some(Instant::now());
            *table = SocketTable { read_started, inodes: tokio::task::spawn_blocking(read_inodes).await.ok()? };
        }
        table.inodes.get(&ports).copied()
    }
}

fn read_inodes() -> BTreeMap<Ports, u64> {
    let parse = |line: &str| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let mut port = || u16::from_str_radix(fields.next()?.strip_prefix("0100007F:")?, 16).ok();
        Some(((port()?, port()?), fields.nth(6)?.parse().ok()?))
    };
    fs::read_to_string("/proc/net/tcp").unwrap_or_default().lines().filter_map(parse).collect()
}

fn owns_socket(pid: u32, inode: u64) -> bool {
    let socket = format!("socket:[{inode}]");
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).any(|link| link.as_os_str() == socket.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn find_returns_the_node_that_owns_the_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback");
        let stream =
            TcpStream::connect(listener.local_addr().expect("bound")).expect("the listener accepts connections");
        let ports = (stream.local_addr().expect("connected").port(), stream.peer_addr().expect("connected").port());
        let origins = Origins::default();
        origins.set(4, Some(std::process::id()));
        assert_eq!(origins.find(ports).await, Some(4));
        assert_eq!(origins.find((ports.0, 1)).await, None, "a connection to another port is another socket");
        origins.set(4, None);
        assert_eq!(origins.find(ports).await, None);
    }

    #[tokio::test]
    async fn lookups_that_wait_together_share_one_read() {
        let origins = Origins::default();
        let mut table = origins.sockets.lock().await;
        let read = async move {
            let read_started = Some(Instant::now() + Duration::from_nanos(1));
            *table = SocketTable { read_started, inodes: [((1, 2), 7), ((3, 4), 8)].into() };
        };
        let found = tokio::join!(origins.inode_of((1, 2)), origins.inode_of((3, 4)), read);
        assert_eq!(found, (Some(7), Some(8), ()));
    }
}
