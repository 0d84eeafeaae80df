//! Handles requests from new nodes to join the cluster, and from other clusters to link with it. A new node is added to
//! the catalog (the cluster's metadata), and the cluster's CA signs its certificate.

pub(crate) mod regions;

use crate::{audit::AuditGuard, cluster_name, signing_authority};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use stator_audit::{Audit, Event, Identity, truncate_text};
use stator_catalog::{
    AcceleratorChange, Catalog, Change, JoinTokenHash, NodeInfo, Outcome, TrustedAuthorities,
    encryption::DiskEncryption,
};
use stator_cluster::{ChangeError, Node};
use stator_environment::BoxFuture;
use stator_global_tables_service::Links;
use stator_item::NodeId;
use stator_s3_store::ObjectStore;
use stator_transport::{Admission, JoinReply, JoinRequest, JoinedNode, LinkRegionReply, LinkRegionRequest, Refusal};
use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

pub const ADMIT_TIMEOUT: Duration = Duration::from_secs(8);

/// Handles join and link requests once the node has started. This handler is installed before that, because the node
/// must accept peer connections in order to start.
pub struct JoinPolicy {
    audit: Arc<Audit>,
    started: OnceLock<(Arc<Links>, Arc<ObjectStore>)>,
}

impl JoinPolicy {
    pub fn new(audit: Arc<Audit>) -> JoinPolicy {
        JoinPolicy { audit, started: OnceLock::new() }
    }

    /// Starts accepting join and link requests. Call this once the node has started.
    pub fn enable(&self, links: Arc<Links>, objects: Arc<ObjectStore>) {
        // Ignore a second call, which would be a bug: a process runs only one node.
        let _ = self.started.set((links, objects));
    }

    fn started(&self) -> Result<(Arc<Links>, Arc<ObjectStore>), Refusal> {
        self.started.get().cloned().ok_or_else(|| Refusal::Unavailable("the node is still starting".to_owned()))
    }
}

impl Admission for JoinPolicy {
    fn admit(&self, request: JoinRequest, from: Option<IpAddr>) -> BoxFuture<'static, Result<JoinReply, Refusal>> {
        let started = self.started();
        let parameters =
            json!({ "address": truncate_text(&request.advertised_address), "zone": truncate_text(&request.zone) });
        let event = Event {
            identity: Identity::Unauthenticated(None),
            address: from,
            ..Event::internal("JoinNode", parameters)
        };
        let mut recorded = AuditGuard::start(&self.audit, event);
        Box::pin(async move {
            let outcome = match started {
                Ok((links, objects)) => admit(links.node(), &objects, request, &mut recorded.event.identity).await,
                Err(refusal) => Err(refusal),
            };
            recorded.event.response = outcome.as_ref().map_or(Value::Null, |reply| json!({ "node": reply.node_id }));
            record_outcome(recorded, outcome)
        })
    }

    fn admit_region(
        &self,
        request: LinkRegionRequest,
        from: Option<IpAddr>,
    ) -> BoxFuture<'static, Result<LinkRegionReply, Refusal>> {
        let links = self.started().map(|(links, _)| links);
        let region = request.clusters.first().map(|cluster| truncate_text(&cluster.region));
        let parameters = json!({ "region": region, "withKeys": request.with_keys });
        let event = Event {
            identity: Identity::Unauthenticated(None),
            address: from,
            ..Event::internal("LinkRegion", parameters)
        };
        let mut recorded = AuditGuard::start(&self.audit, event);
        Box::pin(async move {
            let outcome = async { regions::accept_link(&*links?, request, &mut recorded.event.identity).await }.await;
            record_outcome(recorded, outcome)
        })
    }

    fn on_refused(&self, reason: &str, from: Option<IpAddr>) {
        self.audit.record(Event {
            identity: Identity::Unauthenticated(None),
            address: from,
            error_code: Some("NodeRefused".to_owned()),
            error_message: Some(reason.to_owned()),
            ..Event::internal("ConnectNode", Value::Null)
        });
    }
}

fn record_outcome<R>(mut recorded: AuditGuard, outcome: Result<R, Refusal>) -> Result<R, Refusal> {
    let (code, reason) = match &outcome {
        Ok(_) => (None, None),
        Err(Refusal::WrongToken) => (Some("WrongSecret"), None),
        Err(Refusal::Rejected(reason)) => (Some("FailedPrecondition"), Some(reason)),
        Err(Refusal::Unavailable(reason)) => (Some("Unavailable"), Some(reason)),
    };
    recorded.event.error_message = reason.cloned();
    recorded.end(code.map(str::to_owned));
    outcome
}

