//! Renders key schemas, which table descriptions and stream descriptions share.

use stator_aws::render::{self, List, Object};
use stator_catalog::KeyAttribute;

/// Writes the value of `KeySchema` for a partition key and an optional sort key.
pub fn key_schema(hash: &KeyAttribute, range: Option<&KeyAttribute>, out: &mut Vec<u8>) {
    key_elements(std::slice::from_ref(hash), range.map(std::slice::from_ref).unwrap_or_default(), out);
}

/// Writes the value of `KeySchema` for keys that may consist of several attributes.
pub fn key_elements(hash: &[KeyAttribute], range: &[KeyAttribute], out: &mut Vec<u8>) {
    let elements = hash.iter().map(|attribute| (attribute, "HASH"));
    let elements = elements.chain(range.iter().map(|attribute| (attribute, "RANGE")));
    let mut list = List::begin(out);
    for (attribute, kind) in elements {
        let mut element = Object::begin(list.element());
        render::string(&attribute.name, element.member("AttributeName"));
        render::string(kind, element.member("KeyType"));
        element.end();
    }
    list.end();
}
