//! A starting node probes the other nodes before it opens any link.
//!
//! A probe has two purposes. It finds nodes whose addresses have changed. And it lets every reachable node refuse a
//! copied data directory before any node accepts it: a node that was down may not know that the copy is outdated.
//! Such a node catches up through its own probes, by recording the running processes that answer them.

use crate::{
    dial::{Demand, dial},
    hello::Caller,
    lane::CONNECT_MAX,
    network::{Local, TonicNetwork},
};
use futures::{future::join_all, stream};
use rustls_pki_types::ServerName;
use stator_proto::link::{Batch, link_client::LinkClient};
use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};
use tonic::{Code, Status};

/// The status with which a node says that another process of the caller's node is still connected.
pub(crate) const IN_USE: Code = Code::Aborted;
/// How long a start waits for that process to go. Connections of a dead one time out within three seconds.
const IN_USE_WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Most addresses that one round probes.
const ADDRESSES_MAX: usize = 1_000;

impl TonicNetwork {
    /// Refuses links of other nodes until [`TonicNetwork::verify_start`] has succeeded. Probes are still answered.
    pub fn suspend_links(&self) {
        self.local.links_are_suspended.store(true, Ordering::SeqCst);
    }

    /// Probes until no reachable node objects to this process. Unreachable nodes delay it by two seconds.
    ///
    /// The error is a node's objection: see also [`TonicNetwork::is_stale`].
    pub async fn verify_start(&self, seeds: &[String]) -> Result<(), String> {
        let environment = &self.local.environment;
        let until = environment.clock.elapsed() + IN_USE_WAIT_MAX;
        loop {
            let in_use = self.discover(seeds).await;
            if let Some(reason) = self.local.outcast.borrow().clone() {
                return Err(reason);
            }
            match in_use {
                None => break,
                Some(reason) if environment.clock.elapsed() >= until => return Err(reason),
                Some(reason) => tracing::warn!("{reason}, or has only just died; waiting"),
            }
            environment.sleep(RETRY_AFTER).await;
        }
        self.local.links_are_suspended.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Probes the seeds (`host:port`), all known addresses, and the addresses that the answers name. Records the
    /// address of each node that answers. Returns a node's objection if another process is running as this node.
    pub async fn discover(&self, seeds: &[String]) -> Option<String> {
        let local = &self.local;
        let mut probed = BTreeSet::from([local.identity.address.clone()]);
        let mut next: Vec<String> = seeds.iter().cloned().chain(local.addresses.addresses()).collect();
        let mut in_use = None;
        loop {
            next.retain(|address| probed.len() < ADDRESSES_MAX && probed.insert(address.clone()));
            if next.is_empty() || local.outcast.borrow().is_some() {
                return in_use;
            }
            let probes = next.iter().map(|address| local.environment.timeout(CONNECT_MAX, probe(local, address)));
            let answers = join_all(probes).await;
            next.clear();
            for answer in answers.into_iter().flatten() {
                match answer {
                    Ok(addresses) => next.extend(addresses),
                    Err(status) if status.code() == IN_USE => in_use = Some(status.message().to_owned()),
                    Err(status) => local.note_refusal(&status),
                }
            }
        }
    }
}

/// Returns the addresses that the node at `address` knows.
async fn probe(local: &Local, address: &str) -> Result<Vec<String>, Status> {
    let any_name = ServerName::try_from("node.stator").expect("a constant that is a name");
    let demand = Demand(local.tls.read().any_node.clone(), any_name);
    let channel = dial(demand, address).await.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = Batch { hello: Some(local.introduction().probe()), ..Batch::default() };
    let mut answers = LinkClient::new(channel).open(stream::iter([request])).await?.into_inner();
    let answer = answers.message().await?.unwrap_or_default();
    if let Some(hello) = &answer.hello {
        // Record a running process now, because a copy of its directory may be the first to open a link.
        let trusted = if answer.verified {
            local.trust(hello, &Caller::Known).map(drop)
        } else {
            local.would_trust(hello, &Caller::Known)
        };
        if trusted.is_ok() {
            local.learn_address(hello);
        }
    }
    Ok(answer.peer_addresses)
}
