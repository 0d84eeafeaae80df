//! The API as clients see it: from body to change, from catalog to body.

use super::*;
use crate::error_table::Wire;
use serde_json::json;
use stator_catalog::{AcceleratorChange, Change, ClusterIdentity, NodeInfo, Secret, Stamp};

/// A cluster whose nodes serve clients of the accelerator.
struct World {
    catalog: Catalog,
    owner: Owner,
    serving: Vec<(NodeId, SocketAddr)>,
    is_secure: bool,
}

impl World {
    fn of(nodes: u64) -> World {
        let mut catalog = Catalog::default();
        let identity = ClusterIdentity {
            cluster_id: 7,
            region: "us-east-1".into(),
            account_id: "000000000000".into(),
            authority: Secret(bytes::Bytes::from_static(b"ca")),
        };
        let node = NodeInfo { directory: 1, start_counter: 1, format: 2, zone: "b".into(), ..NodeInfo::default() };
        catalog.step(Change::InitCluster { identity, node }, &Stamp { now_ms: 7_000 }).expect("a cluster");
        let serving = (1..=nodes).map(|node| (NodeId(node), SocketAddr::from(([10, 0, 0, node as u8], 8_111))));
        let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
        World { catalog, owner, serving: serving.collect(), is_secure: false }
    }

    fn view(&self) -> View<'_> {
        let (catalog, owner, serving, is_secure) = (&self.catalog, &self.owner, &self.serving, self.is_secure);
        View { catalog, owner, serving, is_secure, now_ms: 7_000 }
    }

    fn answer(&mut self, operation: &str, body: &Value) -> Result<Value, DaxFault> {
        let operation = Operation::from_target(&format!("AmazonDAXV3.{operation}")).expect("there is one");
        match operation.plan(body.to_string().as_bytes(), &self.view())? {
            Planned::Reply(reply) => Ok(reply),
            Planned::Change(change, shown) => {
                let change = Change::Accelerator(AcceleratorChange::Dax(change));
                self.catalog.step(change, &Stamp { now_ms: 7_000 })?;
                shown.reply(&self.view())
            }
        }
    }

    /// The reply, or the fault's name and text.
    fn ask(&mut self, operation: &str, body: Value) -> Result<Value, (&'static str, String)> {
        self.answer(operation, &body).map_err(|fault| {
            let wire = Wire::from(fault);
            assert_eq!(wire.status, 400);
            (wire.type_name, wire.message.unwrap_or_default())
        })
    }

    fn told(&mut self, operation: &str, body: Value) -> Value {
        self.ask(operation, body).unwrap_or_else(|(name, text)| panic!("{operation}: {name}: {text}"))
    }

    fn refused(&mut self, operation: &str, body: Value) -> &'static str {
        match self.ask(operation, body.clone()) {
            Ok(reply) => panic!("{operation} {body}: {reply}"),
            Err((name, text)) => {
                assert!(!text.is_empty(), "{name} says nothing");
                name
            }
        }
    }
}

fn cluster(extra: Value) -> Value {
    let mut body = json!({
        "ClusterName": "Songs", "NodeType": "dax.t3.small", "ReplicationFactor": 3,
        "IamRoleArn": "arn:aws:iam::000000000000:role/dax",
    });
    for (name, value) in extra.as_object().expect("an object") {
        body[name] = value.clone();
    }
    body
}

#[test]
fn the_nodes_that_serve_are_a_cluster_until_one_is_made() {
    let mut world = World::of(2);
    let listed = world.told("DescribeClusters", json!({}));
    let [stator] = listed["Clusters"].as_array().expect("a list").as_slice() else { panic!("{listed}") };
    assert_eq!((&stator["ClusterName"], &stator["Status"]), (&json!("stator"), &json!("available")));
    assert_eq!((&stator["TotalNodes"], &stator["ActiveNodes"]), (&json!(2), &json!(2)));
    let endpoint = json!({"Address": "10.0.0.1", "Port": 8_111, "URL": "dax://10.0.0.1:8111"});
    assert_eq!(stator["ClusterDiscoveryEndpoint"], endpoint);
    assert_eq!(
        stator["Nodes"][0],
        json!({
            "NodeId": "stator-a", "Endpoint": endpoint, "NodeCreateTime": 7, "AvailabilityZone": "b",
            "NodeStatus": "available", "ParameterGroupStatus": "in-sync",
        })
    );
    assert_eq!(stator["ParameterGroup"]["ParameterGroupName"], "default.dax1.0");
    world.told("CreateCluster", cluster(json!({})));
    let listed = world.told("DescribeClusters", json!({}));
    assert_eq!(listed["Clusters"][0]["ClusterName"], "songs");
    assert_eq!(listed["Clusters"].as_array().map(Vec::len), Some(1));
    assert_eq!(world.refused("DeleteCluster", json!({"ClusterName": "stator"})), "InvalidClusterStateFault");
    assert_eq!(World::of(0).told("DescribeClusters", json!({})), json!({"Clusters": []}));
}

