//! Text with policy variables, such as `table/${aws:username}`.
//!
//! Source: IAM User Guide, "IAM policy elements: Variables and tags".

use crate::{
    PolicyError,
    key::Key,
    members::syntax,
    pattern::Pattern,
    request::{Evaluation, Unknown},
};
use std::borrow::Cow;

/// The start of a variable.
pub(crate) const OPENING: &str = "${";

/// A resource or a condition value, which becomes a [`Pattern`] once its variables are replaced.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Template {
    /// Each variable, with the text before it.
    variables: Vec<(Pattern, Variable)>,
    /// The text after the last variable.
    tail: Pattern,
}

#[derive(Clone, PartialEq, Debug)]
struct Variable {
    key: Key,
    default: Option<String>,
}

impl Template {
    /// Parses `text`. The flags select whether `${...}` is a variable, and whether `*` and `?` are wildcards.
    pub(crate) fn read(text: &str, has_variables: bool, has_wildcards: bool) -> Result<Template, PolicyError> {
        let push = if has_wildcards { Pattern::push_wildcards } else { Pattern::push_literal };
        let (mut template, mut rest) = (Template::default(), text);
        while let Some((before, after)) = rest.split_once(OPENING).filter(|_| has_variables) {
            push(&mut template.tail, before);
            let (name, default, behind) =
                split_variable(after).ok_or_else(|| syntax(format!("Invalid policy variable in {text}")))?;
            if matches!(name, "*" | "?" | "$") {
                template.tail.push_literal(name);
            } else {
                let variable = Variable { key: Key::new(name), default: default.map(str::to_owned) };
                template.variables.push((std::mem::take(&mut template.tail), variable));
            }
            rest = behind;
        }
        push(&mut template.tail, rest);
        Ok(template)
    }

    /// Replaces the variables with literal text. Returns `None` if a variable has neither a single value nor a default,
    /// in which case the template matches nothing.
    pub(crate) fn expand(&self, evaluation: &Evaluation<'_>) -> Result<Option<Cow<'_, Pattern>>, Unknown> {
        if self.variables.is_empty() {
            return Ok(Some(Cow::Borrowed(&self.tail)));
        }
        let mut pattern = Pattern::default();
        for (before, Variable { key, default }) in &self.variables {
            let values = if key.is_multivalued { Vec::new() } else { evaluation.values(key)? };
            let value: &str = match (&values[..], default) {
                ([], Some(default)) => default,
                ([value], _) => value,
                _ => return Ok(None),
            };
            if !evaluation.budget.spend(value.len()) {
                return Ok(None);
            }
            pattern.push_pattern(before);
            pattern.push_literal(value);
        }
        pattern.push_pattern(&self.tail);
        Ok(Some(Cow::Owned(pattern)))
    }

    /// Returns the condition keys of the variables.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.variables.iter().map(|(_, variable)| &variable.key)
    }
}

impl From<Pattern> for Template {
    fn from(tail: Pattern) -> Template {
        Template { variables: Vec::new(), tail }
    }
}

/// Splits `name}rest` or `name, 'default'}rest` into its parts.
fn split_variable(text: &str) -> Option<(&str, Option<&str>, &str)> {
    let (name, rest) = text.split_at(text.find([',', '}'])?);
    let (default, rest) = match rest.strip_prefix(',') {
        Some(quoted) => {
            let (default, rest) = quoted.trim_start().strip_prefix('\'')?.split_once('\'')?;
            (Some(default), rest.trim_start())
        }
        None => (None, rest),
    };
    let (name, rest) = (name.trim(), rest.strip_prefix('}')?);
    (!name.is_empty()).then_some((name, default, rest))
}
