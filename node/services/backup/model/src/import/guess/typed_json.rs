//! Detects the layout of a DynamoDB JSON file from a sample of its start, which may be truncated at any byte.
//!
//! An object counts as a DynamoDB JSON item only if all its members look like `"name":{"S":...}`. Read as plain JSON,
//! such an object would have only map attributes, so it could not be an item: a key attribute cannot be a map.

use crate::import::{Format, Layout, envelope::SCAN_MEMBERS};
use Token::{Close, Open, OpenArray, Text};

const TYPES: [&str; 10] = ["S", "N", "B", "BOOL", "NULL", "M", "L", "SS", "NS", "BS"];

/// A JSON token. Commas and colons produce no tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Token<'t> {
    Open,
    OpenArray,
    /// The closing bracket of an object or an array.
    Close,
    /// The content of a string, with escape sequences not decoded.
    Text(&'t [u8]),
    /// A number, a boolean or null.
    Scalar,
}

/// Detects the DynamoDB JSON layout of `text`. Returns `None` if the text is not DynamoDB JSON.
pub(super) fn guess(text: &[u8]) -> Option<Format> {
    let tokens = tokens(text);
    let is_write = |name: &[u8]| name == b"PutRequest" || name == b"DeleteRequest";
    let layout = match tokens.as_slice() {
        [Open, Text(b"Item"), item @ ..] if is_item(item) => return Some(Format::DynamoDbJson),
        [OpenArray, Open, Text(b"Item"), item @ ..] if is_item(item) => Layout::WrappedItems,
        [Open, Text(_), OpenArray, Open, Text(request), Open, ..]
        | [Open, Text(b"RequestItems"), Open, Text(_), OpenArray, Open, Text(request), Open, ..]
            if is_write(request) =>
        {
            Layout::BatchWriteInput
        }
        [OpenArray, item @ ..] | item if is_item(item) => Layout::Items,
        [Open, members @ ..] if is_scan_page(members) => Layout::ScanOutput,
        _ => return None,
    };
    Some(Format::TypedJson(layout))
}

/// Splits `text` into JSON tokens. An unterminated string at the end is dropped.
fn tokens(mut text: &[u8]) -> Vec<Token<'_>> {
    let is_scalar = |byte: &u8| !byte.is_ascii_whitespace() && !b"{}[],:\"".contains(byte);
    let mut tokens = Vec::new();
    while let Some(byte) = text.split_off_first() {
        match byte {
            b'{' => tokens.push(Open),
            b'[' => tokens.push(OpenArray),
            b'}' | b']' => tokens.push(Close),
            b'"' => {
                let Some(length) = string_length(text) else { break };
                tokens.push(Text(&text[..length]));
                text = &text[length + 1..];
            }
            _ if is_scalar(byte) => {
                tokens.push(Token::Scalar);
                text = &text[text.iter().take_while(|byte| is_scalar(byte)).count()..];
            }
            _ => {}
        }
    }
    tokens
}

/// Returns the number of bytes before the closing quote, or `None` if the string is unterminated.
fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        match text.get(at)? {
            b'"' => return Some(at),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Returns the tokens that follow the first JSON value, or an empty slice if that value is truncated.
fn after_value<'a, 't>(mut tokens: &'a [Token<'t>]) -> &'a [Token<'t>] {
    let mut depth = 0_i64;
    while let Some(token) = tokens.split_off_first() {
        depth += i64::from(matches!(token, Open | OpenArray)) - i64::from(*token == Close);
        if depth <= 0 {
            break;
        }
    }
    tokens
}

fn is_one_of(names: &[&str], name: &[u8]) -> bool {
    names.iter().any(|known| known.as_bytes() == name)
}

/// Returns whether the JSON tokens start with an object whose values all have a DynamoDB type descriptor, as in
/// `{"S":...}`. The object may be truncated.
fn is_item(tokens: &[Token<'_>]) -> bool {
    let Some((Open, mut members)) = tokens.split_first() else { return false };
    let mut has_attribute = false;
    loop {
        match members {
            [Text(_), Open, Text(name), value @ ..] if is_one_of(&TYPES, name) => match after_value(value) {
                [Close, rest @ ..] => (members, has_attribute) = (rest, true),
                rest => return rest.is_empty(),
            },
            [] | [Close, ..] | [Text(_)] | [Text(_), Open] => return has_attribute,
            _ => return false,
        }
    }
}

/// Returns whether an object's members are those of a Scan response whose `Items` are empty or in DynamoDB JSON.
fn is_scan_page(mut members: &[Token<'_>]) -> bool {
    let mut has_items = false;
    while let [Text(name), value @ ..] = members {
        match value {
            _ if !is_one_of(&SCAN_MEMBERS, name) => return false,
            _ if *name != b"Items" => {}
            [OpenArray, items @ ..] if items.first() == Some(&Close) || is_item(items) => has_items = true,
            _ => return false,
        }
        members = after_value(value);
    }
    has_items
}