#[test]
fn what_was_asked_for_is_shown_again() {
    let mut world = World::of(2);
    world.told("CreateSubnetGroup", json!({"SubnetGroupName": "s", "SubnetIds": ["subnet-1"]}));
    let asked = cluster(json!({
        "Description": "hot", "SubnetGroupName": "s", "SecurityGroupIds": ["sg-1"],
        "PreferredMaintenanceWindow": "sun:05:00-sun:09:00", "NotificationTopicArn": "arn:aws:sns:a:b:c",
        "SSESpecification": {"Enabled": true}, "NetworkType": "ipv4", "Tags": [{"Key": "team", "Value": "blue"}],
    }));
    let made = world.told("CreateCluster", asked.clone());
    let shown = &made["Cluster"];
    assert_eq!(*shown, world.told("DescribeClusters", json!({"ClusterNames": ["SONGS"]}))["Clusters"][0]);
    for same in ["Description", "NodeType", "IamRoleArn", "PreferredMaintenanceWindow", "NetworkType"] {
        assert_eq!(shown[same], asked[same], "{same}");
    }
    assert_eq!(shown["ClusterArn"], "arn:aws:dax:us-east-1:000000000000:cache/songs");
    assert_eq!(shown["SubnetGroup"], "s");
    assert_eq!(shown["SecurityGroups"], json!([{"SecurityGroupIdentifier": "sg-1", "Status": "active"}]));
    assert_eq!(shown["SSEDescription"]["Status"], "ENABLED");
    assert_eq!(shown["NotificationConfiguration"]["TopicStatus"], "active");
    let nodes = shown["Nodes"].as_array().expect("a list");
    let addresses: Vec<&str> = nodes.iter().filter_map(|node| node["Endpoint"]["Address"].as_str()).collect();
    assert_eq!((&shown["TotalNodes"], addresses), (&json!(3), vec!["10.0.0.1", "10.0.0.2", "10.0.0.1"]));
    let tags = world.told("ListTags", json!({"ResourceName": shown["ClusterArn"]}));
    assert_eq!(tags, json!({"Tags": [{"Key": "team", "Value": "blue"}]}));
}

#[test]
fn clusters_change_and_go() {
    let mut world = World::of(1);
    world.told("CreateCluster", cluster(json!({"NotificationTopicArn": "arn:aws:sns:a:b:c"})));
    let factor = |factor: u64| json!({"ClusterName": "songs", "NewReplicationFactor": factor});
    assert_eq!(world.refused("IncreaseReplicationFactor", factor(3)), "InvalidParameterValueException");
    assert_eq!(world.told("IncreaseReplicationFactor", factor(5))["Cluster"]["TotalNodes"], 5);
    assert_eq!(world.refused("DecreaseReplicationFactor", factor(6)), "InvalidParameterValueException");
    let mut fewer = factor(4);
    fewer["NodeIdsToRemove"] = json!(["songs-f"]);
    assert_eq!(world.refused("DecreaseReplicationFactor", fewer.clone()), "NodeNotFoundFault");
    fewer["NodeIdsToRemove"] = json!(["songs-d", "songs-e"]);
    assert_eq!(world.refused("DecreaseReplicationFactor", fewer.clone()), "InvalidParameterCombinationException");
    fewer["NodeIdsToRemove"] = json!(["songs-e"]);
    assert_eq!(world.told("DecreaseReplicationFactor", fewer)["Cluster"]["ActiveNodes"], 4);
    let update = json!({"ClusterName": "songs", "Description": "cold", "NotificationTopicStatus": "inactive"});
    let updated = &world.told("UpdateCluster", update)["Cluster"];
    assert_eq!((&updated["Description"], &updated["NotificationConfiguration"]), (&json!("cold"), &Value::Null));
    let node = |id: &str| json!({"ClusterName": "songs", "NodeId": id});
    assert_eq!(world.told("RebootNode", node("songs-a"))["Cluster"]["Status"], "available");
    assert_eq!(world.refused("RebootNode", node("songs-z")), "NodeNotFoundFault");
    let name = json!({"ClusterName": "songs"});
    assert_eq!(world.told("DeleteCluster", name.clone())["Cluster"]["Status"], "deleting");
    assert_eq!(world.refused("DeleteCluster", name), "ClusterNotFoundFault");
    assert_eq!(world.refused("DescribeClusters", json!({"ClusterNames": ["songs"]})), "ClusterNotFoundFault");
    let events = world.told("DescribeEvents", json!({"SourceType": "CLUSTER", "SourceName": "songs"}));
    let messages: Vec<&str> =
        events["Events"].as_array().expect("a list").iter().filter_map(|event| event["Message"].as_str()).collect();
    assert_eq!((messages.first(), messages.last()), (Some(&"Cluster created."), Some(&"Cluster deleted.")));
    assert_eq!(world.told("DescribeEvents", json!({"EndTime": 6.9})), json!({"Events": []}));
}

