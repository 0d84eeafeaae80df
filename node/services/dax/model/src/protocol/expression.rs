//! Decodes expressions. DAX clients parse the expression text themselves and send a syntax tree, `[1, tree, [values]]`,
//! in which each node is `[opcode, operand...]`. A tree yields the same parsed expression as the text would, and passes
//! the same validation.

use crate::protocol::{
    cbor::{Head, Reader, WireError},
    value,
};
use stator_expression::{
    Assignment, Comparator, Condition, ConditionStep, ExpressionError, KeyCondition, Kind, Operand, PATH_DEPTH_MAX,
    Path, Problem, Projection, REPEATED_BYTES_MAX, Step, Test, Update, ValueStep,
};
use stator_item::{Value, size::heap_bytes};
use std::cell::Cell;

/// Maximum number of operators in an expression, the same as for expression text. This also bounds the depth of a tree.
const OPERATORS_MAX: usize = 300;
/// The CBOR tag that marks a list index in a document path.
const LIST_INDEX: u64 = 3324;
/// The format version, which is the first element of every encoded expression.
const FORMAT_VERSION: u64 = 1;

/// The opcodes of the nodes in an expression tree.
pub(crate) mod opcodes {
    pub const EQUAL: u64 = 0;
    pub const NOT_EQUAL: u64 = 1;
    pub const LESS: u64 = 2;
    pub const GREATER_OR_EQUAL: u64 = 3;
    pub const GREATER: u64 = 4;
    pub const LESS_OR_EQUAL: u64 = 5;
    pub const AND: u64 = 6;
    pub const OR: u64 = 7;
    pub const NOT: u64 = 8;
    pub const BETWEEN: u64 = 9;
    pub const IN: u64 = 10;
    pub const EXISTS: u64 = 11;
    pub const NOT_EXISTS: u64 = 12;
    pub const HAS_TYPE: u64 = 13;
    pub const BEGINS_WITH: u64 = 14;
    pub const CONTAINS: u64 = 15;
    pub const SIZE: u64 = 16;
    pub const VALUE: u64 = 17;
    pub const PATH: u64 = 18;
    pub const SET: u64 = 19;
    pub const ADD: u64 = 20;
    pub const DELETE: u64 = 21;
    pub const REMOVE: u64 = 22;
    pub const IF_NOT_EXISTS: u64 = 23;
    pub const LIST_APPEND: u64 = 24;
    pub const PLUS: u64 = 25;
    pub const MINUS: u64 = 26;
}

const UNKNOWN_OPERATOR: WireError = WireError::Unexpected("unknown operator in an expression");

/// Decodes and validates a condition, filter or key condition expression, as selected by `kind`.
pub fn read_condition(bytes: &[u8], kind: Kind) -> Result<Condition, WireError> {
    read_condition_counting(bytes, kind, &Cell::new(0))
}

/// Like [`read_condition`], but adds the size of values that are referenced more than once to `repeated_bytes`, so that
/// all expressions of a transaction share one limit on that size.
pub(crate) fn read_condition_counting(
    bytes: &[u8],
    kind: Kind,
    repeated_bytes: &Cell<usize>,
) -> Result<Condition, WireError> {
    let (mut tree_reader, mut steps) = (TreeReader::read(bytes, kind, repeated_bytes)?, Vec::new());
    tree_reader.condition(&mut steps)?;
    tree_reader.end()?;
    Condition::from_steps(steps).ok_or(UNKNOWN_OPERATOR)
}

/// Decodes and validates a key condition expression.
pub fn read_key_condition(bytes: &[u8]) -> Result<KeyCondition, WireError> {
    Ok(KeyCondition::of(read_condition(bytes, Kind::KeyCondition)?)?)
}

/// Decodes and validates an update expression.
pub fn read_update(bytes: &[u8]) -> Result<Update, WireError> {
    read_update_counting(bytes, &Cell::new(0))
}

/// Like [`read_update`], but adds the size of values that are referenced more than once to `repeated_bytes`, so that
/// all expressions of a transaction share one limit on that size.
pub(crate) fn read_update_counting(bytes: &[u8], repeated_bytes: &Cell<usize>) -> Result<Update, WireError> {
    let mut tree_reader = TreeReader::read(bytes, Kind::Update, repeated_bytes)?;
    let mut update = Update::default();
    for _ in 0..tree_reader.tree.array()? {
        tree_reader.action(&mut update)?;
    }
    tree_reader.end()?;
    Ok(update.checked()?)
}

/// Decodes and validates a projection expression. Replies refer to the projected paths by their zero-based index.
pub fn read_projection(bytes: &[u8]) -> Result<Projection, WireError> {
    let mut tree = Reader::new(bytes);
    check_header(&mut tree, 2)?;
    let repeated_bytes = &Cell::new(0);
    let mut tree_reader = TreeReader { kind: Kind::Projection, tree, values: Vec::new(), repeated_bytes, operators: 0 };
    let mut paths = Vec::new();
    for _ in 0..tree_reader.tree.array()? {
        paths.push(tree_reader.path_node()?);
    }
    tree_reader.end()?;
    Ok(Projection::checked(paths)?)
}

