//! Compares PartiQL SELECTs by key with Scans that have the same filter, on a table with three partitions.

use super::{
    client::Client,
    fixture::{Edge, no_auth},
};
use proptest::{prelude::*, sample::select, test_runner::TestRunner};
use serde_json::{Map, Value as Json, json};
use std::{cell::RefCell, collections::BTreeSet};

/// The partition keys in statements. The last one has no items.
const HASHES: [&str; 4] = ["p", "q", "r", "s"];
/// The sort keys in statements, in ascending order.
const BOUNDS: [&str; 5] = ["a", "ab", "b", "ba", "c"];
/// The sort keys of the items under each partition key, each with the item's key in the local index.
const STORED: [(&str, &str); 5] = [("a", "b"), ("aa", "b"), ("ab", "c"), ("b", "aa"), ("bb", "a")];

/// A condition on the sort key.
#[derive(Clone, Debug)]
enum SortTest {
    Any,
    Compare(&'static str, &'static str),
    In(Vec<&'static str>),
    Between(&'static str, &'static str),
    BeginsWith(&'static str),
    /// `> lower AND < upper`, which one key condition cannot express.
    Inside(&'static str, &'static str),
}

impl SortTest {
    fn holds(&self, key: &str) -> bool {
        match *self {
            SortTest::Any => true,
            SortTest::Compare("<", bound) => key < bound,
            SortTest::Compare("<=", bound) => key <= bound,
            SortTest::Compare(">", bound) => key > bound,
            SortTest::Compare(">=", bound) => key >= bound,
            SortTest::Compare(_, bound) => key == bound,
            SortTest::In(ref list) => list.contains(&key),
            SortTest::Between(lower, upper) => (lower..=upper).contains(&key),
            SortTest::BeginsWith(prefix) => key.starts_with(prefix),
            SortTest::Inside(lower, upper) => lower < key && key < upper,
        }
    }

    /// Returns whether a statement may evaluate the key. An exclusive range is read with its ends.
    fn allows(&self, key: &str) -> bool {
        match *self {
            SortTest::Inside(lower, upper) => SortTest::Between(lower, upper).holds(key),
            _ => self.holds(key),
        }
    }

    fn reads_count(&self) -> usize {
        if let SortTest::In(list) = self { list.len() } else { 1 }
    }
}

/// One operand of the OR in a WHERE clause.
#[derive(Clone, Debug)]
struct Branch {
    hashes: Vec<&'static str>,
    sort: SortTest,
    /// The required value of the non-key attribute `x`.
    filter: Option<&'static str>,
}

#[derive(Clone, Debug)]
struct Case {
    branches: Vec<Branch>,
    on_index: bool,
    backward: bool,
}

fn cases() -> impl Strategy<Value = Case> {
    let bound = || select(&BOUNDS[..]);
    let bounds = || (bound(), bound()).prop_map(|(one, other)| (one.min(other), one.max(other)));
    let sort = prop_oneof![
        1 => Just(SortTest::Any),
        3 => (select(vec!["=", "<", "<=", ">", ">="]), bound()).prop_map(|(op, bound)| SortTest::Compare(op, bound)),
        3 => prop::collection::vec(bound(), 1..4).prop_map(SortTest::In),
        1 => bounds().prop_map(|(lower, upper)| SortTest::Between(lower, upper)),
        1 => bound().prop_map(SortTest::BeginsWith),
        1 => bounds().prop_map(|(lower, upper)| SortTest::Inside(lower, upper)),
    ];
    let hashes = prop::collection::vec(select(&HASHES[..]), 1..3);
    let branch = (hashes, sort, prop::option::of(select(vec!["even", "odd"])));
    let branches =
        prop::collection::vec(branch.prop_map(|(hashes, sort, filter)| Branch { hashes, sort, filter }), 1..4);
    (branches, any::<bool>(), any::<bool>()).prop_map(|(branches, on_index, backward)| Case {
        branches,
        on_index,
        backward,
    })
}

impl Case {
    fn sort_key(&self) -> &'static str {
        if self.on_index { "alt" } else { "sk" }
    }

    /// Prints the condition in the syntax that PartiQL and expressions share. `value` prints a string value.
    fn condition(&self, mut value: impl FnMut(&str) -> String) -> String {
        let key = self.sort_key();
        let mut list = |values: &[&str]| values.iter().map(|text| value(text)).collect::<Vec<_>>().join(", ");
        let print = |branch: &Branch| {
            let sort = match branch.sort {
                SortTest::Any => String::new(),
                SortTest::Compare(operator, bound) => format!(" AND {key} {operator} {}", list(&[bound])),
                SortTest::In(ref values) => format!(" AND {key} IN ({})", list(values)),
                SortTest::Between(lower, upper) => {
                    format!(" AND {key} BETWEEN {} AND {}", list(&[lower]), list(&[upper]))
                }
                SortTest::BeginsWith(prefix) => format!(" AND begins_with({key}, {})", list(&[prefix])),
                SortTest::Inside(lower, upper) => {
                    format!(" AND {key} > {} AND {key} < {}", list(&[lower]), list(&[upper]))
                }
            };
            let filter = branch.filter.map_or(String::new(), |expected| format!(" AND x = {}", list(&[expected])));
            format!("pk IN ({}){sort}{filter}", list(&branch.hashes))
        };
        self.branches.iter().map(print).collect::<Vec<_>>().join(" OR ")
    }

    fn statement(&self) -> String {
        let (source, direction) = (if self.on_index { "keyed.by_alt" } else { "keyed" }, ["ASC", "DESC"]);
        let (condition, direction) =
            (self.condition(|text| format!("'{text}'")), direction[usize::from(self.backward)]);
        format!("SELECT * FROM {source} WHERE {condition} ORDER BY pk {direction}, {} {direction}", self.sort_key())
    }

    fn scan(&self) -> Json {
        let mut values = Map::new();
        let filter = self.condition(|text| {
            values.insert(format!(":{text}"), json!({"S": text}));
            format!(":{text}")
        });
        json!({"TableName": "keyed", "FilterExpression": filter, "ExpressionAttributeValues": values})
    }

    fn allows(&self, key: &Json) -> bool {
        let (hash, sort) = (text(key, "pk"), text(key, self.sort_key()));
        self.branches.iter().any(|branch| branch.hashes.contains(&hash) && branch.sort.allows(sort))
    }

    /// Returns whether two branches allow the same key. Each gap between bounds is represented by one key.
    fn overlaps(&self) -> bool {
        let keys: Vec<String> = BOUNDS.iter().chain(&[""]).flat_map(|it| [it.to_string(), format!("{it}!")]).collect();
        let is_shared = |hash: &str, key: &str| {
            self.branches.iter().filter(|branch| branch.hashes.contains(&hash) && branch.sort.holds(key)).count() > 1
        };
        HASHES.iter().any(|hash| keys.iter().any(|key| is_shared(hash, key)))
    }
}

fn text<'i>(item: &'i Json, name: &str) -> &'i str {
    item[name]["S"].as_str().expect("the attribute should be a string")
}