#[test]
fn clusters_that_cannot_be_are_refused() {
    let mut world = World::of(1);
    for (extra, fault) in [
        (json!({"ClusterName": "a--b"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "-a"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "a-"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "7a"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "a".repeat(21)}), "InvalidParameterValueException"),
        (json!({"ReplicationFactor": 0}), "InvalidParameterValueException"),
        (json!({"ReplicationFactor": 12}), "InvalidParameterValueException"),
        (json!({"IamRoleArn": null}), "InvalidParameterValueException"),
        (json!({"ReplicationFactor": "three"}), "SerializationException"),
        (json!({"ParameterGroupName": "nothing"}), "ParameterGroupNotFoundFault"),
        (json!({"SubnetGroupName": "nothing"}), "SubnetGroupNotFoundFault"),
        (json!({"ClusterName": "stator"}), "ClusterAlreadyExistsFault"),
        (json!({"ClusterEndpointEncryptionType": "TLS"}), "InvalidParameterCombinationException"),
        (json!({"Tags": [{"Key": "aws:a", "Value": "b"}]}), "InvalidParameterValueException"),
        (json!({"Tags": [{"Key": "a", "Value": "b"}, {"Key": "a", "Value": "b"}]}), "InvalidParameterValueException"),
    ] {
        let refused = world.refused("CreateCluster", cluster(extra.clone()));
        assert_eq!(refused.rsplit('#').next(), Some(fault), "{extra}");
    }
    world.is_secure = true;
    assert_eq!(world.refused("CreateCluster", cluster(json!({}))), "InvalidParameterCombinationException");
    let made = world.told("CreateCluster", cluster(json!({"ClusterEndpointEncryptionType": "TLS"})));
    assert_eq!(made["Cluster"]["ClusterDiscoveryEndpoint"]["URL"], "daxs://10.0.0.1:8111");
    let (name, text) = World::of(0).ask("CreateCluster", cluster(json!({}))).expect_err("no node serves");
    assert!(name == "InsufficientClusterCapacityFault" && text.contains("--accelerator"), "{name}: {text}");
}

