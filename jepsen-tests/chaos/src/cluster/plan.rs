//! The configuration of a test cluster.

use crate::{disk::DiskControl, error::Error, faketime::ClockControl, power::PowerControl};
use std::{
    net::{Ipv4Addr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU16, Ordering},
    },
};

/// Ports for test nodes. They are below the ephemeral range, so that an outgoing connection cannot take the port of a
/// stopped node.
const PORTS: std::ops::Range<u16> = 11_000..32_000;
static NEXT_PORT: AtomicU16 = AtomicU16::new(0);
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// How the nodes are connected to each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Network {
    /// Through TCP proxies in this process. Works on any machine.
    Proxies,
    /// In network namespaces, joined by a bridge, over mutual TLS.
    Namespaces,
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// The program under test.
    pub program: PathBuf,
    /// The subcommand and the arguments that every node gets, in addition to its addresses and data directory.
    pub arguments: Vec<String>,
    pub nodes: usize,
    /// The value of `--region`, if the run has several clusters.
    pub region: Option<&'static str>,
    pub network: Network,
    /// Whether clients also connect through proxies, so that replies can be dropped.
    pub proxied_clients: bool,
    /// Whether to enable clock faults.
    pub clocks: bool,
    /// Whether to enable disk faults.
    pub disks: bool,
    /// Whether to enable simulated power cuts.
    pub power: bool,
    pub seed: u64,
}

impl Plan {
    /// Returns the environment variables, common to all nodes, that preload the libraries for clock, disk and power
    /// faults.
    pub fn preloads(&self, directory: &Path) -> Result<Vec<(String, String)>, Error> {
        let mut libraries = Vec::new();
        let mut environment = Vec::new();
        if self.clocks {
            libraries.push(ClockControl::library()?.display().to_string());
            environment.extend(ClockControl::environment());
        }
        if self.disks {
            libraries.push(DiskControl::build(directory)?.display().to_string());
        }
        if self.power {
            libraries.push(PowerControl::build(directory)?.display().to_string());
        }
        if !libraries.is_empty() {
            environment.push(("LD_PRELOAD".to_owned(), libraries.join(":")));
        }
        Ok(environment)
    }

    /// Returns the environment variables that configure the preloaded fault libraries for the node at `index`.
    pub fn environment_of(&self, directory: &Path, index: usize) -> Result<Vec<(String, String)>, Error> {
        let mut environment = Vec::new();
        if self.clocks {
            environment.extend(ClockControl::of(directory, index).environment_of());
        }
        if self.disks {
            environment.extend(DiskControl::of(directory, index).environment());
        }
        if self.power {
            environment.extend(PowerControl::of(directory, index).environment()?);
        }
        Ok(environment)
    }
}

/// Reserves a loopback TCP port for the lifetime of this process, even while the node that listens on it is down. The
/// reservation is the UDP port with the same number: other runs skip any port whose UDP counterpart they cannot bind.
pub fn free_address() -> Result<String, Error> {
    let port_count = u32::from(PORTS.end - PORTS.start);
    for _ in 0..port_count {
        let step = u32::from(NEXT_PORT.fetch_add(1, Ordering::Relaxed));
        let offset = (std::process::id().wrapping_mul(7)).wrapping_add(step) % port_count;
        let address = (Ipv4Addr::LOCALHOST, PORTS.start + u16::try_from(offset).unwrap_or(0));
        let Ok(claim) = UdpSocket::bind(address) else { continue };
        if TcpListener::bind(address).is_ok() {
            CLAIMS.lock().unwrap_or_else(PoisonError::into_inner).push(claim);
            return Ok(format!("127.0.0.1:{}", address.1));
        }
    }
    Err(Error::Cluster(format!("all loopback ports from {} to {} are in use", PORTS.start, PORTS.end - 1)))
}
