//! The fuzz target for the rows of buckets and the keys in the store.

use crate::{Part, StoredObject, Upload, blob::parse_segment_key};
use stator_item::row::decode_item;

/// Parses the input as an object's row, as the record of an upload and of a part, and as the key of a segment.
pub fn parse_any(input: &[u8]) {
    if let Some(object) = decode_item(input).ok().as_ref().and_then(StoredObject::from_item) {
        assert_eq!(object.part_sizes().len(), object.blob_ids().count());
    }
    drop((stator_format::decode::<Upload>(input), stator_format::decode::<Part>(input)));
    std::hint::black_box(parse_segment_key([1; 8], &String::from_utf8_lossy(input)));
}