#[test]
fn parameters_are_checked_and_kept() {
    let mut world = World::of(1);
    let name = json!({"ParameterGroupName": "g"});
    let values = |world: &mut World| {
        let told = world.told("DescribeParameters", json!({"ParameterGroupName": "g"}));
        let shown = |parameter: &Value| [&parameter["ParameterName"], &parameter["ParameterValue"]].map(Value::clone);
        json!(told["Parameters"].as_array().expect("a list").iter().map(shown).collect::<Vec<_>>())
    };
    world.told("CreateParameterGroup", json!({"ParameterGroupName": "g", "Description": "d"}));
    assert_eq!(values(&mut world), json!([["query-ttl-millis", "300000"], ["record-ttl-millis", "300000"]]));
    let update = |name: &str, value: &str| {
        let value = json!({"ParameterName": name, "ParameterValue": value});
        json!({"ParameterGroupName": "g", "ParameterNameValues": [value]})
    };
    world.told("UpdateParameterGroup", update("record-ttl-millis", "0"));
    assert_eq!(values(&mut world), json!([["query-ttl-millis", "300000"], ["record-ttl-millis", "0"]]));
    for (name, value) in [("record-ttl-millis", "-1"), ("record-ttl-millis", "1.5"), ("ttl", "1")] {
        assert_eq!(world.refused("UpdateParameterGroup", update(name, value)), "InvalidParameterValueException");
    }
    let listed = world.told("DescribeParameterGroups", json!({}));
    assert_eq!(listed["ParameterGroups"][0]["ParameterGroupName"], "default.dax1.0");
    assert_eq!(listed["ParameterGroups"][1], json!({"ParameterGroupName": "g", "Description": "d"}));
    world.told("DeleteParameterGroup", name.clone());
    assert_eq!(world.refused("DeleteParameterGroup", name.clone()), "ParameterGroupNotFoundFault");
    assert_eq!(world.refused("DescribeParameters", name), "ParameterGroupNotFoundFault");
    let defaults = world.told("DescribeDefaultParameters", json!({}));
    assert_eq!(defaults["Parameters"][1]["ParameterValue"], "300000");
}

#[test]
fn lists_come_in_pages() {
    let mut world = World::of(1);
    for number in 0..25 {
        let group = json!({"SubnetGroupName": format!("s{number:02}"), "SubnetIds": ["subnet-1"]});
        world.told("CreateSubnetGroup", group);
    }
    let first = world.told("DescribeSubnetGroups", json!({"MaxResults": 20}));
    assert_eq!(first["SubnetGroups"].as_array().map(Vec::len), Some(20));
    let rest = world.told("DescribeSubnetGroups", json!({"MaxResults": 20, "NextToken": first["NextToken"]}));
    assert_eq!((rest["SubnetGroups"].as_array().map(Vec::len), &rest["NextToken"]), (Some(6), &Value::Null));
    for body in [json!({"MaxResults": 19}), json!({"NextToken": "x"})] {
        assert_eq!(world.refused("DescribeSubnetGroups", body), "InvalidParameterValueException");
    }
}

#[test]
fn tags_belong_to_clusters_of_this_account() {
    let mut world = World::of(1);
    let arn = world.told("CreateCluster", cluster(json!({})))["Cluster"]["ClusterArn"].clone();
    let tagged = world.told("TagResource", json!({"ResourceName": arn, "Tags": [{"Key": "a", "Value": "b"}]}));
    assert_eq!(tagged, json!({"Tags": [{"Key": "a", "Value": "b"}]}));
    let untag = json!({"ResourceName": arn, "TagKeys": ["a"]});
    assert_eq!(world.told("UntagResource", untag.clone()), json!({"Tags": []}));
    assert_eq!(world.refused("UntagResource", untag), "TagNotFoundFault");
    for (arn, fault) in [
        ("songs", "InvalidARNFault"),
        ("arn:aws:dax:eu-west-1:000000000000:cache/songs", "InvalidARNFault"),
        ("arn:aws:dax:us-east-1:000000000000:cache/other", "ClusterNotFoundFault"),
    ] {
        assert_eq!(world.refused("ListTags", json!({"ResourceName": arn})), fault);
    }
}

#[test]
fn every_operation_has_the_name_of_its_input() {
    assert!(OPERATIONS.iter().all(|operation| operation.input.name == format!("{}Request", operation.name())));
    assert!(Operation::from_target("AmazonDAXV3.GetItem").is_none());
    assert!(Operation::from_target("DynamoDB_20120810.CreateCluster").is_none());
}

#[test]
fn with_tls_clients_are_given_the_name_that_the_certificate_is_for() {
    let mut world = World::of(1);
    let client_address = "db.example:8000".to_owned();
    let node = NodeInfo { directory: 1, start_counter: 2, format: 2, client_address, ..NodeInfo::default() };
    world.catalog.step(Change::UpdateNode { id: NodeId(1), node }, &Stamp { now_ms: 7_000 }).expect("it starts again");
    for (is_secure, url) in [(false, "dax://10.0.0.1:8111"), (true, "daxs://db.example:8111")] {
        world.is_secure = is_secure;
        assert_eq!(world.told("DescribeClusters", json!({}))["Clusters"][0]["ClusterDiscoveryEndpoint"]["URL"], url);
    }
}
