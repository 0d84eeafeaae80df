//! Parses KeyConditionExpression, a small subset of the condition grammar, and matches it to a key schema.

use crate::{
    error::{ExpressionError, Kind},
    parser::{Parser, parse_whole},
    placeholders::Placeholders,
    plan::{
        condition::{Comparator, Condition, ConditionStep, Operand, Test},
        key_condition::{KeyCondition, KeyTest, RangeCondition, ResolvedCompound, ResolvedKeyCondition},
    },
};
use stator_item::Value;

impl KeyCondition {
    /// Parses a KeyConditionExpression and runs the checks that do not need the key schema.
    pub fn parse(text: &str, placeholders: &Placeholders<'_>) -> Result<KeyCondition, ExpressionError> {
        KeyCondition::of(parse_whole(text, Kind::KeyCondition, placeholders, Parser::condition)?)
    }

    /// Converts a general condition into a key condition. Rejects operators that key conditions do not support.
    pub fn of(condition: Condition) -> Result<KeyCondition, ExpressionError> {
        let mut tests: Vec<(String, KeyTest)> = Vec::new();
        for step in condition.steps {
            match step {
                ConditionStep::And => {}
                ConditionStep::Or => return Err(ExpressionError::KeyOperator("OR")),
                ConditionStep::Not => return Err(ExpressionError::KeyOperator("NOT")),
                ConditionStep::Test(test) => tests.push(key_test(test)?),
            }
        }
        let repeated = |index: usize, name: &String| tests.iter().take(index).any(|(other, _)| other == name);
        if tests.iter().enumerate().any(|(index, (name, _))| repeated(index, name)) {
            return Err(ExpressionError::KeyRepeated);
        }
        Ok(KeyCondition { tests })
    }

    /// Extracts the partition key value and the sort key range from the predicates. The caller must check their types.
    pub fn resolve(&self, hash_name: &str, range_name: Option<&str>) -> Result<ResolvedKeyCondition, ExpressionError> {
        self.check_count(1 + usize::from(range_name.is_some()))?;
        let missing = |name: &str| ExpressionError::KeyMissing(name.to_owned());
        let find = |key_name: &str| self.tests.iter().find(|(name, _)| name == key_name).map(|(_, test)| test);
        let hash = match find(hash_name).ok_or_else(|| missing(hash_name))? {
            KeyTest::Compare(Comparator::Equal, value) => value.clone(),
            _ => return Err(ExpressionError::KeyConditionNotSupported),
        };
        let range = range_name.and_then(find).map(range_condition).transpose()?;
        match range_name {
            Some(name) if self.tests.len() > 1 + usize::from(range.is_some()) => Err(missing(name)),
            _ => Ok(ResolvedKeyCondition { hash, range }),
        }
    }

    fn check_count(&self, attributes_count: usize) -> Result<(), ExpressionError> {
        let conditions_count = self.tests.len();
        if conditions_count > attributes_count {
            return Err(ExpressionError::KeyConditionsCount { conditions_count, attributes_count });
        }
        Ok(())
    }

    /// Like [`resolve`](KeyCondition::resolve), but for a multi-attribute key. Every partition key attribute needs an
    /// equality. A prefix of the sort key attributes may have equalities, followed by at most one other predicate.
    pub fn resolve_compound(
        &self,
        hash_names: &[&str],
        range_names: &[&str],
    ) -> Result<ResolvedCompound, ExpressionError> {
        if let ([hash_name], [] | [_]) = (hash_names, range_names) {
            let ResolvedKeyCondition { hash, range } = self.resolve(hash_name, range_names.first().copied())?;
            return Ok(ResolvedCompound { hash: vec![hash], equal: Vec::new(), range });
        }
        self.check_count(hash_names.len() + range_names.len())?;
        let find = |key_name: &str| self.tests.iter().find(|(name, _)| name == key_name).map(|(_, test)| test);
        let mut hash = Vec::new();
        for name in hash_names {
            match find(name) {
                Some(KeyTest::Compare(Comparator::Equal, value)) => hash.push(value.clone()),
                None if hash_names.len() == 1 => return Err(ExpressionError::KeyMissing((*name).to_owned())),
                _ => return Err(ExpressionError::KeyHashNotEqual((*name).to_owned())),
            }
        }
        let (mut equal, mut range) = (Vec::new(), None);
        for test in range_names.iter().map_while(|name| find(name)) {
            match test {
                KeyTest::Compare(Comparator::Equal, value) => equal.push(value.clone()),
                other => {
                    range = Some(range_condition(other)?);
                    break;
                }
            }
        }
        if hash.len() + equal.len() + usize::from(range.is_some()) == self.tests.len() {
            return Ok(ResolvedCompound { hash, equal, range });
        }
        // Some predicate was not matched to the key schema. It is either on a non-key attribute, or on a sort key
        // attribute that follows one without an equality condition.
        let mut names = Vec::new();
        for name in range_names.iter().skip(equal.len()) {
            if !names.is_empty() && find(name).is_some() {
                return Err(ExpressionError::KeyRangeNotEqual { names, later: (*name).to_owned() });
            }
            names.push((*name).to_owned());
        }
        Err(ExpressionError::KeyConditionNotSupported)
    }
}

