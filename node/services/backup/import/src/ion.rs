//! Parses records in the subset of Ion text that DynamoDB uses, and in plain JSON, which is also a subset of Ion. A
//! JSON library is not used, because it would round numbers to floats.

mod strings;

use crate::record::{ParseError, Record};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_dynamodb_api::operation::RecordCondition;
use stator_item::{
    Item, Number, NumberError, Value, ValueError,
    value::{NESTING_LEVELS_MAX, check_name},
};
use std::collections::BTreeMap;

/// Parses an Ion record such as `$ion_1_0 {Item:{pk:"a",n:1.}}`. Returns `None` if the text has only version markers
/// and comments.
pub(crate) fn record(text: &str) -> Result<Option<Record>, ParseError> {
    let mut parser = Parser { rest: text, is_ion: true };
    while parser.consume("$ion_1_0") {}
    if parser.rest.is_empty() {
        return Ok(None);
    }
    let (mut item, mut condition) = (None, RecordCondition::default());
    parser.fields(|parser, name| {
        let is_repeated = match name.as_str() {
            "Item" => item.replace(parser.map(NESTING_LEVELS_MAX)?).is_some(),
            "ConditionExpression" => condition.expression.replace(string(parser.value(1)?)?).is_some(),
            "ExpressionAttributeNames" => condition.names.replace(strings_of(parser.map(1)?)?).is_some(),
            "ExpressionAttributeValues" => condition.values.replace(parser.map(NESTING_LEVELS_MAX)?).is_some(),
            _ => return Err(ParseError::malformed(format!("A record has the unknown field {name}"))),
        };
        if is_repeated { Err(ParseError::malformed(format!("A record has the field {name} twice"))) } else { Ok(()) }
    })?;
    let item = item.ok_or_else(|| ParseError::malformed("A record has no Item field"))?;
    Ok(Some(Record { item, condition }))
}

/// Parses a plain JSON object such as `{"pk":"a","n":1}` as an item. Plain JSON cannot express binary values or sets.
pub(crate) fn plain_json(text: &str) -> Result<Record, ParseError> {
    let item = Parser { rest: text, is_ion: false }.map(NESTING_LEVELS_MAX)?;
    Ok(Record { item, ..Record::default() })
}

fn string(value: Value) -> Result<String, ParseError> {
    match value {
        Value::String(text) => Ok(text),
        _ => Err(ParseError::malformed("Expressions and attribute names must be strings")),
    }
}

fn strings_of(map: Item) -> Result<BTreeMap<String, String>, ParseError> {
    map.into_iter().map(|(name, value)| Ok((name, string(value)?))).collect()
}

struct Parser<'t> {
    rest: &'t str,
    is_ion: bool,
}

impl<'t> Parser<'t> {
    fn expected(&self, expectation: &str) -> ParseError {
        let format = if self.is_ion { "DynamoDB Ion" } else { "JSON" };
        let found: String = self.rest.chars().take(20).collect();
        ParseError::malformed(format!("A record is not valid {format}: expected {expectation} at {found:?}"))
    }

