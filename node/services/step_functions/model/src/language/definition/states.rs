//! The fields of each type of state.

use std::sync::Arc;

use crate::expressions::is_variable_name;
use serde_json::Value;

use super::{
    Catcher, Exit, Field, Kind, MAX_SECONDS, MachineType, MapState, Retrier, Rule, StateDefinition, TaskState,
    WaitTime, as_integer, choice,
    fields::{Binding, Fields, Language, is_expression},
    parser::Parser,
};
use crate::language::{Pattern, Resource, failure, timestamp};

/// An execution has at most 1,024 live branches and iterations.
const MAX_BRANCHES: usize = 1000;
const MAX_DELAY_SECONDS: u64 = 31_622_400;

const DISTRIBUTED_MAP_FIELDS: [&str; 8] = [
    "ItemReader",
    "ItemBatcher",
    "ResultWriter",
    "Label",
    "ToleratedFailureCount",
    "ToleratedFailureCountPath",
    "ToleratedFailurePercentage",
    "ToleratedFailurePercentagePath",
];

/// The error names that begin with `States.`, other than those of HTTP tasks.
const PREDEFINED_ERRORS: [&str; 16] = [
    "ALL",
    "BranchFailed",
    "DataLimitExceeded",
    "ExceedToleratedFailureThreshold",
    "HeartbeatTimeout",
    "IntrinsicFailure",
    "ItemReaderFailed",
    "NoChoiceMatched",
    "ParameterPathFailure",
    "Permissions",
    "QueryEvaluationError",
    "ResultPathMatchFailure",
    "ResultWriterFailed",
    "Runtime",
    "TaskFailed",
    "Timeout",
];

impl Parser {
    /// Parses a state. The caller sets its name and its parent.
    pub fn state(&mut self, value: &Value) -> StateDefinition {
        let parse = |parser: &mut Self, fields: &mut Fields<'_>| {
            parser.language = parser.query_language(fields);
            parser.require(fields, &["Type"]);
            let mut state = match parser.string(fields, "Type") {
                Some("Pass") => pass(parser, fields),
                Some("Task") => task(parser, fields),
                Some("Choice") => choice(parser, fields),
                Some("Wait") => wait(parser, fields),
                Some("Succeed") => succeed(parser, fields),
                Some("Fail") => return fail(parser, fields),
                Some("Parallel") => parallel(parser, fields),
                Some("Map") => map(parser, fields),
                other => {
                    if other.is_some() {
                        parser.invalid("Type", "Expected Pass, Task, Choice, Wait, Succeed, Fail, Parallel or Map");
                    }
                    fields.ignore_rest();
                    StateDefinition::default()
                }
            };
            state.input_path = parser.filter_path(fields, "InputPath");
            state.output_path = parser.filter_path(fields, "OutputPath");
            state
        };
        let state = self.object(value, parse).unwrap_or_default();
        StateDefinition { is_jsonata: self.language == Language::Jsonata, ..state }
    }
}

fn pass(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    let result = parser.only_in(Language::JsonPath, fields, "Result").map(|value| value.clone().into());
    StateDefinition {
        kind: Kind::Pass { result },
        parameters: template_in(Language::JsonPath, parser, fields, "Parameters", Binding::None),
        exit: Exit { result_path: parser.result_path(fields), ..next_or_end(parser, fields, Binding::None) },
        ..StateDefinition::default()
    }
}

fn succeed(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    let output = template_in(Language::Jsonata, parser, fields, "Output", Binding::None);
    StateDefinition { exit: Exit { output, ..Exit::default() }, ..StateDefinition::default() }
}

fn fail(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    let [error, cause] = [["Error", "ErrorPath"], ["Cause", "CausePath"]].map(|names| {
        parser.exclusive(fields, &names, false);
        parser.scalar(fields, names[0], "a string", Value::is_string).or(parser.expression(fields, names[1]))
    });
    StateDefinition { kind: Kind::Fail { error, cause }, ..StateDefinition::default() }
}

