//! Scenarios with enough vectors for an approximate search. Each result is compared with a search of all vectors.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, create_test_table, keys, number, poll_until, request_ok, with},
    context::{ScenarioContext, key, never_quiescent, run_scenario},
};
use crate::world::Rng;
use serde_json::{Value as Json, json};
use stator_dynamodb_model::api::Operation;
use stator_item::{TableId, Token};
use stator_replica::SearchMode;
use std::{collections::BTreeMap, ops::Range, time::Duration};

const TABLE: &str = "vectors";
/// The name and the distance function of the index without a hash key.
const COSINE: &str = "COSINE";
/// The same for the index whose hash key is `tenant`. All items have the same tenant.
const EUCLIDEAN: &str = "EUCLIDEAN";
const DIMENSIONS: usize = 40;
const NEAREST: usize = 10;
const QUERIES: usize = 4;
/// The number of values of the filter attribute `kind`.
const KINDS: usize = 50;
/// Time within which the indexes have all changes, and their replicas have built their codes.
const SETTLED_WITHIN: Duration = Duration::from_secs(20);

/// The items that the table must have, by their number.
#[derive(Default)]
struct Items(BTreeMap<usize, Vec<f64>>);

/// Returns a vector of whole numbers near a space of eight dimensions, as embeddings are.
fn vector(seed: usize, offset: f64) -> Vec<f64> {
    let mut rng = Rng::new(seed as u64);
    let base: Vec<u64> = (0..8).map(|_| rng.below(200)).collect();
    (0..DIMENSIONS).map(|at| offset + (base[at % 8] + rng.below(20)) as f64 - 110.0).collect()
}

fn distance(function: &str, one: &[f64], other: &[f64]) -> f64 {
    let sum = |term: fn(f64, f64) -> f64| one.iter().zip(other).map(|(one, other)| term(*one, *other)).sum::<f64>();
    match function {
        COSINE => 1.0 - sum(|a, b| a * b) / (sum(|a, _| a * a) * sum(|_, b| b * b)).sqrt(),
        _ => sum(|a, b| (a - b) * (a - b)).sqrt(),
    }
}

fn numbers(vector: &[f64]) -> Json {
    vector.iter().map(number).collect()
}

/// Creates the table with an index for each distance function, and returns the ids of the indexes.
async fn create_table(ctx: &mut ScenarioContext, functions: &[&str]) -> Vec<TableId> {
    let index = |function: &&str| {
        let element = |(name, kind)| json!({"AttributeName": name, "SearchSchemaElementType": kind});
        let hash = (*function == EUCLIDEAN).then_some(("tenant", "HASH"));
        let schema: Json = hash.into_iter().chain([("kind", "INLINE_FILTER")]).map(element).collect();
        json!({
            "IndexName": function, "VectorAttribute": {"AttributeName": "place"}, "Dimensions": DIMENSIONS,
            "DistanceFunction": function, "SearchSchema": schema, "Projection": {"ProjectionType": "KEYS_ONLY"},
        })
    };
    let table = json!({
        "TableName": TABLE, "KeySchema": keys(&["pk"]), "VectorIndexes": Json::from_iter(functions.iter().map(index)),
        "AttributeDefinitions": attributes(&[("pk", "S"), ("tenant", "N"), ("kind", "N")]),
    });
    create_test_table(ctx, table).await;
    let catalog = ctx.cluster.newest_catalog().expect("a node is up");
    let indexes = &catalog.table_by_id(ctx.table).expect("the table was created").global_indexes;
    let id = |name: &&str| indexes.iter().find(|index| index.name == *name).expect("the index was created").id;
    functions.iter().map(id).collect()
}

impl Items {
    /// Puts the items, and deletes those whose vector is `None`.
    async fn write(&mut self, ctx: &ScenarioContext, items: Range<usize>, vector: impl Fn(usize) -> Option<Vec<f64>>) {
        let write = |at: usize| {
            self.0.remove(&at);
            let item = key(&at.to_string());
            let Some(vector) = vector(at) else { return json!({"DeleteRequest": {"Key": item}}) };
            let more = json!({"tenant": number(1), "kind": number(at % KINDS), "place": {"L": numbers(&vector)}});
            self.0.insert(at, vector);
            json!({"PutRequest": {"Item": with(item, more)}})
        };
        for batch in Vec::from_iter(items.map(write)).chunks(25) {
            let is_complete = |answer: &Json| answer["UnprocessedItems"] == json!({});
            poll_until(ctx, Operation::BatchWriteItem, json!({"RequestItems": {TABLE: batch}}), is_complete).await;
        }
    }

