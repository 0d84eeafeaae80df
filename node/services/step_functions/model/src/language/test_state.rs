//! TestState: runs one state and records its intermediate data. Source: the API reference, TestState.

use std::cell::RefCell;

use serde_json::{Map, Value, json};

use crate::language::{
    Context, Definition, Diagnostic, Failure, Input, Json, MachineType, Outcome, State, Task, TaskDefinition,
    definition::{self, Kind},
    interpreter::Run,
};

/// A test of one state. The caller runs the state's task or waits, as each [`TestProgress`] asks.
#[derive(Debug)]
pub struct StateTest {
    definition: Definition,
    state: State,
    probe: RefCell<Probe>,
}

/// The interpreter's observations. It stops once `status` is set.
#[derive(Debug, Default)]
pub(crate) struct Probe {
    pub status: Option<TestStatus>,
    pub output: Option<Json>,
    pub failure: Option<Failure>,
    pub next_state: Option<String>,
    pub variables: Map<String, Value>,
    pub inspection: Inspection,
}

/// The next thing to do for a test.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a test has only one at a time")]
pub enum TestProgress {
    /// Run the task, and resume with [`Input::Finished`], or with [`Input::Timer`] at its deadline.
    Task(Task),
    /// Resume with [`Input::Timer`].
    Wait {
        /// The earliest time to resume.
        until_ms: u64,
    },
    /// The test has ended.
    Done(TestResult),
}

/// AWS's `TestExecutionStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestStatus {
    /// The state has produced an output.
    Succeeded,
    /// The state has not handled an error.
    Failed,
    /// A retrier matches the error.
    Retriable,
    /// A catcher matches the error.
    CaughtError,
}

impl TestStatus {
    /// Returns AWS's name of the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::Retriable => "RETRIABLE",
            Self::CaughtError => "CAUGHT_ERROR",
        }
    }
}

/// The amount of detail in a test's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InspectionLevel {
    /// Only the status, the output or error, and the next state.
    Info,
    /// Also the data after each field.
    Debug,
    /// The same as `Debug`, because AWS adds only the messages of HTTP tasks.
    Trace,
}

/// The result of a test.
#[derive(Clone, Debug)]
pub struct TestResult {
    /// The way in which the state has ended.
    pub status: TestStatus,
    /// The output of the state or of its catcher.
    pub output: Option<Json>,
    /// The error, also if it would be retried or was caught.
    pub failure: Option<Failure>,
    /// The target of the transition.
    pub next_state: Option<String>,
    /// The intermediate data.
    pub inspection: Inspection,
}

/// AWS's `InspectionData`. A member is absent if the state did not get that far or has no such stage.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The raw input.
    pub input: Option<Json>,
    /// JSONPath mode only.
    pub after_input_path: Option<Json>,
    /// JSONPath mode only.
    pub after_parameters: Option<Json>,
    /// JSONata mode only.
    pub after_arguments: Option<Json>,
    /// The raw result.
    pub result: Option<Json>,
    /// JSONPath mode only.
    pub after_result_selector: Option<Json>,
    /// JSONPath mode only.
    pub after_result_path: Option<Json>,
    /// An object with all variables after the state, if there are any.
    pub variables: Option<Json>,
    /// The index of the retrier that matches, and its delay in seconds.
    pub retry: Option<(usize, u64)>,
    /// The index of the catcher that matches.
    pub catch_index: Option<usize>,
}

