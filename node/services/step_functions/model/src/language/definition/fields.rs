//! Readers for each type of field.

use std::ops::RangeInclusive;

use crate::expressions::{Expression, Path, Problem, Root, Template, jsonata};
use serde_json::{Map, Value, json};

use super::{ContextUse, Field, Query, ResultPath, as_integer, parser::Parser};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Language {
    JsonPath,
    Jsonata,
}

impl Language {
    fn name(self) -> &'static str {
        if self == Self::JsonPath { "JSONPath" } else { "JSONata" }
    }
}

/// The member of `$states` that a JSONata field may read besides `input` and `context`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Binding {
    None,
    Result,
    ErrorOutput,
}

/// The members of an object. Those that no reader asks for are reported as unknown.
pub(super) struct Fields<'a> {
    members: &'a Map<String, Value>,
    known: Vec<&'a str>,
    is_rest_ignored: bool,
}

impl<'a> Fields<'a> {
    pub fn get(&mut self, name: &str) -> Option<&'a Value> {
        let (key, value) = self.members.get_key_value(name)?;
        self.known.push(key);
        Some(value)
    }

    pub fn has(&self, name: &str) -> bool {
        self.members.contains_key(name)
    }

    pub fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.members.keys().map(String::as_str)
    }

    /// Suppresses the errors for unknown fields, after an error that makes it impossible to tell which are known.
    pub fn ignore_rest(&mut self) {
        self.is_rest_ignored = true;
    }
}

impl Parser {
    /// Parses an object, which may have a `Comment`, and reports the fields that `parse` did not read.
    pub fn object<'a, T>(
        &mut self,
        value: &'a Value,
        parse: impl FnOnce(&mut Self, &mut Fields<'a>) -> T,
    ) -> Option<T> {
        let Some(members) = value.as_object() else {
            self.invalid("", "Expected a JSON object");
            return None;
        };
        let mut fields = Fields { members, known: Vec::new(), is_rest_ignored: false };
        self.string(&mut fields, "Comment");
        let parsed = parse(self, &mut fields);
        for name in fields.names().filter(|name| !fields.is_rest_ignored && !fields.known.contains(name)) {
            self.invalid(name, format!("Field '{name}' is not supported"));
        }
        Some(parsed)
    }