fn check_header(reader: &mut Reader<'_>, length: u64) -> Result<(), WireError> {
    reader.array_of(length)?;
    if reader.unsigned()? == FORMAT_VERSION {
        Ok(())
    } else {
        Err(WireError::Unexpected("unknown expression format version"))
    }
}

/// A recursive-descent reader for the syntax tree of one expression.
struct TreeReader<'b> {
    kind: Kind,
    tree: Reader<'b>,
    /// The values that [`opcodes::VALUE`] nodes refer to by index, each with a flag that is set on first use.
    values: Vec<(Value, bool)>,
    repeated_bytes: &'b Cell<usize>,
    operators: usize,
}

impl<'b> TreeReader<'b> {
    /// Creates a reader for an encoded expression. First decodes the value list, which follows the tree.
    fn read(bytes: &'b [u8], kind: Kind, repeated_bytes: &'b Cell<usize>) -> Result<TreeReader<'b>, WireError> {
        let mut tree = Reader::new(bytes);
        check_header(&mut tree, 3)?;
        let mut values_reader = tree.clone();
        values_reader.skip()?;
        let length = tree.rest().len() - values_reader.rest().len();
        let tree = Reader::new(tree.take(length as u64)?);
        let mut values = Vec::new();
        for _ in 0..values_reader.array()? {
            values.push((value::read(&mut values_reader)?, false));
        }
        values_reader.end()?;
        Ok(TreeReader { kind, tree, values, repeated_bytes, operators: 0 })
    }

    fn end(&self) -> Result<(), WireError> {
        self.tree.end()
    }

    /// Reads the start of the next tree node and returns its opcode and number of operands.
    fn node(&mut self) -> Result<(u64, u64), WireError> {
        let length = self.tree.array()?;
        let operands = length.checked_sub(1).ok_or(UNKNOWN_OPERATOR)?;
        let opcode = self.tree.unsigned()?;
        if !matches!(opcode, opcodes::VALUE | opcodes::PATH) {
            self.operators += 1;
            if self.operators > OPERATORS_MAX {
                return Err(WireError::TooDeep { max: OPERATORS_MAX });
            }
        }
        Ok((opcode, operands))
    }

    /// Reads a condition and appends it to `steps` in postfix order. `OPERATORS_MAX` bounds the recursion.
    fn condition(&mut self, steps: &mut Vec<ConditionStep>) -> Result<(), WireError> {
        let connective = match self.node()? {
            (opcodes::AND, 2) => ConditionStep::And,
            (opcodes::OR, 2) => ConditionStep::Or,
            (opcodes::NOT, 1) => {
                self.condition(steps)?;
                steps.push(ConditionStep::Not);
                return Ok(());
            }
            (opcode, operands) => {
                let test = self.test(opcode, operands)?;
                let invalid = |problem| ExpressionError::Invalid { kind: self.kind, problem };
                steps.push(ConditionStep::Test(test.checked().map_err(invalid)?));
                return Ok(());
            }
        };
        self.condition(steps)?;
        self.condition(steps)?;
        steps.push(connective);
        Ok(())
    }

    fn test(&mut self, opcode: u64, operands: u64) -> Result<Test, WireError> {
        Ok(match (opcode, operands) {
            (opcodes::EXISTS, 1) => Test::Exists(self.path_node()?),
            (opcodes::NOT_EXISTS, 1) => Test::NotExists(self.path_node()?),
            (opcodes::HAS_TYPE, 2) => {
                let (operand, expected_type) = (self.operand()?, self.operand()?);
                let invalid = |problem| ExpressionError::Invalid { kind: self.kind, problem };
                Test::attribute_type(operand, expected_type).map_err(invalid)?
            }
            (opcodes::BEGINS_WITH, 2) => Test::BeginsWith(self.operand()?, self.operand()?),
            (opcodes::CONTAINS, 2) => Test::Contains(self.operand()?, self.operand()?),
            (opcodes::BETWEEN, 3) => Test::Between(self.operand()?, self.operand()?, self.operand()?),
            (opcodes::IN, 2) => {
                let (operand, mut list) = (self.operand()?, Vec::new());
                for _ in 0..self.tree.array()? {
                    list.push(self.operand()?);
                }
                Test::In(operand, list)
            }
            (opcode, 2) => Test::Compare(comparator(opcode).ok_or(UNKNOWN_OPERATOR)?, self.operand()?, self.operand()?),
            _ => return Err(UNKNOWN_OPERATOR),
        })
    }

    fn operand(&mut self) -> Result<Operand, WireError> {
        match self.node()? {
            (opcodes::VALUE, 1) => self.value().map(Operand::Value),
            (opcodes::PATH, elements) => self.path(elements).map(Operand::Path),
            (opcodes::SIZE, 1) => self.path_node().map(Operand::Size),
            _ => Err(UNKNOWN_OPERATOR),
        }
    }

    fn value(&mut self) -> Result<Value, WireError> {
        let value_index = usize::try_from(self.tree.unsigned()?).ok();
        let value = value_index.and_then(|value_index| self.values.get_mut(value_index));
        let (value, is_used) = value.ok_or(WireError::Unexpected("an expression refers to a missing value"))?;
        if std::mem::replace(is_used, true) {
            self.repeated_bytes.set(self.repeated_bytes.get() + heap_bytes(value));
        }
        if self.repeated_bytes.get() > REPEATED_BYTES_MAX {
            let problem = Problem::ExpandedPlaceholdersTooLarge { bytes_max: REPEATED_BYTES_MAX };
            return Err(ExpressionError::Invalid { kind: self.kind, problem }.into());
        }
        Ok(value.clone())
    }

    fn path_node(&mut self) -> Result<Path, WireError> {
        match self.node()? {
            (opcodes::PATH, elements) => self.path(elements),
            _ => Err(WireError::Unexpected("expected a document path")),
        }
    }

    fn path(&mut self, elements: u64) -> Result<Path, WireError> {
        let too_deep = WireError::TooDeep { max: PATH_DEPTH_MAX };
        if !(1..=PATH_DEPTH_MAX as u64).contains(&elements) {
            return Err(too_deep);
        }
        let name = self.tree.text()?;
        let mut steps = Vec::new();
        for _ in 1..elements {
            steps.push(match self.tree.head()? {
                Head::Text(length) => Step::Name(self.tree.utf8(length)?.to_owned()),
                Head::Tag(LIST_INDEX) => {
                    let index = u32::try_from(self.tree.unsigned()?);
                    Step::Index(index.map_err(|_| WireError::Unexpected("a list index is too large"))?)
                }
                _ => return Err(WireError::Unexpected("a path element is neither a name nor a list index")),
            });
        }
        Path::new(name, steps).map_err(|_| too_deep)
    }

    fn action(&mut self, update: &mut Update) -> Result<(), WireError> {
        let (opcode, operands) = self.node()?;
        let path = self.path_node()?;
        match (opcode, operands) {
            (opcodes::SET, 2) => {
                let mut value = Vec::new();
                self.right_side(&mut value)?;
                update.sets.push(Assignment { path, value });
            }
            (opcodes::REMOVE, 1) => update.removes.push(path),
            (opcodes::ADD | opcodes::DELETE, 2) => {
                let Operand::Value(value) = self.operand()? else {
                    return Err(WireError::Unexpected("the operand of ADD or DELETE is not a value"));
                };
                let actions = if opcode == opcodes::ADD { &mut update.adds } else { &mut update.deletes };
                actions.push((path, value));
            }
            _ => return Err(UNKNOWN_OPERATOR),
        }
        Ok(())
    }

    /// Reads the right-hand side of a SET action and appends it to `steps` in postfix order.
    fn right_side(&mut self, steps: &mut Vec<ValueStep>) -> Result<(), WireError> {
        let steps_before = steps.len();
        let step = match self.node()? {
            (opcodes::VALUE, 1) => ValueStep::Value(self.value()?),
            (opcodes::PATH, elements) => ValueStep::Path(self.path(elements)?),
            (opcodes::IF_NOT_EXISTS, 2) => {
                let path = self.path_node()?;
                self.right_side(steps)?;
                ValueStep::IfNotExists(path)
            }
            (opcode @ (opcodes::LIST_APPEND | opcodes::PLUS | opcodes::MINUS), 2) => {
                self.right_side(steps)?;
                self.right_side(steps)?;
                match opcode {
                    opcodes::LIST_APPEND => ValueStep::ListAppend,
                    opcodes::PLUS => ValueStep::Plus,
                    _ => ValueStep::Minus,
                }
            }
            _ => return Err(UNKNOWN_OPERATOR),
        };
        // As in an UpdateExpression, only `if_not_exists` may be nested in another function.
        let is_function = matches!(step, ValueStep::IfNotExists(_) | ValueStep::ListAppend);
        if is_function && steps.iter().skip(steps_before).any(|step| matches!(step, ValueStep::ListAppend)) {
            let problem = Problem::FunctionMisplaced("list_append");
            return Err(ExpressionError::Invalid { kind: self.kind, problem }.into());
        }
        steps.push(step);
        Ok(())
    }
}

fn comparator(opcode: u64) -> Option<Comparator> {
    Some(match opcode {
        opcodes::EQUAL => Comparator::Equal,
        opcodes::NOT_EQUAL => Comparator::NotEqual,
        opcodes::LESS => Comparator::Less,
        opcodes::LESS_OR_EQUAL => Comparator::LessOrEqual,
        opcodes::GREATER => Comparator::Greater,
        opcodes::GREATER_OR_EQUAL => Comparator::GreaterOrEqual,
        _ => return None,
    })
}
