//! Tests SearchVectors: routing to partitions, validation and response rendering.

use super::*;
use crate::api::{
    fuzz::vector_table,
    operation::{ManyItems, Query, Scan, SearchVectors, VectorSearch},
};
use serde_json::{Value as Json, json};
use stator_catalog::{IndexStatus, KeySpan};
use stator_commands::{
    Reply,
    vectors::{Neighbour, SearchRange, SearchResult},
};
use stator_item::{Item, KeyPart, Token, Value, row};

fn body(index: &str, rest: Json) -> String {
    let vector = json!([{"N": "1"}, {"N": "0.5"}, {"N": "-2"}]);
    let mut body = json!({"TableName": "music", "IndexName": index, "SearchVector": vector, "TopK": 2});
    for (name, value) in rest.as_object().expect("the value should be a JSON object") {
        body[name] = value.clone();
    }
    body.to_string()
}

fn label_search_body(condition: &str, rest: Json) -> String {
    let mut members = rest;
    members["SearchConditionExpression"] = condition.into();
    members["ExpressionAttributeValues"] = json!({":l": {"S": "x"}});
    body("near_label", members)
}

fn start_search(body: &str) -> VectorSearch {
    let input = SearchVectors::parse(body.as_bytes()).expect("the request should be valid");
    input.begin(&vector_table()).expect("the index should exist")
}

#[test]
fn search_vectors_reads_all_partitions_unless_the_index_has_a_partition_key() {
    let all = start_search(&body("near", json!({})));
    assert_eq!((all.token(), all.index_id().0), (None, 10));
    let here = KeySpan::slice(1, 4);
    let Command::Search(search) = all.page(here, None) else { panic!("expected a search command") };
    assert_eq!((search.range, search.vector, search.nearest_max), (SearchRange::Span(here), vec![1.0, 0.5, -2.0], 2));

    let one = start_search(&label_search_body("label = :l", json!({})));
    let label = KeyPart::String("x".into());
    assert_eq!(one.token(), Some(Token::of_all(std::slice::from_ref(&label))));
    let Command::Search(search) = one.page(here, Some("row".into())) else { panic!("expected a search command") };
    assert_eq!((search.range, search.after, search.filter), (SearchRange::Hash(label), Some("row".into()), None));
}

#[test]
fn invalid_searches_are_rejected_with_aws_error_messages() {
    let searched = |body: &str, text: &str| assert_invalid("SearchVectors", body, text);
    searched(
        &body("near", json!({"TopK": 101})),
        "Provided TopK value '101' is out of valid range. The value must be between 1 and 100 inclusive",
    );
    searched(
        &body("near", json!({"ProjectionExpression": "artist.x"})),
        "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: Key: artist",
    );
    searched(&body("far", json!({})), "The table does not have the specified index: far");
    searched(&body("by_title", json!({})), "The table does not have the specified index: by_title");
    searched(
        &body("near", json!({"SearchVector": [{"N": "1"}]})),
        "Input search vector dimension 1 does not match vector index dimension 3",
    );
    searched(
        &body("near_label", json!({})),
        "SearchConditionExpression must be provided when SearchSchema has a HASH key",
    );
    searched(
        &body("near", json!({"SearchVector": [{"N": "1"}, {"S": "1"}]})),
        "Invalid type for parameter SearchVector[1], Expected: N, Actual: S",
    );
    searched(
        &body("near", json!({"SearchVector": [{"N": "1e39"}]})),
        "Invalid value for parameter SearchVector[0], Expected: a 32-bit float",
    );
    searched(
        &label_search_body("label = :l", json!({"ExpressionAttributeNames": {"#n": "n"}})),
        "Value provided in ExpressionAttributeNames unused in expressions: keys: {#n}",
    );
    assert_rejected(
        "SearchVectors",
        &body("near", json!({"TableName": "muses"})),
        "ResourceNotFoundException: Requested resource not found",
    );
}

