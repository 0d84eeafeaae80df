//! Parses document paths and values. Substitutes placeholders, and checks for reserved words and excessive depth.

use crate::{
    error::Problem,
    lexer::TokenKind,
    parser::{ParseResult, Parser},
    plan::path::{Path, PathTooDeep, Step},
    reserved::is_reserved,
};
use stator_item::{Value, size::value_size};

impl<'t, 'p> Parser<'t, 'p> {
    /// Parses a document path, such as `a.b[3]`.
    pub(super) fn path(&mut self) -> ParseResult<Path> {
        let name = self.path_name()?;
        let mut steps = Vec::new();
        loop {
            if self.eat_symbol('.') {
                steps.push(Step::Name(self.path_name()?));
            } else if self.eat_symbol('[') {
                steps.push(Step::Index(self.list_index()?));
                self.expect_symbol(']')?;
            } else {
                break;
            }
        }
        let path = Path::new(name, steps);
        let path = path.map_err(|PathTooDeep { elements_count }| Problem::PathTooDeep(elements_count));
        Ok(self.unwrap_or_defer(path, Path::attribute("")))
    }

    fn path_name(&mut self) -> ParseResult<String> {
        let token = self.token;
        match token.kind {
            TokenKind::NamePlaceholder => {
                self.advance();
                let name = self.substitute_name(token.text);
                Ok(self.unwrap_or_defer(name, "").to_owned())
            }
            TokenKind::Word if !self.at_any_keyword() => {
                self.advance();
                if is_reserved(token.text) {
                    self.defer_error(Problem::ReservedWord(token.text.to_owned()));
                }
                Ok(token.text.to_owned())
            }
            _ => Err(self.syntax_error()),
        }
    }

    fn substitute_name(&mut self, placeholder: &str) -> ParseResult<&'p str> {
        let name = self.placeholders.name(placeholder);
        let name = name.ok_or_else(|| Problem::NameNotDefined(placeholder.to_owned()))?;
        self.count_substitution(name.len())?;
        Ok(name)
    }

    fn list_index(&mut self) -> ParseResult<u32> {
        let token = self.token;
        if token.kind != TokenKind::Digits {
            return Err(self.syntax_error());
        }
        self.advance();
        let index = token.text.parse().map_err(|_| Problem::IndexOutOfRange(token.text.to_owned()));
        Ok(self.unwrap_or_defer(index, 0))
    }

    /// Parses a `:value` placeholder and returns its value.
    pub(super) fn value(&mut self) -> ParseResult<Value> {
        let token = self.token;
        if token.kind != TokenKind::ValuePlaceholder {
            return Err(self.syntax_error());
        }
        self.advance();
        let value = self.substitute_value(token.text);
        Ok(self.unwrap_or_defer(value, &Value::Null).clone())
    }

    fn substitute_value(&mut self, placeholder: &str) -> ParseResult<&'p Value> {
        let value = self.placeholders.value(placeholder);
        let value = value.ok_or_else(|| Problem::ValueNotDefined(placeholder.to_owned()))?;
        self.count_substitution(value_size(value))?;
        Ok(value)
    }

    pub(super) fn at_value(&self) -> bool {
        self.token.kind == TokenKind::ValuePlaceholder
    }

    /// Parses one or more comma-separated elements.
    pub(super) fn comma_separated<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<Vec<T>> {
        let mut elements = Vec::new();
        loop {
            elements.push(element(self)?);
            if !self.eat_symbol(',') {
                return Ok(elements);
            }
        }
    }
}