impl StateTest {
    /// Parses one state or, if `state_name` is given, a whole definition that has this state.
    ///
    /// Parallel and Map states and tasks that wait for a job, a callback or a worker are refused. AWS tests them only
    /// with mocked results.
    pub fn parse(text: &str, state_name: Option<&str>) -> Result<Self, Vec<Diagnostic>> {
        let mut definition = match state_name {
            Some(_) => Definition::parse(text, MachineType::Standard)?,
            None => Definition::parse_state(text)?,
        };
        if let Some(name) = state_name {
            let index = definition.states.iter().position(|state| *state.name == *name);
            let message = format!("The definition has no state named '{name}'");
            definition.start = index.ok_or_else(|| vec![Diagnostic::schema(message, "/States")])?;
        }
        let unsupported = match &definition.states[definition.start].kind {
            Kind::Parallel(_) => "Parallel states",
            Kind::Map(_) => "Map states",
            Kind::Task(task) if !task.resource.is_request_response() => "activities, .sync or .waitForTaskToken",
            _ => return Ok(Self { definition, state: State::default(), probe: RefCell::default() }),
        };
        let location = state_name.map(|_| definition::location(&definition.states, definition.start));
        Err(vec![Diagnostic::schema(format!("TestState does not support {unsupported}"), location.unwrap_or_default())])
    }

    /// Returns the definition that contains the state.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// Returns the state if it is a Task state.
    pub fn task(&self) -> Option<TaskDefinition<'_>> {
        self.definition.task(self.definition.start)
    }

    /// Enters the state.
    pub fn start(&mut self, input: Json, variables: Map<String, Value>, context: &Context<'_>) -> TestProgress {
        let probe = self.probe.get_mut();
        (probe.inspection.input, probe.variables) = (Some(input.clone()), variables);
        self.resume(Input::Start { input }, context)
    }

    /// Continues the state.
    pub fn resume(&mut self, input: Input, context: &Context<'_>) -> TestProgress {
        let mut step = Run::new(&self.definition, &mut self.state.execution, context, Some(&self.probe)).apply(input);
        let probe = self.probe.get_mut();
        match (probe.status, step.started.pop(), self.state.next_timer_ms()) {
            (None, Some(task), _) => return TestProgress::Task(task),
            (None, None, Some(until_ms)) => return TestProgress::Wait { until_ms },
            _ => {}
        }
        let mut inspection = probe.inspection.clone();
        inspection.variables = (!probe.variables.is_empty()).then(|| Value::Object(probe.variables.clone()).into());
        let state = &self.definition.states[self.definition.start];
        if state.is_jsonata {
            inspection.after_arguments = inspection.after_parameters.take().filter(|_| state.parameters.is_some());
            (inspection.after_input_path, inspection.after_result_selector) = (None, None);
            inspection.after_result_path = None;
        }
        let failure = match step.outcome {
            Some(Outcome::Failed(failure) | Outcome::Aborted(failure)) => Some(failure),
            Some(Outcome::TimedOut) => {
                Some(Failure::new(crate::language::failure::TIMEOUT, "The state machine has timed out."))
            }
            _ => probe.failure.clone(),
        };
        TestProgress::Done(TestResult {
            status: probe.status.unwrap_or(TestStatus::Failed),
            output: probe.output.clone(),
            failure,
            next_state: probe.next_state.clone(),
            inspection,
        })
    }
}

impl TestResult {
    /// Returns AWS's `TestStateOutput`.
    pub fn to_json(&self, level: InspectionLevel) -> Value {
        let Failure { error, cause } = self.failure.clone().unwrap_or_default();
        without_nulls(json!({
            "status": self.status.as_str(),
            "output": self.output,
            "error": error,
            "cause": cause,
            "nextState": self.next_state,
            "inspectionData": (level != InspectionLevel::Info).then(|| self.inspection.to_json()),
        }))
    }
}

impl Inspection {
    fn to_json(&self) -> Value {
        let retry = self.retry.map(|(index, delay)| json!({"retryIndex": index, "retryBackoffIntervalSeconds": delay}));
        without_nulls(json!({
            "input": self.input,
            "afterInputPath": self.after_input_path,
            "afterParameters": self.after_parameters,
            "afterArguments": self.after_arguments,
            "result": self.result,
            "afterResultSelector": self.after_result_selector,
            "afterResultPath": self.after_result_path,
            "variables": self.variables,
            "errorDetails": retry.or(self.catch_index.map(|index| json!({"catchIndex": index}))),
        }))
    }
}

fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(members) = &mut object {
        members.retain(|_, value| !value.is_null());
    }
    object
}
