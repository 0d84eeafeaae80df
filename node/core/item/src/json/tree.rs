//! A JSON tree that borrows from its input. Request bodies are parsed into it.

use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Number;
use std::{borrow::Cow, fmt};

/// A JSON value. Strings without escape sequences borrow from the input.
#[derive(Clone, PartialEq, Debug)]
pub enum Json<'a> {
    /// JSON `null`.
    Null,
    /// JSON `true` or `false`.
    Bool(bool),
    /// A JSON number, held as a 64-bit integer or float.
    Number(Number),
    /// A JSON string, with escape sequences decoded.
    String(Cow<'a, str>),
    /// A JSON array.
    Array(Vec<Json<'a>>),
    /// A JSON object.
    Object(Entries<'a>),
}

/// The members of a JSON object, sorted by name. If a name is repeated, the last member wins.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Entries<'a> {
    entries: Vec<(Cow<'a, str>, Json<'a>)>,
}

/// Maximum nesting depth that serde_json accepts.
const LEVELS_MAX: usize = 127;
/// An object with up to this many members is searched linearly. Most names then differ in length, which is cheaper to
/// test than the order that a binary search needs.
const LINEAR_SEARCH_MEMBERS_MAX: usize = 16;

/// Returns the maximum nesting depth of arrays and objects in a JSON text.
fn nesting_depth(text: &[u8]) -> usize {
    let (mut level, mut deepest, mut is_in_string) = (0_usize, 0, false);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            // Skip the escaped character, so that an escaped quote does not end the string.
            b'\\' => drop(bytes.next()),
            b'[' | b'{' if !is_in_string => {
                level += 1;
                deepest = deepest.max(level);
            }
            b']' | b'}' if !is_in_string => level = level.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

impl<'a> Json<'a> {
    /// Parses a complete JSON text. Returns `None` if it is not UTF-8, is not JSON, or nests deeper than 127 levels.
    pub fn parse(text: &'a [u8]) -> Option<Json<'a>> {
        // Validating UTF-8 once for the whole input is cheaper than letting serde_json validate each string.
        serde_json::from_str(std::str::from_utf8(text).ok()?).ok()
    }

    /// Returns whether a text that [`parse`](Json::parse) rejected is valid JSON that only nests too deeply.
    pub fn is_too_deep(text: &[u8]) -> bool {
        // `IgnoredAny` skips values without a depth limit, but also validates less strictly, so check the depth too.
        nesting_depth(text) > LEVELS_MAX && serde_json::from_slice::<IgnoredAny>(text).is_ok()
    }

    /// Returns whether this is JSON `null`.
    pub fn is_null(&self) -> bool {
        matches!(self, Json::Null)
    }

    /// Returns the string, or `None` for other JSON types.
    pub fn as_str(&self) -> Option<&str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    /// Returns the elements of an array, or `None` for other JSON types.
    pub fn as_array(&self) -> Option<&[Json<'a>]> {
        if let Json::Array(elements) = self { Some(elements) } else { None }
    }

    /// Returns the members of an object, or `None` for other JSON types.
    pub fn as_object(&self) -> Option<&Entries<'a>> {
        if let Json::Object(object) = self { Some(object) } else { None }
    }
}

impl<'a> Entries<'a> {
    fn new(mut entries: Vec<(Cow<'a, str>, Json<'a>)>) -> Entries<'a> {
        if !entries.is_sorted_by(|(name, _), (next, _)| name < next) {
            // Of members with the same name, the last must win. Reverse first, because the sort is stable and
            // `dedup_by` keeps the first.
            entries.reverse();
            entries.sort_by(|(name, _), (other, _)| name.cmp(other));
            entries.dedup_by(|(name, _), (kept, _)| name == kept);
        }
        Entries { entries }
    }

    /// Inserts members, replacing existing members with the same names.
    pub fn set_all(&mut self, entries: impl IntoIterator<Item = (&'a str, Json<'a>)>) {
        let mut all = std::mem::take(&mut self.entries);
        all.extend(entries.into_iter().map(|(name, json)| (Cow::Borrowed(name), json)));
        *self = Entries::new(all);
    }

    /// Returns the value of the member `name`.
    pub fn get(&self, name: &str) -> Option<&Json<'a>> {
        if self.entries.len() <= LINEAR_SEARCH_MEMBERS_MAX {
            return self.entries.iter().find(|(other, _)| *other == name).map(|(_, json)| json);
        }
        let index = self.entries.binary_search_by(|(other, _)| other.as_ref().cmp(name)).ok()?;
        self.entries.get(index).map(|(_, json)| json)
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the object has no members.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Iterates over the members in name order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Json<'a>)> {
        self.entries.iter().map(|(name, json)| (name.as_ref(), json))
    }

    /// Iterates over the member values in name order.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &Json<'a>> {
        self.entries.iter().map(|(_, json)| json)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Json<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Json<'a>, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Entries<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entries<'a>, D::Error> {
        match Json::deserialize(deserializer)? {
            Json::Object(entries) => Ok(entries),
            _ => Err(D::Error::custom("expected a JSON object")),
        }
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Json<'de>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'de>, E> {
        Ok(Json::Bool(value))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Json<'de>, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Json<'de>, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Json<'de>, E> {
        Ok(Number::from_f64(number).map_or(Json::Null, Json::Number))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Owned(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut elements: Vec<Json<'de>> = Vec::new();
        while let Some(element) = access.next_element()? {
            // Reserve one slot, because `Vec`'s default of four would double the memory of deeply nested arrays.
            if elements.is_empty() {
                elements.reserve_exact(1);
            }
            elements.push(element);
        }
        Ok(Json::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        // Most objects are attribute values, which have a single member.
        let mut entries = Vec::with_capacity(1);
        while let Some((Name(name), json)) = access.next_entry()? {
            entries.push((name, json));
        }
        Ok(Json::Object(Entries::new(entries)))
    }
}

/// The name of an object member. This wrapper borrows from the input, whereas deserializing a `Cow` always copies.
struct Name<'a>(Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for Name<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Name<'a>, D::Error> {
        deserializer.deserialize_str(NameVisitor)
    }
}

struct NameVisitor;

impl<'de> Visitor<'de> for NameVisitor {
    type Value = Name<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object member name")
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Name<'de>, E> {
        Ok(Name(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Name<'de>, E> {
        Ok(Name(Cow::Owned(text.to_owned())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    fn to_serde_value(json: &Json<'_>) -> Value {
        match json {
            Json::Null => Value::Null,
            Json::Bool(value) => Value::Bool(*value),
            Json::Number(number) => Value::Number(number.clone()),
            Json::String(text) => Value::String(text.clone().into_owned()),
            Json::Array(elements) => Value::Array(elements.iter().map(to_serde_value).collect()),
            Json::Object(object) => {
                assert!(object.iter().all(|(name, json)| object.get(name) == Some(json)), "{object:?}");
                Value::Object(object.iter().map(|(name, json)| (name.to_owned(), to_serde_value(json))).collect())
            }
        }
    }

    /// Asserts that `Json::parse` accepts and rejects the same input as `serde_json::Value`, with an equal result.
    #[track_caller]
    fn check(text: &[u8]) {
        let mut expected = serde_json::from_slice::<Value>(text).ok();
        assert_eq!(Json::parse(text).as_ref().map(to_serde_value), expected, "{}", String::from_utf8_lossy(text));
        // Compare the debug output too, because equality ignores the order of members, which `Json` sorts by name.
        expected.iter_mut().for_each(Value::sort_all_objects);
        let order = |json: &Json<'_>| format!("{:?}", to_serde_value(json));
        assert_eq!(Json::parse(text).as_ref().map(order), expected.map(|value| format!("{value:?}")));
    }

    #[test]
    fn parse_agrees_with_serde_json_on_edge_cases() {
        for text in [
            "",
            " ",
            "{}{}",
            "\u{feff}{}",
            r#"{"a":1,"b":2,"a":3}"#,
            r#"{"b":1,"a":2,"\u0061":3,"b":{"a":[]},"":null}"#,
            r#"{"a":1,}"#,
            r#"{1:2}"#,
            r#""\ud800""#,
            r#""\ud83d\ude00\n""#,
            "\"\u{1}\"",
            "1e999",
            "-0",
            "[18446744073709551615,18446744073709551616,-9223372036854775808,1.5,1E3,-1e-400]",
        ] {
            check(text.as_bytes());
            assert!(!Json::is_too_deep(text.as_bytes()), "{text}");
        }
        for text in [b"\"\xff\"".as_slice(), b"\xff", b"{\"\xc3\":1}", b"\"\xed\xa0\x80\""] {
            check(text);
            assert!(!Json::is_too_deep(text), "{}", String::from_utf8_lossy(text));
        }
        for depth in [126, 127, 128, 129, 100_000] {
            for (open, close) in [("[", "]"), (r#"{"a":"#, "}")] {
                let text = format!(r#"{}"\"]]"{}"#, open.repeat(depth), close.repeat(depth));
                check(text.as_bytes());
                assert_eq!(Json::is_too_deep(text.as_bytes()), depth > LEVELS_MAX, "{depth}");
                assert!(!Json::is_too_deep(&text.as_bytes()[1..]), "invalid JSON must not be reported as too deep");
            }
        }
    }

    #[test]
    fn get_finds_every_member_of_small_and_large_objects() {
        for count in [0, 1, LINEAR_SEARCH_MEMBERS_MAX, LINEAR_SEARCH_MEMBERS_MAX + 1, 100] {
            let members: Vec<String> = (0..count).map(|number| format!(r#""m{number}":{number}"#)).collect();
            let text = format!("{{{}}}", members.join(","));
            check(text.as_bytes());
            let Some(Json::Object(object)) = Json::parse(text.as_bytes()) else { panic!("expected a JSON object") };
            assert_eq!(object.get("mx"), None);
        }
    }

    #[test]
    fn strings_without_escapes_are_borrowed() {
        let json = Json::parse(br#"{"name":"text","escaped\n":"\t"}"#);
        let Some(Json::Object(object)) = &json else { panic!("expected a JSON object") };
        let borrowed = |text: &Cow<'_, str>| matches!(text, Cow::Borrowed(_));
        let found = object.entries.iter().map(|(name, json)| {
            let Json::String(text) = json else { panic!("expected a JSON string") };
            (borrowed(name), borrowed(text))
        });
        assert_eq!(found.collect::<Vec<_>>(), [(false, false), (true, true)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]

        #[test]
        fn parse_agrees_with_serde_json_on_arbitrary_text(
            text in "[\\[\\]{}\":,abu0-9\\\\.eE+ntrulfas \u{e9}-]{0,40}",
        ) {
            check(text.as_bytes());
        }

        #[test]
        fn parse_agrees_with_serde_json_on_valid_and_corrupted_documents(
            value in document(), at: prop::sample::Index, byte: u8, indented: bool,
        ) {
            let mut text =
                if indented { serde_json::to_vec_pretty(&value) } else { serde_json::to_vec(&value) }.unwrap();
            check(&text);
            let at = at.index(text.len());
            text[at] = byte;
            check(&text);
            text.truncate(at);
            check(&text);
        }
    }

    fn document() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            crate::arbitrary::text().prop_map(Value::String),
        ];
        leaf.prop_recursive(5, 40, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::Array),
                prop::collection::vec((crate::arbitrary::text(), inner), 0..5)
                    .prop_map(|entries| Value::Object(entries.into_iter().collect())),
            ]
        })
    }
}
