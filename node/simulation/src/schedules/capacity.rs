//! Each limit of capacity is met, by each kind of request, and is named in the refusal. `throttling.rs` looks at rates.

use super::{
    Played,
    asking::{attributes, becomes, done, keys, make_table, unequal, with},
    stage::{AMPLE, HOLDERS, Stage, play},
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_jobs::AllSettings;
use stator_replica::Throttling;

/// Requests within which a limit is met.
const TRIES_MAX: usize = 60;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Request {
    Put,
    /// Of as many items as it has.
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

/// Costs 40 units to write, in the table and in its index, and 10 to read. All entries lie in one partition of the index.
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
                let of_grade = json!({"KeyConditionExpression": "grade = :all", "ExpressionAttributeValues": {":all": {"S": "all"}}});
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

async fn make(stage: &mut Stage, name: &str, mode: &str, [of_table, of_index]: [Json; 2]) {
    let index =
        json!({"IndexName": "by-grade", "KeySchema": keys(&["grade"]), "Projection": {"ProjectionType": "ALL"}});
    let table = json!({
        "TableName": name, "BillingMode": mode, "KeySchema": keys(&["pk"]), "GlobalSecondaryIndexes": [with(index, of_index)],
        "AttributeDefinitions": attributes(&[("pk", "S"), ("grade", "S")]),
    });
    make_table(stage, with(table, of_table)).await;
    // Refused keys are counted, too.
    for counted in [json!({}), json!({"IndexName": "by-grade"})] {
        let enable = with(counted, json!({"TableName": name, "ContributorInsightsAction": "ENABLE"}));
        done(stage, Operation::UpdateContributorInsights, enable).await;
    }
    done(stage, Operation::PutItem, json!({"TableName": name, "Item": item("first")})).await;
}

/// Asks until it is refused. Gives how many items were written before, and what is broken if the refusal lacks these words.
async fn meet(stage: &Stage, table: &str, request: Request, words: &str) -> (usize, Option<String>) {
    for (at, node) in (0..TRIES_MAX).zip(HOLDERS.into_iter().cycle()) {
        let (operation, body) = request.body(table, &format!("{request:?} {at}"));
        match stage.ask(node, operation, body, AMPLE).await {
            Some((200, _)) => {}
            Some((400, said)) if said.to_string().contains(words) => return (at * request.writes(), None),
            other => return (at * request.writes(), Some(format!("{table}, {request:?}: not {words}: {other:?}"))),
        }
    }
    (TRIES_MAX * request.writes(), Some(format!("{table}, {request:?}: never {words}")))
}

fn enforced() -> AllSettings {
    let mut settings = AllSettings::default();
    settings.replica.throttling = Throttling::Enforce;
    settings.cluster.partitions_of_new_table = Some(2);
    settings
}

pub(super) fn limits(seed: u64) -> Played {
    play(seed, enforced(), async |stage| {
        let mut played = Played::default();
        let (mode, units, limit, cancelled): (_, fn(Units) -> Json, _, _) = match seed % 2 {
            0 => ("PROVISIONED", provisioned, "Provisioned", "ProvisionedThroughputExceeded"),
            _ => ("PAY_PER_REQUEST", on_demand, "MaxOnDemand", "ThrottlingError"),
        };
        for (place, capacities) in [("Table", [(1, 1), PLENTY]), ("Index", [PLENTY, (1, 1)])] {
            make(stage, place, mode, capacities.map(units)).await;
            let reason = |kind| format!("{place}{kind}{limit}ThroughputExceeded");
            let mut refusals = vec![(Request::Put, reason("Write"))];
            refusals.extend([1, 6].map(|count| (Request::Transaction(count), cancelled.to_owned())));
            refusals.extend(match place {
                "Table" => vec![(Request::Get, reason("Read")), (Request::TransactGet, cancelled.to_owned())],
                _ => vec![(Request::QueryIndex, reason("Read"))],
            });
            let mut written = 1;
            for (request, words) in refusals {
                let (more, broken) = meet(stage, place, request, &words).await;
                written += more;
                played.note(broken);
            }
            // What was refused is not there. The side with plenty of units can tell.
            let count = json!({"TableName": place, "Select": "COUNT"});
            let count = with(count, if place == "Table" { json!({"IndexName": "by-grade"}) } else { json!({}) });
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            let counted =
                becomes(stage, Operation::Scan, count, |page| page["Count"].as_u64() >= Some(written as u64)).await;
            played.note(unequal("items", &counted["Count"], &json!(written)));
        }
        played
    })
}

pub(super) fn hot_partitions(seed: u64) -> Played {
    play(seed, enforced(), async |stage| {
        let mut played = Played::default();
        make(stage, "hot", "PAY_PER_REQUEST", [json!({}), json!({})]).await;
        // Items of all partitions meet in one of the index. Then one item, which is in no index, gets everything.
        let large = |pk: String, grade: Option<&str>| {
            let item = json!({"pk": {"S": pk}, "body": {"S": "x".repeat(390_000)}});
            json!({"TableName": "hot", "Item": with(item, grade.map_or(json!({}), |grade| json!({"grade": {"S": grade}})))})
        };
        for (grade, keys, words) in [(Some("all"), TRIES_MAX, "IndexWriteKeyRange"), (None, 1, "TableWriteKeyRange")] {
            let mut at = 0;
            while at < TRIES_MAX {
                let answer =
                    stage.ask(HOLDERS[0], Operation::PutItem, large((at % keys).to_string(), grade), AMPLE).await;
                if answer.is_some_and(|(_, said)| said.to_string().contains(words)) {
                    break;
                }
                at += 1;
            }
            played.note((at == TRIES_MAX).then(|| format!("never {words}")));
            // It passes.
            done(stage, Operation::PutItem, large("0".to_owned(), None)).await;
        }
        played
    })
}
