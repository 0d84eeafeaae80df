//! Scenarios for features that the workloads do not cover: multi-attribute index keys, invalid index keys, other vector
//! distance functions, and enabling time to live on existing items.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, check_refused, create_test_table, keys, number, poll_until, request_ok, with},
    context::{ScenarioContext, TABLE_NODES, never_quiescent, run_scenario},
};
use serde_json::{Value as Json, json};
use stator_dynamodb_model::api::Operation;

const TABLE: &str = "indexed";
/// Vector length, chosen to exceed the number of components that the distance computation sums in one step.
const DIMENSIONS: usize = 40;

fn text(text: &str) -> Json {
    json!({"S": text})
}

fn of_table(body: Json) -> Json {
    with(body, json!({"TableName": TABLE}))
}

/// Returns the string attribute `name` of each item.
fn all<'a>(items: &'a Json, name: &str) -> Vec<&'a str> {
    items.as_array().into_iter().flatten().filter_map(|item| item[name]["S"].as_str()).collect()
}

async fn create_cities_table(ctx: &mut ScenarioContext) {
    let key = |name, kind| json!({"AttributeName": name, "KeyType": kind});
    let by_place = json!({
        "IndexName": "by-place", "Projection": {"ProjectionType": "KEYS_ONLY"},
        "KeySchema": [key("pk", "HASH"), key("land", "HASH"), key("state", "RANGE"), key("sk", "RANGE")],
    });
    let by_state = json!({
        "IndexName": "by-state", "KeySchema": keys(&["pk", "state"]),
        "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["land"]},
    });
    let table = json!({
        "KeySchema": keys(&["pk", "sk"]), "GlobalSecondaryIndexes": [by_place], "LocalSecondaryIndexes": [by_state],
        "AttributeDefinitions": attributes(&[("pk", "S"), ("sk", "S"), ("land", "S"), ("state", "S")]),
    });
    create_test_table(ctx, of_table(table)).await;
    for (land, state, city) in
        [("de", "by", "augsburg"), ("de", "by", "bamberg"), ("de", "he", "bebra"), ("at", "by", "baden")]
    {
        let item =
            json!({"pk": text("p"), "sk": text(city), "land": text(land), "state": text(state), "more": text("x")});
        request_ok(ctx, Operation::PutItem, of_table(json!({"Item": item}))).await;
    }
}

fn query(index: Option<&str>, condition: &str, filter: Option<&str>) -> Json {
    let mut body = of_table(json!({"KeyConditionExpression": condition.replace("state", "#state")}));
    let expressions = format!("{condition} {}", filter.unwrap_or_default());
    for value in ["p", "de", "by", "ba"].into_iter().filter(|value| expressions.contains(&format!(":{value}"))) {
        body["ExpressionAttributeValues"][format!(":{value}")] = text(value);
    }
    let names = condition.contains("state").then(|| ("ExpressionAttributeNames", json!({"#state": "state"})));
    let more = [
        names,
        index.map(|index| ("IndexName", json!(index))),
        filter.map(|filter| ("FilterExpression", json!(filter))),
    ];
    with(body, more.into_iter().flatten().collect())
}

pub(super) fn index_keys(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        create_cities_table(ctx).await;
        ctx.crash_leader("p").await;
        let (global, local) = (Some("by-place"), Some("by-state"));
        for (index, condition, filter, cities) in [
            (None, "pk = :p AND begins_with(sk, :ba)", None, &["baden", "bamberg"][..]),
            (None, "pk = :p", Some("land = :de"), &["augsburg", "bamberg", "bebra"]),
            (local, "pk = :p AND state = :by", Some("land = :de"), &["augsburg", "bamberg"]),
            (global, "pk = :p AND land = :de", None, &["augsburg", "bamberg", "bebra"]),
            (global, "pk = :p AND land = :de AND state > :by", None, &["bebra"]),
            (global, "pk = :p AND land = :de AND state = :by AND begins_with(sk, :ba)", None, &["bamberg"]),
        ] {
            poll_until(ctx, Operation::Query, query(index, condition, filter), |page| {
                all(&page["Items"], "sk") == cities
            })
            .await;
        }
        let entries = request_ok(ctx, Operation::Query, query(local, "pk = :p", None)).await;
        let projected = (all(&entries["Items"], "land").len(), all(&entries["Items"], "more").len());
        result.record(check_eq(
            "index entries with (a projected attribute, an unprojected attribute)",
            projected,
            (4, 0),
        ));
        let key = json!({"pk": text("p"), "sk": text("bebra")});
        for (state, of_put, of_update) in
            [(text(""), "empty string", "empty string"), (text(&"x".repeat(1_025)), "ize", "ize")]
        {
            let put = of_table(json!({"Item": with(key.clone(), json!({"state": state}))}));
            result.record(check_refused(ctx, Operation::PutItem, put, of_put).await);
            let set = json!({
                "Key": key, "UpdateExpression": "SET #s = :s", "ExpressionAttributeNames": {"#s": "state"},
                "ExpressionAttributeValues": {":s": state},
            });
            result.record(check_refused(ctx, Operation::UpdateItem, of_table(set), of_update).await);
        }
        let got = request_ok(ctx, Operation::GetItem, of_table(json!({"Key": key, "ConsistentRead": true}))).await;
        result.record(check_eq("state attribute after the refused writes", &got["Item"]["state"], &text("he")));
        // An item with the largest allowed index keys (2,048 and 1,024 bytes, each made of two attributes) must appear
        // in the index.
        let land = text(&"x".repeat(2_047));
        let item = json!({"pk": text("p"), "land": land, "state": text(&"x".repeat(1_020)), "sk": text("last")});
        request_ok(ctx, Operation::PutItem, of_table(json!({"Item": item}))).await;
        let mut of_land = query(global, "pk = :p AND land = :de", None);
        of_land["ExpressionAttributeValues"][":de"] = land;
        poll_until(ctx, Operation::Query, of_land, |page| all(&page["Items"], "sk") == ["last"]).await;
        result
    })
}

