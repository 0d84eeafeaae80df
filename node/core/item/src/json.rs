//! Reads and writes DynamoDB JSON, in which an attribute value looks like `{"S": "text"}` and an item is an object of
//! such values.
//!
//! When values are read, the recursion depth is bounded by the nesting limit for items. Writing an item directly from
//! its stored encoding produces the same bytes as writing the decoded item.

mod error;
mod read;
#[cfg(test)]
mod tests;
mod text;
mod tree;
mod write;
mod write_encoded;

pub use error::{ErrorKind, ValueError};
pub use read::{binary_from_json, encoded_value_from_json, item_from_json, value_from_json};
pub use text::write_string;
pub use tree::{Entries, Json};
pub use write::{write_item_json, write_value_json};
pub use write_encoded::write_row_item_json;
