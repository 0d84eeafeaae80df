//! Lets nodes join: the catalog decides, the cluster's authority signs. And lets other clusters be linked.

use crate::{audit::Recorded, credentials::signing_authority, identity::cluster_name, regions};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use stator_audit::{Audit, Event, Identity, shortened};
use stator_catalog::{AcceleratorChange, Authorities, Catalog, Change, JoinTokenHash, NodeInfo, Outcome};
use stator_cluster::{ChangeError, Node};
use stator_environment::BoxFuture;
use stator_item::NodeId;
use stator_regions::Links;
use stator_transport::{Admission, JoinReply, JoinRequest, JoinedNode, MeetReply, MeetRequest, Refusal};
use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

pub const ADMIT_MAX: Duration = Duration::from_secs(8);

/// Answers once the node has started; it listens sooner, as other nodes have to reach it to let it start.
pub struct JoinPolicy {
    audit: Arc<Audit>,
    links: OnceLock<Arc<Links>>,
}

impl JoinPolicy {
    pub fn new(audit: Arc<Audit>) -> JoinPolicy {
        JoinPolicy { audit, links: OnceLock::new() }
    }

    /// The node has started.
    pub fn begin(&self, links: Arc<Links>) {
        // Called once; a second node in one process would be our mistake and changes nothing.
        let _ = self.links.set(links);
    }

    fn links(&self) -> Result<Arc<Links>, Refusal> {
        self.links.get().cloned().ok_or_else(|| Refusal::Later("the node is still starting".to_owned()))
    }
}

impl Admission for JoinPolicy {
    fn admit(&self, request: JoinRequest, from: Option<IpAddr>) -> BoxFuture<'static, Result<JoinReply, Refusal>> {
        let links = self.links();
        let told = json!({ "address": shortened(&request.advertised_address), "zone": shortened(&request.zone) });
        let event = Event { identity: Identity::Stranger(None), address: from, ..Event::own("JoinNode", told) };
        let mut recorded = Recorded::begin(&self.audit, event);
        Box::pin(async move {
            let outcome = async { admit(links?.node(), request, &mut recorded.event.identity).await }.await;
            recorded.event.response = outcome.as_ref().map_or(Value::Null, |reply| json!({ "node": reply.node_id }));
            end(recorded, outcome)
        })
    }

    fn meet(&self, request: MeetRequest, from: Option<IpAddr>) -> BoxFuture<'static, Result<MeetReply, Refusal>> {
        let links = self.links();
        let region = request.clusters.first().map(|cluster| shortened(&cluster.region));
        let told = json!({ "region": region, "withKeys": request.with_keys });
        let event = Event { identity: Identity::Stranger(None), address: from, ..Event::own("LinkRegion", told) };
        let mut recorded = Recorded::begin(&self.audit, event);
        Box::pin(async move {
            let outcome = async { regions::meet(&*links?, request, &mut recorded.event.identity).await }.await;
            end(recorded, outcome)
        })
    }

    fn refused(&self, reason: &str, from: Option<IpAddr>) {
        self.audit.record(Event {
            identity: Identity::Stranger(None),
            address: from,
            error_code: Some("NodeRefused".to_owned()),
            error_message: Some(reason.to_owned()),
            ..Event::own("ConnectNode", Value::Null)
        });
    }
}

fn end<R>(mut recorded: Recorded, outcome: Result<R, Refusal>) -> Result<R, Refusal> {
    let (code, reason) = match &outcome {
        Ok(_) => (None, None),
        Err(Refusal::WrongToken) => (Some("WrongSecret"), None),
        Err(Refusal::Impossible(reason)) => (Some("FailedPrecondition"), Some(reason)),
        Err(Refusal::Later(reason)) => (Some("Unavailable"), Some(reason)),
    };
    recorded.event.error_message = reason.cloned();
    recorded.end(code.map(str::to_owned));
    outcome
}

/// `caller` is set once his secret is found good.
async fn admit(node: &Node, request: JoinRequest, caller: &mut Identity) -> Result<JoinReply, Refusal> {
    let directory = <[u8; 16]>::try_from(&request.attempt_id[..])
        .map_err(|_| Refusal::Impossible("the attempt's id must have 16 bytes".to_owned()))?;
    let (directory, token) = (u128::from_be_bytes(directory), hash(&request.token));
    let deadline = node.deadline(ADMIT_MAX);
    // Anybody may ask: who has no good secret must not have the cluster write. One just made or used may not be known here yet.
    let admits = |catalog: &Catalog| catalog.admits(directory, &token, node.environment().clock.wall_ms());
    if !admits(&node.catalog()) {
        let newest = node.fresh_catalog(deadline).await.ok_or_else(|| refusal(ChangeError::DeadlinePassed))?;
        if !admits(&newest) {
            return Err(Refusal::WrongToken);
        }
    }
    *caller = Identity::Invited;
    let stores_nothing = request.stores_nothing;
    let start = NodeInfo {
        directory,
        // Its first start counts from one.
        start_counter: 0,
        peer_address: request.advertised_address,
        client_address: request.client_address,
        zone: request.zone,
        version: request.version,
        format: request.format,
    };
    let change = match stores_nothing {
        false => Change::AddNode { node: start, token: Some(token) },
        true => Change::Accelerator(AcceleratorChange::AddNode { node: start, token: Some(token) }),
    };
    let outcome = node.change(change, deadline).await.map_err(refusal)?;
    let Outcome::Node(id) = outcome else {
        return Err(Refusal::Later(format!("the catalog answered {outcome:?}")));
    };
    reply(node, id, &request.public_key)
}

fn reply(node: &Node, id: NodeId, public_key: &[u8]) -> Result<JoinReply, Refusal> {
    let catalog = node.catalog();
    let cluster = catalog.identity().ok_or_else(|| Refusal::Later("the cluster is not made yet".to_owned()))?;
    let signed = signing_authority(&catalog).and_then(|authority| authority.sign(id, public_key));
    let certificate_pem = signed.map_err(|error| Refusal::Impossible(error.to_string()))?;
    let others = catalog.joined_nodes().filter(|other| other.id != id);
    let nodes = others.map(|other| JoinedNode {
        id: other.id.0,
        address: other.info.peer_address.clone(),
        zone: other.info.zone.clone(),
    });
    Ok(JoinReply {
        cluster_id: cluster_name(cluster.cluster_id),
        node_id: id.0,
        ca_pem: Authorities::of(&catalog).certificates(),
        certificate_pem,
        region: cluster.region.clone(),
        account_id: cluster.account_id.clone(),
        nodes: nodes.collect(),
    })
}

/// How the catalog knows a join token.
pub fn hash(token: &str) -> JoinTokenHash {
    JoinTokenHash(Sha256::digest(token.as_bytes()).into())
}

pub fn refusal(error: ChangeError) -> Refusal {
    match error {
        ChangeError::Refused(stator_catalog::CatalogRefusal::BadJoinToken) => Refusal::WrongToken,
        ChangeError::Refused(reason) => Refusal::Impossible(reason.to_string()),
        ChangeError::DeadlinePassed => Refusal::Later("the catalog did not answer in time".to_owned()),
    }
}
