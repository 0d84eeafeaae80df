//! Scenarios in which each kind of request hits each capacity limit, and the error must name that limit. The
//! `throttling` module checks the rates.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, create_test_table, keys, poll_until, request_ok, with},
    context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_scenario},
};
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_dynamodb_model::api::Operation;
use stator_replica::Throttling;

/// Maximum number of requests before a limit must have been hit.
const TRIES_MAX: usize = 60;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Request {
    Put,
    /// A write transaction with this number of items.
    Transaction(usize),
    Get,
    TransactGet,
    QueryIndex,
}

/// Read and write units of a table or index.
type Units = (u64, u64);
const PLENTY: Units = (3_000, 3_000);

fn provisioned((read, write): Units) -> Json {
    json!({"ProvisionedThroughput": {"ReadCapacityUnits": read, "WriteCapacityUnits": write}})
}

fn on_demand((read, write): Units) -> Json {
    json!({"OnDemandThroughput": {"MaxReadRequestUnits": read, "MaxWriteRequestUnits": write}})
}

/// Returns an item that costs 40 units to write (in the table and again in the index) and 10 to read. All such items
/// share one index partition.
fn item(pk: &str) -> Json {
    json!({"pk": {"S": pk}, "grade": {"S": "all"}, "body": {"S": "x".repeat(40_000)}})
}

impl Request {
    fn body(self, table: &str, pk: &str) -> (Operation, Json) {
        let get = json!({"TableName": table, "Key": {"pk": {"S": "first"}}});
        match self {
            Request::Put => (Operation::PutItem, json!({"TableName": table, "Item": item(pk)})),
            Request::Transaction(count) => {
                let put = |at| json!({"Put": {"TableName": table, "Item": item(&format!("{pk} {at}"))}});
                (Operation::TransactWriteItems, json!({"TransactItems": Vec::from_iter((0..count).map(put))}))
            }
            Request::Get => (Operation::GetItem, with(get, json!({"ConsistentRead": true}))),
            Request::TransactGet => (Operation::TransactGetItems, json!({"TransactItems": [{"Get": get}]})),
            Request::QueryIndex => {
                let of_grade = json!({
                    "KeyConditionExpression": "grade = :all", "ExpressionAttributeValues": {":all": {"S": "all"}},
                });
                (Operation::Query, with(of_grade, json!({"TableName": table, "IndexName": "by-grade", "Limit": 1})))
            }
        }
    }

    fn writes(self) -> usize {
        match self {
            Request::Put => 1,
            Request::Transaction(count) => count,
            _ => 0,
        }
    }
}

async fn create_indexed_table(ctx: &mut ScenarioContext, name: &str, mode: &str, [of_table, of_index]: [Json; 2]) {
    let index =
        json!({"IndexName": "by-grade", "KeySchema": keys(&["grade"]), "Projection": {"ProjectionType": "ALL"}});
    let table = json!({
        "TableName": name, "BillingMode": mode, "KeySchema": keys(&["pk"]),
        "GlobalSecondaryIndexes": [with(index, of_index)],
        "AttributeDefinitions": attributes(&[("pk", "S"), ("grade", "S")]),
    });
    create_test_table(ctx, with(table, of_table)).await;
    // Enable Contributor Insights, which also counts the keys of throttled requests.
    for counted in [json!({}), json!({"IndexName": "by-grade"})] {
        let enable = with(counted, json!({"TableName": name, "ContributorInsightsAction": "ENABLE"}));
        request_ok(ctx, Operation::UpdateContributorInsights, enable).await;
    }
    request_ok(ctx, Operation::PutItem, json!({"TableName": name, "Item": item("first")})).await;
}