/// Returns a vector with the given first and last components. All other components are 0.
fn vector(first: i64, last: i64) -> Vec<Json> {
    [first].into_iter().chain([0; DIMENSIONS - 2]).chain([last]).map(number).collect()
}

pub(super) fn distances(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        let nearest = [("EUCLIDEAN", "near"), ("COSINE", "parallel"), ("DOT_PRODUCT", "long")];
        let index = |(distance, _)| {
            json!({
                "IndexName": distance, "VectorAttribute": {"AttributeName": "place"}, "Dimensions": DIMENSIONS,
                "DistanceFunction": distance, "Projection": {"ProjectionType": "ALL"},
            })
        };
        let table = json!({"KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")])});
        create_test_table(ctx, of_table(with(table, json!({"VectorIndexes": nearest.map(index)})))).await;
        let put = |pk, place| of_table(json!({"Item": {"pk": text(pk), "place": place}}));
        let places = [("near", (2, 1)), ("parallel", (5, 5)), ("long", (90, 0)), ("none", (0, 0))];
        for (pk, (first, last)) in places {
            request_ok(ctx, Operation::PutItem, put(pk, json!({"L": vector(first, last)}))).await;
        }
        for (distance, pk) in nearest {
            let search = json!({
                "IndexName": distance, "SearchVector": vector(2, 2), "TopK": 10, "ProjectionExpression": "pk, place",
            });
            let has_all = |found: &Json| found["SearchResults"].as_array().is_some_and(|all| all.len() == places.len());
            let found = poll_until(ctx, Operation::SearchVectors, of_table(search), has_all).await;
            let (_, (first, last)) = places.into_iter().find(|(name, _)| *name == pk).expect("the item was written");
            let expected = json!({"pk": text(pk), "place": {"L": vector(first, last)}});
            result.record(check_eq(distance, &found["SearchResults"][0]["Item"], &expected));
        }
        for (invalid, error_text) in [
            (text("here"), "Expected: L"),
            (json!({"L": vec![text("1"); DIMENSIONS]}), "Expected: N"),
            (json!({"L": [number(1)]}), "Invalid size"),
            (json!({"L": vec![number("1e100"); DIMENSIONS]}), "32-bit"),
        ] {
            result.record(check_refused(ctx, Operation::PutItem, put("wrong", invalid), error_text).await);
        }
        result
    })
}

/// Enables or disables time to live. Advances all clocks by an hour first, because only one change per hour is allowed.
async fn change_time_to_live(ctx: &ScenarioContext, attribute: &str, enabled: bool) {
    TABLE_NODES.into_iter().for_each(|node| ctx.cluster.jump(node, 3_600_000));
    let specification = json!({"TimeToLiveSpecification": {"Enabled": enabled, "AttributeName": attribute}});
    request_ok(ctx, Operation::UpdateTimeToLive, of_table(specification)).await;
}

pub(super) fn late_time_to_live(seed: u64) -> ScenarioResult {
    /// More items than a single command can add to the TTL index or delete.
    const ITEMS: usize = 1_500;
    let mut settings = never_quiescent();
    settings.cluster.partitions_of_new_table = Some(1);
    run_scenario(seed, settings, async |ctx| {
        create_test_table(
            ctx,
            of_table(json!({"KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")])})),
        )
        .await;
        let now_s = crate::clock::true_wall_ms(ctx.now()) / 1_000;
        // Two thirds of the items have expired according to the attribute `first`, and half according to `second`.
        let item = |at: usize| {
            let due = |is_due: bool| number(if is_due { now_s } else { now_s + 86_400 });
            json!({
                "pk": text(&at.to_string()), "first": due(!at.is_multiple_of(3)), "second": due(at.is_multiple_of(2)),
            })
        };
        let puts: Vec<Json> = (0..ITEMS).map(|at| json!({"PutRequest": {"Item": item(at)}})).collect();
        for batch in puts.chunks(25) {
            let is_complete = |answer: &Json| answer["UnprocessedItems"] == json!({});
            poll_until(ctx, Operation::BatchWriteItem, json!({"RequestItems": {TABLE: batch}}), is_complete).await;
        }
        let (mut result, count) =
            (ScenarioResult::default(), of_table(json!({"Select": "COUNT", "ConsistentRead": true})));
        for (name, left) in [("first", ITEMS / 3), ("second", ITEMS / 6)] {
            change_time_to_live(ctx, name, true).await;
            let leader = ctx.crash_leader("0").await;
            ctx.restart(leader, &mut result).await;
            poll_until(ctx, Operation::Scan, count.clone(), |page| page["Count"].as_u64() <= Some(left as u64)).await;
            change_time_to_live(ctx, name, false).await;
            let is_off = |response: &Json| response["TimeToLiveDescription"]["TimeToLiveStatus"] == "DISABLED";
            poll_until(ctx, Operation::DescribeTimeToLive, of_table(json!({})), is_off).await;
            result.record(check_eq(
                name,
                &request_ok(ctx, Operation::Scan, count.clone()).await["Count"],
                &json!(left),
            ));
        }
        result.violations.extend(crate::replicas::integrity_errors(&ctx.cluster));
        result
    })
}
