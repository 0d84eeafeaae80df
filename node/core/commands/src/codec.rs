//! Binary encoding of commands and their outcomes, for messages between nodes and for deduplication records.

use crate::{
    command::Command,
    reply::{Refusal, Reply},
};
use serde::{Deserialize, Serialize};
use stator_format::{FormatError, Record, first_version};

/// A command's reply or refusal, as a versioned record.
#[derive(Serialize, Deserialize)]
struct Outcome(Result<Reply, Refusal>);

first_version!(10, Command => "command", Outcome => "reply");

/// Encodes a command for sending to another node.
pub fn encode_command(command: &Command) -> Vec<u8> {
    stator_format::encode(command, 256)
}

/// Decodes a command from another node. Fails if the bytes are corrupt or have an unknown version.
pub fn decode_command(bytes: &[u8]) -> Result<Command, FormatError> {
    stator_format::decode(bytes)
}

/// Encodes a command's reply or refusal, for sending or for deduplicating retries.
pub fn encode_outcome(outcome: &Result<Reply, Refusal>) -> Vec<u8> {
    stator_format::encode_as(Outcome::VERSION, outcome, 64)
}

/// Decodes a command's reply or refusal. Fails if the bytes are corrupt or have an unknown version.
pub fn decode_outcome(bytes: &[u8]) -> Result<Result<Reply, Refusal>, FormatError> {
    stator_format::decode(bytes).map(|Outcome(outcome)| outcome)
}
