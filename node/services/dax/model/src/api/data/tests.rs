//! Tests requests and replies in the encoding that AWS's DAX clients use.

use super::*;
use crate::{
    api::data::DaxErrorContext,
    protocol::{ItemRequest, MessageFramer, attribute_list_id},
};
use bytes::Bytes;
use stator_commands::{
    Command, Reply as Answer,
    items::{GetReply, PageReply, Position, WriteReply},
    transactions::CancellationReason,
};
use stator_dynamodb_model::api::operation::{GetItem, ManyItems, OneItem, PutItem, Query, Scan, UpdateItem};
use stator_item::{Number, Value, row::item_encoding};

struct Ids;

impl ListIds for Ids {
    fn id(&self, names: &[&str]) -> Option<u64> {
        match names {
            ["label"] => None,
            ["title"] => Some(3),
            names => Some(attribute_list_id(names, 0)),
        }
    }
}

/// Returns the table and attribute name list that the test requests refer to. The table is `music`, keyed by `artist`
/// (S) and `track` (N).
fn references() -> References {
    let table = stator_dynamodb_model::api::fuzz::table();
    References {
        tables: Tables::from([(table.name.clone(), Arc::new(table))]),
        lists: BTreeMap::from([(3, ["title".to_owned()].into())]),
    }
}

fn table() -> Arc<TableDescription> {
    references().tables["music"].clone()
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(|byte| *byte != b' ').collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).expect("hex"), 16).expect("hex");
    digits.chunks(2).map(byte).collect()
}

fn read(hex: &str) -> Result<Request, WireError> {
    let bytes = Bytes::from(bytes(hex));
    let mut framer = MessageFramer::new(10_000);
    let (length, method) = framer.request(&bytes)?.ok_or(WireError::Truncated)?;
    assert_eq!(length, bytes.len(), "{hex}");
    Request::read(method, &framer.arguments(&bytes))
}

fn track(number: i64, title: &str) -> Item {
    Item::from([
        ("artist".to_owned(), Value::String("a".to_owned())),
        ("title".to_owned(), Value::String(title.to_owned())),
        ("track".to_owned(), Value::Number(Number::from_i64(number))),
    ])
}

fn answer<T: DaxItem>(request: &ItemRequest, answer: &Answer) -> Vec<u8> {
    let operation = T::checked(request, &references()).expect("the request should be valid");
    operation.command(&table()).expect("the request should produce a command");
    let mut reply = Reply::new(&Ids);
    operation.reply(request, &table(), answer, &mut reply).expect("the reply should encode");
    reply.finish().expect("all attribute lists should have an id")
}

/// A GetItem request for the key ("a", 1), in hex.
const GET: &str = "01 1a0fb0cc6a 456d75736963 466161c11c0000 f6";
/// A PutItem request for the key ("a", 10) with the title "y", in hex.
const PUT: &str = "01 3a7d8e7e56 456d75736963 466161c21c0010 43036179 f6";

#[test]
fn get_item_reply_omits_the_key_attributes() {
    let got = |item: Option<Item>| {
        Answer::Get(GetReply { item: item.map(|item| item_encoding(&item).into()), read_bytes: 10 })
    };
    let Ok(Request::GetItem(request)) = read(GET) else { panic!("expected a GetItem request") };
    assert_eq!(answer::<GetItem>(&request, &got(None)), bytes("80 a0"));
    assert_eq!(answer::<GetItem>(&request, &got(Some(track(1, "y")))), bytes("80 a1 00 43036179"));
    // The projection is `title, m.l[1]`, and only `title` exists in the item.
    let projected = GET.replace("f6", "bf 00 55 8201 82 8212657469746c65 8412616d616cd90cfc01 ff");
    let Ok(Request::GetItem(request)) = read(&projected) else { panic!("expected a GetItem request") };
    assert_eq!(answer::<GetItem>(&request, &got(Some(track(1, "y")))), bytes("80 a1 00 a1 00 6179"));
    assert_eq!(answer::<GetItem>(&request, &got(Some(Item::new()))), bytes("80 a1 00 a0"));
    // The projection `track[1]` indexes into a numeric key attribute, which is invalid.
    let into_key = GET.replace("f6", "bf 00 4f 8201 81 831265747261636bd90cfc01 ff");
    let Ok(Request::GetItem(request)) = read(&into_key) else { panic!("expected a GetItem request") };
    let command = GetItem::checked(&request, &references()).and_then(|get| get.command(&table()));
    assert!(matches!(command, Err(ApiError::Validation(_))));
}

