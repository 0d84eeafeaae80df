//! Parses ConditionExpression and FilterExpression: predicates combined with `AND`, `OR`, `NOT` and parentheses.

mod predicate;

use crate::{
    check,
    error::{ExpressionError, Kind},
    parser::{ParseResult, Parser, parse_whole},
    placeholders::Placeholders,
    plan::{condition::Condition, condition_builder::ConditionBuilder},
};

impl Condition {
    /// Parses and validates a ConditionExpression or FilterExpression. `kind` selects the name used in error messages.
    pub fn parse(text: &str, kind: Kind, placeholders: &Placeholders<'_>) -> Result<Condition, ExpressionError> {
        parse_whole(text, kind, placeholders, Parser::condition)
    }
}

impl Parser<'_, '_> {
    pub(super) fn condition(&mut self) -> ParseResult<Condition> {
        let mut builder = ConditionBuilder::default();
        loop {
            self.predicate_prefix(&mut builder);
            let test = self.test(&mut builder)?;
            let checked = match self.kind {
                Kind::SearchCondition => check::search_test(&test),
                _ => check::test(&test),
            };
            self.unwrap_or_defer(checked, ());
            builder.test(test);
            while self.at_symbol(')') {
                let opening = builder.close().ok_or_else(|| self.syntax_error())?;
                self.close_pair(opening)?;
            }
            match () {
                () if self.eat_keyword("AND") => builder.and(),
                () if self.eat_keyword("OR") => builder.or(),
                () => break,
            }
            self.count_operator();
        }
        builder.finish().ok_or_else(|| self.syntax_error())
    }

    /// Consumes any `NOT` keywords and opening parentheses before a predicate.
    fn predicate_prefix(&mut self, builder: &mut ConditionBuilder) {
        loop {
            if self.at_symbol('(') {
                builder.open(self.position);
                self.advance();
            } else if self.eat_keyword("NOT") {
                self.count_operator();
                builder.not();
            } else {
                return;
            }
        }
    }
}
