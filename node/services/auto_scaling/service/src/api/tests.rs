//! Tests the Application Auto Scaling API: parsing requests into catalog changes, and rendering responses from the
//! catalog.

use super::*;
use serde_json::{Value as Json, json};
use stator_aws::{ErrorResponse, arn::Owner};
use stator_catalog::{
    BillingSpec, CapacityKind, Catalog, Change, ClusterIdentity, NodeInfo, Outcome, ScalingCause, ScalingChange,
    ScalingResource, Secret, Stamp, TableSpec, Throughput,
};
use stator_dynamodb_model::api::ApiError;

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

fn body(extra: Json) -> Json {
    let mut body = json!({
        "ServiceNamespace": "dynamodb", "ResourceId": "table/t",
        "ScalableDimension": "dynamodb:table:WriteCapacityUnits",
    });
    for (name, value) in extra.as_object().expect("the value should be a JSON object") {
        body[name] = value.clone();
    }
    body
}

fn policy(extra: Json) -> Json {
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

fn plan(operation: Operation, body: Json) -> Result<Plan, ApiError> {
    operation.plan(body.to_string().as_bytes(), &owner())
}

/// Executes a valid request and returns its response.
fn call(catalog: &mut Catalog, operation: Operation, body: Json) -> Json {
    let Plan { change, reply } = plan(operation, body).expect("the request should be valid");
    if let Some(change) = change {
        step(catalog, change);
    }
    let response = reply(catalog, &owner()).expect("the response should be built");
    serde_json::from_slice(&response).expect("the response should be valid JSON")
}

/// Returns the message of the validation error for an invalid request.
fn message(operation: Operation, body: Json) -> String {
    match plan(operation, body).err() {
        Some(ApiError::Validation(text)) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn registered_target_and_policy_are_described_as_configured() {
    let mut catalog = catalog();
    let target = body(json!({
        "MinCapacity": 5, "MaxCapacity": 50, "Tags": {"a": "1"}, "SuspendedState": {"DynamicScalingInSuspended": true},
    }));
    let arn = "arn:aws:application-autoscaling:us-east-1:000000000000:scalable-target/0000000000000001";
    assert_eq!(call(&mut catalog, Operation::RegisterScalableTarget, target), json!({"ScalableTargetARN": arn}));
    let tags = call(&mut catalog, Operation::ListTagsForResource, json!({"ResourceARN": arn}));
    assert_eq!(tags, json!({"Tags": {"a": "1"}}));

    let put = call(&mut catalog, Operation::PutScalingPolicy, policy(json!({})));
    assert_eq!(put["Alarms"], json!([]));
    let policy_arn = put["PolicyARN"].as_str().expect("the member should be a string").to_owned();
    assert!(policy_arn.starts_with("arn:aws:autoscaling:us-east-1:000000000000:scalingPolicy:"), "{policy_arn}");
    assert!(policy_arn.ends_with(":resource/dynamodb/table/t:policyName/p"), "{policy_arn}");

    assert_eq!(
        call(&mut catalog, Operation::DescribeScalableTargets, json!({"ServiceNamespace": "dynamodb"})),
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
        let some = json!({"ServiceNamespace": "dynamodb", "PolicyNames": names});
        assert_eq!(
            call(&mut catalog, Operation::DescribeScalingPolicies, some),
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
    let other = json!({"ServiceNamespace": "dynamodb", "ResourceId": "table/u"});
    assert_eq!(call(&mut catalog, Operation::DescribeScalingPolicies, other), json!({"ScalingPolicies": []}));
    assert_eq!(call(&mut catalog, Operation::DeleteScalingPolicy, body(json!({"PolicyName": "p"}))), json!({}));
}

#[test]
fn scaling_activities_are_paginated_newest_first() {
    let mut catalog = catalog();
    call(&mut catalog, Operation::RegisterScalableTarget, body(json!({"MinCapacity": 1, "MaxCapacity": 50})));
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
        let body = json!({"ServiceNamespace": "dynamodb", "MaxResults": 1, "NextToken": token});
        let page = call(&mut catalog, Operation::DescribeScalingActivities, body);
        let [activity] = page["ScalingActivities"].as_array().expect("the member should be a JSON array").as_slice()
        else {
            panic!("expected exactly one activity")
        };
        assert_eq!(activity["Description"], json!(format!("Setting write capacity units to {units}.")));
        assert_eq!((&activity["Cause"], &activity["StatusCode"]), (&json!(cause), &json!("Successful")));
        token = page["NextToken"].clone();
    }
    assert_eq!(token, json!(null));
    let bad = plan(Operation::DescribeScalingActivities, json!({"ServiceNamespace": "dynamodb", "NextToken": "x"}));
    let expected = ErrorResponse::new(400, "InvalidNextTokenException", "The next token is not valid").capitalized();
    assert_eq!(bad.err().map(ErrorResponse::from), Some(expected));
}

#[test]
fn invalid_auto_scaling_requests_are_rejected() {
    let register = |extra: Json| message(Operation::RegisterScalableTarget, body(extra));
    assert!(register(json!({"ResourceId": "service/x"})).starts_with("Unsupported service namespace"));
    assert!(register(json!({"ResourceId": "table/t/index/i"})).starts_with("Unsupported service namespace"));
    assert!(register(json!({"ScalableDimension": "dynamodb:index:ReadCapacityUnits"})).starts_with("Unsupported"));
    assert!(register(json!({"ServiceNamespace": "ecs"})).contains("Member must satisfy enum value set: [dynamodb]"));
    assert!(register(json!({"MinCapacity": 0})).starts_with("MinCapacity must be at least 1"));
    let put = |extra: Json| message(Operation::PutScalingPolicy, policy(extra));
    assert!(put(json!({"TargetValue": 19.9})).starts_with("Target value must be between 20 and 90"));
    assert!(put(json!({"TargetValue": 1e300})).starts_with("Target value must be between 20 and 90"));
    assert!(put(json!({"ScaleOutCooldown": -1})).contains("must not be negative"));
    let metric = json!({"PredefinedMetricType": "DynamoDBReadCapacityUtilization"});
    assert!(put(json!({"PredefinedMetricSpecification": metric})).contains("DynamoDBWriteCapacityUtilization"));
    assert!(
        put(json!({"CustomizedMetricSpecification": {}})).contains("CustomizedMetricSpecification is not supported")
    );
    let wrong = plan(Operation::PutScalingPolicy, policy(json!({"TargetValue": "70"}))).err();
    assert!(matches!(wrong, Some(ApiError::Serialization(_))), "{wrong:?}");

    let arn = "arn:aws:application-autoscaling:us-east-1:000000000000:scalable-target/0000000000000001";
    let tag = |arn: &str| {
        plan(Operation::TagResource, json!({"ResourceARN": arn, "Tags": {"a": "b"}})).map(|plan| plan.change)
    };
    assert!(matches!(tag(arn), Ok(Some(Change::Scaling(ScalingChange::ChangeTags { target: 1, .. })))));
    assert!(matches!(tag("x"), Err(ApiError::Validation(_))));
    for other in [arn.replace("us-east-1", "eu-west-1"), arn.replace("0001", "1")] {
        assert!(matches!(tag(&other), Err(ApiError::ResourceNotFound(_))), "{other}");
    }
}