#[test]
fn dax_put_item_resolves_attribute_names_from_the_referenced_attribute_list() {
    let Ok(Request::PutItem(request)) = read(PUT) else { panic!("expected a PutItem request") };
    assert_eq!(answer::<PutItem>(&request, &Answer::Written(WriteReply::default())), bytes("80 a0"));
    let put = PutItem::checked(&request, &references())
        .expect("the PutItem should be valid")
        .command(&table())
        .expect("the PutItem should produce a command");
    let Command::Put(put) = put.command else { panic!("expected a Put command") };
    assert_eq!(*put.item, *item_encoding(&track(10, "y")));
    for unfitting in ["4103", "45 03 6179 6179", "43 05 6179"] {
        let Ok(Request::PutItem(request)) = read(&PUT.replace("43036179", unfitting)) else {
            panic!("expected a PutItem request")
        };
        assert!(PutItem::checked(&request, &references()).is_err(), "{unfitting}");
    }
    let all_new = PUT.replace("f6", "bf 07 04 ff");
    let Ok(Request::PutItem(request)) = read(&all_new) else { panic!("expected a PutItem request") };
    assert_eq!(
        PutItem::checked(&request, &references()),
        Err(ApiError::validation("1 validation error detected: ReturnValues can only be ALL_OLD or NONE"))
    );
}

#[test]
fn dax_update_reply_identifies_updated_attributes_by_index_instead_of_name() {
    let update = "01 1a54f89c0f 456d75736963 466161c11c0000 bf 07 05 ff";
    let Ok(Request::UpdateItem(request)) = read(update) else { panic!("expected an UpdateItem request") };
    let touched = Item::from([("title".to_owned(), Value::String("y".to_owned()))]);
    let written = WriteReply { attributes: Some(item_encoding(&touched).into()), ..WriteReply::default() };
    assert_eq!(answer::<UpdateItem>(&request, &Answer::Written(written)), bytes("80 a1 02 45 03 a1 00 6179"));
}

#[test]
fn dax_reply_cannot_be_encoded_until_its_list_of_attribute_names_is_registered() {
    let item = Item::from([("label".to_owned(), Value::Null)]);
    let mut reply = Reply::new(&Ids);
    reply.item(&item_encoding(&item), &table().key).expect("the item should encode");
    assert_eq!(reply.finish(), Err([vec!["label".to_owned()]].into()));
}

/// A Query request for all tracks of the artist "a", in hex.
const QUERY: &str = "01 3a3781c2ae 456d75736963 53 8301 83 00 8212 66617274697374 821100 81 6161 f6";

#[test]
fn dax_query_reply_has_items_with_their_keys_and_the_last_evaluated_key() {
    let Ok(Request::Query(request)) = read(QUERY) else { panic!("expected a Query request") };
    let query = Query::checked(&request, &references()).expect("the Query should be valid");
    let mut paging = query.paging(&table()).expect("the Query should be valid for the table");
    let key = read_key(&bytes("6161c21c0010"), key_types(&table().key)).expect("the key should decode");
    let found = PageReply {
        items: vec![item_encoding(&track(10, "y")).into()],
        count: 1,
        scanned_count: 2,
        stopped: Some(Position { key, index_range: None, index_key: Vec::new() }),
        ..PageReply::default()
    };
    paging.absorb(stator_catalog::KeySpan::ALL, found);
    let mut reply = Reply::new(&Ids);
    reply_to_page(&paging, &request, &table(), &mut reply).expect("the reply should encode");
    let expected = "80 a4 07 81 82 466161c21c0010 43036179 08 01 09 466161c21c0010 0a 02";
    assert_eq!(reply.finish(), Ok(bytes(expected)));
}

