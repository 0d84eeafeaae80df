//! Runs complete scans, over many pages and requests, against a model of a partitioned table.

use crate::api::{
    fuzz::table,
    operation::{ManyItems, Scan},
};
use bytes::Bytes;
use proptest::prelude::*;
use serde_json::Value as Json;
use stator_catalog::KeySpan;
use stator_commands::{
    Command,
    items::{PageRange, PageReply, Position},
};
use stator_item::{Item, Key, KeyPart, KeyPosition, Number, json::write_item_json};

/// A model table: its keys in scan order. Every item has a size of `item_bytes` bytes.
struct Model {
    keys: Vec<Key>,
    item_bytes: u64,
}

impl Model {
    fn new(items_count: usize, item_bytes: u64) -> Model {
        let key = |number: usize| Key {
            hash: KeyPart::String(format!("artist {}", number / 3)),
            range: Some(KeyPart::Number(Number::from_u64(number as u64 % 3))),
        };
        let mut keys: Vec<Key> = (0..items_count).map(key).collect();
        keys.sort_by_key(|key| (key.position(), key.clone()));
        Model { keys, item_bytes }
    }

    fn json(key: &Key) -> Bytes {
        let table = table();
        let range =
            table.key.range.iter().zip(&key.range).map(|(attribute, part)| (attribute.name.clone(), part.to_value()));
        let item: Item = range.chain([(table.key.hash.name.clone(), key.hash.to_value())]).collect();
        let mut json = vec![b','];
        write_item_json(&item, &mut json);
        json.into()
    }

    /// Returns the reply that a partition would give to a command that reads one page of a scan.
    fn answer(&self, command: Command) -> PageReply {
        let Command::Page(page) = command else { panic!("expected a page command") };
        let PageRange::Span(span) = page.range else { panic!("expected a token range") };
        let scan_order = |key: &Key| (key.position(), key.clone());
        let after = page.after.map(|position| scan_order(&position.key));
        let mut reply = PageReply::default();
        for key in self.keys.iter().filter(|key| span.contains(key.position())) {
            if after.as_ref().is_some_and(|after| scan_order(key) <= *after) {
                continue;
            }
            reply.items.push(Model::json(key));
            reply.count += 1;
            reply.scanned_count += 1;
            reply.read_bytes += self.item_bytes;
            if page.items_max == Some(reply.scanned_count) || reply.read_bytes >= page.bytes_max {
                reply.stopped = Some(Position { key: key.clone(), index_range: None, index_key: Vec::new() });
                break;
            }
        }
        reply
    }

    /// Runs one Scan request over `partitions_count` partitions and returns the response body.
    fn request(&self, rest: &str, start: Option<&Json>, partitions_count: u64) -> Json {
        let start = start.map(|key| format!(r#","ExclusiveStartKey":{key}"#)).unwrap_or_default();
        let body = format!(r#"{{"TableName":"music"{rest}{start}}}"#);
        let mut paging =
            Scan::parse(body.as_bytes()).and_then(|scan| scan.paging(&table())).expect("the request should be valid");
        while let Some(position) = paging.next_position() {
            let partition = partition_of(position, partitions_count);
            let reply = self.answer(paging.page(partition));
            paging.absorb(partition, reply);
        }
        serde_json::from_slice(&super::body(&paging, &table())).expect("the response should be valid JSON")
    }
}

fn partition_of(position: KeyPosition, count: u64) -> KeySpan {
    (0..count)
        .map(|number| KeySpan::slice(number, count))
        .find(|range| range.contains(position))
        .expect("the partitions should cover all tokens")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn paginated_parallel_scan_returns_every_item_exactly_once(
        items_count in 0usize..60,
        item_bytes in prop_oneof![Just(1u64), Just(100_000)],
        limit in proptest::option::of(1u64..20),
        partitions_count in 1u64..7,
        segments_count in 1u64..5,
    ) {
        let model = Model::new(items_count, item_bytes);
        let mut found = Vec::new();
        for segment in 0..segments_count {
            let limit = limit.map(|limit| format!(r#","Limit":{limit}"#)).unwrap_or_default();
            let rest = format!(r#","Segment":{segment},"TotalSegments":{segments_count}{limit}"#);
            let mut start = None;
            loop {
                let body = model.request(&rest, start.as_ref(), partitions_count);
                let items = body["Items"].as_array().expect("the member should be a JSON array");
                prop_assert!(items.len() as u64 * item_bytes <= (1 << 20) + item_bytes);
                found.extend(items.iter().cloned());
                match body.get("LastEvaluatedKey") {
                    Some(key) => start = Some(key.clone()),
                    None => break,
                }
            }
        }
        let expected: Vec<Json> = model.keys.iter()
            .map(|key| serde_json::from_slice(&Model::json(key)[1..]).expect("the item should be valid JSON"))
            .collect();
        prop_assert_eq!(found, expected);
    }
}
