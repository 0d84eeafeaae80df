//! A validated state machine definition. Paths and templates are parsed once, and transitions are indexes.

mod choice;
mod document;
mod fields;
mod parser;
mod states;

use std::{fmt, sync::Arc};

use crate::expressions::{Expression, Path, Template, jsonata};
pub(crate) use choice::{Condition, Operand, Test, ValueType};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::language::{Json, Resource};

/// The largest definition, in bytes of JSON text.
pub const MAX_DEFINITION_BYTES: usize = 1 << 20;
/// The largest value of a field that counts seconds.
pub(crate) const MAX_SECONDS: u64 = 99_999_999;

/// The type of a state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineType {
    /// Executions run for up to a year and have up to 25,000 events.
    Standard,
    /// Executions run for up to five minutes, and cannot wait for jobs, callbacks or activities.
    Express,
}

/// An error in a definition. Source: the API reference, `ValidateStateMachineDefinitionDiagnostic`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// AWS's code, for example `MISSING_TRANSITION_TARGET`.
    pub code: &'static str,
    /// A description for people.
    pub message: String,
    /// The state and the field, for example `/States/Pay/Retry[0]/MaxAttempts`. It is `/` for the whole definition.
    pub location: String,
}

impl Diagnostic {
    const SCHEMA: &str = "SCHEMA_VALIDATION_FAILED";

    /// Returns a diagnostic with the code `SCHEMA_VALIDATION_FAILED`.
    pub fn schema(message: impl Into<String>, location: impl Into<String>) -> Self {
        Self::new(Self::SCHEMA, message, location)
    }

    /// Shortens the message and the location, because they quote the definition.
    fn new(code: &'static str, message: impl Into<String>, location: impl Into<String>) -> Self {
        let shorten = |text: String| text[..text.floor_char_boundary(2048)].to_owned();
        let location = Some(shorten(location.into())).filter(|it| !it.is_empty()).unwrap_or_else(|| "/".into());
        Self { code, message: shorten(message.into()), location }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {} at {}", self.code, self.message, self.location)
    }
}

/// A valid definition.
#[derive(Debug)]
pub struct Definition {
    machine_type: MachineType,
    uses_jsonata: bool,
    pub(crate) timeout_seconds: Option<u64>,
    /// Whether an expression may read `Execution.Input` of the context object. Otherwise, executions do not keep it.
    pub(crate) reads_execution_input: bool,
    pub(crate) start: usize,
    /// The states of the top level in the order of the text, then those of each branch in the same way. Stored
    /// executions refer to states by index, so this order must never change.
    pub(crate) states: Vec<StateDefinition>,
}

/// A Task state, for checks that depend on the service that it calls.
#[derive(Clone, Debug)]
pub struct TaskDefinition<'a> {
    /// The name of the state.
    pub state_name: &'a str,
    /// The location of the state for a [`Diagnostic`], for example `/States/Pay`.
    pub location: String,
    /// The target.
    pub resource: &'a Resource,
    /// `Parameters` or `Arguments` as written: keys may end in `.$`, and strings may be JSONata expressions.
    pub parameters: Option<&'a Value>,
}

impl Definition {
    /// Parses and validates a definition. The error has between 1 and 100 diagnostics.
    pub fn parse(text: &str, machine_type: MachineType) -> Result<Self, Vec<Diagnostic>> {
        parser::parse_machine(&document::read(text).map_err(|it| vec![it])?, machine_type)
    }

    /// Parses a single state, which becomes the start. Each of its transitions leads to a Succeed state.
    pub(crate) fn parse_state(text: &str) -> Result<Self, Vec<Diagnostic>> {
        parser::parse_single_state(&document::read(text).map_err(|it| vec![it])?)
    }

    /// Returns the type for which the definition was validated.
    pub fn machine_type(&self) -> MachineType {
        self.machine_type
    }

    /// Returns whether a step may call the JSONata evaluator, which blocks.
    pub fn uses_jsonata(&self) -> bool {
        self.uses_jsonata
    }

    /// Returns all Task states, including those in branches.
    pub fn tasks(&self) -> impl Iterator<Item = TaskDefinition<'_>> {
        (0..self.states.len()).filter_map(|index| self.task(index))
    }

    pub(crate) fn task(&self, index: usize) -> Option<TaskDefinition<'_>> {
        let state = self.states.get(index)?;
        let Kind::Task(task) = &state.kind else { return None };
        Some(TaskDefinition {
            state_name: &state.name,
            location: location(&self.states, index),
            resource: &task.resource,
            parameters: task.written_parameters.as_ref(),
        })
    }
}

/// Returns the location of a state for a diagnostic.
pub(crate) fn location(states: &[StateDefinition], index: usize) -> String {
    let state = &states[index];
    let prefix = state.parent.map(|(parent, branch)| match &states[parent].kind {
        Kind::Map(map) => format!("{}/{}", location(states, parent), map.processor_field),
        _ => format!("{}/Branches[{branch}]", location(states, parent)),
    });
    format!("{}/States/{}", prefix.unwrap_or_default(), state.name)
}

/// The `Type` of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum StateType {
    Pass,
    Task,
    Choice,
    Wait,
    Succeed,
    Fail,
    Parallel,
    Map,
}