#[test]
fn dax_scan_and_query_are_validated_like_json_requests() {
    let scan = |options: &str| {
        let scan = format!("01 3a6fc8309b 456d75736963 bf {options} ff");
        let Ok(Request::Scan(request)) = read(&scan) else { panic!("expected a Scan request") };
        Scan::checked(&request, &references()).and_then(|scan| scan.paging(&table()).map(drop))
    };
    assert_eq!(scan("0d 01 0f 03 10 00 11 02"), Ok(()));
    // Invalid options, in order: Limit 0, unknown Select, Segment without TotalSegments, Segment out of range, unknown
    // index, start key that does not match the schema.
    for refused in ["0d 00", "0f 07", "10 00", "10 02 11 02", "0b 43616263", "09 4100"] {
        assert!(matches!(scan(refused), Err(ApiError::Validation(_))), "{refused}");
    }
    let Ok(Request::Query(request)) = read(&QUERY.replace("53 8301 83 00 8212 66617274697374 821100 81 6161", "f6"))
    else {
        panic!("expected a Query request")
    };
    assert!(matches!(Query::checked(&request, &references()), Err(ApiError::Validation(_))));
}

#[test]
fn error_reply_has_the_codes_that_control_client_retries() {
    let context = DaxErrorContext { is_write: true, is_python: true, request_id: "r", schemas: &[] };
    let codes = |context: &DaxErrorContext<'_>, error: ApiError| {
        let (_, reply) = context.reply(error, &Ids);
        let bytes = reply.finish().expect("the error reply should use no attribute lists");
        crate::protocol::read_value(&bytes).map(|(value, _)| value).expect("codes")
    };
    let list = |codes: &[i64]| Value::List(codes.iter().map(|code| Value::Number(Number::from_i64(*code))).collect());
    let failed = || ApiError::ConditionFailed { item: None };
    assert_eq!(codes(&context, failed()), list(&[3, 37, 38, 39, 43]));
    assert_eq!(codes(&DaxErrorContext { is_python: false, ..context }, failed()), list(&[4, 37, 38, 39, 43]));
    assert_eq!(codes(&context, ApiError::internal()), list(&[3, 37, 38, 39, 47]));
    assert_eq!(
        codes(&DaxErrorContext { is_write: false, ..context }, ApiError::internal()),
        list(&[4, 37, 38, 39, 47])
    );
    assert_eq!(codes(&context, ApiError::unavailable()), list(&[1, 37, 38, 54]));
    assert_eq!(codes(&context, ApiError::no_such_table()), list(&[4, 37, 38, 39, 41]));
}

#[test]
fn cancelled_transaction_reply_has_a_reason_for_each_item() {
    let table = table();
    let schemas = [&table.key, &table.key];
    let context = DaxErrorContext { is_write: true, is_python: false, request_id: "r", schemas: &schemas };
    let old_item = Some(item_encoding(&track(1, "y")).into());
    let reasons = vec![None, Some(CancellationReason::ConditionFailed { old_item })];
    let ((name, _), reply) = context.reply(ApiError::TransactionCanceled(reasons), &Ids);
    assert_eq!(name, "TransactionCanceledException");
    let bytes = reply.finish().expect("all attribute lists should have an id");
    let expected = [
        &b"\x19\x01\x90\x86\x64None\xf6\xf6\x76ConditionalCheckFailed\x78\x1eThe conditional request failed"[..],
        b"\x43\x03ay",
    ];
    assert!(bytes.ends_with(&expected.concat()), "{bytes:02x?}");
}
