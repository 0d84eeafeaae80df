//! Settings for the node's read cache and for serving DynamoDB Accelerator (DAX) clients.

use super::{address, values};
use clap::Args;
use prometheus_client::registry::Registry;
use stator_cluster::{Node, admin::Size};
use stator_dax_service::{Accelerator, Settings, serve_cache_watches};
use stator_environment::Network;
use std::{net::SocketAddr, sync::Arc};

#[derive(Args, Debug)]
pub struct AcceleratorSettings {
    /// Also serve DynamoDB Accelerator (DAX) clients at this address [default: 127.0.0.1:8111 for `stator
    /// accelerator`, otherwise disabled]
    #[arg(long, env = "STATOR_ACCELERATOR", value_name = "HOST:PORT", help_heading = "DAX", value_parser = address)]
    pub accelerator: Option<SocketAddr>,
    /// Address advertised to DAX clients [default: --accelerator, with the IP of --advertise in place of 0.0.0.0]
    #[arg(long, env = "STATOR_ACCELERATOR_ADVERTISE", value_name = "IP:PORT", help_heading = "DAX")]
    pub accelerator_advertise: Option<SocketAddr>,
    /// Share of --memory for cached items and pages [default: one sixteenth; for `stator accelerator`, all remaining
    /// memory]
    #[arg(long, env = "STATOR_ACCELERATOR_MEMORY", value_name = "SIZE", help_heading = "DAX")]
    #[arg(value_parser = values::size)]
    pub accelerator_memory: Option<Size>,
}

/// Starts the node's item cache with a limit of `memory_bytes`, and starts notifying other nodes' caches of writes.
pub fn start_cache(
    node: &Arc<Node>,
    network: Arc<dyn Network>,
    memory_bytes: u64,
    registry: &mut Registry,
) -> Arc<Accelerator> {
    serve_cache_watches(node, &*network);
    Accelerator::start(node, &network, Settings { memory_bytes }, registry)
}
