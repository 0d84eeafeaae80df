//! Parses one predicate of a condition: a comparison, `BETWEEN`, `IN` or a function call.

use crate::{
    error::{Kind, Problem},
    evaluate::size,
    lexer::TokenKind,
    parser::{ParseResult, Parser},
    plan::{
        condition::{Comparator, Operand, Test, ValueType},
        condition_builder::ConditionBuilder,
        path::Path,
    },
};
use stator_item::{Number, Value};

const SIZE: &str = "size";
const SEARCH_FUNCTIONS: [&str; 2] = ["attribute_exists", "attribute_not_exists"];
const CONDITION_FUNCTIONS: [&str; 4] = [SIZE, "attribute_type", "begins_with", "contains"];
const UPDATE_FUNCTIONS: [&str; 2] = ["if_not_exists", "list_append"];

impl Parser<'_, '_> {
    /// Parses one predicate. Parentheses that enclose only its first operand are already open in `builder`, and are
    /// closed here.
    pub(super) fn test(&mut self, builder: &mut ConditionBuilder) -> ParseResult<Test> {
        let first = if self.at_call() && self.token.text != SIZE {
            let (function, operands) = self.call()?;
            if self.comparator().is_none() && !self.at_keyword("BETWEEN") && !self.at_keyword("IN") {
                let test = function_test(function, operands);
                return Ok(self.unwrap_or_defer(test, Test::Exists(Path::attribute(""))));
            }
            self.defer_error(Problem::FunctionMisplaced(function));
            Operand::Value(Value::Null)
        } else {
            self.single_operand()?
        };
        while self.at_symbol(')')
            && let Some(opening) = builder.pop_parenthesis()
        {
            self.close_pair(opening)?;
        }
        self.rest_of_test(first)
    }

    /// Parses the part of a predicate that follows its first operand.
    fn rest_of_test(&mut self, first: Operand) -> ParseResult<Test> {
        if let Some(comparator) = self.comparator() {
            self.advance();
            self.count_operator();
            let second = self.operand()?;
            return Ok(Test::Compare(comparator, first, second));
        }
        if self.eat_keyword("BETWEEN") {
            self.count_operator();
            return self.between(first);
        }
        if self.eat_keyword("IN") {
            self.count_operator();
            return self.is_in(first);
        }
        let complete = self.token.kind == TokenKind::End || self.at_keyword("AND") || self.at_keyword("OR");
        if complete && matches!(first, Operand::Size(_)) {
            self.defer_error(Problem::FunctionMisplaced(SIZE));
            return Ok(Test::Compare(Comparator::Equal, first.clone(), first));
        }
        Err(self.syntax_error())
    }

    fn between(&mut self, operand: Operand) -> ParseResult<Test> {
        let lower = self.operand()?;
        if !self.eat_keyword("AND") {
            return Err(self.syntax_error());
        }
        let upper = self.operand()?;
        Ok(Test::Between(operand, lower, upper))
    }

    fn is_in(&mut self, operand: Operand) -> ParseResult<Test> {
        self.expect_symbol('(')?;
        let list = self.comma_separated(Parser::operand)?;
        self.expect_symbol(')')?;
        Ok(Test::In(operand, list))
    }

    fn comparator(&self) -> Option<Comparator> {
        match self.token.kind {
            TokenKind::Comparator(comparator) => Some(comparator),
            _ => None,
        }
    }

    /// Parses an operand, optionally enclosed in one pair of parentheses.
    fn operand(&mut self) -> ParseResult<Operand> {
        if !self.eat_symbol('(') {
            return self.single_operand();
        }
        if self.at_symbol('(') {
            return Err(Problem::RedundantParentheses);
        }
        let operand = self.single_operand()?;
        self.expect_symbol(')')?;
        Ok(operand)
    }

    /// Parses a path, a `:value` placeholder or a `size` call.
    fn single_operand(&mut self) -> ParseResult<Operand> {
        if self.at_value() {
            return Ok(Operand::Value(self.value()?));
        }
        if !self.at_call() {
            return Ok(Operand::Path(self.path()?));
        }
        let (function, operands) = self.call()?;
        let size = if function == SIZE { size_of(operands) } else { Err(Problem::FunctionMisplaced(function)) };
        Ok(self.unwrap_or_defer(size, Operand::Value(Value::Null)))
    }

