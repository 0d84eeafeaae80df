//! A JSON value with expressions in it: the part that the templates of both query languages share.

use crate::expressions::{Budget, Error, MAX_BYTES, MAX_DEPTH, Problem, error::excerpt, limits::Meter};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeSet};

/// Validation of a template stops after this many problems.
const PROBLEMS_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Tree {
    Constant(Value),
    /// The index of an expression. The indexes rise in the order of the text.
    Expression(usize),
    Array(Vec<Tree>),
    Object(Vec<(String, Tree)>),
}

/// The rules by which a query language marks and parses expressions.
pub(crate) trait Syntax {
    type Expression;

    /// Returns the name that a member has in the result.
    fn result_name(name: &str) -> &str;

    /// Returns `None` if the value is no expression. `name` is the name of the member that holds it, if any.
    fn parse(&mut self, name: Option<&str>, value: &Value) -> Option<Result<Self::Expression, String>>;
}

impl Tree {
    pub fn parse<S: Syntax>(value: &Value, syntax: &mut S) -> Result<(Tree, Vec<S::Expression>), Vec<Problem>> {
        let mut parser = Parser { syntax, location: Vec::new(), expressions: Vec::new(), problems: Vec::new() };
        let tree = parser.tree(None, value);
        if parser.problems.is_empty() { Ok((tree, parser.expressions)) } else { Err(parser.problems) }
    }

    /// Builds the value, with `evaluate` for each expression's index. Each part is measured before it is copied.
    pub fn build<'a>(
        &self,
        budget: &Budget,
        mut evaluate: impl FnMut(usize) -> Result<Cow<'a, Value>, Error>,
    ) -> Result<Value, Error> {
        self.build_part(0, &mut Meter::new(MAX_BYTES), budget, &mut evaluate)
    }

    fn build_part<'a>(
        &self,
        depth: usize,
        meter: &mut Meter,
        budget: &Budget,
        evaluate: &mut dyn FnMut(usize) -> Result<Cow<'a, Value>, Error>,
    ) -> Result<Value, Error> {
        match self {
            Tree::Constant(value) => meter.charge(value, depth, budget).map(|_| value.clone()),
            Tree::Expression(index) => {
                let value = evaluate(*index)?;
                meter.charge(&value, depth, budget).map(|_| value.into_owned())
            }
            Tree::Array(items) => {
                meter.add_container(items.len(), depth)?;
                budget.spend(1)?;
                items.iter().map(|item| item.build_part(depth + 1, meter, budget, evaluate)).collect()
            }
            Tree::Object(members) => {
                meter.add_container(members.len(), depth)?;
                meter.add_bytes(members.len())?;
                let build = |(name, member): &(String, Tree)| {
                    meter.add_string(name)?;
                    budget.spend_on_text(name)?;
                    Ok((name.clone(), member.build_part(depth + 1, meter, budget, evaluate)?))
                };
                members.iter().map(build).collect()
            }
        }
    }

    /// Returns the location of an expression, such as `/Item/id`.
    pub fn pointer(&self, index: usize) -> Option<String> {
        match self {
            Tree::Constant(_) => None,
            Tree::Expression(own) => (*own == index).then(String::new),
            Tree::Array(items) => {
                items.iter().enumerate().find_map(|(number, item)| Some(format!("/{number}{}", item.pointer(index)?)))
            }
            Tree::Object(members) => {
                members.iter().find_map(|(name, member)| Some(format!("/{name}{}", member.pointer(index)?)))
            }
        }
    }
}

struct Parser<'a, S: Syntax> {
    syntax: &'a mut S,
    /// The names and indexes that lead to the current value.
    location: Vec<String>,
    expressions: Vec<S::Expression>,
    problems: Vec<Problem>,
}

impl<S: Syntax> Parser<'_, S> {
    fn tree(&mut self, name: Option<&str>, value: &Value) -> Tree {
        if self.problems.len() >= PROBLEMS_MAX {
            return Tree::Constant(Value::Null);
        }
        match (self.syntax.parse(name, value), value) {
            (Some(Ok(expression)), _) => {
                self.expressions.push(expression);
                Tree::Expression(self.expressions.len() - 1)
            }
            (Some(Err(message)), _) => self.refuse(message),
            (None, Value::Array(_) | Value::Object(_)) if self.location.len() >= MAX_DEPTH => {
                self.refuse(format!("at most {MAX_DEPTH} arrays and objects can be nested"))
            }
            (None, Value::Array(items)) => {
                let item = |(index, item): (usize, _)| self.inside(index.to_string(), |parser| parser.tree(None, item));
                Tree::Array(items.iter().enumerate().map(item).collect())
            }
            (None, Value::Object(members)) => {
                let (mut names, mut trees) = (BTreeSet::new(), Vec::new());
                for (name, member) in members {
                    let result_name = S::result_name(name);
                    let tree = self.inside(name.clone(), |parser| match names.insert(result_name) {
                        true => parser.tree(Some(name), member),
                        false => parser.refuse(format!("the field '{}' is given twice", excerpt(result_name))),
                    });
                    trees.push((result_name.to_owned(), tree));
                }
                Tree::Object(trees)
            }
            (None, scalar) => Tree::Constant(scalar.clone()),
        }
    }

    fn inside(&mut self, step: String, parse: impl FnOnce(&mut Self) -> Tree) -> Tree {
        self.location.push(step);
        let tree = parse(self);
        self.location.pop();
        tree
    }

    fn refuse(&mut self, message: String) -> Tree {
        if self.problems.len() < PROBLEMS_MAX {
            let pointer: String = self.location.iter().flat_map(|step| ["/", step]).collect();
            self.problems.push(Problem { pointer: excerpt(&pointer), message });
        }
        Tree::Constant(Value::Null)
    }
}
