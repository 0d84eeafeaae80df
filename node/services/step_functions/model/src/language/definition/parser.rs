//! The structure of a definition: scopes, state names, transitions and the scopes of variables.
//!
//! The parser reports an error and goes on with a placeholder, so that one call finds many errors. The result is
//! discarded if there was any.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    Definition, Diagnostic, MAX_SECONDS, MachineType, StateDefinition,
    fields::{Fields, Language},
    location,
};

const MAX_DIAGNOSTICS: usize = 100;
const MAX_NAME_CHARACTERS: usize = 80;
const MISSING_TARGET: &str = "MISSING_TRANSITION_TARGET";

/// The top level, a branch of a Parallel state, or the item processor of a Map state.
#[derive(Default)]
struct Scope {
    parent: Option<usize>,
    states: BTreeMap<String, usize>,
    /// The first state that assigns each variable.
    variables: BTreeMap<String, usize>,
}

pub(super) struct Parser {
    pub definition: Definition,
    /// The language of the state that is being parsed.
    pub language: Language,
    /// The language of the top level. It is the default for every state, also inside a Parallel or Map state.
    pub default_language: Language,
    /// The index of the state that is being parsed.
    state: usize,
    scope: usize,
    scopes: Vec<Scope>,
    names: BTreeSet<String>,
    /// TestState parses one state, whose transitions may name any state.
    is_single_state: bool,
    location: String,
    diagnostics: Vec<Diagnostic>,
}

pub(super) fn parse_machine(document: &Value, machine_type: MachineType) -> Result<Definition, Vec<Diagnostic>> {
    let mut parser = Parser::new(machine_type);
    parser.object(document, |parser, fields| {
        parser.default_language = parser.query_language(fields);
        if parser.string(fields, "Version").is_some_and(|version| version != "1.0") {
            parser.invalid("Version", "The only version is \"1.0\"");
        }
        parser.definition.timeout_seconds = parser.integer(fields, "TimeoutSeconds", 1..=MAX_SECONDS);
        parser.definition.start = parser.states(fields, None);
    });
    parser.finish()
}

pub(super) fn parse_single_state(document: &Value) -> Result<Definition, Vec<Diagnostic>> {
    let mut parser = Parser::new(MachineType::Standard);
    parser.is_single_state = true;
    parser.add_state("StateName", None);
    parser.definition.states[0] = StateDefinition { name: "StateName".into(), ..parser.state(document) };
    parser.finish()
}

impl Parser {
    fn new(machine_type: MachineType) -> Self {
        let definition = Definition {
            machine_type,
            uses_jsonata: false,
            timeout_seconds: None,
            reads_execution_input: false,
            start: 0,
            states: Vec::new(),
        };
        Self {
            definition,
            language: Language::JsonPath,
            default_language: Language::JsonPath,
            state: 0,
            scope: 0,
            scopes: vec![Scope::default()],
            names: BTreeSet::new(),
            is_single_state: false,
            location: String::new(),
            diagnostics: Vec::new(),
        }
    }

    fn finish(mut self) -> Result<Definition, Vec<Diagnostic>> {
        self.check_variables();
        if self.diagnostics.is_empty() { Ok(self.definition) } else { Err(self.diagnostics) }
    }

    /// Reports an error in `field` of the current object, or in the object itself if `field` is empty.
    pub fn report(&mut self, code: &'static str, field: &str, message: impl Into<String>) {
        if self.diagnostics.len() < MAX_DIAGNOSTICS {
            let separator = if field.is_empty() { "" } else { "/" };
            self.diagnostics.push(Diagnostic::new(code, message, format!("{}{separator}{field}", self.location)));
        }
    }

    /// Reports a violation of the schema.
    pub fn invalid(&mut self, field: &str, message: impl Into<String>) {
        self.report(Diagnostic::SCHEMA, field, message);
    }

    /// Runs `parse` with `segment` added to the location.
    pub fn within<T>(&mut self, segment: &str, parse: impl FnOnce(&mut Self) -> T) -> T {
        let length = self.location.len();
        self.location.extend(["/", segment]);
        let parsed = parse(self);
        self.location.truncate(length);
        parsed
    }

    fn add_state(&mut self, name: &str, parent: Option<(usize, usize)>) -> usize {
        let index = self.definition.states.len();
        self.definition.states.push(StateDefinition { name: name.into(), parent, ..StateDefinition::default() });
        self.scopes[self.scope].states.insert(name.into(), index);
        index
    }

