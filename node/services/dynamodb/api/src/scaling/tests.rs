//! Tests the Application Auto Scaling API: parsing requests into catalog changes, and rendering responses from the
//! catalog.

use super::*;
use crate::arn::Owner;
use serde_json::{Value as Json, json};
use stator_catalog::{
    BillingSpec, CapacityKind, Catalog, Change, ClusterIdentity, NodeInfo, Outcome, ScalingCause, ScalingChange,
    Secret, Stamp, TableSpec, Throughput,
};

fn owner() -> Owner {
    Owner { region: "us-east-1".into(), account_id: "000000000000".into() }
}

fn step(catalog: &mut Catalog, change: Change) -> Outcome {
    catalog.step(change, &Stamp { now_ms: 1_500 }).expect("the catalog should accept the change")
}

/// Returns a catalog with one provisioned table, `t`.
fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    let identity = ClusterIdentity {
        cluster_id: 7,
        region: "us-east-1".into(),
        account_id: "000000000000".into(),
        authority: Secret(bytes::Bytes::from_static(b"ca")),
    };
    let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
    step(&mut catalog, Change::InitCluster { identity, node });
    let table = TableSpec::plain(
        "t",
        "id",
        BillingSpec::Provisioned { throughput: Throughput { read_units: 10, write_units: 10 } },
    );
    let create = Change::CreateTable { table: Box::new(table), partitions: None, tables_max: None, avoid: Vec::new() };
    let Outcome::Table(table) = step(&mut catalog, create) else { panic!("expected a table outcome") };
    step(&mut catalog, Change::TableReady { id: table.id, version: table.version });
    catalog
}

fn body(extra: Json) -> Vec<u8> {
    let mut body = json!({
        "ServiceNamespace": "dynamodb", "ResourceId": "table/t", "ScalableDimension": "dynamodb:table:WriteCapacityUnits",
    });
    for (name, value) in extra.as_object().expect("the value should be a JSON object") {
        body[name] = value.clone();
    }
    body.to_string().into_bytes()
}

fn policy(extra: Json) -> Vec<u8> {
    let mut configuration = json!({
        "TargetValue": 70.5,
        "PredefinedMetricSpecification": {"PredefinedMetricType": "DynamoDBWriteCapacityUtilization"},
        "ScaleInCooldown": 60,
    });
    for (name, value) in extra.as_object().expect("the value should be a JSON object") {
        configuration[name] = value.clone();
    }
    body(json!({
        "PolicyName": "p", "PolicyType": "TargetTrackingScaling",
        "TargetTrackingScalingPolicyConfiguration": configuration,
    }))
}

fn rendered(render: impl FnOnce(&mut Vec<u8>)) -> Json {
    let mut out = Vec::new();
    render(&mut out);
    serde_json::from_slice(&out).expect("the response should be valid JSON")
}

