//! Expressions arrive as trees, which the client has made of their text: `[1, tree, [values]]`, a tree being `[head, operand...]`. They become
//! the plans that text becomes, with the same checks.

use crate::{
    cbor::{Head, Reader, WireError},
    value,
};
use stator_expression::{
    Assignment, Comparator, Condition, ConditionStep, ExpressionError, KeyCondition, Kind, Operand, PATH_DEPTH_MAX,
    Path, Problem, Projection, REPEATED_BYTES_MAX, Step, Test, Update, ValueStep, ValueType,
};
use stator_item::{Value, size::heap_bytes};
use std::cell::Cell;

/// Most operators of an expression, as of its text. No tree is deeper.
const OPERATORS_MAX: usize = 300;
/// The tag of a place in a list, in a path.
const LIST_INDEX: u64 = 3324;
/// The form of all trees.
const FORM: u64 = 1;

/// What a node of a tree is.
pub(crate) mod heads {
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

const UNKNOWN: WireError = WireError::Unexpected("an unknown operator");

/// The plan of a condition, filter or key condition.
pub fn read_condition(bytes: &[u8], kind: Kind) -> Result<Condition, WireError> {
    read_condition_counting(bytes, kind, &Cell::new(0))
}

/// Like [`read_condition`]. `repeated_bytes` counts repeated uses of values over all expressions of a transaction.
pub(crate) fn read_condition_counting(
    bytes: &[u8],
    kind: Kind,
    repeated_bytes: &Cell<usize>,
) -> Result<Condition, WireError> {
    let (mut trees, mut steps) = (Trees::read(bytes, kind, repeated_bytes)?, Vec::new());
    trees.condition(&mut steps)?;
    trees.end()?;
    Condition::from_steps(steps).ok_or(UNKNOWN)
}

/// The plan of a key condition.
pub fn read_key_condition(bytes: &[u8]) -> Result<KeyCondition, WireError> {
    Ok(KeyCondition::of(read_condition(bytes, Kind::KeyCondition)?)?)
}

/// The plan of an update expression.
pub fn read_update(bytes: &[u8]) -> Result<Update, WireError> {
    read_update_counting(bytes, &Cell::new(0))
}

/// Like [`read_update`], with the count of [`read_condition_counting`].
pub(crate) fn read_update_counting(bytes: &[u8], repeated_bytes: &Cell<usize>) -> Result<Update, WireError> {
    let mut trees = Trees::read(bytes, Kind::Update, repeated_bytes)?;
    let mut update = Update::default();
    for _ in 0..trees.tree.array()? {
        trees.action(&mut update)?;
    }
    trees.end()?;
    Ok(update.checked()?)
}

/// The plan of a projection expression. Replies count its paths from zero on.
pub fn read_projection(bytes: &[u8]) -> Result<Projection, WireError> {
    let mut tree = Reader::new(bytes);
    check_form(&mut tree, 2)?;
    let repeated_bytes = &Cell::new(0);
    let mut trees = Trees { kind: Kind::Projection, tree, values: Vec::new(), repeated_bytes, operators: 0 };
    let mut paths = Vec::new();
    for _ in 0..trees.tree.array()? {
        paths.push(trees.whole_path()?);
    }
    trees.end()?;
    Ok(Projection::checked(paths)?)
}

fn check_form(reader: &mut Reader<'_>, length: u64) -> Result<(), WireError> {
    reader.array_of(length)?;
    if reader.unsigned()? == FORM { Ok(()) } else { Err(WireError::Unexpected("an expression of an unknown form")) }
}

/// The trees of one expression, as far as they are not read yet.
struct Trees<'b> {
    kind: Kind,
    tree: Reader<'b>,
    /// What [`heads::VALUE`] refers to, and whether each has been used.
    values: Vec<(Value, bool)>,
    repeated_bytes: &'b Cell<usize>,
    operators: usize,
}

