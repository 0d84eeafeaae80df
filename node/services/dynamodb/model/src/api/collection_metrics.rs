//! Renders `ItemCollectionMetrics`: the item collection that a write affected, and its approximate size.

use crate::api::operation::TableReference;
use stator_aws::render::{List, Object};
use stator_catalog::{KeySchema, TableDescription};
use stator_item::{Item, json::write_value_json};
use std::io::Write as _;

const GB: u64 = 1 << 30;

/// A table and its written item collections, each given as one of its items and the collection's size in bytes.
pub type TableCollections<'c> = (&'c TableReference, &'c TableDescription, Vec<(&'c Item, u64)>);

/// Writes one `ItemCollectionMetrics` object: the partition key of `item`, and a size range in whole gigabytes.
pub(crate) fn write_json(item: &Item, schema: &KeySchema, collection_bytes: u64, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    let mut collection = Object::begin(object.member("ItemCollectionKey"));
    if let Some(hash) = item.get(&schema.hash.name) {
        write_value_json(hash, collection.member(&schema.hash.name));
    }
    collection.end();
    let (lower, upper) = size_range(collection_bytes);
    write!(object.member("SizeEstimateRangeGB"), "[{lower}.0,{upper}.0]").expect("writing to a Vec cannot fail");
    object.end();
}

/// Returns the lower and upper bound of a collection's size, in whole gigabytes.
pub fn size_range(collection_bytes: u64) -> (u64, u64) {
    (collection_bytes / GB, collection_bytes / GB + 1)
}

/// Groups written items by item collection. Returns one item per collection, with the last size reported for it.
pub(crate) fn latest_sizes<'i>(
    sized: impl Iterator<Item = (&'i Item, u64)>,
    table: &TableDescription,
) -> Vec<(&'i Item, u64)> {
    let mut collections: Vec<(&Item, u64)> = Vec::new();
    let hash_name = &table.key.hash.name;
    for (item, bytes) in sized {
        match collections.iter_mut().find(|(other, _)| other.get(hash_name) == item.get(hash_name)) {
            Some((_, last)) => *last = bytes,
            None => collections.push((item, bytes)),
        }
    }
    collections
}

/// Writes a JSON list with one `ItemCollectionMetrics` object per collection.
pub(crate) fn write_list(collections: &[(&Item, u64)], table: &TableDescription, out: &mut Vec<u8>) {
    let mut list = List::begin(out);
    for (item, bytes) in collections {
        write_json(item, &table.key, *bytes, list.element());
    }
    list.end();
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::KeyAttribute;
    use stator_item::{KeyType, Value};

    #[test]
    fn collection_size_is_rendered_as_a_range_of_whole_gigabytes() {
        let schema = KeySchema { hash: KeyAttribute { name: "h".into(), key_type: KeyType::String }, range: None };
        let key = Item::from([("h".into(), Value::String("a".into()))]);
        for (bytes, range) in [(0, "[0.0,1.0]"), (GB - 1, "[0.0,1.0]"), (GB, "[1.0,2.0]"), (GB * 9 + 7, "[9.0,10.0]")] {
            let mut out = Vec::new();
            write_json(&key, &schema, bytes, &mut out);
            let expected = format!(r#"{{"ItemCollectionKey":{{"h":{{"S":"a"}}}},"SizeEstimateRangeGB":{range}}}"#);
            assert_eq!(String::from_utf8_lossy(&out), expected);
        }
    }
}
