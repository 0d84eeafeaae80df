//! The lines of `stator status` about encryption at rest.

use serde_json::{Value, json};
use stator_cluster::admin::Size;
use stator_proto::admin::{NodeEncryption, StatusReply, node_encryption::State};

/// Returns one line if all nodes agree, and otherwise one for each node. Returns none if no node encrypts anything.
pub fn lines(status: &StatusReply) -> Vec<String> {
    if status.encryption.values().all(|node| node.state() == State::Off) {
        return Vec::new();
    }
    let text = |id: u64| status.encryption.get(&id).map_or_else(|| "unknown".to_owned(), describe);
    let nodes: Vec<(u64, String)> = status.nodes.iter().map(|node| (node.id, text(node.id))).collect();
    match nodes.first() {
        Some((_, first)) if nodes.iter().all(|(_, other)| other == first) => {
            vec![format!("encryption on all nodes: {first}")]
        }
        _ => nodes.iter().map(|(id, text)| format!("encryption on node {id}: {text}")).collect(),
    }
}

fn describe(node: &NodeEncryption) -> String {
    match (node.state(), node.plain_bytes, node.old_key_bytes) {
        (State::Off, ..) => "off".to_owned(),
        (State::EncryptedDisks, ..) => "by the disks, as declared with --encrypted-disks".to_owned(),
        (State::Encrypted, ..) => "complete".to_owned(),
        (State::Rewriting, 0, 0) => "checking the files".to_owned(),
        (State::Rewriting, 0, old) => format!("complete; rewriting {} with the new data key", Size(old)),
        (State::Rewriting, plain, _) => format!("{} not encrypted yet", Size(plain)),
    }
}

pub fn as_json(node: &NodeEncryption) -> Value {
    json!({
        "state": node.state().as_str_name().to_lowercase(), "plain_bytes": node.plain_bytes,
        "old_key_bytes": node.old_key_bytes, "data_key": Some(&node.data_key).filter(|id| !id.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_proto::admin::Node;

    #[test]
    fn status_names_each_node_unless_all_have_the_same_state() {
        let of = |states: &[State]| {
            let node = |state: &State| NodeEncryption { state: (*state).into(), ..NodeEncryption::default() };
            lines(&StatusReply {
                nodes: [1, 2].map(|id| Node { id, ..Node::default() }).to_vec(),
                encryption: (1..).zip(states.iter().map(node)).collect(),
                ..StatusReply::default()
            })
        };
        assert!(of(&[State::Off, State::Off]).is_empty());
        assert_eq!(of(&[State::Encrypted, State::Encrypted]), ["encryption on all nodes: complete"]);
        assert_eq!(of(&[State::Encrypted]), ["encryption on node 1: complete", "encryption on node 2: unknown"]);
    }
}