#[test]
fn search_of_backfilling_or_deleting_index_is_rejected() {
    let input = SearchVectors::parse(body("near", json!({})).as_bytes()).expect("the request should be valid");
    for (status, text) in [
        (IndexStatus::Creating, "Cannot search backfilling vector index: near"),
        (IndexStatus::Backfilling, "Cannot search backfilling vector index: near"),
        (IndexStatus::Deleting, "The table does not have the specified index: near"),
    ] {
        let mut table = vector_table();
        table.global_indexes[0].status = status;
        assert_eq!(
            format_error(input.begin(&table).expect_err("the request should be rejected")),
            format!("ValidationException: {text}")
        );
    }
}

/// Returns the error that a Query or Scan of a vector index fails with.
fn paging_error<T: ManyItems>(rest: Json) -> String {
    let mut body = json!({"TableName": "music", "IndexName": "near"});
    rest.as_object()
        .expect("the value should be a JSON object")
        .iter()
        .for_each(|(name, value)| body[name] = value.clone());
    let input = T::parse(body.to_string().as_bytes()).unwrap_or_else(|error| panic!("{error}"));
    format_error(input.paging(&vector_table()).expect_err("the request should be rejected"))
}

#[test]
fn query_and_scan_of_a_vector_index_are_rejected() {
    let of = |operation: &str| format!("ValidationException: {operation} operation not supported on this index type.");
    let condition = json!({"KeyConditionExpression": "a = :a", "ExpressionAttributeValues": {":a": {"S": "a"}}});
    assert_eq!(paging_error::<Query>(condition), of("Query"));
    assert_eq!(paging_error::<Scan>(json!({})), of("Scan"));
}

fn neighbor(distance: f64, name: &str) -> Neighbour {
    let item = Item::from([("artist".to_owned(), Value::String(name.to_owned()))]);
    Neighbour { distance, row_key: name.to_owned().into(), item: row::item_encoding(&item).into() }
}

fn found(nearest: Vec<Neighbour>, stopped: Option<&str>) -> Reply {
    Reply::SearchResult(SearchResult {
        nearest,
        vectors_bytes: 3_000,
        stopped: stopped.map(|row| row.to_owned().into()),
    })
}

fn rendered(search: VectorSearch) -> String {
    let mut out = Vec::new();
    search.render(&mut out).expect("the response should render");
    String::from_utf8(out).expect("the response should be UTF-8")
}

#[test]
fn search_merges_the_nearest_results_of_all_partitions() {
    let mut search = start_search(&label_search_body("label = :l", json!({"ReturnConsumedCapacity": "TOTAL"})));
    let more = search.absorb(found(vec![neighbor(-9.5, "a"), neighbor(3.0, "b")], Some("row")));
    assert_eq!(more, Ok(Some("row".into())));
    assert_eq!(search.absorb(found(vec![neighbor(0.0, "c")], None)), Ok(None));
    let Command::Search(next) = search.page(KeySpan::ALL, None) else { panic!("expected a search command") };
    assert_eq!(
        next.distance_max,
        Some(0.0),
        "later partitions need not return vectors farther away than the current top K"
    );
    let expected = concat!(
        r#"{"ConsumedCapacity":{"VectorSearchRequestBytes":6022.0},"SearchResults":[{"Item":{"artist":{"S":"a"}},"#,
        r#""Score":9.5},{"Item":{"artist":{"S":"c"}},"Score":0.0}]}"#,
    );
    assert_eq!(rendered(search), expected);
    assert_eq!(rendered(start_search(&body("near", json!({})))), r#"{"SearchResults":[]}"#);
}

#[test]
fn search_results_over_16_mb_are_rejected() {
    let mut search = start_search(&body("near", json!({})));
    let large = |name: &str| neighbor(1.0, &name.repeat(9 << 20));
    let _ = search.absorb(found(vec![large("a"), large("b")], None));
    assert!(
        format_error(search.render(&mut Vec::new()).expect_err("the request should be rejected")).contains("16 MB")
    );
}
