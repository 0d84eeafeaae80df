//! A starting node probes the other nodes before it opens any link.
//!
//! Probing has two purposes:
//! - It finds nodes whose addresses have changed.
//! - If the starting node runs on an outdated copy of a data directory, every reachable node can refuse it before any
//!   node accepts it. All are asked because a node that was down may not know that the copy is outdated. When that node
//!   starts, it updates its knowledge by recording the processes that answer its own probes.

use crate::{
    dial::{TlsTarget, dial},
    hello::Caller,
    lane::CONNECT_TIMEOUT,
    network::{LocalNode, TonicNetwork},
};
use futures::{future::join_all, stream};
use rustls_pki_types::ServerName;
use stator_proto::link::{Batch, link_client::LinkClient};
use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};
use tonic::{Code, Status};

/// The gRPC status code that means that another process is still connected under the caller's node id.
pub(crate) const IN_USE: Code = Code::Aborted;
/// How long a starting node waits for another process with its node id to disconnect. The connections of a dead process
/// time out within three seconds.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of addresses that one discovery round probes.
const ADDRESSES_MAX: usize = 1_000;

impl TonicNetwork {
    /// Refuses incoming streams from other nodes until [`TonicNetwork::verify_start`] has succeeded. Discovery probes
    /// are still answered.
    pub fn suspend_links(&self) {
        self.local.links_are_suspended.store(true, Ordering::SeqCst);
    }

    /// Probes the other nodes until no reachable node rejects this process. Unreachable nodes add a delay of two
    /// seconds.
    ///
    /// The error is the rejecting node's message. See also [`TonicNetwork::is_stale`].
    pub async fn verify_start(&self, seeds: &[String]) -> Result<(), String> {
        let environment = &self.local.environment;
        let until = environment.clock.elapsed() + IN_USE_TIMEOUT;
        loop {
            let in_use = self.discover(seeds).await;
            if let Some(reason) = self.local.fatal_refusal.borrow().clone() {
                return Err(reason);
            }
            match in_use {
                None => break,
                Some(reason) if environment.clock.elapsed() >= until => return Err(reason),
                Some(reason) => tracing::warn!(
                    "{reason}. That process may have just exited, so this node waits for its connections to close"
                ),
            }
            environment.sleep(RETRY_DELAY).await;
        }
        self.local.links_are_suspended.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Probes the seeds (`host:port`), all known addresses, and the addresses in the responses. Records the address of
    /// each node that responds. Returns a node's error message if another process is running under this node's id.
    pub async fn discover(&self, seeds: &[String]) -> Option<String> {
        let local = &self.local;
        let mut probed = BTreeSet::from([local.identity.address.clone()]);
        let mut next: Vec<String> = seeds.iter().cloned().chain(local.addresses.addresses()).collect();
        let mut in_use = None;
        loop {
            next.retain(|address| probed.len() < ADDRESSES_MAX && probed.insert(address.clone()));
            if next.is_empty() || local.fatal_refusal.borrow().is_some() {
                return in_use;
            }
            let probes = next.iter().map(|address| local.environment.timeout(CONNECT_TIMEOUT, probe(local, address)));
            let answers = join_all(probes).await;
            next.clear();
            for answer in answers.into_iter().flatten() {
                match answer {
                    Ok(addresses) => next.extend(addresses),
                    Err(status) if status.code() == IN_USE => in_use = Some(status.message().to_owned()),
                    Err(status) => local.record_refusal(&status),
                }
            }
        }
    }
}

/// Probes the node at `address`, and returns the peer addresses that it knows.
async fn probe(local: &LocalNode, address: &str) -> Result<Vec<String>, Status> {
    let any_name = ServerName::try_from("node.stator").expect("the constant is a valid DNS name");
    let target = TlsTarget(local.any_node_tls().map_err(Status::unavailable)?, any_name);
    let channel = dial(target, address).await.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = Batch { hello: Some(local.handshake().probe()), ..Batch::default() };
    let mut answers = LinkClient::new(channel).open(stream::iter([request])).await?.into_inner();
    let answer = answers.message().await?.unwrap_or_default();
    if let Some(hello) = &answer.hello {
        // If the responding node has finished starting, record now which process runs as that node. Otherwise a second
        // process, started on a copy of the node's data directory, could connect first and be accepted as the node.
        let trusted = if answer.verified {
            local.trust(hello, &Caller::Dialed).map(drop)
        } else {
            local.would_trust(hello, &Caller::Dialed)
        };
        if trusted.is_ok() {
            local.learn_address(hello);
        }
    }
    Ok(answer.peer_addresses)
}
