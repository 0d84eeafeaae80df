//! Resource tags: the rules that all services share. Each service has its own error messages.
//!
//! Source: "Tagging AWS Resources", tag naming limits and requirements.

use std::collections::BTreeMap;

/// The tags of a resource, by key.
pub type Tags = BTreeMap<String, String>;

/// The most tags that a resource can have.
pub const TAGS_MAX: usize = 50;

/// The reason why a tag in a request is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TagError {
    /// The key starts with `aws:`, which is reserved for AWS.
    ReservedKey,
    /// An earlier tag in the request has the same key.
    DuplicateKey,
}

/// Returns whether a key or value matches AWS's pattern for tags, `[\p{L}\p{Z}\p{N}_.:/=+\-@]*`.
pub fn is_tag_text(text: &str) -> bool {
    let is_separator = |character: char| character.is_whitespace() && !character.is_control();
    text.chars()
        .all(|character| character.is_alphanumeric() || is_separator(character) || "_.:/=+-@".contains(character))
}

/// Returns whether a key starts with `aws:`. Case is ignored, as in the condition keys that name a tag.
pub fn is_reserved(key: &str) -> bool {
    key.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("aws:"))
}

/// Removes the keys in `remove` from `tags`, and then adds or overwrites those in `set`.
pub fn apply(tags: &mut Tags, set: Tags, remove: &[String]) {
    tags.retain(|key, _| !remove.contains(key));
    tags.extend(set);
}

/// Validates one tag of a request and adds it to `tags`, which holds the request's earlier tags.
pub fn insert(tags: &mut Tags, key: &str, value: &str) -> Result<(), TagError> {
    if is_reserved(key) {
        return Err(TagError::ReservedKey);
    }
    tags.insert(key.to_owned(), value.to_owned()).map_or(Ok(()), |_| Err(TagError::DuplicateKey))
}

/// The effect of a TagResource or UntagResource request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TagChange {
    /// The tags to add or overwrite.
    pub set: Tags,
    /// The keys of the tags to remove.
    pub remove: Vec<String>,
}

impl TagChange {
    /// Creates a change that adds or overwrites tags (TagResource).
    pub fn tag(set: Tags) -> TagChange {
        TagChange { set, remove: Vec::new() }
    }

    /// Creates a change that removes tags (UntagResource).
    pub fn untag(remove: Vec<String>) -> TagChange {
        TagChange { set: Tags::new(), remove }
    }
}
