//! Tests the DAX management API from request body to catalog change to response body.

use super::*;
use serde_json::{Value, json};
use stator_aws::ErrorResponse;
use stator_catalog::{Change, ClusterIdentity, NodeInfo, Secret, Stamp};

/// Test fixture: a Stator cluster whose nodes serve DAX clients.
struct Fixture {
    catalog: Catalog,
    owner: Owner,
    serving: Vec<(NodeId, SocketAddr)>,
    is_secure: bool,
}

impl Fixture {
    fn with_nodes(nodes: u64) -> Fixture {
        let mut catalog = Catalog::default();
        let identity = ClusterIdentity {
            cluster_id: 7,
            region: "us-east-1".into(),
            account_id: "000000000000".into(),
            authority: Secret(bytes::Bytes::from_static(b"ca")),
        };
        let node = NodeInfo { directory: 1, start_counter: 1, format: 1, zone: "b".into(), ..NodeInfo::default() };
        catalog
            .step(Change::InitCluster { identity, node }, &Stamp { now_ms: 7_000 })
            .expect("the cluster should initialize");
        let serving = (1..=nodes).map(|node| (NodeId(node), SocketAddr::from(([10, 0, 0, node as u8], 8_111))));
        let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
        Fixture { catalog, owner, serving: serving.collect(), is_secure: false }
    }

