//! Writes records over several connections in parallel. Records with the same key use the same connection, so the last
//! one wins.

use super::table::Table;
use crate::commands::connection::dynamodb::{DynamoDb, Refusal, Retries};
use futures::future::try_join_all;
use serde_json::{Value, json};
use stator_import::Entry;
use stator_item::json::{write_item_json, write_value_json};
use stator_server::error::ServerError;

const CONNECTIONS: usize = 16;
/// Maximum number of items in one BatchWriteItem request.
const BATCH_ITEMS_MAX: usize = 25;
/// Maximum number of records buffered before a flush. A resumed import resends at most one such buffer.
const BUFFERED_RECORDS_MAX: usize = 8_000;
const BUFFERED_BYTES_MAX: usize = 4 << 20;

/// Rejected records, each as its index in the file and an error message.
type Errors = Vec<(u64, String)>;

/// A record to write, with its key and item encoded as DynamoDB JSON.
struct Put {
    index: u64,
    key: Vec<u8>,
    item: Vec<u8>,
}

pub struct Writer<'t> {
    pub table: &'t Table,
    /// The connections, each with its pending batches.
    connections: Vec<(DynamoDb, Vec<Vec<Put>>)>,
    errors: Errors,
    records: usize,
    bytes: usize,
}

impl<'t> Writer<'t> {
    pub fn new(client: &DynamoDb, table: &'t Table) -> Writer<'t> {
        let connections = (0..CONNECTIONS).map(|_| (client.clone(), Vec::new())).collect();
        Writer { table, connections, errors: Vec::new(), records: 0, bytes: 0 }
    }

    pub fn is_full(&self) -> bool {
        self.records >= BUFFERED_RECORDS_MAX || self.bytes >= BUFFERED_BYTES_MAX
    }

    pub fn add(&mut self, Entry { index, record }: Entry) {
        self.records += 1;
        let item = match record {
            Ok(record) => record.item,
            Err(text) => return self.errors.push((index, text)),
        };
        let mut put = Put { index, key: Vec::new(), item: Vec::new() };
        self.table.keys.iter().filter_map(|name| item.get(name)).for_each(|part| write_value_json(part, &mut put.key));
        write_item_json(&item, &mut put.item);
        self.bytes += put.item.len();
        let (_, batches) = &mut self.connections[crc32fast::hash(&put.key) as usize % CONNECTIONS];
        match batches.last_mut() {
            Some(batch) if batch.len() < BATCH_ITEMS_MAX && batch.iter().all(|other| other.key != put.key) => {
                batch.push(put)
            }
            _ => batches.push(vec![put]),
        }
    }

    /// Writes all buffered records and returns the errors of those that were rejected.
    pub async fn flush(&mut self) -> Result<Errors, ServerError> {
        let table = &Value::from(self.table.name.as_str()).to_string();
        let sent = self.connections.iter_mut().map(|(client, batches)| async move {
            let mut errors = Vec::new();
            for batch in std::mem::take(batches) {
                errors.extend(put_batch(client, table, &batch).await?);
            }
            Ok::<Errors, Refusal>(errors)
        });
        let mut errors = try_join_all(sent).await?.concat();
        errors.append(&mut self.errors);
        errors.sort();
        (self.records, self.bytes) = (0, 0);
        Ok(errors)
    }
}

/// Writes one batch, retrying unprocessed items. `table` is the table name as a quoted JSON string.
async fn put_batch(client: &mut DynamoDb, table: &str, batch: &[Put]) -> Result<Errors, Refusal> {
    let requests: Vec<Vec<u8>> =
        batch.iter().map(|put| [br#"{"PutRequest":{"Item":"#, &*put.item, b"}}"].concat()).collect();
    let mut body = [br#"{"RequestItems":{"#, table.as_bytes(), b":[", &requests.join(&b','), b"]}}"].concat();
    let (mut retries, mut left) = (Retries::default(), batch.len());
    loop {
        let reply = match client.call("BatchWriteItem", body).await {
            Err(refusal) if is_item_error(&refusal) => return put_each(client, table, batch).await,
            reply => reply?,
        };
        let unprocessed = &reply["UnprocessedItems"];
        let lists = unprocessed.as_object().into_iter().flat_map(|tables| tables.values());
        match lists.filter_map(Value::as_array).map(Vec::len).sum() {
            0 => return Ok(Vec::new()),
            fewer if fewer < left => (retries, left) = (Retries::default(), fewer),
            _ => {}
        }
        if !retries.wait().await {
            // Retries are exhausted. Fall back to PutItem, which reports an error for each item.
            return put_each(client, table, batch).await;
        }
        body = json!({ "RequestItems": unprocessed }).to_string().into_bytes();
    }
}

/// Writes the items one at a time, because a rejected batch does not identify the item that caused the error.
async fn put_each(client: &mut DynamoDb, table: &str, batch: &[Put]) -> Result<Errors, Refusal> {
    let mut errors = Vec::new();
    for put in batch {
        match client
            .call("PutItem", [br#"{"TableName":"#, table.as_bytes(), br#","Item":"#, &put.item, b"}"].concat())
            .await
        {
            Ok(_) => {}
            Err(refusal) if is_item_error(&refusal) => errors.push((put.index, refusal.message)),
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(errors)
}

fn is_item_error(refusal: &Refusal) -> bool {
    ["Validation", "ItemCollectionSize", "RequestEntityTooLarge"].iter().any(|name| refusal.name.starts_with(name))
}
