//! The operations on DAX clusters, and the JSON description of a cluster.

use super::{
    DaxFault, DeferredReply, GROUP_NAME, MAX_RESULTS, NEXT_TOKEN, PlanOutcome, TEXT, View, change, page,
    tags::{self, TAGS},
    text, texts,
};
use crate::{
    error_table::ApiError,
    reader::{Member, Members, Shape, StringRule, Structure},
};
use serde_json::{Value, json};
use stator_catalog::{DaxChange, DaxCluster, DaxClusterUpdate, DaxKind, DaxResource, DaxUpdate};
use stator_item::NodeId;
use std::{borrow::Cow, net::SocketAddr};

/// DAX's quota of nodes per cluster: one primary and ten read replicas.
const NODES_MAX: i64 = 11;

static NAME: Shape =
    Shape::String(StringRule::Pattern { regex: "[a-zA-Z](-?[a-zA-Z0-9])*", matches: is_cluster_name, min: 1, max: 20 });
/// The name of an existing cluster. It is validated loosely, so that an invalid name is reported as not found.
const CLUSTER_NAME: Member = Member::required("ClusterName", &GROUP_NAME);
static FACTOR: Shape = Shape::Integer { min: Some(1), max: Some(NODES_MAX) };
static TEXTS: Shape = Shape::List { of: &TEXT, min: 0, max: 50 };
static ENCRYPTION_TYPE: Shape = Shape::String(StringRule::Enum(&["NONE", "TLS"]));
static NETWORK_TYPE: Shape = Shape::String(StringRule::Enum(&["ipv4", "ipv6", "dual_stack"]));
static SSE: Structure =
    Structure { name: "SSESpecification", members: &[Member::required("Enabled", &Shape::Boolean)] };

pub(super) static CREATE: Structure = Structure {
    name: "CreateClusterRequest",
    members: &[
        Member::required("ClusterName", &NAME),
        Member::required("NodeType", &TEXT),
        Member::optional("Description", &TEXT),
        Member::required("ReplicationFactor", &FACTOR),
        Member::optional("AvailabilityZones", &TEXTS),
        Member::optional("SubnetGroupName", &GROUP_NAME),
        Member::optional("SecurityGroupIds", &TEXTS),
        Member::optional("PreferredMaintenanceWindow", &TEXT),
        Member::optional("NotificationTopicArn", &TEXT),
        Member::required("IamRoleArn", &TEXT),
        Member::optional("ParameterGroupName", &GROUP_NAME),
        Member::optional("Tags", &TAGS),
        Member::optional("SSESpecification", &Shape::Structure(&SSE)),
        Member::optional("ClusterEndpointEncryptionType", &ENCRYPTION_TYPE),
        Member::optional("NetworkType", &NETWORK_TYPE),
    ],
};

pub(super) static UPDATE: Structure = Structure {
    name: "UpdateClusterRequest",
    members: &[
        CLUSTER_NAME,
        Member::optional("Description", &TEXT),
        Member::optional("PreferredMaintenanceWindow", &TEXT),
        Member::optional("NotificationTopicArn", &TEXT),
        Member::optional("NotificationTopicStatus", &TEXT),
        Member::optional("ParameterGroupName", &GROUP_NAME),
        Member::optional("SecurityGroupIds", &TEXTS),
    ],
};

pub(super) static INCREASE: Structure = Structure {
    name: "IncreaseReplicationFactorRequest",
    members: &[
        CLUSTER_NAME,
        Member::required("NewReplicationFactor", &FACTOR),
        Member::optional("AvailabilityZones", &TEXTS),
    ],
};

pub(super) static DECREASE: Structure = Structure {
    name: "DecreaseReplicationFactorRequest",
    members: &[
        CLUSTER_NAME,
        Member::required("NewReplicationFactor", &FACTOR),
        Member::optional("AvailabilityZones", &TEXTS),
        Member::optional("NodeIdsToRemove", &TEXTS),
    ],
};

