//! What the workloads never ask of indexes: keys of several attributes, unfit keys, other distances; and time to live over old items.

use super::{
    Played,
    asking::{attributes, becomes, done, keys, make_table, number, unequal, unrefused, with},
    stage::{HOLDERS, Stage, never_quiescent, play},
};
use serde_json::{Value as Json, json};
use stator_api::Operation;

const TABLE: &str = "indexed";
/// More than are added up at once.
const DIMENSIONS: usize = 40;

fn text(text: &str) -> Json {
    json!({"S": text})
}

fn of_table(body: Json) -> Json {
    with(body, json!({"TableName": TABLE}))
}

/// The string of that name of each item.
fn all<'a>(items: &'a Json, name: &str) -> Vec<&'a str> {
    items.as_array().into_iter().flatten().filter_map(|item| item[name]["S"].as_str()).collect()
}

async fn make_cities(stage: &mut Stage) {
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
    make_table(stage, of_table(table)).await;
    for (land, state, city) in
        [("de", "by", "augsburg"), ("de", "by", "bamberg"), ("de", "he", "bebra"), ("at", "by", "baden")]
    {
        let item =
            json!({"pk": text("p"), "sk": text(city), "land": text(land), "state": text(state), "more": text("x")});
        done(stage, Operation::PutItem, of_table(json!({"Item": item}))).await;
    }
}

fn query(index: Option<&str>, condition: &str, filter: Option<&str>) -> Json {
    let mut body = of_table(json!({"KeyConditionExpression": condition.replace("state", "#state")}));
    let said = format!("{condition} {}", filter.unwrap_or_default());
    for value in ["p", "de", "by", "ba"].into_iter().filter(|value| said.contains(&format!(":{value}"))) {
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

pub(super) fn keys_of_indexes(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        make_cities(stage).await;
        stage.crash_leader("p").await;
        let (global, local) = (Some("by-place"), Some("by-state"));
        for (index, condition, filter, cities) in [
            (None, "pk = :p AND begins_with(sk, :ba)", None, &["baden", "bamberg"][..]),
            (None, "pk = :p", Some("land = :de"), &["augsburg", "bamberg", "bebra"]),
            (local, "pk = :p AND state = :by", Some("land = :de"), &["augsburg", "bamberg"]),
            (global, "pk = :p AND land = :de", None, &["augsburg", "bamberg", "bebra"]),
            (global, "pk = :p AND land = :de AND state > :by", None, &["bebra"]),
            (global, "pk = :p AND land = :de AND state = :by AND begins_with(sk, :ba)", None, &["bamberg"]),
        ] {
            becomes(stage, Operation::Query, query(index, condition, filter), |page| {
                all(&page["Items"], "sk") == cities
            })
            .await;
        }
        let entries = done(stage, Operation::Query, query(local, "pk = :p", None)).await;
        let shown = (all(&entries["Items"], "land").len(), all(&entries["Items"], "more").len());
        played.note(unequal("entries with an attribute that is projected, and one that is not", shown, (4, 0)));
        let key = json!({"pk": text("p"), "sk": text("bebra")});
        for (state, of_put, of_update) in
            [(text(""), "empty string", "empty string"), (text(&"x".repeat(1_025)), "ize", "ize")]
        {
            let put = of_table(json!({"Item": with(key.clone(), json!({"state": state}))}));
            played.note(unrefused(stage, Operation::PutItem, put, of_put).await);
            let set = json!({
                "Key": key, "UpdateExpression": "SET #s = :s", "ExpressionAttributeNames": {"#s": "state"},
                "ExpressionAttributeValues": {":s": state},
            });
            played.note(unrefused(stage, Operation::UpdateItem, of_table(set), of_update).await);
        }
        let got = done(stage, Operation::GetItem, of_table(json!({"Key": key, "ConsistentRead": true}))).await;
        played.note(unequal("after refusals", &got["Item"]["state"], &text("he")));
        // What is just accepted is in the index: keys of 2,048 and 1,024 bytes, each of two attributes.
        let land = text(&"x".repeat(2_047));
        let item = json!({"pk": text("p"), "land": land, "state": text(&"x".repeat(1_020)), "sk": text("last")});
        done(stage, Operation::PutItem, of_table(json!({"Item": item}))).await;
        let mut of_land = query(global, "pk = :p AND land = :de", None);
        of_land["ExpressionAttributeValues"][":de"] = land;
        becomes(stage, Operation::Query, of_land, |page| all(&page["Items"], "sk") == ["last"]).await;
        played
    })
}

/// The first and the last of its numbers; the others are 0.
fn vector(first: i64, last: i64) -> Vec<Json> {
    [first].into_iter().chain([0; DIMENSIONS - 2]).chain([last]).map(number).collect()
}