    /// Returns how many of the nearest items a search finds, or what is wrong with one of its results.
    async fn search(
        &self,
        ctx: &ScenarioContext,
        function: &str,
        query: &[f64],
        kind: Option<usize>,
    ) -> Result<usize, String> {
        let mut search =
            json!({"TableName": TABLE, "IndexName": function, "SearchVector": numbers(query), "TopK": NEAREST});
        let conditions = [("tenant", (function == EUCLIDEAN).then_some(1)), ("kind", kind)];
        let mut terms = Vec::new();
        for (name, value) in conditions.into_iter().filter_map(|(name, value)| Some((name, value?))) {
            terms.push(format!("{name} = :{name}"));
            search["SearchConditionExpression"] = json!(terms.join(" AND "));
            search["ExpressionAttributeValues"][format!(":{name}")] = number(value);
        }
        let passing = self.0.iter().filter(|(at, _)| kind.is_none_or(|kind| *at % KINDS == kind));
        let mut exact: BTreeMap<String, f64> =
            passing.map(|(at, vector)| (at.to_string(), distance(function, query, vector))).collect();
        let mut sorted = Vec::from_iter(exact.values().copied());
        sorted.sort_by(f64::total_cmp);
        let (found, mut hits) = (request_ok(ctx, Operation::SearchVectors, search).await, 0);
        for result in found["SearchResults"].as_array().into_iter().flatten() {
            let expected = result["Item"]["pk"]["S"].as_str().and_then(|pk| exact.remove(pk));
            let expected = expected.ok_or_else(|| format!("{result} is deleted, filtered out or repeated"))?;
            if result["Score"].as_f64().is_none_or(|score| (score - expected).abs() > 1e-6 * expected.max(1.0)) {
                return Err(format!("{result} should have the score {expected}"));
            }
            hits += usize::from(expected <= sorted[NEAREST - 1]);
        }
        Ok(hits)
    }

    /// Returns a failure message if searches near `offset`, with and without a filter, find less than `recall_min`.
    async fn check_recall(
        &self,
        ctx: &ScenarioContext,
        function: &str,
        offset: f64,
        recall_min: f64,
    ) -> Option<String> {
        let mut hits = 0;
        for at in 0..QUERIES {
            match self.search(ctx, function, &vector(50_000 + at, offset), (at == 1).then_some(7)).await {
                Ok(found) => hits += found,
                Err(error) => return Some(format!("{function}: {error}")),
            }
        }
        let recall = hits as f64 / (QUERIES * NEAREST) as f64;
        (recall < recall_min).then(|| format!("{function}: the recall near {offset} is {recall}"))
    }
}

/// Returns a failure message unless all three replicas of each of the index's partitions search in `mode`.
async fn check_mode(ctx: &ScenarioContext, index: TableId, mode: SearchMode) -> Option<String> {
    let (catalog, mut modes) = (ctx.cluster.newest_catalog().expect("a node is up"), Vec::new());
    let partitions = Vec::from_iter(catalog.routing().partitions(index).map(|partition| partition.id));
    for partition in &partitions {
        modes.extend(
            ctx.reports(*partition).await.into_iter().map(|(_, report)| report.search_mode.map(SearchMode::name)),
        );
    }
    check_eq("the search modes", modes, vec![Some(mode.name()); 3 * partitions.len()])
}

pub(super) fn approximate_search(seed: u64) -> ScenarioResult {
    /// Each half of a split still has enough for an approximate search.
    const COUNT: usize = 2_300;
    const OFFSET: f64 = 500.0;
    let mut settings = never_quiescent();
    settings.cluster.partitions_of_new_table = Some(1);
    run_scenario(seed, settings, async |ctx| {
        let (mut result, mut items) = (ScenarioResult::default(), Items::default());
        let indexes = create_table(ctx, &[COSINE, EUCLIDEAN]).await;
        let check = async |ctx: &ScenarioContext, items: &Items, offset, result: &mut ScenarioResult| {
            tokio::time::sleep(SETTLED_WITHIN).await;
            for (function, index) in [COSINE, EUCLIDEAN].into_iter().zip(&indexes) {
                result.record(check_mode(ctx, *index, SearchMode::Approximate).await);
                result.record(items.check_recall(ctx, function, offset, 0.95).await);
            }
        };
        items.write(ctx, 0..COUNT, |at| Some(vector(at, 0.0))).await;
        check(ctx, &items, 0.0, &mut result).await;
        // A third of the new vectors are copies of the first query, so that its nearest vectors have equal codes.
        let moved = |at: usize| (at % 40 != 1).then(|| vector(if at % 3 == 2 { 50_000 } else { COUNT + at }, OFFSET));
        let crashed = ctx.crash_leader("0").await;
        items.write(ctx, 0..COUNT / 2, moved).await;
        ctx.restart(crashed, &mut result).await;
        items.write(ctx, COUNT / 2..COUNT, moved).await;
        check(ctx, &items, OFFSET, &mut result).await;
        assert!(ctx.split(indexes[0], Token::MIN).await, "timed out splitting the index");
        check(ctx, &items, OFFSET, &mut result).await;
        result
    })
}

pub(super) fn search_without_memory(seed: u64) -> ScenarioResult {
    let mut settings = never_quiescent();
    settings.cluster.partitions_of_new_table = Some(1);
    settings.replica.vector_codes_bytes_max = 256 << 10;
    run_scenario(seed, settings, async |ctx| {
        let (mut result, mut items) = (ScenarioResult::default(), Items::default());
        let index = create_table(ctx, &[EUCLIDEAN]).await[0];
        for (written, is_put, mode, recall_min) in [
            (0..1_100, true, SearchMode::Approximate, 0.95),
            (1_100..2_600, true, SearchMode::NoMemory, 1.0),
            (900..2_600, false, SearchMode::Small, 1.0),
        ] {
            items.write(ctx, written, |at| is_put.then(|| vector(at, 0.0))).await;
            tokio::time::sleep(SETTLED_WITHIN).await;
            result.record(check_mode(ctx, index, mode).await);
            result.record(items.check_recall(ctx, EUCLIDEAN, 0.0, recall_min).await);
        }
        result
    })
}