    /// Parses `StartAt` and `States` of a branch of the current state, and returns the index of its first state.
    pub fn branch(&mut self, fields: &mut Fields<'_>, index: usize) -> usize {
        let outer = (self.state, self.scope, self.language);
        self.scopes.push(Scope { parent: Some(self.scope), ..Scope::default() });
        self.scope = self.scopes.len() - 1;
        let start = self.states(fields, Some((self.state, index)));
        (self.state, self.scope, self.language) = outer;
        start
    }

    fn states(&mut self, fields: &mut Fields<'_>, parent: Option<(usize, usize)>) -> usize {
        let (first, earlier_errors) = (self.definition.states.len(), self.diagnostics.len());
        self.require(fields, &["StartAt", "States"]);
        let members = fields.get("States").map(Value::as_object);
        if members.is_some_and(|members| members.is_none_or(|it| it.is_empty())) {
            self.invalid("States", "Expected an object with at least one state");
        }
        let members: Vec<_> = members.flatten().into_iter().flatten().collect();
        for (name, _) in &members {
            self.add_state(name, parent);
        }
        let start = self.target(fields, "StartAt");
        for (index, (name, value)) in (first..).zip(&members) {
            if self.diagnostics.len() >= MAX_DIAGNOSTICS {
                break;
            }
            self.state = index;
            let state = self.within(&format!("States/{name}"), |parser| {
                parser.check_name(name);
                parser.state(value)
            });
            self.definition.states[index] = StateDefinition { name: name.as_str().into(), parent, ..state };
        }
        // An earlier error may have removed a transition, so these checks would only repeat it.
        if let Some(start) = start.filter(|_| self.diagnostics.len() == earlier_errors) {
            self.check_transitions(start, first..first + members.len());
        }
        start.unwrap_or(first)
    }

    fn check_name(&mut self, name: &str) {
        if name.is_empty() || name.chars().count() > MAX_NAME_CHARACTERS || name.contains(char::is_control) {
            let message = format!("A state name has 1 to {MAX_NAME_CHARACTERS} characters and no control characters");
            self.report("INVALID_STATE_NAME", "", message);
        } else if !self.names.insert(name.into()) {
            self.report("DUPLICATE_STATE_NAME", "", format!("Duplicate State name: {name}"));
        }
    }

    fn check_transitions(&mut self, start: usize, scope: std::ops::Range<usize>) {
        let (mut reached, mut pending) = (BTreeSet::from([start]), vec![start]);
        while let Some(index) = pending.pop() {
            pending.extend(self.definition.states[index].targets().filter(|&target| reached.insert(target)));
        }
        if !self.definition.states[scope.clone()].iter().any(StateDefinition::is_terminal) {
            self.report("MISSING_END_STATE", "States", "Workflow has no terminal state");
        }
        for index in scope.filter(|index| !reached.contains(index)) {
            let name = self.definition.states[index].name.clone();
            self.report(MISSING_TARGET, &format!("States/{name}"), format!("State \"{name}\" is not reachable."));
        }
    }

    /// Parses a field that names a state of the current scope.
    pub fn target(&mut self, fields: &mut Fields<'_>, field: &str) -> Option<usize> {
        let name = self.string(fields, field)?;
        let target = self.scopes[self.scope].states.get(name).copied();
        if target.is_none() && self.is_single_state && self.scope == 0 {
            return Some(self.add_state(name, None));
        }
        if target.is_none() {
            self.report(MISSING_TARGET, field, format!("Missing '{field}' target: {name}"));
        }
        target
    }

    /// Records that the current state assigns a variable.
    pub fn declare_variable(&mut self, name: &str) {
        self.scopes[self.scope].variables.entry(name.into()).or_insert(self.state);
    }

    /// A branch may read the variables of the scopes around it, but may not assign them.
    fn check_variables(&mut self) {
        for scope in &self.scopes {
            for (name, &state) in &scope.variables {
                let mut outer = std::iter::successors(scope.parent, |&index| self.scopes[index].parent);
                if self.diagnostics.len() < MAX_DIAGNOSTICS
                    && outer.any(|it| self.scopes[it].variables.contains_key(name))
                {
                    let message = format!("The variable '{name}' is also assigned in an outer scope. Use another name");
                    let location = format!("{}/Assign/{name}", location(&self.definition.states, state));
                    self.diagnostics.push(Diagnostic::new("DUPLICATE_VARIABLE_NAME", message, location));
                }
            }
        }
    }
}