    /// Parses a function call into its name and operands. A nested call is an error, so the recursion is bounded.
    fn call(&mut self) -> ParseResult<(&'static str, Vec<Operand>)> {
        let function = self.function_name();
        self.count_operator();
        self.advance();
        let operands = self.comma_separated(|parser| {
            if parser.at_call() {
                let function = parser.function_name();
                parser.defer_error(Problem::FunctionMisplaced(function));
                return Err(parser.deferred_error.clone().unwrap_or(Problem::FunctionMisplaced(function)));
            }
            parser.operand()
        })?;
        self.expect_symbol(')')?;
        Ok((function, operands))
    }

    /// Consumes a function name and returns it. If the function is unknown or not allowed here, defers an error and
    /// returns `size` as a stand-in.
    fn function_name(&mut self) -> &'static str {
        let (kind, name) = (self.kind, self.advance().text);
        let known = |functions: &[&'static str]| functions.iter().find(|function| **function == name).copied();
        let condition_function = known(&CONDITION_FUNCTIONS);
        let allowed = known(&SEARCH_FUNCTIONS).or(condition_function.filter(|_| kind != Kind::SearchCondition));
        let function = allowed.ok_or_else(|| match condition_function.or_else(|| known(&UPDATE_FUNCTIONS)) {
            Some(function) => Problem::FunctionNotAllowed { kind, function },
            None => Problem::UnknownFunction(name.to_owned()),
        });
        self.unwrap_or_defer(function, SIZE)
    }
}

/// Converts the arguments of a `size` call into an operand. The size of a literal is computed right away.
fn size_of(operands: Vec<Operand>) -> ParseResult<Operand> {
    let [operand] = exactly(SIZE, operands)?;
    match operand {
        Operand::Path(path) => Ok(Operand::Size(path)),
        Operand::Value(value) => match size(&value) {
            Some(size) => Ok(Operand::Value(Value::Number(Number::from_u64(size)))),
            None => Err(Problem::OperandType { operator: SIZE, operand_type: value.type_name() }),
        },
        Operand::Size(_) => Err(Problem::FunctionMisplaced(SIZE)),
    }
}

/// Converts a function call into the corresponding predicate.
fn function_test(function: &'static str, operands: Vec<Operand>) -> ParseResult<Test> {
    Ok(match function {
        "attribute_exists" => {
            let [operand] = exactly(function, operands)?;
            Test::Exists(document_path(function, operand)?)
        }
        "attribute_not_exists" => {
            let [operand] = exactly(function, operands)?;
            Test::NotExists(document_path(function, operand)?)
        }
        "attribute_type" => {
            let [operand, expected_type] = exactly(function, operands)?;
            Test::attribute_type(operand, expected_type)?
        }
        "begins_with" => {
            let [text, start] = exactly(function, operands)?;
            Test::BeginsWith(text, start)
        }
        _ => {
            let [whole, part] = exactly(function, operands)?;
            Test::Contains(whole, part)
        }
    })
}

fn exactly<const COUNT: usize>(operator: &'static str, operands: Vec<Operand>) -> ParseResult<[Operand; COUNT]> {
    operands
        .try_into()
        .map_err(|operands: Vec<Operand>| Problem::OperandsCount { operator, operands_count: operands.len() })
}

fn document_path(function: &'static str, operand: Operand) -> ParseResult<Path> {
    match operand {
        Operand::Path(path) => Ok(path),
        Operand::Value(_) | Operand::Size(_) => Err(Problem::PathRequired(function)),
    }
}

impl Test {
    /// Builds `attribute_type(operand, expected_type)`. The operand may be a path or a literal.
    pub fn attribute_type(operand: Operand, expected_type: Operand) -> Result<Test, Problem> {
        Ok(match operand {
            // A literal needs no item: compare the name of its type with the requested type name.
            Operand::Value(value) => {
                ValueType::from_operand(&expected_type)?;
                let given = Operand::Value(Value::String(value.type_name().to_owned()));
                Test::Compare(Comparator::Equal, given, expected_type)
            }
            operand => {
                Test::HasType(document_path("attribute_type", operand)?, ValueType::from_operand(&expected_type)?)
            }
        })
    }
}
