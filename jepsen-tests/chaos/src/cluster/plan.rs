//! The configuration of a test cluster.

use crate::{disk::DiskControl, error::Error, faketime::ClockControl, power::PowerControl};
use std::path::{Path, PathBuf};

/// How the nodes are connected to each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Network {
    /// Through TCP proxies in this process. Works on any machine.
    #[default]
    Proxies,
    /// In network namespaces, joined by a bridge, over mutual TLS.
    Namespaces,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The program under test.
    pub program: PathBuf,
    /// The subcommand and the arguments that every node gets, in addition to its addresses and data directory.
    pub arguments: Vec<String>,
    pub nodes: usize,
    /// The value of `--region`, if the run names its regions.
    pub region: Option<String>,
    /// The position of this cluster among those of the run.
    pub region_index: usize,
    /// The values of `--zone`, which the nodes get in turn.
    pub zones: Vec<String>,
    /// Whether some tables have five replicas.
    pub has_five_replicas: bool,
    pub network: Network,
    /// Whether clients also connect through proxies, so that replies can be dropped.
    pub proxied_clients: bool,
    /// Whether to enable clock faults.
    pub clocks: bool,
    /// Whether to enable disk faults.
    pub disks: bool,
    /// Whether to enable simulated power cuts.
    pub power: bool,
    /// The shell commands of the fault `command`.
    pub inject: Option<String>,
    pub heal: Option<String>,
}

impl Plan {
    /// Returns the usual arguments, for new tables of this many partitions.
    pub fn arguments(partitions: usize) -> Vec<String> {
        let partitions = format!("--partitions={partitions}");
        // Faults last only seconds, so the balancer must act sooner than by default.
        ["start", "--memory=128MiB", "--log-level=info", "--balance-interval=1s", &partitions]
            .map(str::to_owned)
            .to_vec()
    }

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
