//! Parses SELECT statements.

use super::{ParseResult, Parser};
use crate::partiql::{
    error::PartiqlError,
    lexer::Keyword,
    statement::{Direction, OrderKey, Select},
};
use stator_expression::Path;

impl Parser<'_> {
    /// Parses a SELECT statement after the `SELECT` keyword.
    pub(super) fn select(&mut self) -> ParseResult<Select> {
        let columns = if self.tokens.eat_symbol("*") { None } else { Some(self.comma_separated(Parser::column)?) };
        self.tokens.expect_keyword(Keyword::From)?;
        let source = self.source()?;
        self.alias()?;
        let condition = self.where_clause()?;
        let mut order = Vec::new();
        if self.tokens.eat_keyword(Keyword::Order) {
            self.tokens.expect_keyword(Keyword::By)?;
            order = self.comma_separated(Parser::order_key)?;
        }
        Ok(Select { columns, source, condition, order })
    }

    fn column(&mut self) -> ParseResult<Path> {
        if let Some(function) = self.tokens.at_call() {
            let (line, column) = self.tokens.position_of(self.tokens.peek());
            return Err(PartiqlError::FunctionAsColumn { line, column, length: function.len() });
        }
        let path = self.path()?;
        self.alias()?;
        Ok(path)
    }

    fn order_key(&mut self) -> ParseResult<OrderKey> {
        let path = self.path()?;
        if !path.steps().is_empty() {
            return Err(self.tokens.unexpected());
        }
        let direction = if self.tokens.eat_word("DESC") {
            Direction::Descending
        } else {
            self.tokens.eat_word("ASC");
            Direction::Ascending
        };
        Ok(OrderKey { name: path.name().to_owned(), direction })
    }
}