    fn skip_whitespace_and_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
            let tail = match self.rest.as_bytes() {
                [b'/', b'/', ..] if self.is_ion => Some(self.rest.split_once(['\n', '\r']).map_or("", |split| split.1)),
                [b'/', b'*', ..] if self.is_ion => self.rest[2..].split_once("*/").map(|split| split.1),
                _ => None,
            };
            let Some(tail) = tail else { return };
            self.rest = tail;
        }
    }

    /// Consumes `token` if it comes next, and returns whether it did.
    fn consume(&mut self, token: &str) -> bool {
        self.skip_whitespace_and_comments();
        self.rest.strip_prefix(token).map(|tail| self.rest = tail).is_some()
    }

    fn require(&mut self, token: &str) -> Result<(), ParseError> {
        if self.consume(token) { Ok(()) } else { Err(self.expected(token)) }
    }

    /// Consumes and returns a number, a keyword or an unquoted symbol.
    fn word(&mut self) -> &'t str {
        let length =
            self.rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"_$.+-".contains(byte)).count();
        let (word, tail) = self.rest.split_at(length);
        self.rest = tail;
        word
    }

    /// Parses a comma-separated sequence between two brackets, calling `each` for every element.
    fn sequence(
        &mut self,
        (open, close): (&str, &str),
        mut each: impl FnMut(&mut Self) -> Result<(), ParseError>,
    ) -> Result<(), ParseError> {
        self.require(open)?;
        while !self.consume(close) {
            each(self)?;
            if !self.consume(",") {
                return self.require(close);
            }
        }
        Ok(())
    }

    fn fields(&mut self, mut each: impl FnMut(&mut Self, String) -> Result<(), ParseError>) -> Result<(), ParseError> {
        self.sequence(("{", "}"), |parser| {
            let name = match parser.string()? {
                Some(name) => name,
                None => parser.symbol()?,
            };
            parser.require(":")?;
            each(parser, name)
        })
    }

    fn symbol(&mut self) -> Result<String, ParseError> {
        if !self.is_ion {
            return Err(self.expected("a name in quotes"));
        }
        if self.consume("'") {
            return self.quoted("'");
        }
        let word = self.word();
        // Reject symbol IDs such as `$10`, because there is no symbol table to look them up in.
        let is_number = word.len() > 1 && word.starts_with('$') && word[1..].bytes().all(|byte| byte.is_ascii_digit());
        let is_name = word.starts_with(|first: char| !first.is_ascii_digit()) && !word.contains(['.', '+', '-']);
        if is_name && !is_number { Ok(word.to_owned()) } else { Err(self.expected("a name")) }
    }

    fn map(&mut self, levels_left: usize) -> Result<Item, ParseError> {
        let mut map = Item::new();
        self.fields(|parser, name| {
            check_name(&name)?;
            map.insert(name, parser.value(levels_left)?);
            Ok(())
        })?;
        Ok(map)
    }

    fn list(&mut self, levels_left: usize) -> Result<Vec<Value>, ParseError> {
        let mut list = Vec::new();
        self.sequence(("[", "]"), |parser| parser.value(levels_left).map(|value| list.push(value)))?;
        Ok(list)
    }

    /// Parses a value that may be nested `levels_left` levels deep, counting the value itself.
    fn value(&mut self, levels_left: usize) -> Result<Value, ParseError> {
        let levels_inside = levels_left.checked_sub(1).ok_or(ValueError::NestedTooDeep)?;
        if let Some(text) = self.string()? {
            return Ok(Value::String(text));
        }
        match self.rest.as_bytes() {
            [b'{', b'{', ..] if self.is_ion => self.blob(),
            [b'{', ..] => self.map(levels_inside).map(Value::Map),
            [b'[', ..] => self.list(levels_inside).map(Value::List),
            [b'$' | b'\'', ..] if self.is_ion => self.set(),
            [b'-' | b'0'..=b'9', ..] => self.number().map(Value::Number),
            _ => {
                let before = self.rest;
                match self.word() {
                    "true" => Ok(Value::Bool(true)),
                    "false" => Ok(Value::Bool(false)),
                    "null" | "null.null" => Ok(Value::Null),
                    _ => Err(Parser { rest: before, ..*self }.expected("a value")),
                }
            }
        }
    }

    fn number(&mut self) -> Result<Number, ParseError> {
        let word = self.word();
        let parsed = match self.is_ion {
            // In Ion, a number without `.` or `d` is an integer, and one with `e` is a float. Only decimals are
            // accepted.
            true if word.contains(['e', 'E']) || !word.contains(['.', 'd', 'D']) => {
                return Err(ParseError::malformed(format!(
                    "A number in Ion must be a decimal, such as 1. or 1d2: {word}"
                )));
            }
            true => Number::parse(&word.replace(['d', 'D'], "e").replace('_', "")),
            false => Number::parse(word),
        };
        parsed.map_err(|error| match error {
            NumberError::NotANumber => ValueError::NotANumber(word.to_owned()).into(),
            error => ValueError::Number(error).into(),
        })
    }

    fn blob(&mut self) -> Result<Value, ParseError> {
        let (base64, tail) = self.rest[2..].split_once("}}").ok_or_else(|| self.expected("}}"))?;
        let base64: Vec<u8> = base64.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let bytes = STANDARD.decode(base64).map_err(|_| self.expected("base64"))?;
        self.rest = tail;
        Ok(Value::Binary(bytes.into()))
    }

    /// Parses a set, which is an annotated list such as `$dynamodb_SS::["x"]`.
    fn set(&mut self) -> Result<Value, ParseError> {
        let annotation = self.symbol()?;
        let (member, if_empty) = match annotation.as_str() {
            "$dynamodb_SS" => ("S", ValueError::EmptyStringSet),
            "$dynamodb_NS" => ("N", ValueError::EmptyNumberSet),
            "$dynamodb_BS" => ("B", ValueError::EmptyBinarySet),
            _ => {
                return Err(ParseError::malformed(format!(
                    "{annotation} is neither a value nor a DynamoDB set annotation"
                )));
            }
        };
        self.require("::")?;
        let other = || {
            ParseError::malformed(format!("A list with the annotation {annotation} contains a value of the wrong type"))
        };
        let mut members = Vec::new();
        self.sequence(("[", "]"), |parser| {
            parser.skip_whitespace_and_comments();
            // Reject a nested set before parsing it, because the recursion would be unbounded.
            if parser.rest.starts_with(['$', '\'']) && !parser.rest.starts_with("'''") {
                return Err(other());
            }
            members.push(Some(parser.value(1)?).filter(|value| value.type_name() == member).ok_or_else(other)?);
            Ok(())
        })?;
        members.sort();
        if members.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(ParseError::invalid("Input collection contains duplicates"));
        }
        Ok(Value::set_of(members).ok_or(if_empty)?)
    }
}
