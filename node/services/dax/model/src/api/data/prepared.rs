//! Parsed GetItem requests that a connection reuses, like prepared statements. An application's requests mostly differ
//! only in their key, so the table name and the options need to be parsed and validated only once.

use super::{DaxItem, Reply, key_attributes, key_types, settings};
use crate::protocol::{ItemRequest, Method, Request, read_key_argument};
use bytes::Bytes;
use stator_catalog::{KeySchema, TableDescription};
use stator_dynamodb_model::api::{ApiError, operation::GetItem};
use stator_item::Item;

/// Maximum number of prepared requests of one connection.
const COUNT_MAX: usize = 4;
/// Maximum total size of their table and options arguments. Parsed, they take up to about a hundred times as much.
const ARGUMENT_BYTES_MAX: usize = 256;

/// The prepared GetItem requests of one connection, oldest first.
#[derive(Default)]
pub struct PreparedGets(Vec<PreparedGet>);

/// A validated GetItem request whose key can be replaced.
pub struct PreparedGet {
    table_argument: Vec<u8>,
    options_argument: Vec<u8>,
    request: ItemRequest,
    input: GetItem,
}

impl PreparedGets {
    /// Returns the prepared request for the arguments of a GetItem, which still needs [`PreparedGet::set_key`]. Returns
    /// `None` if the arguments are too long or invalid.
    pub fn prepare(&mut self, arguments: &[Bytes]) -> Option<&mut PreparedGet> {
        let [table, _, options] = arguments else { return None };
        let is_same = |known: &PreparedGet| known.table_argument == table[..] && known.options_argument == options[..];
        if let Some(position) = self.0.iter().position(is_same) {
            return self.0.get_mut(position);
        }
        let bytes_left = ARGUMENT_BYTES_MAX.checked_sub(table.len() + options.len())?;
        let Ok(Request::GetItem(request)) = Request::read(Method::GetItem, arguments) else { return None };
        let input = {
            let settings = settings::read(Some(request.table.as_str()), &request.options).ok()?;
            GetItem::from_dax(settings.members(), Item::new(), request.options.projection.clone()).ok()?
        };
        while self.0.len() >= COUNT_MAX || self.argument_bytes() > bytes_left {
            self.0.remove(0);
        }
        self.0.push(PreparedGet { table_argument: table.to_vec(), options_argument: options.to_vec(), request, input });
        self.0.last_mut()
    }

    fn argument_bytes(&self) -> usize {
        self.0.iter().map(|known| known.table_argument.len() + known.options_argument.len()).sum()
    }
}

impl PreparedGet {
    /// Returns the operation, with the key that was set last.
    pub fn input(&self) -> &GetItem {
        &self.input
    }

    /// Replaces the key with the one in the arguments of a GetItem. Returns `None` if it does not match the schema.
    pub fn set_key(&mut self, arguments: &[Bytes], schema: &KeySchema) -> Option<()> {
        let key = read_key_argument(arguments.get(1)?, key_types(schema)).ok()?;
        let (attributes, item) = (key_attributes(&key, schema), self.input.key_mut());
        // The previous key has other attributes if the table was recreated with another schema.
        item.retain(|old, _| attributes.iter().any(|(name, _)| *name == old.as_str()));
        for (name, value) in attributes {
            if let Some(old) = item.get_mut(name) {
                *old = value;
            } else {
                item.insert(name.to_owned(), value);
            }
        }
        Some(())
    }

    /// Encodes the partition's result as a DAX reply.
    pub fn reply(
        &self,
        table: &TableDescription,
        answer: &stator_commands::Reply,
        reply: &mut Reply<'_>,
    ) -> Result<(), ApiError> {
        self.input.reply(&self.request, table, answer, reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        api::data::References,
        protocol::{write_bytes, write_key},
    };
    use stator_dynamodb_model::api::operation::Tables;
    use stator_item::{Key, KeyPart, Number};
    use std::sync::Arc;

    const NO_OPTIONS: &[u8] = b"\xf6";
    const CONSISTENT_READ: &[u8] = b"\xbf\x02\xf5\xff";

    fn arguments(table: &str, artist: &str, options: &[u8]) -> Vec<Bytes> {
        let key = Key { hash: KeyPart::String(artist.to_owned()), range: Some(KeyPart::Number(Number::from_i64(1))) };
        let (mut encoded_key, mut table_argument, mut key_argument) = (Vec::new(), Vec::new(), Vec::new());
        write_key(&key, &mut encoded_key);
        write_bytes(table.as_bytes(), &mut table_argument);
        write_bytes(&encoded_key, &mut key_argument);
        vec![table_argument.into(), key_argument.into(), Bytes::copy_from_slice(options)]
    }

    #[test]
    fn prepared_request_equals_the_parsed_one_after_changes_of_key_options_and_schema() {
        let (mut table, mut prepared) = (stator_dynamodb_model::api::fuzz::table(), PreparedGets::default());
        for (hash_name, artist, options) in [
            ("artist", "a", NO_OPTIONS),
            ("artist", "b", CONSISTENT_READ),
            ("artist", "c", NO_OPTIONS),
            ("singer", "d", NO_OPTIONS),
        ] {
            hash_name.clone_into(&mut table.key.hash.name);
            let arguments = arguments("music", artist, options);
            let Ok(Request::GetItem(request)) = Request::read(Method::GetItem, &arguments) else {
                panic!("the request should be a valid GetItem")
            };
            let tables = Tables::from([(table.name.clone(), Arc::new(table.clone()))]);
            let parsed = GetItem::checked(&request, &References { tables, ..References::default() });
            let get = prepared.prepare(&arguments).expect("the request should be valid");
            assert_eq!(get.set_key(&arguments, &table.key), Some(()));
            assert_eq!(Ok(get.input()), parsed.as_ref());
        }
        assert_eq!(prepared.0.len(), 2);
    }

    #[test]
    fn prepared_requests_stay_within_their_limits_and_exclude_invalid_ones() {
        let mut prepared = PreparedGets::default();
        for length in 3..=250 {
            assert!(prepared.prepare(&arguments(&"t".repeat(length), "a", NO_OPTIONS)).is_some(), "{length}");
            assert!(prepared.0.len() <= COUNT_MAX && prepared.argument_bytes() <= ARGUMENT_BYTES_MAX);
        }
        assert!(prepared.prepare(&arguments(&"t".repeat(255), "a", NO_OPTIONS)).is_none());
        assert!(prepared.prepare(&arguments("music", "a", b"\x07")).is_none());
    }
}
