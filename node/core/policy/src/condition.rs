//! The `Condition` element of a statement, all of whose tests must hold.
//!
//! Source: IAM User Guide, "IAM JSON policy elements: Condition operators" and "Single-valued vs. multivalued context
//! keys".

mod value;

use crate::{
    PolicyError,
    key::{Global, Key},
    members::{malformed, one_or_many, syntax},
    request::{Evaluation, Unknown},
    template::{OPENING, Template},
};
use stator_item::json::Json;
use std::{borrow::Cow, iter};
use value::{Comparison, Matching, PolicyValues, Relation};

/// The condition operators: name, comparison, and whether the result is negated.
const OPERATORS: [(&str, Comparison, bool); 27] = [
    ("StringEquals", Comparison::Text(Matching::Exact), false),
    ("StringNotEquals", Comparison::Text(Matching::Exact), true),
    ("StringEqualsIgnoreCase", Comparison::Text(Matching::IgnoreCase), false),
    ("StringNotEqualsIgnoreCase", Comparison::Text(Matching::IgnoreCase), true),
    ("StringLike", Comparison::Text(Matching::Wildcards), false),
    ("StringNotLike", Comparison::Text(Matching::Wildcards), true),
    ("ArnEquals", Comparison::Text(Matching::Arn), false),
    ("ArnLike", Comparison::Text(Matching::Arn), false),
    ("ArnNotEquals", Comparison::Text(Matching::Arn), true),
    ("ArnNotLike", Comparison::Text(Matching::Arn), true),
    ("NumericEquals", Comparison::Number(Relation::Equal), false),
    ("NumericNotEquals", Comparison::Number(Relation::Equal), true),
    ("NumericLessThan", Comparison::Number(Relation::Less), false),
    ("NumericLessThanEquals", Comparison::Number(Relation::LessOrEqual), false),
    ("NumericGreaterThan", Comparison::Number(Relation::Greater), false),
    ("NumericGreaterThanEquals", Comparison::Number(Relation::GreaterOrEqual), false),
    ("DateEquals", Comparison::Date(Relation::Equal), false),
    ("DateNotEquals", Comparison::Date(Relation::Equal), true),
    ("DateLessThan", Comparison::Date(Relation::Less), false),
    ("DateLessThanEquals", Comparison::Date(Relation::LessOrEqual), false),
    ("DateGreaterThan", Comparison::Date(Relation::Greater), false),
    ("DateGreaterThanEquals", Comparison::Date(Relation::GreaterOrEqual), false),
    ("Bool", Comparison::Flag, false),
    ("IpAddress", Comparison::Network, false),
    ("NotIpAddress", Comparison::Network, true),
    ("BinaryEquals", Comparison::Binary, false),
    ("Null", Comparison::Null, false),
];

/// The prefix of an operator that compares a list of request values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SetOperator {
    ForAllValues,
    ForAnyValue,
}

/// One test of a `Condition` element, as the policy spells it.
pub(crate) struct Entry<'a> {
    operator: &'a str,
    key: &'a str,
    values: Vec<String>,
}

impl Entry<'_> {
    pub(crate) fn has_variable(&self) -> bool {
        self.values.iter().any(|value| value.contains(OPENING))
    }

    fn invalid(&self, value: &str) -> PolicyError {
        syntax(format!("Invalid value for {} of {}: {value}", self.operator, self.key))
    }
}

/// One test of a `Condition` element: an operator applied to one condition key.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Condition {
    pub(crate) key: Key,
    pub(crate) set_operator: Option<SetOperator>,
    /// A request value satisfies the operator if it matches one of these, or none if the operator is negated.
    values: PolicyValues,
    is_negated: bool,
    /// The result for a request that lacks the key.
    pub(crate) holds_if_absent: bool,
}

