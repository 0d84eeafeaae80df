//! Identifies the node that opened a connection by finding the process that owns the socket in `/proc`.

use std::{
    collections::BTreeMap,
    fs,
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// Lookup attempts. A socket is listed in `/proc/net/tcp` before it is accepted, but its owner may become visible
/// slightly later.
const LOOKUP_ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Origins {
    nodes: Mutex<BTreeMap<usize, u32>>,
}

impl Origins {
    pub fn set(&self, node: usize, pid: Option<u32>) {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        match pid {
            Some(pid) => nodes.insert(node, pid),
            None => nodes.remove(&node),
        };
    }

    /// Returns the node whose process owns the loopback socket with this local port.
    pub async fn find(&self, port: u16) -> Option<usize> {
        let mut inode = None;
        for _ in 0..LOOKUP_ATTEMPTS {
            // Reading the table can take 100 ms on a busy machine. If each attempt read it, a caller that is not one of
            // these nodes would wait longer than its connection timeout.
            inode = inode.or_else(|| inode_of(port));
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
}

/// Returns the inode of the connected socket with this local port on 127.0.0.1.
fn inode_of(port: u16) -> Option<u64> {
    let local = format!("0100007F:{port:04X}");
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_match = fields.get(1) == Some(&local.as_str());
        let inode = fields.get(9)?.parse().ok().filter(|inode| *inode != 0);
        inode.filter(|_| is_match)
    })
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
        let port = stream.local_addr().expect("connected").port();
        let origins = Origins::default();
        origins.set(4, Some(std::process::id()));
        assert_eq!(origins.find(port).await, Some(4));
        origins.set(4, None);
        assert_eq!(origins.find(port).await, None);
    }
}
