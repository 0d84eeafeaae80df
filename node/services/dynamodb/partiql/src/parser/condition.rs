//! Parses WHERE clauses: predicates combined with AND, OR, NOT and parentheses.

use super::{ParseResult, Parser};
use crate::error::PartiqlError;
use crate::lexer::{Keyword, TokenKind};
use stator_expression::{Comparator, Condition, ConditionBuilder, Operand, Path, Problem, Test, ValueType};
use stator_item::Value;

/// A parsed predicate, and whether it is negated (as in `NOT IN`).
struct ParsedTest {
    test: Test,
    negated: bool,
}

impl Parser<'_> {
    /// Parses an optional WHERE clause.
    pub(super) fn where_clause(&mut self) -> ParseResult<Option<Condition>> {
        if self.eat_keyword(Keyword::Where) { self.condition().map(Some) } else { Ok(None) }
    }

    fn condition(&mut self) -> ParseResult<Condition> {
        let mut joining = ConditionBuilder::default();
        loop {
            loop {
                match () {
                    () if self.eat_symbol("(") => joining.open(self.peek().start),
                    () if self.eat_keyword(Keyword::Not) => joining.not(),
                    () => break,
                }
            }
            let ParsedTest { test, negated } = self.test()?;
            if negated {
                joining.not();
            }
            joining.test(test.checked()?);
            // Leave an unmatched `)` to the caller: it closes the enclosing construct, such as `EXISTS(...)`.
            while self.at_symbol(")") && joining.close().is_some() {
                self.advance();
            }
            match () {
                () if self.eat_keyword(Keyword::And) => joining.and(),
                () if self.eat_keyword(Keyword::Or) => joining.or(),
                () => break,
            }
        }
        joining.finish().ok_or_else(|| self.unexpected())
    }

    fn test(&mut self) -> ParseResult<ParsedTest> {
        if let Some(function) = self.at_call().filter(|function| !function.eq_ignore_ascii_case("size")) {
            self.enter_call();
            return Ok(ParsedTest { test: self.function_test(function)?, negated: false });
        }
        let operand = self.operand()?;
        if let Some(comparator) = self.comparator() {
            self.advance();
            return Ok(ParsedTest { test: Test::Compare(comparator, operand, self.operand()?), negated: false });
        }
        if self.eat_keyword(Keyword::Is) {
            return self.is_test(operand);
        }
        let negated = self.eat_keyword(Keyword::Not);
        if self.eat_keyword(Keyword::Between) {
            let lower = self.operand()?;
            self.expect_keyword(Keyword::And)?;
            return Ok(ParsedTest { test: Test::Between(operand, lower, self.operand()?), negated });
        }
        self.expect_keyword(Keyword::In)?;
        let list = self.list()?.into_iter().map(Operand::Value).collect();
        Ok(ParsedTest { test: Test::In(operand, list), negated })
    }

    /// Parses the rest of `IS [NOT] MISSING` or `IS [NOT] NULL`, after `IS`.
    fn is_test(&mut self, operand: Operand) -> ParseResult<ParsedTest> {
        let Operand::Path(path) = operand else { return Err(self.unexpected()) };
        let negated = self.eat_keyword(Keyword::Not);
        if self.eat_keyword(Keyword::Missing) {
            let test = if negated { Test::Exists(path) } else { Test::NotExists(path) };
            return Ok(ParsedTest { test, negated: false });
        }
        self.expect_keyword(Keyword::Null)?;
        Ok(ParsedTest { test: Test::HasType(path, ValueType::Null), negated })
    }

    /// Parses the list after IN: `(...)`, `[...]`, `<<...>>`, or a parameter that is a list.
    fn list(&mut self) -> ParseResult<Vec<Value>> {
        let list = match () {
            () if self.eat_symbol("(") => self.elements_until(")")?,
            () if self.eat_symbol("[") => self.elements_until("]")?,
            () if self.eat_symbol("<<") => self.elements_until(">>")?,
            () if self.at_symbol("?") => match self.value()?.into_expanded() {
                Value::List(values) => values,
                // Use a dummy value. The missing parameter is reported after the whole statement is parsed.
                _ if self.too_few_parameters => vec![Value::Null],
                value => {
                    return Err(Problem::OperandType { operator: "IN", operand_type: value.type_name() }.into());
                }
            },
            () => return Err(self.unexpected()),
        };
        if list.is_empty() {
            return Err(Problem::OperandsCount { operator: "IN", operands_count: 0 }.into());
        }
        Ok(list)
    }

    /// Parses an operand: a path, a value or `size(path)`.
    fn operand(&mut self) -> ParseResult<Operand> {
        if self.at_value() {
            return Ok(Operand::Value(self.value()?));
        }
        let Some(function) = self.at_call() else { return Ok(Operand::Path(self.path()?)) };
        if !function.eq_ignore_ascii_case("size") {
            return Err(Problem::UnknownFunction(function.to_owned()).into());
        }
        self.enter_call();
        let path = self.path()?;
        self.expect_symbol(")")?;
        Ok(Operand::Size(path))
    }

    /// Parses a boolean function call, such as `begins_with`, after its opening parenthesis.
    fn function_test(&mut self, name: &str) -> ParseResult<Test> {
        let is = |function: &str| name.eq_ignore_ascii_case(function);
        let test = match () {
            () if is("begins_with") => {
                let (path, value) = self.path_and_value()?;
                Test::BeginsWith(Operand::Path(path), Operand::Value(value))
            }
            () if is("contains") => {
                let (path, value) = self.path_and_value()?;
                Test::Contains(Operand::Path(path), Operand::Value(value))
            }
            () if is("attribute_type") => {
                let (path, type_name) = self.path_and_value()?;
                Test::HasType(path, parse_value_type(&type_name)?)
            }
            () => return Err(Problem::UnknownFunction(name.to_owned()).into()),
        };
        self.expect_symbol(")")?;
        Ok(test)
    }

    fn path_and_value(&mut self) -> ParseResult<(Path, Value)> {
        let path = self.path()?;
        self.expect_symbol(",")?;
        Ok((path, self.value()?))
    }

    fn comparator(&self) -> Option<Comparator> {
        if self.peek().kind != TokenKind::Symbol {
            return None;
        }
        Some(match self.peek().text {
            "=" => Comparator::Equal,
            "<>" | "!=" => Comparator::NotEqual,
            "<" => Comparator::Less,
            "<=" => Comparator::LessOrEqual,
            ">" => Comparator::Greater,
            ">=" => Comparator::GreaterOrEqual,
            _ => return None,
        })
    }
}

fn parse_value_type(type_name: &Value) -> Result<ValueType, PartiqlError> {
    match type_name {
        Value::String(name) => ValueType::named(name).ok_or_else(|| Problem::UnknownType(name.clone()).into()),
        value => Err(Problem::OperandType { operator: "attribute_type", operand_type: value.type_name() }.into()),
    }
}
