//! What `stator keys`, `stator nodes`, `stator recover` and `stator clone` take.

use super::Target;
use clap::{Args, Subcommand};
use std::path::PathBuf;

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

#[derive(Args, Debug)]
pub struct CloneSettings {
    /// The data directory of a stopped node, or a snapshot of one; it is only read
    #[arg(long, value_name = "DIR")]
    pub from: PathBuf,
    /// The data directory for the first node of the new cluster; must be empty or missing
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
}
