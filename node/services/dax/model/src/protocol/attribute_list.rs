//! Attribute lists: lists of attribute names, each with a numeric id. DAX clients send and receive an item as such an
//! id followed by the attribute values, without the names.

use xxhash_rust::xxh3::Xxh3;

/// The id of the empty attribute list. Clients have it built in and never request it.
pub const EMPTY_LIST: u64 = 1;
/// This bit is set in the id of every non-empty list. Ids stay below 2^53, the limit of exact integers in JavaScript.
const NON_EMPTY_LIST_BIT: u64 = 1 << 52;

/// Returns the id of an attribute list. Clients cache ids forever, so the id depends only on the names and their order.
///
/// `salt` resolves hash collisions: start with 0, and increment it while the resulting id belongs to another list.
pub fn attribute_list_id<N: AsRef<str>>(names: &[N], salt: u64) -> u64 {
    if names.is_empty() {
        return EMPTY_LIST;
    }
    let mut hash = Xxh3::with_seed(salt);
    for name in names {
        let name = name.as_ref().as_bytes();
        hash.update(&(name.len() as u64).to_be_bytes());
        hash.update(name);
    }
    NON_EMPTY_LIST_BIT | hash.digest() >> 12
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ids must be stable, because clients keep them across server restarts and upgrades.
    #[test]
    fn attribute_list_ids_are_stable_and_fit_in_a_javascript_integer() {
        assert_eq!(attribute_list_id::<&str>(&[], 0), 1);
        assert_eq!(attribute_list_id(&["title"], 0), 6_351_066_005_723_709);
        assert_eq!(attribute_list_id(&["a", "bc"], 0), 8_095_793_685_484_441);
        let mut ids = vec![
            attribute_list_id(&["a", "bc"], 0),
            attribute_list_id(&["ab", "c"], 0),
            attribute_list_id(&["bc", "a"], 0),
            attribute_list_id(&["a", "bc"], 1),
        ];
        assert!(ids.iter().all(|id| (1 << 52..1 << 53).contains(id)));
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), 4, "the id must depend on name boundaries, name order and the salt");
    }
}