#[derive(Debug, Default)]
pub(crate) struct StateDefinition {
    pub name: Arc<str>,
    /// The enclosing Parallel or Map state, and the index of the branch.
    pub parent: Option<(usize, usize)>,
    pub kind: Kind,
    pub is_jsonata: bool,
    pub input_path: Option<Field>,
    /// `Parameters` or `Arguments`.
    pub parameters: Option<Field>,
    pub result_selector: Option<Field>,
    /// For a Choice state, this is its `Default`.
    pub exit: Exit,
    pub output_path: Option<Field>,
    pub retriers: Vec<Retrier>,
    pub catchers: Vec<Catcher>,
}

impl StateDefinition {
    pub fn state_type(&self) -> StateType {
        match self.kind {
            Kind::Pass { .. } => StateType::Pass,
            Kind::Task(_) => StateType::Task,
            Kind::Choice(_) => StateType::Choice,
            Kind::Wait(_) => StateType::Wait,
            Kind::Succeed => StateType::Succeed,
            Kind::Fail { .. } => StateType::Fail,
            Kind::Parallel(_) => StateType::Parallel,
            Kind::Map(_) => StateType::Map,
        }
    }

    pub fn rules(&self) -> &[Rule] {
        if let Kind::Choice(rules) = &self.kind { rules } else { &[] }
    }

    /// Returns the first state of each branch, or of the item processor.
    pub fn branches(&self) -> &[usize] {
        match &self.kind {
            Kind::Parallel(branches) => branches,
            Kind::Map(map) => std::slice::from_ref(&map.start),
            _ => &[],
        }
    }

    /// Returns whether the state ends its branch or the execution.
    pub fn is_terminal(&self) -> bool {
        self.exit.next.is_none() && !matches!(self.kind, Kind::Choice(_))
    }

    /// Returns the targets of all transitions.
    pub fn targets(&self) -> impl Iterator<Item = usize> {
        let others = self.rules().iter().map(|it| &it.exit).chain(self.catchers.iter().map(|it| &it.exit));
        others.chain([&self.exit]).filter_map(|exit| exit.next)
    }
}

#[derive(Debug, Default)]
pub(crate) enum Kind {
    Pass {
        result: Option<Json>,
    },
    Task(TaskState),
    Choice(Vec<Rule>),
    Wait(WaitTime),
    #[default]
    Succeed,
    Fail {
        error: Option<Field>,
        cause: Option<Field>,
    },
    /// The first state of each branch.
    Parallel(Vec<usize>),
    Map(MapState),
}

#[derive(Debug)]
pub(crate) struct TaskState {
    pub resource: Arc<Resource>,
    /// The `resourceType` of history events.
    pub history_type: Option<Arc<str>>,
    /// The `resource` of history events.
    pub history_name: Arc<str>,
    pub written_parameters: Option<Value>,
    pub timeout: Option<Field>,
    pub heartbeat: Option<Field>,
}

#[derive(Debug)]
pub(crate) enum WaitTime {
    Seconds(Field),
    Timestamp(Field),
}

#[derive(Debug)]
pub(crate) struct MapState {
    pub start: usize,
    /// `ItemProcessor`, or its old name `Iterator`.
    pub processor_field: &'static str,
    pub items: Option<Field>,
    pub item_selector: Option<Field>,
    pub max_concurrency: Option<Field>,
}

/// One way to leave a state: its own `Next` or `End`, a Choice rule, or a catcher.
#[derive(Debug, Default)]
pub(crate) struct Exit {
    pub next: Option<usize>,
    pub result_path: ResultPath,
    pub assign: Option<Field>,
    /// `Output`, in JSONata mode.
    pub output: Option<Field>,
}

#[derive(Debug, Default)]
pub(crate) enum ResultPath {
    /// `$`: the result replaces the input.
    #[default]
    Replace,
    /// `null`: the result is discarded.
    Discard,
    Write(Path),
}

#[derive(Debug)]
pub(crate) struct Rule {
    pub condition: Condition,
    /// The condition in a few words, for the graph.
    pub label: String,
    pub exit: Exit,
}

#[derive(Debug)]
pub(crate) struct Retrier {
    pub errors: Vec<String>,
    pub interval_seconds: u64,
    pub max_attempts: u64,
    pub backoff_rate: f64,
    pub max_delay_seconds: Option<u64>,
    pub has_jitter: bool,
}

#[derive(Debug)]
pub(crate) struct Catcher {
    pub errors: Vec<String>,
    pub exit: Exit,
}

/// A field whose value may be computed during an execution.
#[derive(Debug)]
pub(crate) struct Field {
    pub name: Box<str>,
    pub query: Box<Query>,
    pub context: ContextUse,
}

impl Field {
    pub fn as_constant(&self) -> Option<&Value> {
        if let Query::Constant(value) = &*self.query { Some(value.value()) } else { None }
    }
}

#[derive(Debug)]
pub(crate) enum Query {
    Constant(Json),
    Expression(Expression),
    Template(Template),
    Jsonata(jsonata::Template),
}

/// The part of the context object that a field may read. The execution's input is costly to copy and to store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContextUse {
    None,
    WithoutInput,
    Whole,
}

/// Returns a JSON number as an integer. JSON does not distinguish `2` from `2.0`.
pub(crate) fn as_integer(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_f64().filter(|it| it.fract() == 0.0 && *it >= 0.0).map(|it| it as u64))
}
