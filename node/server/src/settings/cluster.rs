//! What `stator keys`, `stator nodes` and `stator recover` take.

use super::Target;
use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub enum KeysCommand {
    /// Makes an access key and shows its secret, once
    Create {
        /// What it is for, as `stator keys list` shows it
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
    },
    /// Lists the access keys, without their secrets
    List,
    /// Refuses requests that are signed with the key, until it is deleted
    Disable { access_key_id: String },
    /// Deletes the key for good
    Delete { access_key_id: String },
}

#[derive(Subcommand, Debug)]
pub enum NodesCommand {
    /// Lists the nodes
    List,
    /// Takes a node out for good, a living one when others have its replicas; refused if a majority needs it
    Remove {
        /// As `stator nodes list` shows it
        id: u64,
        /// Return as soon as the node has begun to leave
        #[arg(long)]
        no_wait: bool,
    },
}

#[derive(Args, Debug)]
pub struct RecoverSettings {
    #[command(flatten)]
    pub target: Target,
    /// Do it: these nodes, all that do not answer, are lost for good. What only they had is lost with them
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub lost: Vec<u64>,
}