/// Repeats the request until it is throttled. Returns the number of items written before that, and a failure message
/// unless the error contains `error_text`.
async fn send_until_throttled(
    ctx: &ScenarioContext,
    table: &str,
    request: Request,
    error_text: &str,
) -> (usize, Option<String>) {
    for (at, node) in (0..TRIES_MAX).zip(TABLE_NODES.into_iter().cycle()) {
        let (operation, body) = request.body(table, &format!("{request:?} {at}"));
        match ctx.ask(node, operation, body, LONG_TIMEOUT).await {
            Some((200, _)) => {}
            Some((400, reply)) if reply.to_string().contains(error_text) => return (at * request.writes(), None),
            other => {
                return (
                    at * request.writes(),
                    Some(format!("{table}, {request:?}: expected an error with {error_text}, got {other:?}")),
                );
            }
        }
    }
    (TRIES_MAX * request.writes(), Some(format!("{table}, {request:?}: no request was throttled with {error_text}")))
}

fn enforced() -> AllSettings {
    let mut settings = AllSettings::default();
    settings.replica.throttling = Throttling::Enforce;
    settings.cluster.partitions_of_new_table = Some(2);
    settings
}

pub(super) fn limits(seed: u64) -> ScenarioResult {
    run_scenario(seed, enforced(), async |ctx| {
        let mut result = ScenarioResult::default();
        let (mode, units, limit, cancelled): (_, fn(Units) -> Json, _, _) = match seed % 2 {
            0 => ("PROVISIONED", provisioned, "Provisioned", "ProvisionedThroughputExceeded"),
            _ => ("PAY_PER_REQUEST", on_demand, "MaxOnDemand", "ThrottlingError"),
        };
        for (resource, capacities) in [("Table", [(1, 1), PLENTY]), ("Index", [PLENTY, (1, 1)])] {
            create_indexed_table(ctx, resource, mode, capacities.map(units)).await;
            let reason = |kind| format!("{resource}{kind}{limit}ThroughputExceeded");
            let mut refusals = vec![(Request::Put, reason("Write"))];
            refusals.extend([1, 6].map(|count| (Request::Transaction(count), cancelled.to_owned())));
            refusals.extend(match resource {
                "Table" => vec![(Request::Get, reason("Read")), (Request::TransactGet, cancelled.to_owned())],
                _ => vec![(Request::QueryIndex, reason("Read"))],
            });
            let mut written = 1;
            for (request, error_text) in refusals {
                let (more, broken) = send_until_throttled(ctx, resource, request, &error_text).await;
                written += more;
                result.record(broken);
            }
            // Throttled writes must have no effect. Count the items through the table or the index, whichever has ample
            // capacity.
            let count = json!({"TableName": resource, "Select": "COUNT"});
            let count = with(count, if resource == "Table" { json!({"IndexName": "by-grade"}) } else { json!({}) });
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            let counted =
                poll_until(ctx, Operation::Scan, count, |page| page["Count"].as_u64() >= Some(written as u64)).await;
            result.record(check_eq("items", &counted["Count"], &json!(written)));
        }
        result
    })
}

pub(super) fn hot_partitions(seed: u64) -> ScenarioResult {
    run_scenario(seed, enforced(), async |ctx| {
        let mut result = ScenarioResult::default();
        create_indexed_table(ctx, "hot", "PAY_PER_REQUEST", [json!({}), json!({})]).await;
        // First, items from all table partitions overload one index partition. Then a single item that is in no index
        // gets all writes.
        let large = |pk: String, grade: Option<&str>| {
            let item = json!({"pk": {"S": pk}, "body": {"S": "x".repeat(390_000)}});
            json!({
                "TableName": "hot", "Item": with(item, grade.map_or(json!({}), |grade| json!({"grade": {"S": grade}}))),
            })
        };
        for (grade, keys, error_text) in
            [(Some("all"), TRIES_MAX, "IndexWriteKeyRange"), (None, 1, "TableWriteKeyRange")]
        {
            let mut at = 0;
            while at < TRIES_MAX {
                let answer = ctx
                    .ask(TABLE_NODES[0], Operation::PutItem, large((at % keys).to_string(), grade), LONG_TIMEOUT)
                    .await;
                if answer.is_some_and(|(_, reply)| reply.to_string().contains(error_text)) {
                    break;
                }
                at += 1;
            }
            result.record((at == TRIES_MAX).then(|| format!("no request was throttled with {error_text}")));
            // The throttling is temporary, so a retried write succeeds.
            request_ok(ctx, Operation::PutItem, large("0".to_owned(), None)).await;
        }
        result
    })
}
