//! Measures the cost of parsing requests and rendering replies, in nanoseconds per operation.
//!
//! Run `cargo bench -p stator-microbenchmarks --bench requests [-- NAME [ITERATIONS]]`.
//! To measure independently of other load on the machine, run one benchmark under an instruction counter with two
//! values of `ITERATIONS` and subtract the counts.

use bytes::Bytes;
use stator_aws::sigv4::{Credential, Keyring, Now, SKEW_MS, SignedRequest, SigningKey, SigningKeyCache, verify};
use stator_catalog::{KeySpan, TableDescription};
use stator_commands::{
    Command, Reply,
    items::{GetReply, PageReply, WriteReply},
};
use stator_dynamodb_model::api::{
    fuzz::table,
    operation::{BatchWriteItem, GetItem, ManyItems, OneItem, PutItem, Query, Tables, UpdateItem},
};
use stator_item::{Item, Number, Value, json::write_row_item_json, row::item_encoding};
use stator_signer::Signer;
use std::{cell::RefCell, hint::black_box, sync::Arc, time::Instant};

const NOW_MS: u64 = 1_440_938_160_000;

/// Returns an item of about 1 KB, with two key attributes and ten other attributes.
fn item(number: u64) -> Item {
    let mut item = Item::from([
        ("artist".into(), Value::String(format!("artist {number}"))),
        ("track".into(), Value::Number(Number::from_u64(number))),
    ]);
    for field in 0..10 {
        item.insert(format!("field{field}"), Value::String("x".repeat(90)));
    }
    item
}

fn item_json(item: &Item) -> String {
    let mut out = Vec::new();
    stator_item::json::write_item_json(item, &mut out);
    String::from_utf8(out).expect("JSON is UTF-8")
}

const KEY: &str = r#"{"artist":{"S":"artist 1"},"track":{"N":"1"}}"#;

fn put_body() -> String {
    format!(r#"{{"TableName":"music","Item":{}}}"#, item_json(&item(1)))
}

/// One benchmark iteration: handles a request and writes its reply to the buffer.
type Iteration = Box<dyn FnMut(&mut Vec<u8>)>;

fn one<T: OneItem>(table: &TableDescription, body: &[u8], reply: Reply, out: &mut Vec<u8>) -> Command {
    let input = T::parse(body).expect("a valid request");
    let routed = input.command(table).expect("a valid request");
    input.render(table, Ok(reply), out).expect("a valid reply");
    routed.command
}

fn put() -> Iteration {
    let (table, body) = (table(), put_body());
    Box::new(move |out| {
        black_box(one::<PutItem>(&table, body.as_bytes(), Reply::Written(WriteReply::default()), out));
    })
}

fn get() -> Iteration {
    let table = table();
    let body = format!(r#"{{"TableName":"music","Key":{KEY},"ConsistentRead":true}}"#);
    let encoded: Bytes = item_encoding(&item(1)).into();
    Box::new(move |out| {
        let reply = Reply::Get(GetReply { item: Some(encoded.clone()), read_bytes: encoded.len() as u64 });
        black_box(one::<GetItem>(&table, body.as_bytes(), reply, out));
    })
}

fn update() -> Iteration {
    let table = table();
    let body = format!(
        r##"{{"TableName":"music","Key":{KEY},"UpdateExpression":"SET #f = :f ADD plays :n",
        "ConditionExpression":"attribute_exists(artist)","ExpressionAttributeNames":{{"#f":"field1"}},
        "ExpressionAttributeValues":{{":f":{{"S":"new"}},":n":{{"N":"1"}}}},"ReturnValues":"ALL_NEW"}}"##
    );
    let encoded: Bytes = item_encoding(&item(1)).into();
    Box::new(move |out| {
        let written = WriteReply { attributes: Some(encoded.clone()), ..WriteReply::default() };
        black_box(one::<UpdateItem>(&table, body.as_bytes(), Reply::Written(written), out));
    })
}

/// Benchmarks a Query that returns a page of ten items.
fn query() -> Iteration {
    query_returning((0..10).map(item).collect())
}

/// Benchmarks a Query that returns 100 items of 1 KB, each mostly one long string.
fn query_texts() -> Iteration {
    let text = Value::String("All work and no play makes Jack a dull boy. ".repeat(22));
    let item = |number| {
        let key = [("artist".into(), Value::String("artist 1".into())), ("track".into(), Value::Number(number))];
        Item::from_iter(key.into_iter().chain([("text".into(), text.clone())]))
    };
    query_returning((0..100_u64).map(Number::from_u64).map(item).collect())
}

