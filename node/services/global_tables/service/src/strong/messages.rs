//! The requests about shared clusters that do not travel inside one, and their handlers.

use super::{REQUEST_TIMEOUT, StrongTables, local_id, member::contacts};
use crate::{Answer, Message};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{AcceleratorChange, Change, NodeInfo, NodeState, Outcome, strong_table::StrongTableChange};
use stator_cluster::{Node, decommission};
use stator_commands::strong_tables::{Applied, ChangeBatch};
use stator_environment::{BoxFuture, Handler, Service};
use stator_format::first_version;
use stator_item::{NodeId, RegionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// A request to another region. Add new variants at the end, because variants are encoded by position.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly every request is the large one")]
pub enum Request {
    /// Asks what the receiver has, and whether that includes a table of this name.
    Inspect(String),
    /// Asks the receiver's nodes to join the shared cluster with this id and these regions.
    Announce(u128, BTreeMap<RegionId, String>),
    Join(Join),
    /// Changes for the receiver's replica table of the global table with this id.
    Changes(u128, ChangeBatch),
}

/// A node's request to join a shared cluster. It replaces an earlier node of the same process.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Join {
    pub cluster: u128,
    pub info: NodeInfo,
    pub is_accelerator: bool,
}

/// The response to a [`Request`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Response {
    Done,
    Inspection(Inspection),
    Joined {
        node: NodeId,
        contacts: Vec<(NodeId, String)>,
    },
    /// The joining node's storage belongs to a node that was removed.
    Removed,
    Applied(Applied),
}

/// The response to [`Request::Inspect`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Inspection {
    /// The shared clusters that the region has with the sender.
    pub clusters: BTreeSet<u128>,
    pub linked: BTreeSet<RegionId>,
    pub has_table: bool,
}

first_version!(1, Join => "request to join a shared cluster", Response => "response about a shared cluster");

impl StrongTables {
    /// Sends a request to any node of a region, or handles it here if that is the own region.
    pub(super) async fn ask(&self, region: RegionId, request: Request, timeout: Duration) -> Result<Response, String> {
        if region == self.region() {
            return self.answer(region, request).await;
        }
        let body = stator_format::encode(&Message::Strong(Box::new(request)), 1 << 10);
        let answer = self.node.regions().call(region, body.into(), timeout).await.map_err(|error| error.to_string())?;
        match stator_format::decode(&answer).map_err(|error| error.to_string())? {
            Answer::Strong(response) => Ok(response),
            Answer::Refused(reason) => Err(reason),
            other => Err(format!("unexpected response from the region: {other:?}")),
        }
    }

    pub(super) async fn inspect(&self, region: RegionId, table: &str) -> Result<Inspection, String> {
        match self.ask(region, Request::Inspect(table.to_owned()), REQUEST_TIMEOUT).await? {
            Response::Inspection(inspection) => Ok(inspection),
            other => Err(format!("unexpected response from the region: {other:?}")),
        }
    }

    /// Handles a request from the region `from`, which may concern only shared clusters that it belongs to.
    pub(crate) async fn answer(&self, from: RegionId, request: Request) -> Result<Response, String> {
        let node = &self.node;
        match request {
            Request::Inspect(table) => {
                let catalog = node.fresh_catalog(node.deadline(REQUEST_TIMEOUT)).await;
                let catalog = catalog.ok_or("the region's catalog has no leader")?;
                let clusters = catalog.regions().strong().clusters.iter();
                Ok(Response::Inspection(Inspection {
                    clusters: clusters.filter(|(_, it)| it.regions.contains_key(&from)).map(|(id, _)| *id).collect(),
                    linked: catalog.regions().linked().map(|region| region.id).collect(),
                    has_table: catalog.table(&table).is_some(),
                }))
            }
            Request::Announce(id, _) if node.catalog().regions().strong().clusters.contains_key(&id) => {
                Ok(Response::Done)
            }
            Request::Announce(id, regions) if regions.contains_key(&from) => {
                let added =
                    node.change(StrongTableChange::AddCluster(id, regions).into(), node.deadline(REQUEST_TIMEOUT));
                added.await.map(|_| Response::Done).map_err(|error| error.to_string())
            }
            Request::Join(join) if self.name_in(join.cluster, from).is_some_and(|name| name == join.info.zone) => {
                match self.member(join.cluster) {
                    Some(member) => admit(&member, join).await,
                    None => self.join_through_peers(&join).await,
                }
            }
            Request::Announce(..) | Request::Join(_) => Err("the sender is not in that shared cluster".to_owned()),
            Request::Changes(group, batch) => self.receive(from, group, batch).await.map(Response::Applied),
        }
    }

    /// Returns the name of `region`, if that belongs to the shared cluster.
    pub(super) fn name_in(&self, cluster: u128, region: RegionId) -> Option<String> {
        self.node.catalog().regions().strong().clusters.get(&cluster)?.regions.get(&region).cloned()
    }

    /// Passes a join to each other node of this region in turn, until one admits the node.
    pub(super) async fn join_through_peers(&self, join: &Join) -> Result<Response, String> {
        let (body, mut reason) = (Bytes::from(stator_format::encode(join, 256)), NOT_A_MEMBER.to_owned());
        for peer in self.node.alive().into_iter().filter(|peer| *peer != self.node.id()) {
            match self.network.call(peer, Service::SharedClusters, body.clone(), REQUEST_TIMEOUT).await {
                Ok(answer) => return stator_format::decode(&answer).map_err(|error| error.to_string()),
                Err(error) => reason = error.to_string(),
            }
        }
        Err(reason)
    }
}

const NOT_A_MEMBER: &str = "no node has started in the shared cluster yet";

/// Adds the joining node to the cluster of `member`, and removes the nodes that it replaces.
async fn admit(member: &Node, Join { info, is_accelerator, .. }: Join) -> Result<Response, String> {
    let deadline = member.deadline(REQUEST_TIMEOUT);
    let catalog = member.fresh_catalog(deadline).await.ok_or("the shared cluster has no majority")?;
    let is_same_process = |other: &NodeInfo| other.zone == info.zone && local_id(other) == local_id(&info);
    let is_same = |other: &NodeInfo| is_same_process(other) && other.directory == info.directory;
    if catalog.nodes().any(|node| node.state == NodeState::Removed && is_same(&node.info)) {
        return Ok(Response::Removed);
    }
    let change = match is_accelerator {
        true => Change::Accelerator(AcceleratorChange::AddNode { node: info.clone(), token: None }),
        false => Change::AddNode { node: info.clone(), token: None },
    };
    let Outcome::Node(node) = member.change(change, deadline).await.map_err(|error| error.to_string())? else {
        return Err("the shared cluster gave the node no id".to_owned());
    };
    for former in catalog.joined_nodes().filter(|other| other.id < node && is_same_process(&other.info)) {
        let removed = decommission(member, former.id, member.deadline(REQUEST_TIMEOUT)).await;
        removed.map_err(|error| format!("its former data cannot be given up yet: {error}"))?;
    }
    Ok(Response::Joined { node, contacts: contacts(&member.catalog(), node) })
}

/// Handles the joins that the other nodes of this region send or pass on.
pub(super) struct PeerHandler(pub Arc<StrongTables>);

impl Handler for PeerHandler {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let tables = self.0.clone();
        Box::pin(async move {
            let join: Join = stator_format::decode(&body).map_err(|error| error.to_string())?;
            let member = tables.member(join.cluster).ok_or(NOT_A_MEMBER)?;
            Ok(stator_format::encode(&admit(&member, join).await?, 256).into())
        })
    }
}
