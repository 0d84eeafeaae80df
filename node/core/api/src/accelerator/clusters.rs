//! Clusters: all that is done with them, and how they are shown.

use super::{
    DaxFault, GROUP_NAME, MAX_RESULTS, NEXT_TOKEN, Planned, Shown, TEXT, View, change, page,
    tags::{self, TAGS},
    text, texts,
};
use crate::{
    error_table::ApiError,
    reader::{Member, Members, Names, Shape, Structure},
};
use serde_json::{Value, json};
use stator_catalog::{DaxChange, DaxCluster, DaxClusterUpdate, DaxKind, DaxResource, DaxUpdate};
use stator_item::NodeId;
use std::{borrow::Cow, net::SocketAddr};

/// One primary and ten read replicas, DAX's quota.
const NODES_MAX: i64 = 11;

static NAME: Shape =
    Shape::String(Names::Pattern { shown: "[a-zA-Z](-?[a-zA-Z0-9])*", matches: is_cluster_name, min: 1, max: 20 });
/// Of a cluster that should be there already; if the name is none that clusters can have, it is not found.
const CLUSTER_NAME: Member = Member::required("ClusterName", &GROUP_NAME);
static FACTOR: Shape = Shape::Integer { min: Some(1), max: Some(NODES_MAX) };
static TEXTS: Shape = Shape::List { of: &TEXT, min: 0, max: 50 };
static ENCRYPTION_TYPE: Shape = Shape::String(Names::Enum(&["NONE", "TLS"]));
static NETWORK_TYPE: Shape = Shape::String(Names::Enum(&["ipv4", "ipv6", "dual_stack"]));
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

pub(super) fn create(members: Members<'_>, view: &View<'_>) -> Result<Planned, DaxFault> {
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
        tags: tags::given(members)?,
    });
    let name = name(members);
    change(DaxChange::Create { name: name.clone(), made: DaxResource::Cluster(cluster) }, Shown::Cluster(name))
}

/// Clients have to know whether they are to speak TLS, so another answer than the nodes' own is no use to them.
fn check_encryption(wanted: Option<&str>, is_secure: bool) -> Result<(), DaxFault> {
    let text = match (wanted == Some("TLS"), is_secure) {
        (true, false) => {
            "The nodes serve clients of the accelerator without TLS. Start them with --tls-cert and --tls-key, or leave \
             ClusterEndpointEncryptionType out"
        }
        (false, true) => {
            "The nodes serve clients of the accelerator over TLS. Set ClusterEndpointEncryptionType to TLS"
        }
        _ => return Ok(()),
    };
    Err(DaxFault::InvalidCombination(text.to_owned()))
}

pub(super) fn update(members: Members<'_>, _: &View<'_>) -> Result<Planned, DaxFault> {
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
    changed(name(members), update)
}

pub(super) fn increase(members: Members<'_>, view: &View<'_>) -> Result<Planned, DaxFault> {
    resize(members, view, |current, wanted| wanted > current)
}

pub(super) fn decrease(members: Members<'_>, view: &View<'_>) -> Result<Planned, DaxFault> {
    let name = name(members);
    let current = find(&name, view)?.replication_factor;
    let removed = texts(members, "NodeIdsToRemove").unwrap_or_default();
    removed.iter().try_for_each(|node| check_node(&name, node, current))?;
    if !removed.is_empty() && removed.len() + factor(members, "NewReplicationFactor") != current {
        let text = "NodeIdsToRemove must name as many nodes as NewReplicationFactor takes away";
        return Err(DaxFault::InvalidCombination(text.to_owned()));
    }
    resize(members, view, |current, wanted| wanted < current)
}

fn resize(members: Members<'_>, view: &View<'_>, fits: fn(usize, usize) -> bool) -> Result<Planned, DaxFault> {
    let (name, wanted) = (name(members), factor(members, "NewReplicationFactor"));
    let current = find(&name, view)?.replication_factor;
    if !fits(current, wanted) {
        let text =
            format!("NewReplicationFactor is {wanted}, and the cluster's replication factor is {current} already");
        return Err(ApiError::Validation(text).into());
    }
    changed(name, DaxClusterUpdate { replication_factor: Some(wanted), ..DaxClusterUpdate::default() })
}

pub(super) fn delete(members: Members<'_>, view: &View<'_>) -> Result<Planned, DaxFault> {
    let name = name(members);
    let former = json!({ "Cluster": shown(&name, &*find(&name, view)?, "deleting", view) });
    change(DaxChange::Delete { name, kind: DaxKind::Cluster }, Shown::Former(former))
}