/// Benchmarks a Query that returns `items`.
fn query_returning(items: Vec<Item>) -> Iteration {
    let table = table();
    let body = r#"{"TableName":"music","KeyConditionExpression":"artist = :a AND track > :t","Limit":100,
        "ExpressionAttributeValues":{":a":{"S":"artist 1"},":t":{"N":"5"}}}"#;
    let items: Vec<Bytes> = items.iter().map(|item| item_encoding(item).into()).collect();
    let count = items.len() as u64;
    Box::new(move |out| {
        let mut paging = Query::parse(body.as_bytes()).and_then(|query| query.paging(&table)).expect("a valid query");
        black_box(paging.page(KeySpan::ALL));
        let mut json = Vec::with_capacity(items.iter().map(|item| item.len() * 5 / 4).sum());
        for item in &items {
            json.push(b',');
            write_row_item_json(item, &mut json).expect("an item");
        }
        let reply = PageReply { items: vec![json.into()], count, scanned_count: count, ..PageReply::default() };
        paging.absorb(KeySpan::ALL, reply);
        let mut written = Vec::new();
        paging.render(&table, &mut written, out);
        black_box(written);
    })
}

/// Benchmarks a BatchWriteItem of 25 puts.
fn batch_write() -> Iteration {
    let tables = Tables::from([("music".into(), Arc::new(table()))]);
    let puts: Vec<String> =
        (0..25).map(|number| format!(r#"{{"PutRequest":{{"Item":{}}}}}"#, item_json(&item(number)))).collect();
    let body = format!(r#"{{"RequestItems":{{"music":[{}]}}}}"#, puts.join(","));
    Box::new(move |out| {
        let batch = BatchWriteItem::parse(body.as_bytes()).expect("a valid batch");
        black_box(batch.commands(&tables).expect("a valid batch"));
        let outcomes = (0..25).map(|_| Ok(Reply::Written(WriteReply::default()))).collect();
        batch.render(&tables, outcomes, out).expect("valid replies");
    })
}

struct OneKey {
    secret: Arc<str>,
    derived: RefCell<SigningKeyCache>,
}

impl Keyring for OneKey {
    fn credential(&self, _access_key: &str) -> Option<Credential> {
        Some(Credential { secret: self.secret.clone(), session_token: None, disabled: false })
    }

    fn cached_signing_key(&self, credential_scope: &str, secret: &Arc<str>) -> Option<SigningKey> {
        self.derived.borrow().find(credential_scope, secret)
    }

    fn cache_signing_key(&self, credential_scope: &str, secret: &Arc<str>, key: SigningKey) {
        self.derived.borrow_mut().insert(credential_scope, secret, key);
    }
}

/// Benchmarks verifying the signature of a PutItem request with the headers that an SDK sends.
fn signature() -> Iteration {
    let body = put_body();
    let headers = [
        ("host", "db.example.com:8000"),
        ("content-type", "application/x-amz-json-1.0"),
        ("x-amz-target", "DynamoDB_20120810.PutItem"),
        ("accept-encoding", "identity"),
        ("user-agent", "Boto3/1.40.0 md/Botocore#1.40.0 ua/2.1 os/linux md/arch#x86_64 lang/python#3.12"),
        ("amz-sdk-invocation-id", "fcb42d67-0bd3-4d11-bd37-11a0e2c5c89a"),
    ];
    let keyring = OneKey { secret: Arc::from("secret"), derived: RefCell::new(SigningKeyCache::new(10)) };
    let signed =
        headers.into_iter().fold(http::Request::post("/"), |request, (name, value)| request.header(name, value));
    let mut signed = signed.body(()).expect("valid headers");
    Signer::new("AKID", "secret", "us-east-1").sign(&mut signed, body.as_bytes(), NOW_MS).expect("a valid request");
    Box::new(move |_| {
        let headers: Vec<_> = signed.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let request = SignedRequest { method: "POST", path: "/", query: "", headers: &headers, body: body.as_bytes() };
        black_box(
            verify(&request, "dynamodb", &keyring, Now { ms: NOW_MS, skew_ms: SKEW_MS }).expect("a valid signature"),
        );
    })
}

type Operation = fn() -> Iteration;

const OPERATIONS: [(&str, Operation); 7] = [
    ("put", put),
    ("get", get),
    ("update", update),
    ("query", query),
    ("query_texts", query_texts),
    ("batch_write", batch_write),
    ("signature", signature),
];

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let selected = arguments.first();
    let times: u32 = arguments.get(1).and_then(|times| times.parse().ok()).unwrap_or(20_000);
    for (name, operation) in OPERATIONS.iter().filter(|(name, _)| selected.is_none_or(|selected| selected == name)) {
        let mut run = operation();
        let mut out = Vec::new();
        let start = Instant::now();
        for _ in 0..times {
            out.clear();
            run(&mut out);
            black_box(&out);
        }
        println!("{name:12} {:>9.0} ns", start.elapsed().as_nanos() as f64 / f64::from(times));
    }
}