pub(super) static DELETE: Structure = Structure { name: "DeleteClusterRequest", members: &[CLUSTER_NAME] };

pub(super) static REBOOT: Structure =
    Structure { name: "RebootNodeRequest", members: &[CLUSTER_NAME, Member::required("NodeId", &TEXT)] };

pub(super) static DESCRIBE: Structure = Structure {
    name: "DescribeClustersRequest",
    members: &[Member::optional("ClusterNames", &Shape::List { of: &TEXT, min: 0, max: 100 }), MAX_RESULTS, NEXT_TOKEN],
};

fn is_cluster_name(text: &str) -> bool {
    let is_hyphenated = text.starts_with('-') || text.ends_with('-') || text.contains("--");
    let is_made_of = |character: char| character.is_ascii_alphanumeric() || character == '-';
    !is_hyphenated && text.starts_with(|first: char| first.is_ascii_alphabetic()) && text.chars().all(is_made_of)
}

pub(super) fn create(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    if view.serving.is_empty() {
        return Err(DaxFault::NoNodes);
    }
    check_encryption(members.text("ClusterEndpointEncryptionType"), view.is_secure)?;
    let group = |member: &str, kind: DaxKind| members.text(member).unwrap_or(kind.built_in()).to_owned();
    let cluster = Box::new(DaxCluster {
        replication_factor: factor(members, "ReplicationFactor"),
        parameter_group: group("ParameterGroupName", DaxKind::ParameterGroup),
        subnet_group: group("SubnetGroupName", DaxKind::SubnetGroup),
        description: text(members, "Description"),
        node_type: text(members, "NodeType"),
        role_arn: text(members, "IamRoleArn"),
        security_groups: texts(members, "SecurityGroupIds").unwrap_or_default(),
        maintenance_window: members.text("PreferredMaintenanceWindow").map(str::to_owned),
        topic_arn: members.text("NotificationTopicArn").filter(|arn| !arn.is_empty()).map(str::to_owned),
        network_type: members.text("NetworkType").map(str::to_owned),
        sse: members.structure("SSESpecification").and_then(|sse| sse.flag("Enabled")).unwrap_or_default(),
        tags: tags::read_tags(members)?,
    });
    let name = name(members);
    change(
        DaxChange::Create { name: name.clone(), resource: DaxResource::Cluster(cluster) },
        DeferredReply::Cluster(name),
    )
}

/// Rejects an encryption type that differs from the nodes' TLS setting, because clients must know whether to use TLS.
fn check_encryption(wanted: Option<&str>, is_secure: bool) -> Result<(), DaxFault> {
    let text = match (wanted == Some("TLS"), is_secure) {
        (true, false) => {
            "The nodes serve DAX clients without TLS. Start them with --tls-cert and --tls-key, or omit ClusterEndpointEncryptionType"
        }
        (false, true) => "The nodes serve DAX clients over TLS. Set ClusterEndpointEncryptionType to TLS",
        _ => return Ok(()),
    };
    Err(DaxFault::InvalidCombination(text.to_owned()))
}

pub(super) fn update(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let own = |member: &str| members.text(member).map(str::to_owned);
    let topic_arn = match members.text("NotificationTopicStatus") {
        Some("inactive") => Some(None),
        _ => own("NotificationTopicArn").map(|arn| Some(arn).filter(|arn| !arn.is_empty())),
    };
    let update = DaxClusterUpdate {
        replication_factor: None,
        parameter_group: own("ParameterGroupName"),
        description: own("Description"),
        security_groups: texts(members, "SecurityGroupIds"),
        maintenance_window: own("PreferredMaintenanceWindow"),
        topic_arn,
    };
    plan_update(name(members), update)
}

pub(super) fn increase(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    resize(members, view, |current, wanted| wanted > current)
}