fn key_test(test: Test) -> Result<(String, KeyTest), ExpressionError> {
    match test {
        Test::Compare(Comparator::NotEqual, ..) => Err(ExpressionError::KeyOperator("<>")),
        Test::Compare(comparator, Operand::Value(value), operand @ Operand::Path(_)) => {
            Ok((attribute(operand, comparator.symbol())?, KeyTest::Compare(comparator.mirrored(), value)))
        }
        Test::Compare(comparator, operand, value) => {
            let name = attribute(operand, comparator.symbol())?;
            Ok((name, KeyTest::Compare(comparator, literal(value)?)))
        }
        Test::Between(operand, lower, upper) => {
            Ok((attribute(operand, "BETWEEN")?, KeyTest::Between(literal(lower)?, literal(upper)?)))
        }
        Test::BeginsWith(operand, start) => {
            Ok((attribute(operand, "begins_with")?, KeyTest::BeginsWith(literal(start)?)))
        }
        Test::In(..) => Err(ExpressionError::KeyOperator("IN")),
        Test::Exists(_) => Err(ExpressionError::KeyOperator("attribute_exists")),
        Test::NotExists(_) => Err(ExpressionError::KeyOperator("attribute_not_exists")),
        Test::HasType(..) => Err(ExpressionError::KeyOperator("attribute_type")),
        Test::Contains(..) => Err(ExpressionError::KeyOperator("contains")),
    }
}

fn attribute(operand: Operand, operator: &'static str) -> Result<String, ExpressionError> {
    match operand {
        Operand::Path(path) if path.steps().is_empty() => Ok(path.name().to_owned()),
        Operand::Path(_) => Err(ExpressionError::KeyNested),
        Operand::Size(_) => Err(ExpressionError::KeyNestedOperation),
        Operand::Value(_) if matches!(operator, "BETWEEN" | "begins_with") => {
            Err(ExpressionError::KeyNotFirst(operator))
        }
        Operand::Value(_) => Err(ExpressionError::KeyAttributeMissing),
    }
}

fn literal(operand: Operand) -> Result<Value, ExpressionError> {
    match operand {
        Operand::Value(value) => Ok(value),
        Operand::Path(_) => Err(ExpressionError::KeyAttributesSeveral),
        Operand::Size(_) => Err(ExpressionError::KeyNestedOperation),
    }
}

fn range_condition(test: &KeyTest) -> Result<RangeCondition, ExpressionError> {
    Ok(match test.clone() {
        KeyTest::Compare(Comparator::Equal, value) => RangeCondition::Equal(value),
        KeyTest::Compare(Comparator::Less, value) => RangeCondition::Less(value),
        KeyTest::Compare(Comparator::LessOrEqual, value) => RangeCondition::LessOrEqual(value),
        KeyTest::Compare(Comparator::Greater, value) => RangeCondition::Greater(value),
        KeyTest::Compare(Comparator::GreaterOrEqual, value) => RangeCondition::GreaterOrEqual(value),
        KeyTest::Compare(Comparator::NotEqual, _) => return Err(ExpressionError::KeyOperator("<>")),
        KeyTest::Between(lower, upper) => RangeCondition::Between(lower, upper),
        KeyTest::BeginsWith(start) => RangeCondition::BeginsWith(start),
    })
}
