//! The graph of a definition, as data and as a Mermaid flowchart.

use std::{collections::BTreeMap, fmt::Write};

use serde::Serialize;

use crate::language::{Definition, StateStatus, StateType, definition::Kind};

/// The states and transitions of a definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Graph {
    /// The index of the first state.
    pub start: usize,
    /// All states. A Parallel or Map state comes before the states in it.
    pub nodes: Vec<Node>,
    /// All transitions.
    pub edges: Vec<Edge>,
}

/// A state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// The name, which is unique in the definition.
    pub name: String,
    /// The `Type`.
    #[serde(rename = "type")]
    pub state_type: StateType,
    /// The ARN of a task's function or activity, or its integration, for example `lambda:invoke.waitForTaskToken`.
    pub resource: Option<String>,
    /// The index of the enclosing Parallel or Map state.
    pub parent: Option<usize>,
    /// The index of the branch within the enclosing Parallel state, otherwise 0.
    pub branch: usize,
    /// Whether the state ends its branch or the execution.
    pub is_end: bool,
}

/// A transition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Edge {
    /// The index of the source.
    pub from: usize,
    /// The index of the target.
    pub to: usize,
    /// The field that makes the transition.
    pub kind: EdgeKind,
    /// The condition of a Choice rule, the errors of a catcher, `Default`, or nothing.
    pub label: String,
}

/// The field that makes a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum EdgeKind {
    /// `Next` of a state.
    Next,
    /// A Choice rule.
    Choice,
    /// `Default` of a Choice state.
    Default,
    /// A catcher.
    Catch,
    /// `StartAt` of a branch or an item processor.
    Branch,
}

const STYLES: [(StateStatus, &str, &str); 5] = [
    (StateStatus::InProgress, "inProgress", "fill:#cfe8ff,stroke:#0969da"),
    (StateStatus::Succeeded, "succeeded", "fill:#d3f5d8,stroke:#1a7f37"),
    (StateStatus::Failed, "failed", "fill:#ffd8d3,stroke:#cf222e"),
    (StateStatus::Cancelled, "cancelled", "fill:#e6e6e6,stroke:#6e7781"),
    (StateStatus::Caught, "caught", "fill:#ffe7b3,stroke:#bc4c00"),
];

impl Graph {
    /// Returns the graph of a definition.
    pub fn new(definition: &Definition) -> Self {
        let (mut nodes, mut edges) = (Vec::new(), Vec::new());
        for (from, state) in definition.states.iter().enumerate() {
            let resource = match &state.kind {
                Kind::Task(task) => {
                    let service = task.history_type.as_ref().map(|service| format!("{service}:"));
                    Some(service.unwrap_or_default() + &task.history_name)
                }
                _ => None,
            };
            nodes.push(Node {
                name: state.name.to_string(),
                state_type: state.state_type(),
                resource,
                parent: state.parent.map(|(parent, _)| parent),
                branch: state.parent.map_or(0, |(_, branch)| branch),
                is_end: state.is_terminal(),
            });
            let mut add = |to: Option<usize>, kind, label: &str| {
                edges.extend(to.map(|to| Edge { from, to, kind, label: label.into() }));
            };
            state.branches().iter().for_each(|&start| add(Some(start), EdgeKind::Branch, ""));
            state.rules().iter().for_each(|rule| add(rule.exit.next, EdgeKind::Choice, &rule.label));
            match state.kind {
                Kind::Choice(_) => add(state.exit.next, EdgeKind::Default, "Default"),
                _ => add(state.exit.next, EdgeKind::Next, ""),
            }
            state.catchers.iter().for_each(|it| add(it.exit.next, EdgeKind::Catch, &it.errors.join(", ")));
        }
        Self { start: definition.start, nodes, edges }
    }

    /// Returns a Mermaid flowchart. The states in `statuses` are coloured.
    ///
    /// A Parallel or Map state is a subgraph. Nodes have generated ids, and names appear only as escaped labels.
    pub fn to_mermaid(&self, statuses: &BTreeMap<String, StateStatus>) -> String {
        let mut children: BTreeMap<Option<usize>, Vec<usize>> = BTreeMap::new();
        self.nodes.iter().enumerate().for_each(|(index, node)| children.entry(node.parent).or_default().push(index));
        let mut text = String::from("flowchart TD\n    Start((Start))\n");
        self.write_nodes(&mut text, &children, None, 1);
        _ = writeln!(text, "    End((End))\n    Start --> s{}", self.start);
        for Edge { from, to, kind, label } in self.edges.iter().filter(|edge| edge.kind != EdgeKind::Branch) {
            let arrow = if *kind == EdgeKind::Catch { "-.->" } else { "-->" };
            let label = if label.is_empty() { String::new() } else { format!("|\"{}\"|", escape(label)) };
            _ = writeln!(text, "    s{from} {arrow}{label} s{to}");
        }
        for (index, _) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_end && node.parent.is_none()) {
            _ = writeln!(text, "    s{index} --> End");
        }
        for (status, class, style) in STYLES {
            let nodes = self.nodes.iter().enumerate().filter(|(_, node)| statuses.get(&node.name) == Some(&status));
            let ids: Vec<_> = nodes.map(|(index, _)| format!("s{index}")).collect();
            if !ids.is_empty() {
                _ = writeln!(text, "    classDef {class} {style},color:#1f2328\n    class {} {class}", ids.join(","));
            }
        }
        text
    }

    fn write_nodes(
        &self,
        text: &mut String,
        children: &BTreeMap<Option<usize>, Vec<usize>>,
        parent: Option<usize>,
        depth: usize,
    ) {
        let indent = "    ".repeat(depth);
        for &index in children.get(&parent).into_iter().flatten() {
            let (state_type, name) = (self.nodes[index].state_type, escape(&self.nodes[index].name));
            _ = match state_type {
                StateType::Parallel | StateType::Map => {
                    _ = writeln!(text, "{indent}subgraph s{index} [\"{name} ({state_type:?})\"]");
                    self.write_nodes(text, children, Some(index), depth + 1);
                    writeln!(text, "{indent}end")
                }
                StateType::Choice => writeln!(text, "{indent}s{index}{{\"{name}\"}}"),
                StateType::Succeed | StateType::Fail => writeln!(text, "{indent}s{index}([\"{name}\"])"),
                StateType::Task => writeln!(text, "{indent}s{index}[\"{name}\"]"),
                StateType::Pass | StateType::Wait => writeln!(text, "{indent}s{index}(\"{name}\")"),
            };
        }
    }
}

/// Writes all but a few harmless characters as Mermaid's entity codes, so that a label cannot contain syntax or HTML.
fn escape(label: &str) -> String {
    let mut escaped = String::new();
    for character in label.chars() {
        if character.is_alphanumeric() || " .,-".contains(character) {
            escaped.push(character);
        } else {
            _ = write!(escaped, "#{};", u32::from(character));
        }
    }
    escaped
}