    /// Parses an array of objects. `parse` also receives the index.
    pub fn objects<T>(
        &mut self,
        fields: &mut Fields<'_>,
        name: &str,
        mut parse: impl FnMut(&mut Self, &mut Fields<'_>, usize) -> Option<T>,
    ) -> Vec<T> {
        let Some(value) = fields.get(name) else { return Vec::new() };
        let may_be_empty = matches!(name, "Retry" | "Catch");
        let Some(items) = value.as_array().filter(|items| may_be_empty || !items.is_empty()) else {
            self.invalid(name, if may_be_empty { "Expected an array" } else { "Expected an array that is not empty" });
            return Vec::new();
        };
        let parse_item = |(index, item)| {
            self.within(&format!("{name}[{index}]"), |parser| parser.object(item, |it, item| parse(it, item, index)))?
        };
        items.iter().enumerate().filter_map(parse_item).collect()
    }

    pub fn require(&mut self, fields: &Fields<'_>, names: &[&str]) {
        for name in names.iter().filter(|name| !fields.has(name)) {
            self.invalid("", format!("The field '{name}' is required but was missing"));
        }
    }

    /// Reports an error if more than one of the fields is present, or none although one is required.
    pub fn exclusive(&mut self, fields: &Fields<'_>, names: &[&str], is_required: bool) {
        let count = names.iter().filter(|name| fields.has(name)).count();
        if count > 1 || (count == 0 && is_required) {
            let quantity = if is_required { "Exactly" } else { "At most" };
            self.invalid("", format!("{quantity} one of these fields must be present: {}", names.join(", ")));
        }
    }

    /// Returns a field that exists in only one query language.
    pub fn only_in<'a>(&mut self, language: Language, fields: &mut Fields<'a>, name: &str) -> Option<&'a Value> {
        let value = fields.get(name)?;
        if self.language != language {
            let (current, other) = (self.language.name(), language.name());
            let reason = format!("field '{name}' is only supported for the '{other}' QueryLanguage");
            self.invalid(name, format!("The QueryLanguage is set to '{current}', but {reason}"));
            return None;
        }
        Some(value)
    }

    pub fn query_language(&mut self, fields: &mut Fields<'_>) -> Language {
        match self.string(fields, "QueryLanguage") {
            None => {}
            Some("JSONata") => return Language::Jsonata,
            Some("JSONPath") if self.default_language == Language::JsonPath => {}
            Some("JSONPath") => self.invalid("QueryLanguage", "A state cannot use JSONPath in a JSONata state machine"),
            Some(_) => self.invalid("QueryLanguage", "Expected \"JSONPath\" or \"JSONata\""),
        }
        self.default_language
    }

    /// Passes on a parsed value, and reports an error if there is none.
    pub fn expect<T>(&mut self, name: &str, expected: &str, parsed: Option<T>) -> Option<T> {
        if parsed.is_none() {
            self.invalid(name, format!("Expected {expected}"));
        }
        parsed
    }

    pub fn string<'a>(&mut self, fields: &mut Fields<'a>, name: &str) -> Option<&'a str> {
        self.expect(name, "a string", fields.get(name)?.as_str())
    }

    pub fn integer(&mut self, fields: &mut Fields<'_>, name: &str, range: RangeInclusive<u64>) -> Option<u64> {
        let number = as_integer(fields.get(name)?).filter(|number| range.contains(number));
        self.expect(name, &format!("an integer from {} to {}", range.start(), range.end()), number)
    }

    /// Parses a path.
    pub fn path(&mut self, name: &str, value: &Value) -> Option<Field> {
        let text = self.expect(name, "a path", value.as_str())?;
        let path = Path::parse(text).map_err(|error| self.invalid(name, error)).ok()?;
        Some(self.field(name, value, Query::Expression(Expression::Path(path))))
    }

    /// Parses a JSONPath-only field such as `SecondsPath`, whose path must name a single value.
    pub fn reference_path(&mut self, fields: &mut Fields<'_>, name: &str) -> Option<Field> {
        let value = self.only_in(Language::JsonPath, fields, name)?;
        let field = self.path(name, value)?;
        let is_reference = matches!(&*field.query, Query::Expression(Expression::Path(path)) if path.is_reference());
        self.expect(name, "a reference path, which names a single value", is_reference.then_some(field))
    }

    /// Parses `InputPath` or `OutputPath`. Returns `None` for `$`, which changes nothing.
    pub fn filter_path(&mut self, fields: &mut Fields<'_>, name: &str) -> Option<Field> {
        match self.only_in(Language::JsonPath, fields, name)? {
            Value::Null => Some(constant(name, json!({}))),
            value if value == "$" => None,
            value => self.path(name, value),
        }
    }

    pub fn result_path(&mut self, fields: &mut Fields<'_>) -> ResultPath {
        let Some(value) = self.only_in(Language::JsonPath, fields, "ResultPath") else { return ResultPath::Replace };
        if value.is_null() {
            return ResultPath::Discard;
        }
        let path = value.as_str().and_then(|text| Path::parse(text).ok());
        let path = path.filter(|path| path.is_reference() && matches!(path.root(), Root::Input));
        let path = self.expect("ResultPath", "null or a reference path into the input, such as $.result", path);
        path.filter(|path| !path.is_identity()).map_or(ResultPath::Replace, ResultPath::Write)
    }

    /// Parses a JSONPath-only field that holds a path or a call of an intrinsic function.
    pub fn expression(&mut self, fields: &mut Fields<'_>, name: &str) -> Option<Field> {
        let value = self.only_in(Language::JsonPath, fields, name)?;
        let text = self.expect(name, "a path or an intrinsic function", value.as_str())?;
        let expression = Expression::parse(text).map_err(|error| self.invalid(name, error)).ok()?;
        Some(self.field(name, value, Query::Expression(expression)))
    }

    /// Parses a payload template of the current language.
    pub fn template(&mut self, name: &str, value: &Value, binding: Binding) -> Option<Field> {
        if self.language == Language::JsonPath {
            let template = Template::parse(value).map_err(|problems| self.problems(name, problems)).ok()?;
            return Some(self.field(name, value, Query::Template(template)));
        }
        let template = jsonata::Template::parse(value).map_err(|problems| self.problems(name, problems)).ok()?;
        if let Some(value) = template.as_constant() {
            return Some(constant(name, value.clone()));
        }
        if template.reads().result && binding != Binding::Result {
            self.invalid(name, "$states.result exists only in Output and Assign of a Task, Parallel or Map state");
        }
        if template.reads().error_output && binding != Binding::ErrorOutput {
            self.invalid(name, "$states.errorOutput exists only in Output and Assign of a catcher");
        }
        self.definition.uses_jsonata = true;
        Some(self.field(name, value, Query::Jsonata(template)))
    }

    /// Parses a field that holds a constant for which `is_valid` is true or, in JSONata mode, an expression.
    pub fn scalar(
        &mut self,
        fields: &mut Fields<'_>,
        name: &str,
        expected: &str,
        is_valid: impl Fn(&Value) -> bool,
    ) -> Option<Field> {
        let value = fields.get(name)?;
        if self.language == Language::Jsonata && is_expression(value) {
            return self.template(name, value, Binding::None);
        }
        self.expect(name, expected, is_valid(value).then(|| constant(name, value.clone())))
    }

    fn problems(&mut self, name: &str, problems: Vec<Problem>) {
        for problem in problems {
            self.invalid(&format!("{name}{}", problem.pointer), problem.message);
        }
    }

    fn field(&mut self, name: &str, source: &Value, query: Query) -> Field {
        let context = match &query {
            Query::Expression(expression) if expression.reads_context() => context_use(source),
            Query::Template(template) if template.reads_context() => context_use(source),
            Query::Jsonata(template) if template.reads().needs_context() => ContextUse::Whole,
            _ => ContextUse::None,
        };
        self.definition.reads_execution_input |= context == ContextUse::Whole;
        Field { name: name.into(), query: Box::new(query), context }
    }
}

pub(super) fn is_expression(value: &Value) -> bool {
    value.as_str().and_then(jsonata::strip_delimiters).is_some()
}

fn constant(name: &str, value: Value) -> Field {
    Field { name: name.into(), query: Box::new(Query::Constant(value.into())), context: ContextUse::None }
}

/// Decides from the text of a JSONPath field whether it can reach `$$.Execution.Input`. In doubt, it can.
fn context_use(source: &Value) -> ContextUse {
    const WITHOUT_INPUT: [&str; 7] =
        [".Task", ".State", ".Map", ".Execution.Id", ".Execution.Name", ".Execution.R", ".Execution.StartTime"];
    let text = source.to_string();
    let is_narrow = text.split("$$").skip(1).all(|rest| WITHOUT_INPUT.iter().any(|it| rest.starts_with(it)));
    if is_narrow { ContextUse::WithoutInput } else { ContextUse::Whole }
}