pub(super) fn distances(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        let nearest = [("EUCLIDEAN", "near"), ("COSINE", "parallel"), ("DOT_PRODUCT", "long")];
        let index = |(distance, _)| {
            json!({
                "IndexName": distance, "VectorAttribute": {"AttributeName": "place"}, "Dimensions": DIMENSIONS,
                "DistanceFunction": distance, "Projection": {"ProjectionType": "ALL"},
            })
        };
        let table = json!({"KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")])});
        make_table(stage, of_table(with(table, json!({"VectorIndexes": nearest.map(index)})))).await;
        let put = |pk, place| of_table(json!({"Item": {"pk": text(pk), "place": place}}));
        let places = [("near", (2, 1)), ("parallel", (5, 5)), ("long", (90, 0)), ("none", (0, 0))];
        for (pk, (first, last)) in places {
            done(stage, Operation::PutItem, put(pk, json!({"L": vector(first, last)}))).await;
        }
        for (distance, pk) in nearest {
            let search = json!({
                "IndexName": distance, "SearchVector": vector(2, 2), "TopK": 10, "ProjectionExpression": "pk, place",
            });
            let has_all = |found: &Json| found["SearchResults"].as_array().is_some_and(|all| all.len() == places.len());
            let found = becomes(stage, Operation::SearchVectors, of_table(search), has_all).await;
            let (_, (first, last)) = places.into_iter().find(|(name, _)| *name == pk).expect("it was written");
            let expected = json!({"pk": text(pk), "place": {"L": vector(first, last)}});
            played.note(unequal(distance, &found["SearchResults"][0]["Item"], &expected));
        }
        for (unfit, words) in [
            (text("here"), "Expected: L"),
            (json!({"L": vec![text("1"); DIMENSIONS]}), "Expected: N"),
            (json!({"L": [number(1)]}), "Invalid size"),
            (json!({"L": vec![number("1e100"); DIMENSIONS]}), "32-bit"),
        ] {
            played.note(unrefused(stage, Operation::PutItem, put("unfit", unfit), words).await);
        }
        played
    })
}

/// That is allowed once an hour.
async fn change_time_to_live(stage: &Stage, attribute: &str, enabled: bool) {
    HOLDERS.into_iter().for_each(|node| stage.cluster.jump(node, 3_600_000));
    let specification = json!({"TimeToLiveSpecification": {"Enabled": enabled, "AttributeName": attribute}});
    done(stage, Operation::UpdateTimeToLive, of_table(specification)).await;
}

pub(super) fn late_time_to_live(seed: u64) -> Played {
    /// More than one command puts in order, or deletes.
    const ITEMS: usize = 1_500;
    let mut settings = never_quiescent();
    settings.cluster.partitions_of_new_table = Some(1);
    play(seed, settings, async |stage| {
        make_table(
            stage,
            of_table(json!({"KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")])})),
        )
        .await;
        let now_s = crate::clock::right_wall_ms(stage.now()) / 1_000;
        // By the first attribute two of three are due, by the second every other one.
        let item = |at: usize| {
            let due = |is_due: bool| number(if is_due { now_s } else { now_s + 86_400 });
            json!({"pk": text(&at.to_string()), "first": due(!at.is_multiple_of(3)), "second": due(at.is_multiple_of(2))})
        };
        let puts: Vec<Json> = (0..ITEMS).map(|at| json!({"PutRequest": {"Item": item(at)}})).collect();
        for batch in puts.chunks(25) {
            let is_whole = |answer: &Json| answer["UnprocessedItems"] == json!({});
            becomes(stage, Operation::BatchWriteItem, json!({"RequestItems": {TABLE: batch}}), is_whole).await;
        }
        let (mut played, count) = (Played::default(), of_table(json!({"Select": "COUNT", "ConsistentRead": true})));
        for (name, left) in [("first", ITEMS / 3), ("second", ITEMS / 6)] {
            change_time_to_live(stage, name, true).await;
            let leader = stage.crash_leader("0").await;
            stage.bring_back(leader, &mut played).await;
            becomes(stage, Operation::Scan, count.clone(), |page| page["Count"].as_u64() <= Some(left as u64)).await;
            change_time_to_live(stage, name, false).await;
            let is_off = |told: &Json| told["TimeToLiveDescription"]["TimeToLiveStatus"] == "DISABLED";
            becomes(stage, Operation::DescribeTimeToLive, of_table(json!({})), is_off).await;
            played.note(unequal(name, &done(stage, Operation::Scan, count.clone()).await["Count"], &json!(left)));
        }
        played.broken.extend(crate::replicas::damage(&stage.cluster));
        played
    })
}
