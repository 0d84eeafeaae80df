//! Parses UpdateExpression: the sections `SET`, `REMOVE`, `ADD` and `DELETE`, each at most once, in any order.

use crate::{
    check::check_paths_disjoint,
    error::{ExpressionError, Kind, Problem},
    lexer::TokenKind,
    parser::{OPERATORS_MAX, ParseResult, Parser, parse_whole},
    placeholders::Placeholders,
    plan::{
        condition::Comparator,
        path::Path,
        update::{Assignment, Update, ValueStep},
    },
};
use stator_item::Value;

/// One clause (`SET`, `REMOVE`, `ADD` or `DELETE`) of an update expression, or `None` if the parser has not seen it.
type Section<T> = Option<Actions<T>>;

struct Actions<T> {
    /// Position of the first token of this `SET`, `REMOVE`, `ADD` or `DELETE` clause.
    start: usize,
    actions: Vec<T>,
}

#[derive(Default)]
struct Sections {
    sets: Section<Assignment>,
    removes: Section<Path>,
    adds: Section<(Path, Value)>,
    deletes: Section<(Path, Value)>,
}

impl Update {
    /// Parses and checks an UpdateExpression.
    pub fn parse(text: &str, placeholders: &Placeholders<'_>) -> Result<Update, ExpressionError> {
        parse_whole(text, Kind::Update, placeholders, |parser| {
            let sections = parser.sections()?;
            parser.end()?;
            sections.check()?;
            Ok(sections.into_update())
        })
    }
}

impl Sections {
    /// Rejects overlapping paths, whether they are in the same clause (such as `SET`) or in different ones.
    fn check(&self) -> ParseResult<()> {
        let sets = numbered_paths(&self.sets, |assignment| &assignment.path);
        let operands =
            numbered_paths(&self.adds, |(path, _)| path).chain(numbered_paths(&self.deletes, |(path, _)| path));
        check_paths_disjoint(sets.chain(numbered_paths(&self.removes, |path| path)).chain(operands))
    }

    fn into_update(self) -> Update {
        fn into_actions<T>(section: Section<T>) -> Vec<T> {
            section.map(|section| section.actions).unwrap_or_default()
        }
        Update {
            sets: into_actions(self.sets),
            removes: into_actions(self.removes),
            adds: into_actions(self.adds),
            deletes: into_actions(self.deletes),
        }
    }
}

/// Returns the paths of one clause (such as `SET`), each with a number that sorts in source order. The numbers of
/// different clauses cannot collide, because a clause has no more actions than tokens.
fn numbered_paths<'s, T>(
    section: &'s Section<T>,
    path: impl Fn(&'s T) -> &'s Path,
) -> impl Iterator<Item = (usize, &'s Path)> {
    section
        .iter()
        .flat_map(|section| (section.start..).zip(&section.actions))
        .map(move |(position, action)| (position, path(action)))
}

const LIST_APPEND: &str = "list_append";
const FUNCTIONS: [&str; 2] = [LIST_APPEND, "if_not_exists"];

/// The type of a `SET` operand, as far as it is known at parse time.
#[derive(Clone, Copy)]
enum StaticType {
    /// The type depends on the item.
    Unknown,
    /// The operand is a literal or a computed value of the named type.
    Known(&'static str),
}

impl Parser<'_, '_> {
    fn sections(&mut self) -> ParseResult<Sections> {
        let mut sections = Sections::default();
        loop {
            if self.eat_keyword("SET") {
                self.section("SET", &mut sections.sets, Parser::assignment)?;
            } else if self.eat_keyword("REMOVE") {
                self.section("REMOVE", &mut sections.removes, Parser::path)?;
            } else if self.eat_keyword("ADD") {
                self.section("ADD", &mut sections.adds, |parser| parser.path_and_value("ADD"))?;
            } else if self.eat_keyword("DELETE") {
                self.section("DELETE", &mut sections.deletes, |parser| parser.path_and_value("DELETE"))?;
            } else {
                break;
            }
        }
        let any = sections.sets.is_some()
            || sections.removes.is_some()
            || sections.adds.is_some()
            || sections.deletes.is_some();
        if any { Ok(sections) } else { Err(self.syntax_error()) }
    }

