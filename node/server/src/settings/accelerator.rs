//! What a node answers from memory, and where it serves clients of DynamoDB Accelerator.

use super::{address, size::Size};
use clap::Args;
use prometheus_client::registry::Registry;
use stator_accelerator::{Accelerator, Settings, tell_caches};
use stator_cluster::Node;
use stator_environment::Network;
use std::{net::SocketAddr, sync::Arc};

#[derive(Args, Debug)]
pub struct AcceleratorSettings {
    /// Serve clients of DynamoDB Accelerator (DAX), too; 127.0.0.1:8111 is their usual address [default: no]
    #[arg(long, env = "STATOR_ACCELERATOR", value_name = "HOST:PORT", help_heading = "Clients", value_parser = address)]
    pub accelerator: Option<SocketAddr>,
    /// The same as those clients see it [default: as --accelerator; if that is 0.0.0.0, the address of --advertise]
    #[arg(long, env = "STATOR_ACCELERATOR_ADVERTISE", value_name = "IP:PORT", help_heading = "Clients")]
    pub accelerator_advertise: Option<SocketAddr>,
    /// The part of --memory for cached items and pages [default: a sixteenth; for `stator accelerator`, all that is
    /// left]
    #[arg(long, env = "STATOR_ACCELERATOR_MEMORY", value_name = "SIZE", help_heading = "Clients")]
    pub accelerator_memory: Option<Size>,
}

/// Has the node cache items in `memory_bytes` of memory, and notify other nodes of writes.
pub fn start_cache(
    node: &Arc<Node>,
    network: Arc<dyn Network>,
    memory_bytes: u64,
    registry: &mut Registry,
) -> Arc<Accelerator> {
    tell_caches(node, &*network);
    Accelerator::start(node, &network, Settings { memory_bytes }, registry)
}