    fn view(&self) -> View<'_> {
        let (catalog, owner, serving, is_secure) = (&self.catalog, &self.owner, &self.serving, self.is_secure);
        View { catalog, owner, serving, is_secure, now_ms: 7_000 }
    }

    fn answer(&mut self, operation: &str, body: &Value) -> Result<Value, DaxFault> {
        let operation =
            Operation::from_target(&format!("AmazonDAXV3.{operation}")).expect("the operation should exist");
        let response = match operation.plan(body.to_string().as_bytes(), &self.view())? {
            PlanOutcome::Reply(response) => response,
            PlanOutcome::Change(change, deferred) => {
                self.catalog.step(Change::from(*change), &Stamp { now_ms: 7_000 })?;
                deferred(&self.view())?
            }
        };
        Ok(serde_json::from_slice(&response).expect("the response should be valid JSON"))
    }

    /// Runs an operation and returns its response, or the error's type name and message.
    fn call(&mut self, operation: &str, body: Value) -> Result<Value, (&'static str, String)> {
        self.answer(operation, &body).map_err(|fault| {
            let wire = ErrorResponse::from(fault);
            assert_eq!(wire.status, 400);
            (wire.type_name, wire.message.unwrap_or_default())
        })
    }

    fn expect_ok(&mut self, operation: &str, body: Value) -> Value {
        self.call(operation, body).unwrap_or_else(|(name, text)| panic!("{operation}: {name}: {text}"))
    }

    fn expect_error(&mut self, operation: &str, body: Value) -> &'static str {
        match self.call(operation, body.clone()) {
            Ok(reply) => panic!("{operation} {body}: {reply}"),
            Err((name, text)) => {
                assert!(!text.is_empty(), "{name} has an empty message");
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
    for (name, value) in extra.as_object().expect("the extra members should be a JSON object") {
        body[name] = value.clone();
    }
    body
}

#[test]
fn describe_clusters_lists_a_default_dax_cluster_until_one_is_created() {
    let mut fixture = Fixture::with_nodes(2);
    let listed = fixture.expect_ok("DescribeClusters", json!({}));
    let [stator] = listed["Clusters"].as_array().expect("Clusters should be a list").as_slice() else {
        panic!("{listed}")
    };
    assert_eq!((&stator["ClusterName"], &stator["Status"]), (&json!("stator"), &json!("available")));
    assert_eq!((&stator["TotalNodes"], &stator["ActiveNodes"]), (&json!(2), &json!(2)));
    let endpoint = json!({"Address": "10.0.0.1", "Port": 8_111, "URL": "dax://10.0.0.1:8111"});
    assert_eq!(stator["ClusterDiscoveryEndpoint"], endpoint);
    assert_eq!(
        stator["Nodes"][0],
        json!({
            "NodeId": "stator-a", "Endpoint": endpoint, "NodeCreateTime": 7.0, "AvailabilityZone": "b",
            "NodeStatus": "available", "ParameterGroupStatus": "in-sync",
        })
    );
    assert_eq!(stator["ParameterGroup"]["ParameterGroupName"], "default.dax1.0");
    fixture.expect_ok("CreateCluster", cluster(json!({})));
    let listed = fixture.expect_ok("DescribeClusters", json!({}));
    assert_eq!(listed["Clusters"][0]["ClusterName"], "songs");
    assert_eq!(listed["Clusters"].as_array().map(Vec::len), Some(1));
    assert_eq!(fixture.expect_error("DeleteCluster", json!({"ClusterName": "stator"})), "InvalidClusterStateFault");
    assert_eq!(Fixture::with_nodes(0).expect_ok("DescribeClusters", json!({})), json!({"Clusters": []}));
}

#[test]
fn describe_clusters_returns_the_settings_given_at_creation() {
    let mut fixture = Fixture::with_nodes(2);
    fixture.expect_ok("CreateSubnetGroup", json!({"SubnetGroupName": "s", "SubnetIds": ["subnet-1"]}));
    let request = cluster(json!({
        "Description": "hot", "SubnetGroupName": "s", "SecurityGroupIds": [],
        "PreferredMaintenanceWindow": "sun:05:00-sun:09:00", "NotificationTopicArn": "",
        "SSESpecification": {"Enabled": true}, "NetworkType": "ipv4", "Tags": [{"Key": "team", "Value": "blue"}],
    }));
    let created = fixture.expect_ok("CreateCluster", request.clone());
    let description = &created["Cluster"];
    assert_eq!(*description, fixture.expect_ok("DescribeClusters", json!({"ClusterNames": ["SONGS"]}))["Clusters"][0]);
    for same in ["Description", "NodeType", "IamRoleArn", "PreferredMaintenanceWindow", "NetworkType"] {
        assert_eq!(description[same], request[same], "{same}");
    }
    assert_eq!(description["ClusterArn"], "arn:aws:dax:us-east-1:000000000000:cache/songs");
    assert_eq!(description["SubnetGroup"], "s");
    assert_eq!(description["SSEDescription"]["Status"], "ENABLED");
    let nodes = description["Nodes"].as_array().expect("Nodes should be a list");
    let addresses: Vec<&str> = nodes.iter().filter_map(|node| node["Endpoint"]["Address"].as_str()).collect();
    assert_eq!((&description["TotalNodes"], addresses), (&json!(3), vec!["10.0.0.1", "10.0.0.2", "10.0.0.1"]));
    let tags = fixture.expect_ok("ListTags", json!({"ResourceName": description["ClusterArn"]}));
    assert_eq!(tags, json!({"Tags": [{"Key": "team", "Value": "blue"}]}));
}

#[test]
fn cluster_can_be_resized_updated_rebooted_and_deleted() {
    let mut fixture = Fixture::with_nodes(1);
    fixture.expect_ok("CreateCluster", cluster(json!({})));
    let factor = |factor: u64| json!({"ClusterName": "songs", "NewReplicationFactor": factor});
    assert_eq!(fixture.expect_error("IncreaseReplicationFactor", factor(3)), "InvalidParameterValueException");
    assert_eq!(fixture.expect_ok("IncreaseReplicationFactor", factor(5))["Cluster"]["TotalNodes"], 5);
    assert_eq!(fixture.expect_error("DecreaseReplicationFactor", factor(6)), "InvalidParameterValueException");
    let mut fewer = factor(4);
    fewer["NodeIdsToRemove"] = json!(["songs-f"]);
    assert_eq!(fixture.expect_error("DecreaseReplicationFactor", fewer.clone()), "NodeNotFoundFault");
    fewer["NodeIdsToRemove"] = json!(["songs-d", "songs-e"]);
    assert_eq!(
        fixture.expect_error("DecreaseReplicationFactor", fewer.clone()),
        "InvalidParameterCombinationException"
    );
    fewer["NodeIdsToRemove"] = json!(["songs-e"]);
    assert_eq!(fixture.expect_ok("DecreaseReplicationFactor", fewer)["Cluster"]["ActiveNodes"], 4);
    let update = json!({"ClusterName": "songs", "Description": "cold", "NotificationTopicStatus": "inactive"});
    let updated = &fixture.expect_ok("UpdateCluster", update)["Cluster"];
    assert_eq!((&updated["Description"], &updated["NotificationConfiguration"]), (&json!("cold"), &Value::Null));
    let node = |id: &str| json!({"ClusterName": "songs", "NodeId": id});
    assert_eq!(fixture.expect_ok("RebootNode", node("songs-a"))["Cluster"]["Status"], "available");
    assert_eq!(fixture.expect_error("RebootNode", node("songs-z")), "NodeNotFoundFault");
    let name = json!({"ClusterName": "songs"});
    assert_eq!(fixture.expect_ok("DeleteCluster", name.clone())["Cluster"]["Status"], "deleting");
    assert_eq!(fixture.expect_error("DeleteCluster", name), "ClusterNotFoundFault");
    assert_eq!(fixture.expect_error("DescribeClusters", json!({"ClusterNames": ["songs"]})), "ClusterNotFoundFault");
    let events = fixture.expect_ok("DescribeEvents", json!({"SourceType": "CLUSTER", "SourceName": "songs"}));
    let messages: Vec<&str> = events["Events"]
        .as_array()
        .expect("Events should be a list")
        .iter()
        .filter_map(|event| event["Message"].as_str())
        .collect();
    assert_eq!((messages.first(), messages.last()), (Some(&"Cluster created."), Some(&"Cluster deleted.")));
    assert_eq!(fixture.expect_ok("DescribeEvents", json!({"EndTime": 6.9})), json!({"Events": []}));
}

#[test]
fn create_cluster_with_invalid_settings_is_rejected() {
    let mut fixture = Fixture::with_nodes(1);
    for (extra, fault) in [
        (json!({"ClusterName": "a--b"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "-a"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "a-"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "7a"}), "InvalidParameterValueException"),
        (json!({"ClusterName": "a".repeat(21)}), "InvalidParameterValueException"),
        (json!({"ReplicationFactor": 0}), "InvalidParameterValueException"),
        (json!({"ReplicationFactor": 12}), "InvalidParameterValueException"),
        (json!({"Description": "a".repeat(1_025)}), "InvalidParameterValueException"),
        (json!({"SecurityGroupIds": ["sg-1"]}), "InvalidParameterValueException"),
        (json!({"NotificationTopicArn": "arn:aws:sns:a:b:c"}), "InvalidParameterValueException"),
        (json!({"Tags": [{"Value": "b"}]}), "InvalidParameterValueException"),
        (json!({"IamRoleArn": null}), "InvalidParameterValueException"),
        (json!({"ReplicationFactor": "three"}), "SerializationException"),
        (json!({"ParameterGroupName": "nothing"}), "ParameterGroupNotFoundFault"),
        (json!({"SubnetGroupName": "nothing"}), "SubnetGroupNotFoundFault"),
        (json!({"ClusterName": "stator"}), "ClusterAlreadyExistsFault"),
        (json!({"ClusterEndpointEncryptionType": "TLS"}), "InvalidParameterCombinationException"),
        (json!({"Tags": [{"Key": "aws:a", "Value": "b"}]}), "InvalidParameterValueException"),
        (json!({"Tags": [{"Key": "a", "Value": "b"}, {"Key": "a", "Value": "b"}]}), "InvalidParameterValueException"),
    ] {
        let error_type = fixture.expect_error("CreateCluster", cluster(extra.clone()));
        assert_eq!(error_type.rsplit('#').next(), Some(fault), "{extra}");
    }
    fixture.is_secure = true;
    assert_eq!(fixture.expect_error("CreateCluster", cluster(json!({}))), "InvalidParameterCombinationException");
    let created = fixture.expect_ok("CreateCluster", cluster(json!({"ClusterEndpointEncryptionType": "TLS"})));
    assert_eq!(created["Cluster"]["ClusterDiscoveryEndpoint"]["URL"], "daxs://10.0.0.1:8111");
    let (name, text) = Fixture::with_nodes(0)
        .call("CreateCluster", cluster(json!({})))
        .expect_err("CreateCluster should fail when no node serves DAX clients");
    assert!(name == "InsufficientClusterCapacityFault" && text.contains("--accelerator"), "{name}: {text}");
}

#[test]
fn parameter_group_stores_valid_values_and_rejects_invalid_ones() {
    let mut fixture = Fixture::with_nodes(1);
    let name = json!({"ParameterGroupName": "g"});
    let values = |fixture: &mut Fixture| {
        let response = fixture.expect_ok("DescribeParameters", json!({"ParameterGroupName": "g"}));
        let name_and_value =
            |parameter: &Value| [&parameter["ParameterName"], &parameter["ParameterValue"]].map(Value::clone);
        json!(
            response["Parameters"]
                .as_array()
                .expect("Parameters should be a list")
                .iter()
                .map(name_and_value)
                .collect::<Vec<_>>()
        )
    };
    fixture.expect_ok("CreateParameterGroup", json!({"ParameterGroupName": "g", "Description": "d"}));
    assert_eq!(values(&mut fixture), json!([["query-ttl-millis", "300000"], ["record-ttl-millis", "300000"]]));
    let update = |name: &str, value: &str| {
        let value = json!({"ParameterName": name, "ParameterValue": value});
        json!({"ParameterGroupName": "g", "ParameterNameValues": [value]})
    };
    fixture.expect_ok("UpdateParameterGroup", update("record-ttl-millis", "0"));
    assert_eq!(values(&mut fixture), json!([["query-ttl-millis", "300000"], ["record-ttl-millis", "0"]]));
    for (name, value) in [("record-ttl-millis", "-1"), ("record-ttl-millis", "1.5"), ("ttl", "1")] {
        assert_eq!(fixture.expect_error("UpdateParameterGroup", update(name, value)), "InvalidParameterValueException");
    }
    let listed = fixture.expect_ok("DescribeParameterGroups", json!({}));
    assert_eq!(listed["ParameterGroups"][0]["ParameterGroupName"], "default.dax1.0");
    assert_eq!(listed["ParameterGroups"][1], json!({"ParameterGroupName": "g", "Description": "d"}));
    fixture.expect_ok("DeleteParameterGroup", name.clone());
    assert_eq!(fixture.expect_error("DeleteParameterGroup", name.clone()), "ParameterGroupNotFoundFault");
    assert_eq!(fixture.expect_error("DescribeParameters", name), "ParameterGroupNotFoundFault");
    let defaults = fixture.expect_ok("DescribeDefaultParameters", json!({}));
    assert_eq!(defaults["Parameters"][1]["ParameterValue"], "300000");
}

#[test]
fn describe_subnet_groups_paginates_with_next_token() {
    let mut fixture = Fixture::with_nodes(1);
    for number in 0..25 {
        let group = json!({"SubnetGroupName": format!("s{number:02}"), "SubnetIds": ["subnet-1"]});
        fixture.expect_ok("CreateSubnetGroup", group);
    }
    let first = fixture.expect_ok("DescribeSubnetGroups", json!({"MaxResults": 20}));
    assert_eq!(first["SubnetGroups"].as_array().map(Vec::len), Some(20));
    let rest = fixture.expect_ok("DescribeSubnetGroups", json!({"MaxResults": 20, "NextToken": first["NextToken"]}));
    assert_eq!((rest["SubnetGroups"].as_array().map(Vec::len), &rest["NextToken"]), (Some(6), &Value::Null));
    for body in [json!({"MaxResults": 19}), json!({"NextToken": "x"})] {
        assert_eq!(fixture.expect_error("DescribeSubnetGroups", body), "InvalidParameterValueException");
    }
}

#[test]
fn tag_operations_require_the_arn_of_an_existing_local_cluster() {
    let mut fixture = Fixture::with_nodes(1);
    let arn = fixture.expect_ok("CreateCluster", cluster(json!({})))["Cluster"]["ClusterArn"].clone();
    let tagged = fixture.expect_ok("TagResource", json!({"ResourceName": arn, "Tags": [{"Key": "a", "Value": "b"}]}));
    assert_eq!(tagged, json!({"Tags": [{"Key": "a", "Value": "b"}]}));
    let untag = json!({"ResourceName": arn, "TagKeys": ["a"]});
    assert_eq!(fixture.expect_ok("UntagResource", untag.clone()), json!({"Tags": []}));
    assert_eq!(fixture.expect_error("UntagResource", untag), "TagNotFoundFault");
    for (arn, fault) in [
        ("songs", "InvalidARNFault"),
        ("arn:aws:dax:eu-west-1:000000000000:cache/songs", "InvalidARNFault"),
        ("arn:aws:dax:us-east-1:000000000000:cache/other", "ClusterNotFoundFault"),
    ] {
        assert_eq!(fixture.expect_error("ListTags", json!({"ResourceName": arn})), fault);
    }
}

#[test]
fn x_amz_target_header_must_have_the_service_prefix_and_name_a_dax_operation() {
    assert_eq!(Operation::from_target("AmazonDAXV3.CreateCluster"), Some(Operation::CreateCluster));
    assert!(Operation::from_target("AmazonDAXV3.GetItem").is_none());
    assert!(Operation::from_target("DynamoDB_20120810.CreateCluster").is_none());
}

#[test]
fn discovery_endpoint_with_tls_uses_the_certificate_host_name() {
    let mut fixture = Fixture::with_nodes(1);
    let client_address = "db.example:8000".to_owned();
    let node = NodeInfo { directory: 1, start_counter: 2, format: 1, client_address, ..NodeInfo::default() };
    fixture
        .catalog
        .step(Change::UpdateNode { id: NodeId(1), node }, &Stamp { now_ms: 7_000 })
        .expect("the node update should be accepted");
    for (is_secure, url) in [(false, "dax://10.0.0.1:8111"), (true, "daxs://db.example:8111")] {
        fixture.is_secure = is_secure;
        assert_eq!(
            fixture.expect_ok("DescribeClusters", json!({}))["Clusters"][0]["ClusterDiscoveryEndpoint"]["URL"],
            url
        );
    }
}