fn wait(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    parser.exclusive(fields, &["Seconds", "SecondsPath", "Timestamp", "TimestampPath"], true);
    let seconds = integer_or_path(parser, fields, ["Seconds", "SecondsPath"], 0);
    let is_timestamp = |value: &Value| value.as_str().and_then(timestamp::parse).is_some();
    let until = parser.scalar(fields, "Timestamp", "a timestamp such as 2026-03-14T01:59:00Z", is_timestamp);
    let until = until.or(parser.reference_path(fields, "TimestampPath"));
    let time = seconds.map(WaitTime::Seconds).or(until.map(WaitTime::Timestamp));
    StateDefinition {
        kind: time.map(Kind::Wait).unwrap_or_default(),
        exit: next_or_end(parser, fields, Binding::None),
        ..StateDefinition::default()
    }
}

fn choice(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    parser.require(fields, &["Choices"]);
    let rules = parser.objects(fields, "Choices", |parser, rule, _| {
        parser.require(rule, &["Next"]);
        let exit = exit(parser, rule, "Next", Binding::None);
        let (condition, label) = choice::condition(parser, rule)?;
        Some(Rule { condition, label, exit })
    });
    let exit = exit(parser, fields, "Default", Binding::None);
    StateDefinition { kind: Kind::Choice(rules), exit, ..StateDefinition::default() }
}

fn task(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    if fields.get("Credentials").is_some() {
        parser.invalid("Credentials", "Stator does not support Credentials. Tasks run as the state machine's role");
    }
    let [timeout, heartbeat] = [["TimeoutSeconds", "TimeoutSecondsPath"], ["HeartbeatSeconds", "HeartbeatSecondsPath"]]
        .map(|names| {
            parser.exclusive(fields, &names, false);
            integer_or_path(parser, fields, names, 1)
        });
    let seconds = |field: &Option<Field>| as_integer(field.as_ref()?.as_constant()?);
    if seconds(&heartbeat).zip(seconds(&timeout)).is_some_and(|(heartbeat, timeout)| heartbeat >= timeout) {
        parser.invalid("HeartbeatSeconds", "HeartbeatSeconds must be smaller than TimeoutSeconds");
    }
    let parameters = parameters(parser, fields);
    let written_parameters = fields.get("Parameters").or(fields.get("Arguments")).cloned();
    let kind = resource(parser, fields).map(|resource| {
        let (history_type, history_name) = match &resource {
            Resource::Function(arn) | Resource::Activity(arn) => (None, arn.as_str().into()),
            Resource::Integration(integration) => {
                let (service, action) = integration.history_names();
                (Some(service.into()), action.into())
            }
        };
        let resource = Arc::new(resource);
        Kind::Task(TaskState { resource, history_type, history_name, written_parameters, timeout, heartbeat })
    });
    StateDefinition { kind: kind.unwrap_or_default(), parameters, ..result_and_errors(parser, fields) }
}

fn resource(parser: &mut Parser, fields: &mut Fields<'_>) -> Option<Resource> {
    parser.require(fields, &["Resource"]);
    let resource = Resource::parse(parser.string(fields, "Resource")?);
    let resource = resource.map_err(|error| parser.report("INVALID_RESOURCE", "Resource", error)).ok()?;
    if parser.definition.machine_type == MachineType::Express && !resource.is_request_response() {
        let feature = match resource.pattern() {
            Pattern::RequestResponse => "activities".into(),
            pattern => format!("'{}' service integration", pattern.suffix()),
        };
        parser.invalid("Resource", format!("Express state machine does not support {feature}"));
    }
    Some(resource)
}

fn parallel(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    parser.require(fields, &["Branches"]);
    let branches = parser.objects(fields, "Branches", |parser, branch, index| Some(parser.branch(branch, index)));
    if branches.len() > MAX_BRANCHES {
        parser.invalid("Branches", format!("Stator supports at most {MAX_BRANCHES} branches. Use a Map state"));
    }
    let parameters = parameters(parser, fields);
    StateDefinition { kind: Kind::Parallel(branches), parameters, ..result_and_errors(parser, fields) }
}

