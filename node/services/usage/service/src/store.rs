//! Stores usage records as items of a system table, which the first write creates.
//!
//! The hash key is `HOUR` or `DAY`, and the range key is the period's start and the record's id. An item holds the
//! record as a Protocol Buffers message, and expires by time to live.

use crate::periods::expiry_ms;
use prost::Message;
use stator_catalog::SystemTable;
use stator_cluster::{Consistency, Deadline, Node, system_tables::SystemItems};
use stator_expression::RangeCondition;
use stator_item::{Item, Number, TableId, Value};
use stator_proto::usage::{Period, Record};
use std::{ops::Range, sync::Arc};
use tonic::Status;

pub(crate) const TABLE: SystemTable = SystemTable::declare("stator:usage", true, true);
const RECORD: &str = "record";
const PAGE_ITEMS_MAX: u64 = 1_000;

pub(crate) fn items(node: &Arc<Node>) -> SystemItems {
    SystemItems { partition_client: node.partition_client(), tables: node.clone() }
}

/// Returns the prefix of the range keys of a period's records.
fn key_prefix(start_ms: u64) -> String {
    format!("{start_ms:015}")
}

pub(crate) async fn put(node: &Arc<Node>, record: &Record, deadline: Deadline) -> Result<(), String> {
    let items = items(node);
    let table = items.table(TABLE, deadline).await.map_err(|error| error.to_string())?;
    let expires = Number::from_u64(expiry_ms(record.period(), record.start_ms) / 1_000);
    let mut item = Item::new();
    item.insert(RECORD.to_owned(), Value::Binary(record.encode_to_vec().into()));
    item.insert(SystemTable::EXPIRES.to_owned(), Value::Number(expires));
    let range_key = format!("{}/{:016x}", key_prefix(record.start_ms), record.id);
    items
        .put(table, (record.period().as_str_name(), &range_key), item, deadline)
        .await
        .map_err(|error| error.to_string())
}

/// Calls `visit` for each stored hour or day that starts in `range`. Holds one page of 1 MiB at a time.
pub(crate) async fn scan(
    node: &Arc<Node>,
    table: TableId,
    (period, range): &(Period, Range<u64>),
    deadline: Deadline,
    visit: &mut (dyn FnMut(&Record) -> Result<(), Status> + Send),
) -> Result<(), Status> {
    // The keys of the period at `range.end` are longer than the upper bound, and therefore excluded.
    let keys = RangeCondition::Between(Value::String(key_prefix(range.start)), Value::String(key_prefix(range.end)));
    let (items, mut after) = (items(node), None);
    loop {
        let position = (Some(keys.clone()), after);
        let page = items.query(table, period.as_str_name(), position, PAGE_ITEMS_MAX, Consistency::Strong, deadline);
        let page = page.await.map_err(|error| {
            let message = format!("cannot read the stored usage ({error}): try again, or choose a shorter time range");
            stator_cluster::admin::unavailable(node, message)
        })?;
        for item in &page.items {
            let record = match item.get(RECORD) {
                Some(Value::Binary(bytes)) => Record::decode(bytes.clone()).ok(),
                _ => None,
            };
            visit(&record.ok_or_else(|| Status::data_loss("cannot decode a stored usage record"))?)?;
        }
        after = page.stopped;
        if after.is_none() {
            return Ok(());
        }
    }
}
