//! Arguments of `stator keys`, `stator nodes`, `stator recover` and `stator clone`.

use super::Target;
use clap::{Args, Subcommand};
use stator_server::settings::{encryption::MasterKeyArgs, values::positive_time};
use std::{path::PathBuf, time::Duration};

#[derive(Subcommand, Debug)]
pub enum KeysCommand {
    /// Create an access key and print its secret, which is shown only once
    Create {
        /// Purpose of the key, shown by `stator keys list`
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
        /// Create a root key, which may also manage IAM and the cluster; use it to replace a lost or leaked one
        #[arg(long)]
        root: bool,
    },
    /// List the access keys, without their secrets
    List,
    /// Disable an access key, so that requests signed with it are rejected until it is deleted
    Disable {
        /// ID of the access key, as shown by `stator keys list`
        access_key_id: String,
    },
    /// Permanently delete an access key
    Delete {
        /// ID of the access key, as shown by `stator keys list`
        access_key_id: String,
    },
}

#[derive(Subcommand, Debug)]
pub enum NodesCommand {
    /// List the nodes
    List,
    /// Permanently remove a node. A live node first moves its replicas to other nodes. Fails if a majority depends on
    /// the node
    Remove {
        /// Node ID, as shown by `stator nodes list`
        id: u64,
        /// Return as soon as the removal has started
        #[arg(long)]
        no_wait: bool,
    },
    /// Suspend the replacement of dead nodes, and automatic moves, splits and merges, during maintenance
    Hold {
        /// How long the hold lasts, such as 30m or 2h; replaces an earlier hold
        #[arg(value_name = "TIME", value_parser = positive_time)]
        duration: Duration,
    },
    /// End a hold early
    Release,
}

#[derive(Args, Debug)]
pub struct RecoverSettings {
    #[command(flatten)]
    pub target: Target,
    /// Perform the recovery, declaring these nodes permanently lost; list all unreachable nodes. Data stored only on
    /// them is lost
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
    #[command(flatten)]
    pub key: MasterKeyArgs,
}
