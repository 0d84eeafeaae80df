//! The baseline of `bench/scripts/migrated_items.py`: a parallel Scan piped into BatchWriteItem, on all cores, with no
//! budget, checkpoint or stream. Items are not decoded.
//!
//! Usage: `scan_to_batch_write SOURCE_URL TARGET_URL TABLE`. Both tables must exist and accept any credentials.

use bytes::Bytes;
use serde_json::{Value, json};
use stator_aws::raw_json::{Object, elements};
use stator_http_client::{HttpClient, HttpOptions};
use stator_migrate::{AccessKey, Api, Client, Endpoint, HttpsClient};
use std::sync::Arc;
use tokio::{sync::Semaphore, task::JoinSet};

const SEGMENTS: usize = 8;
const CONCURRENT_WRITES: usize = 32;

struct Pipe {
    source: HttpsClient,
    target: HttpsClient,
    table: Value,
    write_permits: Arc<Semaphore>,
}

fn client(url: &str) -> HttpsClient {
    let http = HttpClient::new(HttpOptions::pooled(None)).expect("the options are valid");
    let endpoint = Endpoint::new(Some(url), None, "us-east-1").expect("the URL is valid");
    let key = AccessKey { id: "any".to_owned(), secret: "any".to_owned(), session_token: None };
    HttpsClient::new(http, endpoint, Some(key.into()))
}

async fn copy_segment(pipe: Arc<Pipe>, segment: usize) {
    let mut writes = JoinSet::new();
    let mut request =
        json!({ "TableName": pipe.table, "Segment": segment, "TotalSegments": SEGMENTS, "ConsistentRead": true });
    loop {
        let body = pipe.source.call(Api::DynamoDb, "Scan", request.to_string().into()).await.expect("Scan succeeds");
        let page = Object::from_bytes(&body).expect("the page is valid");
        for items in page.required("Items").and_then(elements).expect("the page has items").chunks(25) {
            let puts: Vec<String> = items.iter().map(|item| format!(r#"{{"PutRequest":{{"Item":{item}}}}}"#)).collect();
            let batch = format!(r#"{{"RequestItems":{{{}:[{}]}}}}"#, pipe.table, puts.join(","));
            let (permit, pipe) = (pipe.write_permits.clone().acquire_owned().await, pipe.clone());
            writes.spawn(async move {
                write(&pipe.target, batch.into()).await;
                drop(permit);
            });
        }
        match page.read("LastEvaluatedKey").expect("the key is JSON") {
            Some(key) => request["ExclusiveStartKey"] = key,
            None => break,
        }
    }
    writes.join_all().await;
}

async fn write(target: &HttpsClient, mut batch: Bytes) {
    loop {
        let body = target.call(Api::DynamoDb, "BatchWriteItem", batch).await.expect("BatchWriteItem succeeds");
        let response: Value = serde_json::from_slice(&body).expect("the response is JSON");
        match response["UnprocessedItems"].as_object().filter(|tables| !tables.is_empty()) {
            Some(tables) => batch = json!({ "RequestItems": tables }).to_string().into(),
            None => return,
        }
    }
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let [source, target, table] = &arguments[..] else { panic!("usage: SOURCE_URL TARGET_URL TABLE") };
    let write_permits = Arc::new(Semaphore::new(CONCURRENT_WRITES));
    let pipe = Arc::new(Pipe { source: client(source), target: client(target), table: json!(table), write_permits });
    let segments: JoinSet<()> = (0..SEGMENTS).map(|segment| copy_segment(pipe.clone(), segment)).collect();
    segments.join_all().await;
}