impl Condition {
    pub(crate) fn read(entry: &Entry<'_>, has_variables: bool) -> Result<Condition, PolicyError> {
        let (set_operator, operator) = match entry.operator.split_once(':') {
            Some(("ForAllValues", operator)) => (Some(SetOperator::ForAllValues), operator),
            Some(("ForAnyValue", operator)) => (Some(SetOperator::ForAnyValue), operator),
            _ => (None, entry.operator),
        };
        let plain = operator.strip_suffix("IfExists").filter(|plain| *plain != "Null");
        let found = OPERATORS.iter().find(|(known, ..)| *known == plain.unwrap_or(operator));
        let (_, comparison, is_negated) =
            *found.ok_or_else(|| syntax(format!("Invalid condition operator: {}", entry.operator)))?;
        if !entry.key.contains(':') {
            return Err(malformed("Conditions must be prefaced by a vendor."));
        }
        let key = Key::new(entry.key);
        let values = PolicyValues::read(entry, comparison, &key, has_variables)?;
        let holds_if_absent = plain.is_some()
            || match (set_operator, &values) {
                (Some(set_operator), _) => set_operator == SetOperator::ForAllValues,
                (None, PolicyValues::Null(flags)) => flags.contains(&true),
                // An absent key matches no value, so negated operators such as `StringNotEquals` are true.
                (None, _) => is_negated,
            };
        Ok(Condition { key, set_operator, values, is_negated, holds_if_absent })
    }

    pub(crate) fn holds(&self, evaluation: &Evaluation<'_>, is_allow: bool) -> bool {
        let Ok(actual) = evaluation.values(&self.key) else { return !is_allow };
        if actual.is_empty() {
            return self.holds_if_absent;
        }
        let (mut patterns, is_forbidden_list) = (Vec::new(), is_allow == self.is_negated);
        for template in self.values.templates() {
            match template.expand(evaluation) {
                Ok(pattern) => patterns.extend(pattern),
                Err(Unknown) if is_forbidden_list => return !is_allow,
                Err(Unknown) => {}
            }
        }
        // Policies find a tag by any spelling of its key, so a `Deny` of that key must cover all spellings.
        let ignores_case = !is_allow && !self.is_negated && self.key.has_tag_keys();
        let is_listed = |value: &str| {
            self.values.contain(value, &patterns, &evaluation.budget)
                || ignores_case && patterns.iter().any(|one| one.matches_ignoring_case(value, &evaluation.budget))
        };
        let is_satisfied =
            |value: &Cow<'_, str>| evaluation.budget.spend(self.values.count()) && is_listed(value) != self.is_negated;
        if !is_allow && !self.is_negated && self.key.global == Some(Global::PrincipalArn) {
            let mut aliases = evaluation.request.caller.role_aliases();
            if aliases.any(|alias| is_satisfied(&Cow::Borrowed(alias))) {
                return true;
            }
        }
        // IAM does not define a list of request values without a set operator. Choose the result that allows less.
        let needs_all = self.set_operator.map_or(is_allow, |set_operator| set_operator == SetOperator::ForAllValues);
        if needs_all { actual.iter().all(is_satisfied) } else { actual.iter().any(is_satisfied) }
    }

    /// Returns whether the operator is `Null`, which compares no values.
    pub(crate) fn is_null(&self) -> bool {
        matches!(self.values, PolicyValues::Null(_))
    }

    /// Returns the tested condition key, and the keys of the variables.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        iter::once(&self.key).chain(self.values.templates().iter().flat_map(Template::keys))
    }
}

/// Checks the structure of a `Condition` element (operators, then keys, then values), and returns its tests.
pub(crate) fn entries<'a>(json: &'a Json<'a>) -> Result<Vec<Entry<'a>>, PolicyError> {
    let wrong = || syntax("A statement's Condition must map each operator to condition keys and their values");
    let mut entries = Vec::new();
    for (operator, keys) in json.as_object().ok_or_else(wrong)?.iter() {
        for (key, values) in keys.as_object().ok_or_else(wrong)?.iter() {
            let values: Option<Vec<String>> = one_or_many(values).iter().map(text_of).collect();
            let values = values.filter(|values| !values.is_empty()).ok_or_else(wrong)?;
            entries.push(Entry { operator, key, values });
        }
    }
    Ok(entries)
}

/// Converts a scalar condition value to text. Policies may write numbers and booleans without quotes.
fn text_of(json: &Json<'_>) -> Option<String> {
    match json {
        Json::String(text) => Some(text.to_string()),
        Json::Number(number) => Some(number.to_string()),
        Json::Bool(flag) => Some(flag.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}