pub(super) fn decrease(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let name = name(members);
    let current = find(&name, view)?.replication_factor;
    let removed = texts(members, "NodeIdsToRemove").unwrap_or_default();
    removed.iter().try_for_each(|node| check_node(&name, node, current))?;
    if !removed.is_empty() && removed.len() + factor(members, "NewReplicationFactor") != current {
        let text = "The number of NodeIdsToRemove must equal the current replication factor minus NewReplicationFactor";
        return Err(DaxFault::InvalidCombination(text.to_owned()));
    }
    resize(members, view, |current, wanted| wanted < current)
}

fn resize(members: Members<'_>, view: &View<'_>, fits: fn(usize, usize) -> bool) -> Result<PlanOutcome, DaxFault> {
    let (name, wanted) = (name(members), factor(members, "NewReplicationFactor"));
    let current = find(&name, view)?.replication_factor;
    if !fits(current, wanted) {
        let text =
            format!("NewReplicationFactor is {wanted}, and the cluster's replication factor is {current} already");
        return Err(ApiError::Validation(text).into());
    }
    plan_update(name, DaxClusterUpdate { replication_factor: Some(wanted), ..DaxClusterUpdate::default() })
}

pub(super) fn delete(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let name = name(members);
    let former = json!({ "Cluster": cluster_json(&name, &*find(&name, view)?, "deleting", view) });
    change(DaxChange::Delete { name, kind: DaxKind::Cluster }, DeferredReply::Deleted(former))
}

/// Handles RebootNode without restarting anything, because no DAX setting requires a restart in Stator.
pub(super) fn reboot(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let name = name(members);
    check_node(&name, members.text("NodeId").unwrap_or_default(), find(&name, view)?.replication_factor)?;
    Ok(PlanOutcome::Reply(reply(&name, view)?))
}

pub(super) fn describe(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let names = match texts(members, "ClusterNames").filter(|names| !names.is_empty()) {
        Some(names) => names.iter().map(|name| name.to_ascii_lowercase()).collect(),
        None if view.resources().clusters.is_empty() && !view.serving.is_empty() => {
            vec![DaxKind::Cluster.built_in().to_owned()]
        }
        None => view.resources().clusters.keys().cloned().collect(),
    };
    let clusters = names.iter().map(|name| Ok(cluster_json(name, &*find(name, view)?, "available", view)));
    page(members, "Clusters", clusters.collect::<Result<_, DaxFault>>()?)
}

pub(super) fn reply(name: &str, view: &View<'_>) -> Result<Value, DaxFault> {
    Ok(json!({ "Cluster": cluster_json(name, &*find(name, view)?, "available", view) }))
}

fn plan_update(name: String, update: DaxClusterUpdate) -> Result<PlanOutcome, DaxFault> {
    let update = DaxUpdate::Cluster(update);
    change(DaxChange::Update { name: name.clone(), update }, DeferredReply::Cluster(name))
}

/// Returns `ClusterName` in lower case, the form in which cluster names are stored.
fn name(members: Members<'_>) -> String {
    text(members, "ClusterName").to_ascii_lowercase()
}

fn factor(members: Members<'_>, member: &str) -> usize {
    members.unsigned(member).and_then(|factor| usize::try_from(factor).ok()).unwrap_or_default()
}

/// Looks up a cluster by name: a created one, or the built-in cluster of all nodes that serve DAX clients.
pub(super) fn find<'a>(name: &str, view: &View<'a>) -> Result<Cow<'a, DaxCluster>, DaxFault> {
    if name == DaxKind::Cluster.built_in() && !view.serving.is_empty() {
        return Ok(Cow::Owned(DaxCluster {
            replication_factor: view.serving.len(),
            parameter_group: DaxKind::ParameterGroup.built_in().to_owned(),
            subnet_group: DaxKind::SubnetGroup.built_in().to_owned(),
            node_type: "stator".to_owned(),
            ..DaxCluster::default()
        }));
    }
    let found = view.resources().clusters.get(name).map(Cow::Borrowed);
    found.ok_or_else(|| DaxFault::not_found(DaxKind::Cluster, name))
}