fn items(reply: &Json) -> Vec<Json> {
    reply["Items"].as_array().expect("the reply should have items").clone()
}

async fn setup() -> (Edge, Client) {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    let attributes = ["pk", "sk", "alt"].map(|name| json!({"AttributeName": name, "AttributeType": "S"}));
    let key =
        |range: &str| json!([{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": range, "KeyType": "RANGE"}]);
    let index = json!({"IndexName": "by_alt", "KeySchema": key("alt"), "Projection": {"ProjectionType": "ALL"}});
    let table = json!({"TableName": "keyed", "AttributeDefinitions": attributes, "KeySchema": key("sk"),
        "LocalSecondaryIndexes": [index], "BillingMode": "PAY_PER_REQUEST"});
    client.ok("CreateTable", table).await;
    for hash in &HASHES[..3] {
        for ((sort, alt), parity) in STORED.into_iter().zip(["even", "odd"].into_iter().cycle()) {
            let item = json!({"pk": {"S": hash}, "sk": {"S": sort}, "alt": {"S": alt}, "x": {"S": parity}});
            client.ok("PutItem", json!({"TableName": "keyed", "Item": item})).await;
        }
    }
    (edge, client)
}

async fn check(client: &mut Client, case: &Case) -> Result<(), TestCaseError> {
    let request = json!({"Statement": case.statement(), "ConsistentRead": true, "ReturnConsumedCapacity": "TOTAL"});
    let whole = client.call("ExecuteStatement", request.clone()).await;
    if !whole.status.is_success() {
        prop_assert!(whole.text().contains("Overlapping conditions") && case.overlaps(), "{}", whole.text());
        return Ok(());
    }
    let mut expected = items(&client.ok("Scan", case.scan()).await);
    expected.sort_by_key(|item| ["pk", case.sort_key(), "sk"].map(|name| text(item, name).to_owned()));
    if case.backward {
        expected.reverse();
    }
    prop_assert_eq!(&items(&whole.json()), &expected);
    // The items are small, so each read costs one unit.
    let reads: usize = case.branches.iter().map(|branch| branch.hashes.len() * branch.sort.reads_count()).sum();
    let units = whole.json()["ConsumedCapacity"]["CapacityUnits"].as_f64();
    prop_assert!(units.is_some_and(|units| (1.0..=reads as f64).contains(&units)), "{:?} units", units);

    for limit in 1..=HASHES.len() * STORED.len() {
        let (mut request, mut found, mut tokens) = (request.clone(), Vec::new(), BTreeSet::new());
        request["Limit"] = json!(limit);
        loop {
            let page = client.ok("ExecuteStatement", request.clone()).await;
            prop_assert!(items(&page).len() <= limit);
            found.extend(items(&page));
            let Some(token) = page["NextToken"].as_str() else { break };
            // With a limit of 1, every evaluated key ends a page.
            prop_assert!(case.allows(&page["LastEvaluatedKey"]), "evaluated {}", page["LastEvaluatedKey"]);
            prop_assert!(tokens.insert(token.to_owned()), "paging makes no progress");
            request["NextToken"] = json!(token);
        }
        prop_assert_eq!(&found, &expected, "with Limit {}", limit);
        if tokens.is_empty() {
            // Every larger limit also gives a single page.
            break;
        }
    }
    Ok(())
}

#[test]
fn select_by_keys_returns_the_items_of_a_scan_at_every_limit_and_reads_only_its_keys() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("the runtime should start");
    let (_edge, client) = runtime.block_on(setup());
    let client = RefCell::new(client);
    let mut runner = TestRunner::new(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(200) });
    if let Err(failure) = runner.run(&cases(), |case| runtime.block_on(check(&mut client.borrow_mut(), &case))) {
        panic!("{failure}");
    }
}
