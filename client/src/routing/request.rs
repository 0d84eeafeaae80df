//! Finds the table and the partition key in the JSON body of a DynamoDB request.

use stator_item::{
    KeyPart, Token,
    json::{Entries, Json, value_from_json},
};

/// Maximum length of `TableName`, which may also be the table's ARN.
const TABLE_NAME_BYTES_MAX: usize = 1_024;

/// The part of a request that holds the partition key.
#[derive(Clone, Copy)]
enum KeySource {
    /// A member that maps attribute names to values.
    Member(&'static str),
    KeyCondition,
}

/// A request for a single partition key of a table.
pub(super) struct KeyedRequest<'a> {
    pub table: String,
    /// Whether the request writes or is a strongly consistent read.
    pub needs_leader: bool,
    source: KeySource,
    body: Entries<'a>,
}

impl<'a> KeyedRequest<'a> {
    /// Returns `None` for other operations, for a Query of an index, and for an invalid body.
    pub fn parse(target: &str, body: &'a [u8]) -> Option<KeyedRequest<'a>> {
        let (source, is_write) = match target.strip_prefix("DynamoDB_20120810.")? {
            "GetItem" => (KeySource::Member("Key"), false),
            "PutItem" => (KeySource::Member("Item"), true),
            "UpdateItem" | "DeleteItem" => (KeySource::Member("Key"), true),
            "Query" => (KeySource::KeyCondition, false),
            _ => return None,
        };
        let Json::Object(body) = Json::parse(body)? else { return None };
        if body.get("IndexName").is_some_and(|index| !index.is_null()) {
            return None;
        }
        let table = body.get("TableName")?.as_str().filter(|name| name.len() <= TABLE_NAME_BYTES_MAX)?.to_owned();
        let needs_leader = is_write || matches!(body.get("ConsistentRead"), Some(Json::Bool(true)));
        Some(KeyedRequest { table, needs_leader, source, body })
    }

    /// Returns the token of the attribute named `key`, or `None` if the request has no valid key value of that name.
    pub fn token(&self, key: &str) -> Option<Token> {
        let json = match self.source {
            KeySource::Member(member) => self.entry(member, key)?,
            KeySource::KeyCondition => self.compared_value(key)?,
        };
        Some(Token::of(&KeyPart::from_value(&value_from_json(json).ok()?)?))
    }

    fn entry(&self, member: &str, name: &str) -> Option<&Json<'a>> {
        self.body.get(member)?.as_object()?.get(name)
    }

    /// Returns the value in the term `key = :value` of the key condition. The node validates the expression, so a
    /// search for that term is enough.
    fn compared_value(&self, key: &str) -> Option<&Json<'a>> {
        let expression = self.body.get("KeyConditionExpression")?.as_str()?;
        let is_separator = |character: char| !character.is_ascii_alphanumeric() && !"_#:".contains(character);
        expression.split('=').zip(expression.split('=').skip(1)).find_map(|(before, after)| {
            let name = before.trim_end().rsplit(is_separator).next()?;
            let name = self.entry("ExpressionAttributeNames", name).and_then(Json::as_str).unwrap_or(name);
            let value = after.trim_start().split(is_separator).next()?;
            self.entry("ExpressionAttributeValues", value).filter(|_| name == key)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use stator_item::Number;

    /// Returns the token of the attribute `pk`, and whether the request needs the leader.
    fn route(operation: &str, mut body: Value) -> Option<(Token, bool)> {
        body["TableName"] = "orders".into();
        let body = body.to_string();
        let request = KeyedRequest::parse(&format!("DynamoDB_20120810.{operation}"), body.as_bytes())?;
        Some((request.token("pk")?, request.needs_leader))
    }

    fn query(expression: &str) -> Value {
        json!({
            "KeyConditionExpression": expression,
            "ExpressionAttributeNames": {"#p": "pk", "#s": "sk"},
            "ExpressionAttributeValues": {":p": {"S": "a"}, ":s": {"S": "b"}},
        })
    }

    fn token_of_a() -> Token {
        Token::of(&KeyPart::String("a".into()))
    }

    #[test]
    fn item_operations_are_routed_by_their_key_and_others_are_not() {
        let (key, token) = (json!({"sk": {"S": "b"}, "pk": {"S": "a"}}), token_of_a());
        assert_eq!(route("GetItem", json!({"Key": key})), Some((token, false)));
        assert_eq!(route("GetItem", json!({"Key": key, "ConsistentRead": true})), Some((token, true)));
        assert_eq!(route("PutItem", json!({"Item": key})), Some((token, true)));
        assert_eq!(route("UpdateItem", json!({"Key": key})), Some((token, true)));
        assert_eq!(route("DeleteItem", json!({"Key": key})), Some((token, true)));
        assert_eq!(route("Scan", json!({"Key": key})), None);
        assert_eq!(route("GetItem", json!({"Key": {"other": {"S": "a"}}})), None);
        assert_eq!(route("GetItem", json!({"Key": {"pk": {"BOOL": true}}})), None);
    }

    #[test]
    fn numbers_are_normalized_and_binaries_decoded_before_hashing() {
        let token = |value: Value| route("GetItem", json!({"Key": {"pk": value}})).map(|(token, _)| token);
        let hundred = Token::of(&KeyPart::Number(Number::parse("100").expect("valid number")));
        for text in ["100", "100.00", "1e2", "0100"] {
            assert_eq!(token(json!({"N": text})), Some(hundred), "{text}");
        }
        assert_eq!(token(json!({"B": "AAE="})), Some(Token::of(&KeyPart::Binary(vec![0, 1].into()))));
    }

    #[test]
    fn query_is_routed_by_its_key_condition_unless_it_reads_an_index() {
        for expression in ["pk = :p", "#p=:p", "#s = :s AND pk = :p", "(sk <= :s) AND (#p = :p)"] {
            assert_eq!(route("Query", query(expression)), Some((token_of_a(), false)), "{expression}");
        }
        for expression in ["", "=", "pk >= :p", "xpk = :p", "pk = :missing"] {
            assert_eq!(route("Query", query(expression)), None, "{expression}");
        }
        let mut of_index = query("pk = :p");
        of_index["IndexName"] = "by-date".into();
        assert_eq!(route("Query", of_index), None);
    }

    proptest! {
        #[test]
        fn key_condition_is_found_after_arbitrary_text(text in "[=<>()#: aé\\t]{0,20}") {
            prop_assert_eq!(route("Query", query(&text)), None);
            prop_assert_eq!(route("Query", query(&format!("{text} pk = :p"))), Some((token_of_a(), false)));
        }
    }
}