/// Nothing has to be started again for any setting of this API, so nothing is.
pub(super) fn reboot(members: Members<'_>, view: &View<'_>) -> Result<Planned, DaxFault> {
    let name = name(members);
    check_node(&name, members.text("NodeId").unwrap_or_default(), find(&name, view)?.replication_factor)?;
    Ok(Planned::Reply(reply(&name, view)?))
}

pub(super) fn describe(members: Members<'_>, view: &View<'_>) -> Result<Planned, DaxFault> {
    let names = match texts(members, "ClusterNames").filter(|names| !names.is_empty()) {
        Some(names) => names.iter().map(|name| name.to_ascii_lowercase()).collect(),
        None if view.resources().clusters.is_empty() && !view.serving.is_empty() => {
            vec![DaxKind::Cluster.built_in().to_owned()]
        }
        None => view.resources().clusters.keys().cloned().collect(),
    };
    let clusters = names.iter().map(|name| Ok(shown(name, &*find(name, view)?, "available", view)));
    page(members, "Clusters", clusters.collect::<Result<_, DaxFault>>()?)
}

pub(super) fn reply(name: &str, view: &View<'_>) -> Result<Value, DaxFault> {
    Ok(json!({ "Cluster": shown(name, &*find(name, view)?, "available", view) }))
}

fn changed(name: String, update: DaxClusterUpdate) -> Result<Planned, DaxFault> {
    let update = DaxUpdate::Cluster(update);
    change(DaxChange::Update { name: name.clone(), update }, Shown::Cluster(name))
}

/// Names of clusters are kept in lower case.
fn name(members: Members<'_>) -> String {
    text(members, "ClusterName").to_ascii_lowercase()
}

fn factor(members: Members<'_>, member: &str) -> usize {
    members.unsigned(member).and_then(|factor| usize::try_from(factor).ok()).unwrap_or_default()
}

/// A cluster that was made, or the one that is built in: all nodes that serve clients of the accelerator.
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

/// `NAME-a` for the first node of a cluster, `NAME-aa` for the 27th.
fn node_id(cluster: &str, place: usize) -> String {
    let letter = char::from(b"abcdefghijklmnopqrstuvwxyz"[place % 26]);
    format!("{cluster}-{}", letter.to_string().repeat(place / 26 + 1))
}

fn check_node(cluster: &str, node: &str, nodes: usize) -> Result<(), DaxFault> {
    let exists = (0..nodes).any(|place| node_id(cluster, place) == node);
    if exists { Ok(()) } else { Err(DaxFault::NodeNotFound(node.to_owned())) }
}

/// `Cluster`. Terraform waits until `Nodes` has `TotalNodes` of them, and compares that number with its configuration: so as many are shown
/// as were asked for, and where fewer serve, one stands in several places.
fn shown(name: &str, cluster: &DaxCluster, status: &str, view: &View<'_>) -> Value {
    let nodes = view.serving.iter().cycle().take(cluster.replication_factor).enumerate();
    let nodes: Vec<Value> = nodes.map(|(place, serving)| node(node_id(name, place), *serving, view)).collect();
    let groups = cluster.security_groups.iter();
    let groups: Vec<Value> = groups.map(|id| json!({ "SecurityGroupIdentifier": id, "Status": "active" })).collect();
    let mut shown = json!({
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
        shown["ClusterDiscoveryEndpoint"] = endpoint(*first, view);
    }
    if let Some(arn) = &cluster.topic_arn {
        shown["NotificationConfiguration"] = json!({ "TopicArn": arn, "TopicStatus": "active" });
    }
    let optional =
        [("PreferredMaintenanceWindow", &cluster.maintenance_window), ("NetworkType", &cluster.network_type)];
    for (member, value) in optional {
        if let Some(value) = value {
            shown[member] = value.clone().into();
        }
    }
    shown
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
    // Clients compare certificates with the host that they were given. The node's is the one of HTTPS, and so for its name there.
    let advertised = view.catalog.node(node).map(|node| node.info.client_address.as_str());
    let named = advertised.filter(|advertised| view.is_secure && advertised.parse::<SocketAddr>().is_err());
    let (host, authority) = match named.and_then(|named| named.rsplit_once(':')) {
        Some((name, _)) => (name.to_owned(), format!("{name}:{port}")),
        None => (address.ip().to_string(), address.to_string()),
    };
    json!({ "Address": host, "Port": port, "URL": format!("{scheme}://{authority}") })
}