/// Adds the requesting node to the cluster. Sets `caller`, for the audit log, once the join secret is verified.
async fn admit(
    node: &Node,
    objects: &ObjectStore,
    request: JoinRequest,
    caller: &mut Identity,
) -> Result<JoinReply, Refusal> {
    let directory = <[u8; 16]>::try_from(&request.attempt_id[..])
        .map_err(|_| Refusal::Rejected("the join attempt id must be 16 bytes long".to_owned()))?;
    let (directory, token) = (u128::from_be_bytes(directory), hash(&request.token));
    let deadline = node.deadline(ADMIT_TIMEOUT);
    // Check the join secret before proposing a catalog change, so that unauthenticated callers cannot cause catalog
    // writes. Refresh this node's copy of the catalog before rejecting, because it may not show a secret that was just
    // created or used.
    let admits = |catalog: &Catalog| catalog.admits(directory, &token, node.environment().clock.wall_ms());
    if !admits(&node.catalog()) {
        let newest = node.fresh_catalog(deadline).await.ok_or_else(|| refusal(ChangeError::DeadlinePassed))?;
        if !admits(&newest) {
            return Err(Refusal::WrongToken);
        }
    }
    *caller = Identity::SecretHolder;
    if let Some(reason) =
        objects.refusal_of_new_node().await.map_err(|error| Refusal::Unavailable(error.to_string()))?
    {
        return Err(Refusal::Rejected(reason));
    }
    let is_accelerator = request.is_accelerator;
    let start = NodeInfo {
        directory,
        // The counter becomes 1 when the joining node starts for the first time.
        start_counter: 0,
        peer_address: request.advertised_address,
        client_address: request.client_address,
        zone: request.zone,
        version: request.version,
        format: request.format,
        encryption: DiskEncryption::new(request.has_master_key, request.has_encrypted_disks),
        ..NodeInfo::default()
    };
    let change = match is_accelerator {
        false => Change::AddNode { node: start, token: Some(token) },
        true => Change::Accelerator(AcceleratorChange::AddNode { node: start, token: Some(token) }),
    };
    let outcome = node.change(change, deadline).await.map_err(refusal)?;
    let Outcome::Node(id) = outcome else {
        return Err(Refusal::Unavailable(format!("unexpected catalog response: {outcome:?}")));
    };
    reply(node, id, &request.public_key)
}

fn reply(node: &Node, id: NodeId, public_key: &[u8]) -> Result<JoinReply, Refusal> {
    let catalog = node.catalog();
    let cluster =
        catalog.identity().ok_or_else(|| Refusal::Unavailable("the cluster is not bootstrapped yet".to_owned()))?;
    let signed = signing_authority(&catalog).and_then(|authority| authority.sign(id, public_key));
    let certificate_pem = signed.map_err(|error| Refusal::Rejected(error.to_string()))?;
    let others = catalog.joined_nodes().filter(|other| other.id != id);
    let nodes = others.map(|other| JoinedNode {
        id: other.id.0,
        address: other.info.peer_address.clone(),
        zone: other.info.zone.clone(),
    });
    Ok(JoinReply {
        cluster_id: cluster_name(cluster.cluster_id),
        node_id: id.0,
        ca_pem: TrustedAuthorities::of(&catalog).certificates(),
        certificate_pem,
        region: cluster.region.clone(),
        account_id: cluster.account_id.clone(),
        nodes: nodes.collect(),
    })
}

/// Returns the SHA-256 hash under which the catalog stores a join token.
pub fn hash(token: &str) -> JoinTokenHash {
    JoinTokenHash(Sha256::digest(token.as_bytes()).into())
}

pub fn refusal(error: ChangeError) -> Refusal {
    match error {
        ChangeError::Refused(stator_catalog::CatalogRefusal::BadJoinToken) => Refusal::WrongToken,
        ChangeError::Refused(reason) => Refusal::Rejected(reason.to_string()),
        ChangeError::DeadlinePassed => Refusal::Unavailable("the catalog did not respond in time".to_owned()),
    }
}