    fn section<T>(
        &mut self,
        name: &'static str,
        section: &mut Section<T>,
        action: impl FnMut(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<()> {
        let start = self.position;
        let actions = self.comma_separated(action)?;
        if section.is_some() {
            self.defer_error(Problem::SectionRepeated(name));
        }
        *section = Some(Actions { start, actions });
        Ok(())
    }

    fn path_and_value(&mut self, section: &'static str) -> ParseResult<(Path, Value)> {
        let path = self.path()?;
        let value = self.value()?;
        self.count_operator();
        let fits = value.is_set() || (section == "ADD" && matches!(value, Value::Number(_)));
        if !fits {
            self.defer_error(Problem::SectionOperandType { operator: section, operand_type: long_type_name(&value) });
        }
        Ok((path, value))
    }

    fn assignment(&mut self) -> ParseResult<Assignment> {
        let path = self.path()?;
        self.expect(TokenKind::Comparator(Comparator::Equal))?;
        let mut value = Vec::new();
        self.sum(&mut value, 0)?;
        Ok(Assignment { path, value })
    }

    /// Parses one operand, or two operands joined by `+` or `-`.
    fn sum(&mut self, steps: &mut Vec<ValueStep>, depth: usize) -> ParseResult<StaticType> {
        let first = self.set_operand(steps, depth)?;
        let (operator, step) = match () {
            () if self.eat_symbol('+') => ("+", ValueStep::Plus),
            () if self.eat_symbol('-') => ("-", ValueStep::Minus),
            () => return Ok(first),
        };
        self.count_operator();
        let second = self.set_operand(steps, depth)?;
        self.expect_types(operator, "N", [first, second]);
        steps.push(step);
        Ok(StaticType::Known("N"))
    }

    /// Parses an operand of `SET`: a path, a value, a function call, or a sum in parentheses.
    fn set_operand(&mut self, steps: &mut Vec<ValueStep>, depth: usize) -> ParseResult<StaticType> {
        // The limit on the number of operators also bounds the recursion depth: each nesting level has an operator or
        // function, unless its parentheses are redundant.
        if depth > OPERATORS_MAX {
            return Err(Problem::TooManyOperators { operators_count: depth });
        }
        if self.at_value() {
            let value = self.value()?;
            let static_type = StaticType::Known(value.type_name());
            steps.push(ValueStep::Value(value));
            return Ok(static_type);
        }
        let opening = self.position;
        if self.eat_symbol('(') {
            let static_type = self.sum(steps, depth + 1)?;
            self.close_pair(opening)?;
            return Ok(static_type);
        }
        if self.at_call() {
            return self.set_function(steps, depth + 1);
        }
        steps.push(ValueStep::Path(self.path()?));
        Ok(StaticType::Unknown)
    }

    fn set_function(&mut self, steps: &mut Vec<ValueStep>, depth: usize) -> ParseResult<StaticType> {
        let name = self.advance().text;
        let function = FUNCTIONS.into_iter().find(|function| *function == name);
        let function = self.unwrap_or_defer(function.ok_or_else(|| unknown_or_misplaced(name)), LIST_APPEND);
        self.count_operator();
        self.advance();
        let steps_before = steps.len();
        let operands = self.comma_separated(|parser| Ok((parser.set_operand(steps, depth)?, steps.len())))?;
        self.expect_symbol(')')?;
        if steps.iter().skip(steps_before).any(|step| matches!(step, ValueStep::ListAppend)) {
            // Only `if_not_exists` may be nested in another function.
            self.defer_error(Problem::FunctionMisplaced(LIST_APPEND));
        }
        let &[(first, first_end), (second, _)] = operands.as_slice() else {
            self.defer_error(Problem::OperandsCount { operator: function, operands_count: operands.len() });
            return Ok(StaticType::Unknown);
        };
        if function == LIST_APPEND {
            self.expect_types(function, "L", [first, second]);
            steps.push(ValueStep::ListAppend);
            return Ok(StaticType::Known("L"));
        }
        // Move the path into the `IfNotExists` step, which follows the default value in postfix order.
        match steps.get(steps_before..first_end) {
            Some([ValueStep::Path(path)]) => {
                let path = path.clone();
                steps.remove(steps_before);
                steps.push(ValueStep::IfNotExists(path));
            }
            _ => self.defer_error(Problem::PathRequired(function)),
        }
        Ok(StaticType::Unknown)
    }

    fn expect_types(&mut self, operator: &'static str, expected: &'static str, static_types: [StaticType; 2]) {
        for static_type in static_types {
            match static_type {
                StaticType::Known(operand_type) if operand_type != expected => {
                    self.defer_error(Problem::OperandType { operator, operand_type });
                }
                StaticType::Known(_) | StaticType::Unknown => {}
            }
        }
    }
}

fn unknown_or_misplaced(name: &str) -> Problem {
    const CONDITION_FUNCTIONS: [&str; 6] =
        ["attribute_exists", "attribute_not_exists", "attribute_type", "begins_with", "contains", "size"];
    match CONDITION_FUNCTIONS.iter().find(|function| **function == name) {
        Some(function) => Problem::FunctionNotAllowed { kind: Kind::Update, function },
        None => Problem::UnknownFunction(name.to_owned()),
    }
}

/// Returns the type name used in the error messages for `ADD` and `DELETE`.
fn long_type_name(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "STRING",
        Value::Number(_) => "NUMBER",
        Value::Binary(_) => "BINARY",
        Value::Bool(_) => "BOOLEAN",
        Value::Null => "NULL",
        Value::List(_) => "LIST",
        Value::Map(_) => "MAP",
        Value::StringSet(_) => "STRING_SET",
        Value::NumberSet(_) => "NUMBER_SET",
        Value::BinarySet(_) => "BINARY_SET",
        Value::Encoded(encoded) => long_type_name(&encoded.empty()),
    }
}
