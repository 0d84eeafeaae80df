//! Runs the unmodified AWS SDK for Rust against clusters of one and three nodes.

use aws_sdk_dynamodb::{
    Client,
    types::{
        AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, KeyType, KeysAndAttributes, PutRequest,
        ReturnValue, ScalarAttributeType, TableStatus, WriteRequest,
    },
};
use stator_tests::{Cluster, number, text};
use std::collections::HashMap;

const TABLE: &str = "songs";
const SONGS: usize = 25;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aws_sdk_calls_work_against_a_single_node() {
    let cluster = Cluster::start(1).await;
    run_sdk_steps(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aws_sdk_calls_work_against_a_three_node_cluster() {
    let cluster = Cluster::start(3).await;
    run_sdk_steps(&cluster).await;
}

/// Runs each step against the next node, to check that writes acknowledged by one node are visible on all.
async fn run_sdk_steps(cluster: &Cluster) {
    let nodes = cluster.nodes.len();
    let mut clients = (0..nodes).map(|node| cluster.client(node)).cycle();
    let mut next = move || clients.next().expect("a cycling iterator never ends");
    check_create_table(&next()).await;
    cluster.wait_active_or_deleted(nodes - 1, TABLE).await;
    check_put_get_and_update(&next(), &next()).await;
    check_error_responses(&next()).await;
    check_batches(&next(), &next()).await;
    check_pagination(&next(), &next()).await;
    next().delete_table().table_name(TABLE).send().await.expect("DeleteTable succeeds");
    assert_eq!(cluster.wait_active_or_deleted(0, TABLE).await, None);
}

async fn check_create_table(client: &Client) {
    let key = |name, kind| KeySchemaElement::builder().attribute_name(name).key_type(kind).build().expect("complete");
    let attribute = |name, kind| {
        AttributeDefinition::builder().attribute_name(name).attribute_type(kind).build().expect("complete")
    };
    let request = client.create_table().table_name(TABLE).billing_mode(BillingMode::PayPerRequest);
    let request = request.key_schema(key("artist", KeyType::Hash)).key_schema(key("number", KeyType::Range));
    let request = request
        .attribute_definitions(attribute("artist", ScalarAttributeType::S))
        .attribute_definitions(attribute("number", ScalarAttributeType::N));
    let created = request
        .send()
        .await
        .expect("CreateTable succeeds")
        .table_description
        .expect("the reply has a table description");
    assert_eq!(created.table_status, Some(TableStatus::Creating));
    let names = client.list_tables().into_paginator().page_size(1).items().send();
    let names: Vec<String> = names.collect::<Result<_, _>>().await.expect("every page request succeeds");
    assert_eq!(names, [TABLE, Cluster::TABLE]);
}

fn song(number: usize) -> HashMap<String, AttributeValue> {
    HashMap::from([
        ("artist".to_owned(), text("Ada")),
        ("number".to_owned(), AttributeValue::N(number.to_string())),
        ("tags".to_owned(), AttributeValue::Ss(vec!["a".to_owned(), "b".to_owned()])),
        ("nested".to_owned(), AttributeValue::M(HashMap::from([("deep".to_owned(), AttributeValue::Bool(true))]))),
    ])
}

async fn check_put_get_and_update(writer: &Client, reader: &Client) {
    writer.put_item().table_name(TABLE).set_item(Some(song(0))).send().await.expect("PutItem succeeds");
    let get = reader.get_item().table_name(TABLE).consistent_read(true);
    let get = get.key("artist", text("Ada")).key("number", AttributeValue::N("0".to_owned()));
    let found = get.send().await.expect("GetItem succeeds").item.expect("the item exists");
    assert_eq!(found, song(0));

    let update = writer.update_item().table_name(TABLE).key("artist", text("Ada"));
    let update = update.key("number", AttributeValue::N("0".to_owned()));
    let update = update.update_expression("SET plays = if_not_exists(plays, :zero) + :one");
    let update = update.expression_attribute_values(":zero", AttributeValue::N("0".to_owned()));
    let update = update.expression_attribute_values(":one", AttributeValue::N("1".to_owned()));
    let updated = update.return_values(ReturnValue::UpdatedNew).send().await.expect("UpdateItem succeeds");
    assert_eq!(number(&updated.attributes.expect("the updated attributes are returned"), "plays"), Some(1));
}

async fn check_error_responses(client: &Client) {
    let put = client.put_item().table_name(TABLE).item("artist", text("Ada"));
    let put =
        put.item("number", AttributeValue::N("0".to_owned())).condition_expression("attribute_not_exists(artist)");
    let error = put.send().await.expect_err("the item already exists");
    let error = error.into_service_error();
    assert!(error.is_conditional_check_failed_exception(), "{error:?}");
    assert_eq!(error.meta().message(), Some("The conditional request failed"));

    let error = client.get_item().table_name("nothing").key("artist", text("Ada")).send().await;
    assert!(error.expect_err("the table does not exist").into_service_error().is_resource_not_found_exception());
}

async fn check_batches(writer: &Client, reader: &Client) {
    let put = |number| PutRequest::builder().set_item(Some(song(number))).build().expect("complete");
    let requests = (1..=SONGS).map(|number| WriteRequest::builder().put_request(put(number)).build());
    let reply = writer
        .batch_write_item()
        .request_items(TABLE, requests.collect())
        .send()
        .await
        .expect("BatchWriteItem succeeds");
    assert!(reply.unprocessed_items.unwrap_or_default().is_empty());

    let keys = (0..=SONGS).map(|number| {
        let mut key = song(number);
        key.retain(|name, _| name == "artist" || name == "number");
        key
    });
    let batch_keys = KeysAndAttributes::builder().set_keys(Some(keys.collect())).consistent_read(true).build();
    let reply = reader.batch_get_item().request_items(TABLE, batch_keys.expect("complete")).send().await;
    let mut found = reply.expect("BatchGetItem succeeds").responses.expect("the reply has responses");
    assert_eq!(found.remove(TABLE).map(|items| items.len()), Some(SONGS + 1));
}

async fn check_pagination(first: &Client, second: &Client) {
    let query = first.query().table_name(TABLE).consistent_read(true).limit(4).scan_index_forward(false);
    let query = query.key_condition_expression("artist = :artist AND #n BETWEEN :low AND :high");
    let query = query.expression_attribute_names("#n", "number").expression_attribute_values(":artist", text("Ada"));
    let query = query.expression_attribute_values(":low", AttributeValue::N("1".to_owned()));
    let query = query.expression_attribute_values(":high", AttributeValue::N("20".to_owned()));
    let found: Vec<_> =
        query.into_paginator().items().send().collect::<Result<_, _>>().await.expect("every page request succeeds");
    let numbers: Vec<_> = found.iter().filter_map(|item| number(item, "number")).collect();
    assert_eq!(numbers, (1..=20).rev().collect::<Vec<u64>>());

    let scan = second.scan().table_name(TABLE).consistent_read(true).limit(3).into_paginator().items().send();
    let found: Vec<_> = scan.collect::<Result<_, _>>().await.expect("every page request succeeds");
    let mut numbers: Vec<_> = found.iter().filter_map(|item| number(item, "number")).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (0..=SONGS as u64).collect::<Vec<_>>());
}
