//! `stator workflows`: lists state machines, and prints the graph of a definition or an execution for Mermaid.

use super::connection::{dynamodb::DynamoDb, json::JsonClient};
use crate::{args::AnyTarget, output};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use stator_server::error::ServerError;
use stator_step_functions_model::language::{Definition, Event, Graph, MachineType, state_statuses};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct WorkflowsArgs {
    #[command(subcommand)]
    command: Option<WorkflowsCommand>,
    #[command(flatten)]
    target: AnyTarget,
    /// Print the list as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand, Debug)]
enum WorkflowsCommand {
    /// Print a state machine, a definition file or an execution as a Mermaid flowchart
    #[command(arg_required_else_help = true)]
    Graph(GraphArgs),
}

#[derive(Args, Debug)]
struct GraphArgs {
    /// Name or ARN of a state machine, or ARN of an execution
    #[arg(required_unless_present = "file")]
    machine: Option<String>,
    /// Name of an execution; its states are marked with their status
    execution: Option<String>,
    /// Read the definition from this JSON file, without a node
    #[arg(long, value_name = "FILE", conflicts_with = "machine")]
    file: Option<PathBuf>,
}

pub async fn run(WorkflowsArgs { command, target, json }: WorkflowsArgs) -> Result<(), ServerError> {
    let Some(WorkflowsCommand::Graph(GraphArgs { machine, execution, file })) = command else {
        print_list(&list_machines(&connect(&target).await?).await?, json);
        return Ok(());
    };
    let (definition, events) = if let Some(path) = file {
        let action = format!("cannot read {}", path.display());
        (without_placeholders(std::fs::read_to_string(path).map_err(ServerError::io(action))?), Vec::new())
    } else {
        fetch(&connect(&target).await?, machine.unwrap_or_default(), execution).await?
    };
    output::line(mermaid(&definition, &events)?.trim_end());
    Ok(())
}

async fn connect(target: &AnyTarget) -> Result<JsonClient, ServerError> {
    Ok(DynamoDb::for_target(target).await?.json_client("states", "AWSStepFunctions"))
}

async fn list_machines(client: &JsonClient) -> Result<Vec<Value>, ServerError> {
    client.list("ListStateMachines", json!({"maxResults": 1000}), "stateMachines").await
}

fn print_list(machines: &[Value], json: bool) {
    let fields = |machine: &Value| ["name", "type", "stateMachineArn"].map(|name| text(&machine[name]).to_owned());
    if json {
        let entries =
            machines.iter().map(fields).map(|[name, kind, arn]| json!({"name": name, "type": kind, "arn": arn}));
        output::line(&entries.collect::<Value>().to_string());
    } else if machines.is_empty() {
        output::line("There are no state machines.");
    } else {
        output::table(&["NAME", "TYPE", "ARN"], machines.iter().map(|machine| fields(machine).to_vec()).collect());
    }
}

/// Returns the definition of a machine, or the definition and the history of an execution.
async fn fetch(
    client: &JsonClient,
    machine: String,
    execution: Option<String>,
) -> Result<(String, Vec<Event>), ServerError> {
    let arn = if machine.starts_with("arn:") { machine } else { find_arn(client, &machine).await? };
    let Some(execution_arn) = execution_arn(&arn, execution.as_deref()) else {
        let machine = client.call("DescribeStateMachine", &json!({"stateMachineArn": arn})).await?;
        return Ok((text(&machine["definition"]).to_owned(), Vec::new()));
    };
    let machine = client.call("DescribeStateMachineForExecution", &json!({"executionArn": execution_arn})).await?;
    let request = json!({"executionArn": execution_arn, "includeExecutionData": false, "maxResults": 1000});
    let history = client.list("GetExecutionHistory", request, "events").await?;
    let events = history.iter().map(Event::from_json).collect::<Option<_>>().ok_or_else(|| {
        ServerError::Administration("the history has an unknown event: use a `stator` of the node's version".to_owned())
    })?;
    Ok((text(&machine["definition"]).to_owned(), events))
}

async fn find_arn(client: &JsonClient, name: &str) -> Result<String, ServerError> {
    let machines = list_machines(client).await?;
    let machine = machines.iter().find(|machine| machine["name"] == name).ok_or_else(|| {
        ServerError::Administration(format!(
            "there is no state machine {name}: `stator workflows` lists them, and --file reads a definition file"
        ))
    })?;
    Ok(text(&machine["stateMachineArn"]).to_owned())
}

/// Returns the ARN of the execution that the arguments name, or `None` if they name only a machine.
fn execution_arn(arn: &str, execution: Option<&str>) -> Option<String> {
    match execution {
        Some(name) => Some(format!("{}:{name}", arn.replacen(":stateMachine:", ":execution:", 1))),
        None => (arn.split(':').nth(5) == Some("execution")).then(|| arn.to_owned()),
    }
}

/// Replaces each `Resource` that is a placeholder of Terraform or SAM, such as `${payment}`, so that a template passes
/// validation. The graph does not show resources.
fn without_placeholders(definition: String) -> String {
    // A state with this resource may have every field of a Task state.
    const RESOURCE: &str = "arn:aws:states:::lambda:invoke.waitForTaskToken";
    fn replace(value: &mut Value) {
        if let Some(resource) = value.get_mut("Resource").filter(|resource| text(resource).contains("${")) {
            *resource = RESOURCE.into();
        }
        match value {
            Value::Object(members) => members.values_mut().for_each(replace),
            Value::Array(items) => items.iter_mut().for_each(replace),
            _ => {}
        }
    }
    match serde_json::from_str(&definition) {
        Ok(mut value) if definition.contains("${") => {
            replace(&mut value);
            value.to_string()
        }
        _ => definition,
    }
}

fn mermaid(definition: &str, events: &[Event]) -> Result<String, ServerError> {
    // A Standard machine accepts every definition that an Express machine does.
    let definition = Definition::parse(definition, MachineType::Standard).map_err(|diagnostics| {
        let lines: Vec<_> = diagnostics.iter().map(ToString::to_string).collect();
        ServerError::Administration(format!("the definition is invalid:\n{}", lines.join("\n")))
    })?;
    Ok(Graph::new(&definition).to_mermaid(&state_statuses(events)))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn execution_is_named_by_its_arn_or_by_its_machine_and_name() {
        let (machine, execution) =
            ("arn:aws:states:r:1:stateMachine:execution", "arn:aws:states:r:1:execution:execution:a");
        assert_eq!(execution_arn(machine, None), None);
        assert_eq!(execution_arn(machine, Some("a")).as_deref(), Some(execution));
        assert_eq!(execution_arn(execution, None).as_deref(), Some(execution));
    }
}