fn map(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    for name in DISTRIBUTED_MAP_FIELDS {
        if fields.get(name).is_some() {
            parser.invalid(name, format!("Stator does not support {name}, which belongs to distributed Map states"));
        }
    }
    parser.exclusive(fields, &["ItemProcessor", "Iterator"], true);
    parser.exclusive(fields, &["ItemSelector", "Parameters"], false);
    parser.exclusive(fields, &["MaxConcurrency", "MaxConcurrencyPath"], false);
    let processor_field = if fields.get("Iterator").is_some() { "Iterator" } else { "ItemProcessor" };
    fields.get("ItemProcessor");
    let start = fields
        .get(processor_field)
        .and_then(|processor| parser.within(processor_field, |parser| parser.object(processor, item_processor)));
    let items = parser.only_in(Language::Jsonata, fields, "Items").and_then(|items| {
        let items = Some(items).filter(|items| items.is_array() || is_expression(items));
        let items = parser.expect("Items", "an array or a JSONata expression", items)?;
        parser.template("Items", items, Binding::None)
    });
    let items_path = parser.only_in(Language::JsonPath, fields, "ItemsPath").filter(|path| *path != "$");
    let item_selector = fields.get("ItemSelector").and_then(|it| parser.template("ItemSelector", it, Binding::None));
    let map = MapState {
        start: start.unwrap_or_default(),
        processor_field,
        items: items.or(items_path.and_then(|path| parser.path("ItemsPath", path))),
        item_selector: item_selector.or(template_in(Language::JsonPath, parser, fields, "Parameters", Binding::None)),
        max_concurrency: integer_or_path(parser, fields, ["MaxConcurrency", "MaxConcurrencyPath"], 0),
    };
    StateDefinition { kind: Kind::Map(map), ..result_and_errors(parser, fields) }
}

fn item_processor(parser: &mut Parser, fields: &mut Fields<'_>) -> usize {
    let check_mode = |parser: &mut Parser, config: &mut Fields<'_>| match parser.string(config, "Mode") {
        None | Some("INLINE") => {}
        Some("DISTRIBUTED") => {
            parser.invalid("Mode", "Stator does not support the DISTRIBUTED mode of Map states. Use INLINE");
            config.ignore_rest();
        }
        Some(_) => parser.invalid("Mode", "Expected \"INLINE\""),
    };
    if let Some(config) = fields.get("ProcessorConfig") {
        parser.within("ProcessorConfig", |parser| parser.object(config, check_mode));
    }
    parser.branch(fields, 0)
}

/// Parses the fields that Task, Parallel and Map states share.
fn result_and_errors(parser: &mut Parser, fields: &mut Fields<'_>) -> StateDefinition {
    let [retrier_count, catcher_count] =
        ["Retry", "Catch"].map(|name| fields.get(name).and_then(Value::as_array).map_or(0, Vec::len));
    StateDefinition {
        result_selector: template_in(Language::JsonPath, parser, fields, "ResultSelector", Binding::None),
        exit: Exit { result_path: parser.result_path(fields), ..next_or_end(parser, fields, Binding::Result) },
        retriers: parser.objects(fields, "Retry", |parser, fields, index| {
            Some(retrier(parser, fields, index + 1 == retrier_count))
        }),
        catchers: parser.objects(fields, "Catch", |parser, fields, index| {
            parser.require(fields, &["Next"]);
            let errors = error_names(parser, fields, index + 1 == catcher_count);
            let result_path = parser.result_path(fields);
            Some(Catcher { errors, exit: Exit { result_path, ..exit(parser, fields, "Next", Binding::ErrorOutput) } })
        }),
        ..StateDefinition::default()
    }
}

