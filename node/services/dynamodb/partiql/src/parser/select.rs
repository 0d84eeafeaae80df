//! Parses SELECT statements.

use super::{ParseResult, Parser};
use crate::error::PartiqlError;
use crate::lexer::Keyword;
use crate::statement::{Direction, OrderKey, Select};
use stator_expression::Path;

impl Parser<'_> {
    /// Parses a SELECT statement after the `SELECT` keyword.
    pub(super) fn select(&mut self) -> ParseResult<Select> {
        let columns = if self.eat_symbol("*") { None } else { Some(self.comma_separated(Parser::column)?) };
        self.expect_keyword(Keyword::From)?;
        let source = self.source()?;
        let condition = self.where_clause()?;
        let mut order = Vec::new();
        if self.eat_keyword(Keyword::Order) {
            self.expect_keyword(Keyword::By)?;
            order = self.comma_separated(Parser::order_key)?;
        }
        Ok(Select { columns, source, condition, order })
    }

    fn column(&mut self) -> ParseResult<Path> {
        let Some(function) = self.at_call() else { return self.path() };
        let (line, column) = self.position_of(self.peek());
        Err(PartiqlError::FunctionAsColumn { line, column, length: function.len() })
    }

    fn order_key(&mut self) -> ParseResult<OrderKey> {
        let path = self.path()?;
        if !path.steps().is_empty() {
            return Err(self.unexpected());
        }
        let direction = if self.eat_word("DESC") {
            Direction::Descending
        } else {
            self.eat_word("ASC");
            Direction::Ascending
        };
        Ok(OrderKey { name: path.name().to_owned(), direction })
    }
}
