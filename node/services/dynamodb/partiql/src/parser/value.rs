//! Parses values, which are literals or `?` parameters.

use super::{ParseResult, Parser};
use crate::error::PartiqlError;
use crate::lexer::{Keyword, TokenKind};
use stator_item::value::{NESTING_LEVELS_MAX, check_name};
use stator_item::{Item, Number, Value};
use std::collections::BTreeSet;

impl Parser<'_> {
    /// Returns whether the current token starts a value rather than a path.
    pub(super) fn at_value(&self) -> bool {
        match self.peek().kind {
            TokenKind::Text | TokenKind::Number => true,
            TokenKind::Symbol => matches!(self.peek().text, "?" | "[" | "{" | "<<" | "-" | "+"),
            TokenKind::Keyword(keyword) => matches!(keyword, Keyword::True | Keyword::False | Keyword::Null),
            _ => false,
        }
    }

    pub(super) fn value(&mut self) -> ParseResult<Value> {
        self.nested_value(NESTING_LEVELS_MAX)
    }

    /// Parses a value that is nested at most `levels_left` levels deep, counting the value itself.
    fn nested_value(&mut self, levels_left: usize) -> ParseResult<Value> {
        let levels_inside = levels_left.checked_sub(1).ok_or(PartiqlError::NestedTooDeep)?;
        let token = self.peek();
        match token.kind {
            TokenKind::Text => {
                self.advance();
                Ok(Value::String(token.unquoted().into_owned()))
            }
            TokenKind::Number => Ok(Value::Number(self.number()?)),
            TokenKind::Symbol => self.composite(token.text, levels_inside).map(Value::into_encoded),
            TokenKind::Keyword(keyword) => {
                let value = match keyword {
                    Keyword::True => Value::Bool(true),
                    Keyword::False => Value::Bool(false),
                    Keyword::Null => Value::Null,
                    _ => return Err(self.unexpected()),
                };
                self.advance();
                Ok(value)
            }
            _ => Err(self.unexpected()),
        }
    }

    /// Parses a value that starts with a symbol: a parameter, signed number, list, map or set.
    fn composite(&mut self, symbol: &str, levels_inside: usize) -> ParseResult<Value> {
        if !matches!(symbol, "?" | "[" | "{" | "<<" | "-" | "+") {
            return Err(self.unexpected());
        }
        self.advance();
        match symbol {
            "?" => self.parameter(levels_inside + 1),
            "-" => Ok(Value::Number(self.number()?.negated())),
            "+" => Ok(Value::Number(self.number()?)),
            "[" => Ok(Value::List(self.elements("]", |parser| parser.nested_value(levels_inside))?)),
            "{" => Ok(Value::Map(self.map(levels_inside)?)),
            _ => set(self.elements(">>", Parser::member)?),
        }
    }

    /// Parses a set member, which cannot be a list, map or set.
    fn member(&mut self) -> ParseResult<Value> {
        if ["[", "{", "<<"].iter().any(|open| self.at_symbol(open)) {
            return Err(PartiqlError::SetMixed);
        }
        self.nested_value(1)
    }

    /// Returns the value for a `?`. If no parameter is left, returns null, and the error is reported after the whole
    /// statement is parsed.
    fn parameter(&mut self, levels_left: usize) -> ParseResult<Value> {
        let Some(value) = self.parameters.next() else {
            self.too_few_parameters = true;
            return Ok(Value::Null);
        };
        if levels_left < NESTING_LEVELS_MAX && value.nests_deeper(levels_left) {
            return Err(PartiqlError::NestedTooDeep);
        }
        Ok(value.clone())
    }

    fn number(&mut self) -> ParseResult<Number> {
        let token = self.peek();
        if token.kind != TokenKind::Number {
            return Err(self.unexpected());
        }
        self.advance();
        Number::parse(token.text).map_err(PartiqlError::Number)
    }

    /// Parses comma-separated values and consumes the closing symbol `close`.
    pub(super) fn elements_until(&mut self, close: &str) -> ParseResult<Vec<Value>> {
        self.elements(close, Parser::value)
    }

    fn elements(
        &mut self,
        close: &str,
        element: impl FnMut(&mut Self) -> ParseResult<Value>,
    ) -> ParseResult<Vec<Value>> {
        if self.eat_symbol(close) {
            return Ok(Vec::new());
        }
        let elements = self.comma_separated(element)?;
        self.expect_symbol(close)?;
        Ok(elements)
    }

    /// Parses the entries of a map after its opening brace. If a name is repeated, the last value wins.
    pub(super) fn map(&mut self, levels_inside: usize) -> ParseResult<Item> {
        let mut map = Item::new();
        if self.eat_symbol("}") {
            return Ok(map);
        }
        loop {
            let token = self.peek();
            if token.kind != TokenKind::Text && token.kind != TokenKind::Quoted {
                return Err(self.unexpected());
            }
            let name = token.unquoted().into_owned();
            check_name(&name)?;
            self.advance();
            self.expect_symbol(":")?;
            map.insert(name, self.nested_value(levels_inside)?);
            if !self.eat_symbol(",") {
                break;
            }
        }
        self.expect_symbol("}")?;
        Ok(map)
    }
}

fn set(members: Vec<Value>) -> ParseResult<Value> {
    if members.is_empty() {
        return Err(PartiqlError::SetEmpty("string"));
    }
    let is_repeated = members.iter().collect::<BTreeSet<_>>().len() < members.len();
    let set = Value::set_of(members).ok_or(PartiqlError::SetMixed)?;
    if is_repeated { Err(PartiqlError::SetDuplicates) } else { Ok(set) }
}