fn text<T: std::fmt::Debug>(outcome: Result<T, ApiError>) -> String {
    match outcome {
        Err(ApiError::Validation(text)) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn registered_target_and_policy_are_described_as_configured() {
    let mut catalog = catalog();
    let input = RegisterScalableTarget::parse(&body(json!({
        "MinCapacity": 5, "MaxCapacity": 50, "Tags": {"a": "1"}, "SuspendedState": {"DynamicScalingInSuspended": true},
    })))
    .expect("the request should be valid");
    step(&mut catalog, input.change());
    let arn = "arn:aws:application-autoscaling:us-east-1:000000000000:scalable-target/0000000000000001";
    assert_eq!(
        rendered(|out| input.render(&catalog, &owner(), out).expect("the response should render")),
        json!({"ScalableTargetARN": arn})
    );

    let input = PutScalingPolicy::parse(&policy(json!({}))).expect("the request should be valid");
    step(&mut catalog, input.change());
    let put = rendered(|out| input.render(&catalog, &owner(), out).expect("the response should render"));
    let policy_arn = put["PolicyARN"].as_str().expect("the member should be a string").to_owned();
    assert!(policy_arn.starts_with("arn:aws:autoscaling:us-east-1:000000000000:scalingPolicy:"), "{policy_arn}");
    assert!(policy_arn.ends_with(":resource/dynamodb/table/t:policyName/p"), "{policy_arn}");

    let all =
        DescribeScalableTargets::parse(br#"{"ServiceNamespace": "dynamodb"}"#).expect("the request should be valid");
    assert_eq!(
        rendered(|out| all.render(&catalog, &owner(), out)),
        json!({"ScalableTargets": [{
            "ServiceNamespace": "dynamodb", "ResourceId": "table/t",
            "ScalableDimension": "dynamodb:table:WriteCapacityUnits", "MinCapacity": 5, "MaxCapacity": 50,
            "RoleARN": "arn:aws:iam::000000000000:role/aws-service-role/dynamodb.application-autoscaling.amazonaws.com/\
                        AWSServiceRoleForApplicationAutoScaling_DynamoDBTable",
            "CreationTime": 1.5, "ScalableTargetARN": arn,
            "SuspendedState": {
                "DynamicScalingInSuspended": true, "DynamicScalingOutSuspended": false,
                "ScheduledScalingSuspended": false,
            },
        }]})
    );
    for names in [json!(["p"]), json!([policy_arn]), json!([])] {
        let some = json!({"ServiceNamespace": "dynamodb", "PolicyNames": names}).to_string();
        let some = DescribeScalingPolicies::parse(some.as_bytes()).expect("the request should be valid");
        assert_eq!(
            rendered(|out| some.render(&catalog, &owner(), out)),
            json!({"ScalingPolicies": [{
                "PolicyARN": policy_arn, "PolicyName": "p", "ServiceNamespace": "dynamodb", "ResourceId": "table/t",
                "ScalableDimension": "dynamodb:table:WriteCapacityUnits", "PolicyType": "TargetTrackingScaling",
                "TargetTrackingScalingPolicyConfiguration": {
                    "TargetValue": 70.5, "ScaleInCooldown": 60,
                    "PredefinedMetricSpecification": {"PredefinedMetricType": "DynamoDBWriteCapacityUtilization"},
                },
                "Alarms": [], "CreationTime": 1.5,
            }]})
        );
    }
    let other = DescribeScalingPolicies::parse(br#"{"ServiceNamespace": "dynamodb", "ResourceId": "table/u"}"#);
    assert_eq!(
        rendered(|out| other.expect("the request should be valid").render(&catalog, &owner(), out)),
        json!({"ScalingPolicies": []})
    );
}

#[test]
fn scaling_activities_are_paginated_newest_first() {
    let mut catalog = catalog();
    let input = RegisterScalableTarget::parse(&body(json!({"MinCapacity": 1, "MaxCapacity": 50})))
        .expect("the request should be valid");
    step(&mut catalog, input.change());
    let resource = ScalingResource { table: "t".into(), index: None, capacity_kind: CapacityKind::Write };
    let dimension = catalog.dimension(&resource).expect("the resource should exist");
    for (from, to, cause) in [(10, 20, ScalingCause::Minimum), (20, 30, ScalingCause::High { policy: "p".into() })] {
        step(&mut catalog, Change::Scaling(ScalingChange::Scale { dimension, from, to, cause }));
        let table = catalog.table("t").expect("the table should exist").clone();
        step(&mut catalog, Change::TableReady { id: table.id, version: table.version });
    }
    let mut token = json!(null);
    for (units, cause) in
        [(30, "consumption above the target triggered policy p"), (20, "minimum capacity was set to 20")]
    {
        let body = json!({"ServiceNamespace": "dynamodb", "MaxResults": 1, "NextToken": token}).to_string();
        let input = DescribeScalingActivities::parse(body.as_bytes()).expect("the request should be valid");
        let page = rendered(|out| input.render(&catalog, &owner(), out));
        let [activity] = page["ScalingActivities"].as_array().expect("the member should be a JSON array").as_slice()
        else {
            panic!("expected exactly one activity")
        };
        assert_eq!(activity["Description"], json!(format!("Setting write capacity units to {units}.")));
        assert_eq!((&activity["Cause"], &activity["StatusCode"]), (&json!(cause), &json!("Successful")));
        token = page["NextToken"].clone();
    }
    assert_eq!(token, json!(null));
    let bad = DescribeScalingActivities::parse(br#"{"ServiceNamespace": "dynamodb", "NextToken": "x"}"#);
    assert_eq!(bad, Err(ApiError::InvalidNextToken));
}

#[test]
fn invalid_auto_scaling_requests_are_rejected() {
    let register = |extra: Json| text(RegisterScalableTarget::parse(&body(extra)));
    assert!(register(json!({"ResourceId": "service/x"})).starts_with("Unsupported service namespace"));
    assert!(register(json!({"ResourceId": "table/t/index/i"})).starts_with("Unsupported service namespace"));
    assert!(register(json!({"ScalableDimension": "dynamodb:index:ReadCapacityUnits"})).starts_with("Unsupported"));
    assert!(register(json!({"ServiceNamespace": "ecs"})).contains("Member must satisfy enum value set: [dynamodb]"));
    assert!(register(json!({"MinCapacity": 0})).starts_with("MinCapacity must be at least 1"));
    let put = |extra: Json| text(PutScalingPolicy::parse(&policy(extra)));
    assert!(put(json!({"TargetValue": 19.9})).starts_with("Target value must be between 20 and 90"));
    assert!(put(json!({"TargetValue": 1e300})).starts_with("Target value must be between 20 and 90"));
    assert!(put(json!({"ScaleOutCooldown": -1})).contains("must not be negative"));
    let metric = json!({"PredefinedMetricType": "DynamoDBReadCapacityUtilization"});
    assert!(put(json!({"PredefinedMetricSpecification": metric})).contains("DynamoDBWriteCapacityUtilization"));
    assert!(
        put(json!({"CustomizedMetricSpecification": {}})).contains("CustomizedMetricSpecification is not supported")
    );
    let wrong = PutScalingPolicy::parse(&policy(json!({"TargetValue": "70"})));
    assert!(matches!(wrong, Err(ApiError::Serialization(_))), "{wrong:?}");

    let arn = "arn:aws:application-autoscaling:us-east-1:000000000000:scalable-target/0000000000000001";
    let tag = |arn: &str| {
        let body = json!({"ResourceARN": arn, "Tags": {"a": "b"}}).to_string();
        ChangeScalingTags::parse_tag(body.as_bytes()).expect("the request should be valid").change(&owner())
    };
    assert!(matches!(tag(arn), Ok(Change::Scaling(ScalingChange::ChangeTags { target: 1, .. }))));
    for other in ["x", &arn.replace("us-east-1", "eu-west-1"), &arn.replace("0001", "1")] {
        assert!(matches!(tag(other), Err(ApiError::ResourceNotFound(_))), "{other}");
    }
}