fn retrier(parser: &mut Parser, fields: &mut Fields<'_>, is_last: bool) -> Retrier {
    let backoff_rate = fields.get("BackoffRate").and_then(|rate| {
        parser.expect("BackoffRate", "a number of at least 1.0", rate.as_f64().filter(|rate| *rate >= 1.0))
    });
    let jitter = parser.string(fields, "JitterStrategy");
    if !matches!(jitter, None | Some("FULL" | "NONE")) {
        parser.invalid("JitterStrategy", "Expected \"FULL\" or \"NONE\"");
    }
    Retrier {
        errors: error_names(parser, fields, is_last),
        interval_seconds: parser.integer(fields, "IntervalSeconds", 1..=MAX_SECONDS).unwrap_or(1),
        max_attempts: parser.integer(fields, "MaxAttempts", 0..=MAX_SECONDS).unwrap_or(3),
        backoff_rate: backoff_rate.unwrap_or(2.0),
        max_delay_seconds: parser.integer(fields, "MaxDelaySeconds", 1..=MAX_DELAY_SECONDS),
        has_jitter: jitter == Some("FULL"),
    }
}

fn error_names(parser: &mut Parser, fields: &mut Fields<'_>, is_last: bool) -> Vec<String> {
    parser.require(fields, &["ErrorEquals"]);
    let names = fields.get("ErrorEquals").and_then(|value| {
        let items = value.as_array().filter(|items| !items.is_empty());
        let names = items.and_then(|items| items.iter().map(|name| name.as_str().map(String::from)).collect());
        parser.expect("ErrorEquals", "an array of at least one error name", names)
    });
    let names: Vec<String> = names.unwrap_or_default();
    if names.iter().any(|name| name == failure::ALL) && (names.len() > 1 || !is_last) {
        parser.invalid("ErrorEquals", "States.ALL must appear alone and at end of list");
    }
    for name in names.iter().filter_map(|name| name.strip_prefix("States.")) {
        if !PREDEFINED_ERRORS.contains(&name) && !name.starts_with("Http.") {
            parser.invalid("ErrorEquals", format!("Only predefined errors begin with 'States.', got 'States.{name}'"));
        }
    }
    names
}

fn next_or_end(parser: &mut Parser, fields: &mut Fields<'_>, binding: Binding) -> Exit {
    let is_end = fields.get("End").and_then(|end| parser.expect("End", "true or false", end.as_bool()));
    if is_end.unwrap_or(false) == fields.has("Next") {
        parser.invalid("", "The state must have either 'Next' or '\"End\": true'");
    }
    exit(parser, fields, "Next", binding)
}

fn exit(parser: &mut Parser, fields: &mut Fields<'_>, target: &str, binding: Binding) -> Exit {
    Exit {
        next: parser.target(fields, target),
        assign: assign(parser, fields, binding),
        output: template_in(Language::Jsonata, parser, fields, "Output", binding),
        ..Exit::default()
    }
}

fn assign(parser: &mut Parser, fields: &mut Fields<'_>, binding: Binding) -> Option<Field> {
    let value = fields.get("Assign")?;
    for key in parser.expect("Assign", "an object", value.as_object())?.keys() {
        let name = key.strip_suffix(".$").filter(|_| parser.language == Language::JsonPath).unwrap_or(key);
        if is_variable_name(name) {
            parser.declare_variable(name);
        } else {
            let message = "A variable name is an identifier of at most 80 characters, other than 'states'";
            parser.invalid(&format!("Assign/{key}"), message);
        }
    }
    parser.template("Assign", value, binding)
}

fn parameters(parser: &mut Parser, fields: &mut Fields<'_>) -> Option<Field> {
    let parameters = template_in(Language::JsonPath, parser, fields, "Parameters", Binding::None);
    parameters.or(template_in(Language::Jsonata, parser, fields, "Arguments", Binding::None))
}

fn template_in(
    language: Language,
    parser: &mut Parser,
    fields: &mut Fields<'_>,
    name: &str,
    binding: Binding,
) -> Option<Field> {
    let value = parser.only_in(language, fields, name)?;
    parser.template(name, value, binding)
}

/// Parses a pair of fields such as `Seconds` and `SecondsPath`.
fn integer_or_path(parser: &mut Parser, fields: &mut Fields<'_>, names: [&str; 2], min: u64) -> Option<Field> {
    let is_valid = |value: &Value| as_integer(value).is_some_and(|number| (min..=MAX_SECONDS).contains(&number));
    let number = parser.scalar(fields, names[0], &format!("an integer from {min} to {MAX_SECONDS}"), is_valid);
    number.or(parser.reference_path(fields, names[1]))
}
