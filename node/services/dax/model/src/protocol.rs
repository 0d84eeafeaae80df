//! The wire protocol of DynamoDB Accelerator (DAX), as used by AWS's clients. Decodes bytes into requests with keys,
//! values and parsed, validated expressions.
//!
//! Guarantees: for any input, decoding never panics, uses memory proportional to the bytes received, and has a bounded
//! nesting depth. This crate does not depend on tables, connections or the cache.
//!
//! Source: there is no public specification. The behaviour was observed with AWS's clients for Python, JavaScript and
//! Go.

mod attribute_list;
mod cbor;
mod count;
mod expression;
mod frame;
mod key;
mod lex_decimal;
mod message;
mod number;
mod options;
mod request;
#[cfg(test)]
mod tests;
mod value;

pub use attribute_list::{EMPTY_LIST, attribute_list_id};
pub use cbor::{Head, WireError, write_bytes, write_float, write_head, write_text};
pub use count::{ValueCounts, count_values, memory_bytes};
pub use expression::{read_condition, read_key_condition, read_projection, read_update};
pub use frame::Framer;
pub use key::{KeyTypes, read_key, read_key_argument, write_key};
pub use message::{MessageFramer, Method};
pub use options::{Options, Setting};
pub use request::{
    Authorization, ItemRequest, PageRequest, Request, TableKeys, TableWrites, TransactionAction, TransactionGet,
    TransactionWrite, Values,
};
pub use value::{read_attributes, read_value, write_attributes, write_value};
