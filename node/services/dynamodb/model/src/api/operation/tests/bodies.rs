//! Tests that partition replies are rendered as the correct response bodies.

use crate::api::{
    ApiError,
    fuzz::table,
    operation::{
        BatchGetItem, BatchWriteItem, DeleteItem, GetItem, ManyItems, OneItem, PutItem, Query, Scan, Tables, UpdateItem,
    },
};
use bytes::Bytes;
use stator_aws::ErrorResponse;
use stator_catalog::{KeySpan, TableDescription, TableStatus};
use stator_commands::{
    Command, Refusal, Reply,
    items::{GetReply, PageRange, PageReply, Position, WriteReply},
};
use stator_item::{IndexNumber, Item, Key, KeyPart, KeyPosition, Number, Token, Value, row::item_encoding};
use std::sync::Arc;

const KEY: &str = r#""Key":{"artist":{"S":"a"},"track":{"N":"1"}}"#;

fn encoded(number: u64) -> Bytes {
    let item = Item::from([
        ("artist".into(), Value::String("a".into())),
        ("track".into(), Value::Number(Number::from_u64(number))),
    ]);
    item_encoding(&item).into()
}

fn item_json(number: u64) -> String {
    format!(r#"{{"artist":{{"S":"a"}},"track":{{"N":"{number}"}}}}"#)
}

fn body_of<T: OneItem>(body: &str, outcome: Result<Reply, Refusal>) -> Result<String, ApiError> {
    let input = T::parse(body.as_bytes())?;
    input.command(&table())?;
    let mut out = Vec::new();
    input.render(&table(), outcome, &mut out)?;
    Ok(String::from_utf8(out).expect("the response should be UTF-8"))
}

#[test]
fn get_item_response_has_item_and_consumed_capacity() {
    let got = |item, read_bytes| Ok(Reply::Get(GetReply { item, read_bytes }));
    for (rest, outcome, expected) in [
        ("", got(None, 0), "{}".to_owned()),
        ("", got(Some(encoded(1)), 20), format!(r#"{{"Item":{}}}"#, item_json(1))),
        (
            r#","ReturnConsumedCapacity":"TOTAL""#,
            got(None, 0),
            r#"{"ConsumedCapacity":{"CapacityUnits":0.5,"TableName":"music"}}"#.into(),
        ),
        (
            r#","ReturnConsumedCapacity":"INDEXES","ConsistentRead":true"#,
            got(None, 4097),
            r#"{"ConsumedCapacity":{"CapacityUnits":2.0,"Table":{"CapacityUnits":2.0},"TableName":"music"}}"#.into(),
        ),
    ] {
        let body = body_of::<GetItem>(&format!(r#"{{"TableName":"music",{KEY}{rest}}}"#), outcome);
        assert_eq!(body, Ok(expected), "{rest}");
    }
}

#[test]
fn write_response_has_attributes_capacity_and_collection_metrics() {
    let written = WriteReply {
        attributes: Some(encoded(1)),
        old_bytes: 1025,
        new_bytes: 10,
        index_bytes: vec![(IndexNumber(1), 0, 12), (IndexNumber(3), 2000, 0)],
        collection_bytes: Some(3 << 30),
        ..WriteReply::default()
    };
    let all = r#","ReturnValues":"ALL_OLD","ReturnConsumedCapacity":"INDEXES","ReturnItemCollectionMetrics":"SIZE""#;
    let expected = format!(
        concat!(
            r#"{{"Attributes":{},"ConsumedCapacity":{{"CapacityUnits":5.0,"#,
            r#""LocalSecondaryIndexes":{{"by_title":{{"CapacityUnits":1.0}},"by_year":{{"CapacityUnits":2.0}}}},"#,
            r#""Table":{{"CapacityUnits":2.0}},"TableName":"music"}},"#,
            r#""ItemCollectionMetrics":{{"ItemCollectionKey":{{"artist":{{"S":"a"}}}},"#,
            r#""SizeEstimateRangeGB":[3.0,4.0]}}}}"#,
        ),
        item_json(1)
    );
    let keyed = format!(r#"{{"TableName":"music",{KEY}{all}}}"#);
    let reply = || Ok(Reply::Written(written.clone()));
    assert_eq!(body_of::<UpdateItem>(&keyed, reply()), Ok(expected.clone()));
    assert_eq!(body_of::<DeleteItem>(&keyed, reply()), Ok(expected.clone()));
    assert_eq!(body_of::<PutItem>(&keyed.replace("Key", "Item"), reply()), Ok(expected));
    let nothing = || Ok(Reply::Written(WriteReply::default()));
    let bare = format!(r#"{{"TableName":"music",{KEY}}}"#);
    assert_eq!(body_of::<DeleteItem>(&bare, nothing()), Ok("{}".into()));
}

#[test]
fn errors_from_partitions_map_to_dynamodb_errors() {
    let body = format!(r#"{{"TableName":"music",{KEY}}}"#);
    let prefix = "com.amazonaws.dynamodb.v20120810";
    for (refusal, status, expected) in [
        (
            Refusal::ConditionFailed { old_item: Some(encoded(1)) },
            400,
            format!(
                "{{\"__type\":\"{prefix}#ConditionalCheckFailedException\",\"Item\":{},\
                 \"message\":\"The conditional request failed\"}}",
                item_json(1)
            ),
        ),
        (
            Refusal::ConditionFailed { old_item: None },
            400,
            format!(
                r#"{{"__type":"{prefix}#ConditionalCheckFailedException","message":"The conditional request failed"}}"#
            ),
        ),
        (
            Refusal::Invalid("no".into()),
            400,
            r#"{"__type":"com.amazon.coral.validate#ValidationException","message":"no"}"#.into(),
        ),
        (
            Refusal::CollectionFull,
            400,
            format!(
                "{{\"__type\":\"{prefix}#ItemCollectionSizeLimitExceededException\",\
                 \"message\":\"Collection size exceeded.\"}}"
            ),
        ),
        (
            Refusal::NoSuchTable,
            400,
            format!(r#"{{"__type":"{prefix}#ResourceNotFoundException","message":"Requested resource not found"}}"#),
        ),
        (
            Refusal::DeadlinePassed,
            500,
            format!(r#"{{"__type":"{prefix}#InternalServerError","message":"Internal server error"}}"#),
        ),
    ] {
        let error = body_of::<DeleteItem>(&body, Err(refusal)).expect_err("a refusal should become an error");
        let wire = ErrorResponse::from(error);
        let mut out = Vec::new();
        wire.write_json(&mut out);
        assert_eq!((wire.status, String::from_utf8_lossy(&out).into_owned()), (status, expected));
    }
    let statuses = [(Refusal::Overloaded, 400), (Refusal::TooOld, 500), (Refusal::StaleEpoch { current: 1 }, 503)];
    for (refusal, status) in statuses {
        assert_eq!(ErrorResponse::from(ApiError::from(refusal)).status, status);
    }
}

fn position(number: u64, index_range: Option<KeyPart>) -> Position {
    let range = Some(KeyPart::Number(Number::from_u64(number)));
    Position { key: Key { hash: KeyPart::String("a".into()), range }, index_range, index_key: Vec::new() }
}

#[test]
fn query_response_has_one_page_and_last_evaluated_key() {
    let body = r#"{"TableName":"music","IndexName":"by_title","KeyConditionExpression":"artist = :a","Limit":2,
        "Select":"ALL_ATTRIBUTES","ReturnConsumedCapacity":"INDEXES","ExpressionAttributeValues":{":a":{"S":"a"}}}"#;
    let query = Query::parse(body.as_bytes()).expect("the request should be valid");
    let mut paging = query.paging(&table()).expect("the request should match the table");
    assert_eq!(paging.next_position().map(|next| next.token()), Some(Token::of(&KeyPart::String("a".into()))));
    let Command::Page(page) = paging.page(KeySpan::ALL) else { panic!("expected a page command") };
    assert!(page.fetch_items && page.items_max == Some(2) && page.bytes_max == 1 << 20 && page.index == IndexNumber(1));
    paging.absorb(
        KeySpan::ALL,
        PageReply {
            items: vec![format!(",{}", item_json(1)).into(), format!(",{}", item_json(2)).into()],
            count: 2,
            scanned_count: 2,
            read_bytes: 5000,
            fetched_bytes: vec![1, 4097],
            rest: None,
            stopped: Some(position(2, Some(KeyPart::String("t".into())))),
        },
    );
    assert_eq!(paging.next_position(), None);
    let expected = format!(
        concat!(
            r#"{{"ConsumedCapacity":{{"CapacityUnits":2.5,"#,
            r#""LocalSecondaryIndexes":{{"by_title":{{"CapacityUnits":1.0}}}},"Table":{{"CapacityUnits":1.5}},"#,
            r#""TableName":"music"}},"Count":2,"Items":[{},{}],"LastEvaluatedKey":{{"artist":{{"S":"a"}},"#,
            r#""track":{{"N":"2"}},"title":{{"S":"t"}}}},"ScannedCount":2}}"#,
        ),
        item_json(1),
        item_json(2)
    );
    assert_eq!(String::from_utf8_lossy(&super::body(&paging, &table())), expected);
}

/// Runs a scan over four partitions that each scan three items. Returns each page's range and limit, and the response
/// body.
fn run_scan(body: &str) -> (Vec<(PageRange, Option<u64>)>, String) {
    let mut paging = Scan::parse(body.as_bytes())
        .and_then(|scan| scan.paging(&table()))
        .expect("the request should match the table");
    let mut pages = Vec::new();
    while let Some(token) = paging.next_position() {
        let partition = (0..4).map(|number| KeySpan::slice(number, 4)).find(|partition| partition.contains(token));
        let partition = partition.expect("the partitions should cover all tokens");
        let Command::Page(page) = paging.page(partition) else { panic!("expected a page command") };
        pages.push((page.range, page.items_max));
        let reply = PageReply { count: 1, scanned_count: 3, read_bytes: 10, ..PageReply::default() };
        paging.absorb(partition, reply);
    }
    (pages, String::from_utf8(super::body(&paging, &table())).expect("the response should be UTF-8"))
}

#[test]
fn scan_page_reads_a_bounded_number_of_partitions_and_the_next_one_resumes_there() {
    let table = table();
    for count in [1, 32, 1_000, 50_000] {
        let (mut request, mut pages, mut read) = (serde_json::json!({"TableName": "music"}), 0, 0);
        while pages == 0 || pages < 10 && !request["ExclusiveStartKey"].is_null() {
            let mut paging = Scan::parse(request.to_string().as_bytes()).unwrap().paging(&table).unwrap();
            let first = ((u128::from(paging.next_position().unwrap().token().0) * u128::from(count)) >> 64) as u64;
            assert!(pages == 0 || (read - 128..read).contains(&first), "page {pages} starts at {first}, not {read}");
            read = first;
            while paging.next_position().is_some() {
                paging.absorb(KeySpan::slice(read, count), PageReply::default());
                paging.limit_partitions(&table);
                read += 1;
            }
            assert!(read - first <= 128);
            let response: serde_json::Value = serde_json::from_slice(&super::body(&paging, &table)).unwrap();
            (request["ExclusiveStartKey"], pages) = (response["LastEvaluatedKey"].clone(), pages + 1);
        }
        assert!(read >= count.min(10 * 100), "{pages} pages have read only {read} of {count} partitions");
    }
}

#[test]
fn scan_page_that_finds_an_item_in_each_of_many_partitions_ends_at_the_next_item() {
    let mut paging = Scan::parse(br#"{"TableName":"music"}"#).unwrap().paging(&table()).unwrap();
    for number in 0..=128 {
        let partition = KeySpan::slice(number, 1_000);
        let Command::Page(page) = paging.page(partition) else { panic!("expected a page command") };
        assert_eq!(page.items_max, (number == 128).then_some(1));
        paging.absorb(partition, PageReply { scanned_count: 1, ..PageReply::default() });
        paging.limit_partitions(&table());
    }
}

#[test]
fn scan_visits_partitions_in_key_hash_order() {
    let span = |number, count| PageRange::Span(KeySpan::slice(number, count).into());
    for (rest, expected) in [
        (
            r#","Limit":20"#,
            vec![(span(0, 4), Some(20)), (span(1, 4), Some(17)), (span(2, 4), Some(14)), (span(3, 4), Some(11))],
        ),
        (r#","Segment":0,"TotalSegments":2"#, vec![(span(0, 4), None), (span(1, 4), None)]),
        (r#","Segment":1,"TotalSegments":2"#, vec![(span(2, 4), None), (span(3, 4), None)]),
        (r#","Segment":5,"TotalSegments":8"#, vec![(span(5, 8), None)]),
    ] {
        let (pages, response) = run_scan(&format!(r#"{{"TableName":"music","Select":"COUNT"{rest}}}"#));
        let (count, scanned_count) = (expected.len(), expected.len() * 3);
        assert_eq!(pages, expected, "{rest}");
        assert_eq!(response, format!(r#"{{"Count":{count},"ScannedCount":{scanned_count}}}"#), "{rest}");
    }
}

#[test]
fn reads_are_accepted_only_while_table_is_active_or_updating() {
    let body = format!(r#"{{"TableName":"music",{KEY}}}"#);
    let (get, scan) = (GetItem::parse(body.as_bytes()), Scan::parse(br#"{"TableName":"music"}"#));
    let (get, scan) = (get.expect("the request should be valid"), scan.expect("the request should be valid"));
    for (status, serves) in [
        (TableStatus::Creating, false),
        (TableStatus::Active, true),
        (TableStatus::Updating, true),
        (TableStatus::Deleting, false),
    ] {
        let table = TableDescription { status, ..table() };
        assert_eq!((get.command(&table).is_ok(), scan.paging(&table).is_ok()), (serves, serves), "{status:?}");
    }
}

#[test]
fn scan_resumes_after_exclusive_start_key() {
    let start = position(1, None);
    let body = format!(r#"{{"TableName":"music","ExclusiveStartKey":{}}}"#, item_json(1));
    let paging = Scan::parse(body.as_bytes())
        .and_then(|scan| scan.paging(&table()))
        .expect("the request should match the table");
    assert_eq!(paging.next_position(), Some(start.key.position()));
    let Command::Page(page) = paging.page(KeySpan::ALL) else { panic!("expected a page command") };
    assert_eq!(page.after, Some(start.clone()));
    assert_eq!(page.range, PageRange::Span(KeySpan { first: start.key.position(), last: KeyPosition::MAX }.into()));
}

fn tables() -> Tables {
    Tables::from([("music".into(), Arc::new(table()))])
}

#[test]
fn batch_get_returns_keys_as_unprocessed_if_throttled_or_over_the_response_size_limit() {
    let body = format!(
        concat!(
            r##"{{"ReturnConsumedCapacity":"TOTAL","RequestItems":{{"music":{{"Keys":[{},{},{}],"##,
            r##""ConsistentRead":true,"ProjectionExpression":"#n","ExpressionAttributeNames":{{"#n":"track"}}}}}}}}"##,
        ),
        item_json(1),
        item_json(2),
        item_json(3)
    );
    let batch = BatchGetItem::parse(body.as_bytes()).expect("the request should be valid");
    assert_eq!(batch.commands(&tables()).map(|commands| commands.len()), Ok(3));
    let got = |number, read_bytes| Ok(Reply::Get(GetReply { item: Some(encoded(number)), read_bytes }));
    let unprocessed = |numbers: &[u64]| {
        let keys = numbers.iter().map(|number| item_json(*number)).collect::<Vec<_>>().join(",");
        format!(
            "\"UnprocessedKeys\":{{\"music\":{{\"Keys\":[{keys}],\"ConsistentRead\":true,\
             \"ProjectionExpression\":\"#n\",\"ExpressionAttributeNames\":{{\"#n\":\"track\"}}}}}}"
        )
    };
    let mut out = Vec::new();
    batch
        .render(&tables(), vec![got(1, 9), Err(Refusal::Overloaded), got(3, 9)], &mut out)
        .expect("the response should render");
    let expected = format!(
        r#"{{"ConsumedCapacity":[{{"CapacityUnits":2.0,"TableName":"music"}}],"Responses":{{"music":[{},{}]}},{}}}"#,
        item_json(1),
        item_json(3),
        unprocessed(&[2])
    );
    assert_eq!(String::from_utf8_lossy(&out), expected);

    // Once an item exceeds the 16 MB response limit, all later keys are unprocessed, even if their items are small.
    let mut out = Vec::new();
    batch
        .render(&tables(), vec![got(1, 10 << 20), got(2, 7 << 20), got(3, 9)], &mut out)
        .expect("the response should render");
    assert!(String::from_utf8_lossy(&out).contains(&unprocessed(&[2, 3])), "{}", String::from_utf8_lossy(&out));

    let all_refused = vec![Err(Refusal::Overloaded), Err(Refusal::Overloaded), Err(Refusal::Overloaded)];
    let error = batch.render(&tables(), all_refused, &mut Vec::new()).expect_err("a fully throttled batch should fail");
    assert!(matches!(error, ApiError::Throttled(_)), "{error:?}");
}

#[test]
fn batch_write_returns_throttled_writes_as_unprocessed() {
    let body = format!(
        concat!(
            r#"{{"ReturnConsumedCapacity":"TOTAL","ReturnItemCollectionMetrics":"SIZE","#,
            r#""RequestItems":{{"music":[{{"PutRequest":{{"Item":{}}}}},{{"DeleteRequest":{{"Key":{}}}}},"#,
            r#"{{"PutRequest":{{"Item":{}}}}}]}}}}"#,
        ),
        item_json(1),
        item_json(2),
        item_json(3)
    );
    let batch = BatchWriteItem::parse(body.as_bytes()).expect("the request should be valid");
    assert_eq!(batch.commands(&tables()).map(|commands| commands.len()), Ok(3));
    let written = WriteReply { new_bytes: 1025, collection_bytes: Some(7), ..WriteReply::default() };
    let outcomes = vec![Ok(Reply::Written(written)), Err(Refusal::Overloaded), Err(Refusal::Overloaded)];
    let mut out = Vec::new();
    batch.render(&tables(), outcomes, &mut out).expect("the response should render");
    let expected = format!(
        concat!(
            r#"{{"ConsumedCapacity":[{{"CapacityUnits":2.0,"TableName":"music"}}],"#,
            r#""ItemCollectionMetrics":{{"music":[{{"ItemCollectionKey":{{"artist":{{"S":"a"}}}},"#,
            r#""SizeEstimateRangeGB":[0.0,1.0]}}]}},"#,
            r#""UnprocessedItems":{{"music":[{{"DeleteRequest":{{"Key":{}}}}},{{"PutRequest":{{"Item":{}}}}}]}}}}"#,
        ),
        item_json(2),
        item_json(3)
    );
    assert_eq!(String::from_utf8_lossy(&out), expected);
}