impl<'b> Trees<'b> {
    /// Finds the values, which stand behind the trees.
    fn read(bytes: &'b [u8], kind: Kind, repeated_bytes: &'b Cell<usize>) -> Result<Trees<'b>, WireError> {
        let mut tree = Reader::new(bytes);
        check_form(&mut tree, 3)?;
        let mut behind = tree.clone();
        behind.skip()?;
        let length = tree.rest().len() - behind.rest().len();
        let tree = Reader::new(tree.take(length as u64)?);
        let mut values = Vec::new();
        for _ in 0..behind.array()? {
            values.push((value::read(&mut behind)?, false));
        }
        behind.end()?;
        Ok(Trees { kind, tree, values, repeated_bytes, operators: 0 })
    }

    fn end(&self) -> Result<(), WireError> {
        self.tree.end()
    }

    /// The next node's head, and how many operands it has.
    fn node(&mut self) -> Result<(u64, u64), WireError> {
        let length = self.tree.array()?;
        let operands = length.checked_sub(1).ok_or(UNKNOWN)?;
        let head = self.tree.unsigned()?;
        if !matches!(head, heads::VALUE | heads::PATH) {
            self.operators += 1;
            if self.operators > OPERATORS_MAX {
                return Err(WireError::TooDeep { max: OPERATORS_MAX });
            }
        }
        Ok((head, operands))
    }

    /// Adds a condition in postfix order. Recursion ends with the operators.
    fn condition(&mut self, steps: &mut Vec<ConditionStep>) -> Result<(), WireError> {
        let connective = match self.node()? {
            (heads::AND, 2) => ConditionStep::And,
            (heads::OR, 2) => ConditionStep::Or,
            (heads::NOT, 1) => {
                self.condition(steps)?;
                steps.push(ConditionStep::Not);
                return Ok(());
            }
            (head, operands) => {
                let test = self.test(head, operands)?;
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

    fn test(&mut self, head: u64, operands: u64) -> Result<Test, WireError> {
        Ok(match (head, operands) {
            (heads::EXISTS, 1) => Test::Exists(self.whole_path()?),
            (heads::NOT_EXISTS, 1) => Test::NotExists(self.whole_path()?),
            (heads::HAS_TYPE, 2) => {
                let (path, wanted) = (self.whole_path()?, ValueType::wanted(&self.operand()?));
                let invalid = |problem| ExpressionError::Invalid { kind: self.kind, problem };
                Test::HasType(path, wanted.map_err(invalid)?)
            }
            (heads::BEGINS_WITH, 2) => Test::BeginsWith(self.operand()?, self.operand()?),
            (heads::CONTAINS, 2) => Test::Contains(self.operand()?, self.operand()?),
            (heads::BETWEEN, 3) => Test::Between(self.operand()?, self.operand()?, self.operand()?),
            (heads::IN, 2) => {
                let (operand, mut list) = (self.operand()?, Vec::new());
                for _ in 0..self.tree.array()? {
                    list.push(self.operand()?);
                }
                Test::In(operand, list)
            }
            (head, 2) => Test::Compare(comparator(head).ok_or(UNKNOWN)?, self.operand()?, self.operand()?),
            _ => return Err(UNKNOWN),
        })
    }

    fn operand(&mut self) -> Result<Operand, WireError> {
        match self.node()? {
            (heads::VALUE, 1) => self.value().map(Operand::Value),
            (heads::PATH, elements) => self.path(elements).map(Operand::Path),
            (heads::SIZE, 1) => self.whole_path().map(Operand::Size),
            _ => Err(UNKNOWN),
        }
    }

    fn value(&mut self) -> Result<Value, WireError> {
        let place = usize::try_from(self.tree.unsigned()?).ok();
        let value = place.and_then(|place| self.values.get_mut(place));
        let (value, is_used) = value.ok_or(WireError::Unexpected("a value that is missing"))?;
        if std::mem::replace(is_used, true) {
            self.repeated_bytes.set(self.repeated_bytes.get() + heap_bytes(value));
        }
        if self.repeated_bytes.get() > REPEATED_BYTES_MAX {
            let problem = Problem::SubstitutesTooLarge { bytes_max: REPEATED_BYTES_MAX };
            return Err(ExpressionError::Invalid { kind: self.kind, problem }.into());
        }
        Ok(value.clone())
    }

    fn whole_path(&mut self) -> Result<Path, WireError> {
        match self.node()? {
            (heads::PATH, elements) => self.path(elements),
            _ => Err(WireError::Unexpected("something else than a path")),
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
                    Step::Index(index.map_err(|_| WireError::Unexpected("a place behind every list's end"))?)
                }
                _ => return Err(WireError::Unexpected("a path of something else than names")),
            });
        }
        Path::new(name, steps).map_err(|_| too_deep)
    }

    fn action(&mut self, update: &mut Update) -> Result<(), WireError> {
        let (head, operands) = self.node()?;
        let path = self.whole_path()?;
        match (head, operands) {
            (heads::SET, 2) => {
                let mut value = Vec::new();
                self.right_side(&mut value)?;
                update.sets.push(Assignment { path, value });
            }
            (heads::REMOVE, 1) => update.removes.push(path),
            (heads::ADD | heads::DELETE, 2) => {
                let Operand::Value(value) = self.operand()? else {
                    return Err(WireError::Unexpected("an operand that is no value"));
                };
                let actions = if head == heads::ADD { &mut update.adds } else { &mut update.deletes };
                actions.push((path, value));
            }
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    /// Adds the steps of a value in postfix order.
    fn right_side(&mut self, steps: &mut Vec<ValueStep>) -> Result<(), WireError> {
        let step = match self.node()? {
            (heads::VALUE, 1) => ValueStep::Value(self.value()?),
            (heads::PATH, elements) => ValueStep::Path(self.path(elements)?),
            (heads::IF_NOT_EXISTS, 2) => {
                let path = self.whole_path()?;
                self.right_side(steps)?;
                ValueStep::IfNotExists(path)
            }
            (head @ (heads::LIST_APPEND | heads::PLUS | heads::MINUS), 2) => {
                self.right_side(steps)?;
                self.right_side(steps)?;
                match head {
                    heads::LIST_APPEND => ValueStep::ListAppend,
                    heads::PLUS => ValueStep::Plus,
                    _ => ValueStep::Minus,
                }
            }
            _ => return Err(UNKNOWN),
        };
        steps.push(step);
        Ok(())
    }
}

fn comparator(head: u64) -> Option<Comparator> {
    Some(match head {
        heads::EQUAL => Comparator::Equal,
        heads::NOT_EQUAL => Comparator::NotEqual,
        heads::LESS => Comparator::Less,
        heads::LESS_OR_EQUAL => Comparator::LessOrEqual,
        heads::GREATER => Comparator::Greater,
        heads::GREATER_OR_EQUAL => Comparator::GreaterOrEqual,
        _ => return None,
    })
}