/// Returns the id of a cluster's node: `NAME-a` for the first, `NAME-aa` for the 27th.
fn node_id(cluster: &str, position: usize) -> String {
    let letter = char::from(b"abcdefghijklmnopqrstuvwxyz"[position % 26]);
    format!("{cluster}-{}", letter.to_string().repeat(position / 26 + 1))
}

fn check_node(cluster: &str, node: &str, nodes: usize) -> Result<(), DaxFault> {
    let exists = (0..nodes).any(|position| node_id(cluster, position) == node);
    if exists { Ok(()) } else { Err(DaxFault::NodeNotFound(node.to_owned())) }
}

/// Builds the `Cluster` object. It lists as many nodes as were requested, repeating nodes if fewer serve DAX clients.
/// Terraform needs this: it waits until `Nodes` has `TotalNodes` entries and compares that number with its
/// configuration.
fn cluster_json(name: &str, cluster: &DaxCluster, status: &str, view: &View<'_>) -> Value {
    let nodes = view.serving.iter().cycle().take(cluster.replication_factor).enumerate();
    let nodes: Vec<Value> = nodes.map(|(position, serving)| node(node_id(name, position), *serving, view)).collect();
    let groups = cluster.security_groups.iter();
    let groups: Vec<Value> = groups.map(|id| json!({ "SecurityGroupIdentifier": id, "Status": "active" })).collect();
    let mut description = json!({
        "ClusterName": name,
        "ClusterArn": tags::arn(name, view.owner),
        "Description": cluster.description,
        "Status": status,
        "TotalNodes": cluster.replication_factor,
        "ActiveNodes": nodes.len(),
        "Nodes": nodes,
        "NodeType": cluster.node_type,
        "IamRoleArn": cluster.role_arn,
        "SecurityGroups": groups,
        "SubnetGroup": cluster.subnet_group,
        "ParameterGroup": {
            "ParameterGroupName": cluster.parameter_group,
            "ParameterApplyStatus": "in-sync",
            "NodeIdsToReboot": [],
        },
        "SSEDescription": { "Status": if cluster.sse { "ENABLED" } else { "DISABLED" } },
        "ClusterEndpointEncryptionType": if view.is_secure { "TLS" } else { "NONE" },
    });
    if let Some(first) = view.serving.first() {
        description["ClusterDiscoveryEndpoint"] = endpoint(*first, view);
    }
    if let Some(arn) = &cluster.topic_arn {
        description["NotificationConfiguration"] = json!({ "TopicArn": arn, "TopicStatus": "active" });
    }
    let optional =
        [("PreferredMaintenanceWindow", &cluster.maintenance_window), ("NetworkType", &cluster.network_type)];
    for (member, value) in optional {
        if let Some(value) = value {
            description[member] = value.clone().into();
        }
    }
    description
}

fn node(id: String, (node, address): (NodeId, SocketAddr), view: &View<'_>) -> Value {
    let known = view.catalog.node(node);
    json!({
        "NodeId": id,
        "Endpoint": endpoint((node, address), view),
        "NodeCreateTime": known.map_or(0, |node| node.joined_ms / 1_000),
        "AvailabilityZone": known.map_or("", |node| &node.info.zone),
        "NodeStatus": "available",
        "ParameterGroupStatus": "in-sync",
    })
}

fn endpoint((node, address): (NodeId, SocketAddr), view: &View<'_>) -> Value {
    let (scheme, port) = (if view.is_secure { "daxs" } else { "dax" }, address.port());
    // Clients check the certificate against the host that they were given. The node uses its HTTPS certificate for DAX
    // too, so with TLS return its HTTPS host name.
    let advertised = view.catalog.node(node).map(|node| node.info.client_address.as_str());
    let named = advertised.filter(|advertised| view.is_secure && advertised.parse::<SocketAddr>().is_err());
    let (host, authority) = match named.and_then(|named| named.rsplit_once(':')) {
        Some((name, _)) => (name.to_owned(), format!("{name}:{port}")),
        None => (address.ip().to_string(), address.to_string()),
    };
    json!({ "Address": host, "Port": port, "URL": format!("{scheme}://{authority}") })
}
