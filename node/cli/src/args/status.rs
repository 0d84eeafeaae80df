//! Arguments of `stator status`, and the options with which it and similar commands reach a local or remote node.

use super::Target;
use clap::Args;
use stator_server::settings::variable;

/// Selects the running node that a command talks to, either local or remote.
#[derive(Args, Default, Debug)]
pub struct AnyTarget {
    #[command(flatten)]
    pub local: Target,
    /// Connect to this API endpoint, using the key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY [default:
    /// AWS_ENDPOINT_URL, unless --data is set]
    #[arg(long, alias = "endpoint-url", value_name = "URL", global = true)]
    endpoint: Option<String>,
}

impl AnyTarget {
    /// Returns the endpoint URL to connect to, or `None` if the node is reached through its data directory.
    pub fn endpoint(&self) -> Option<String> {
        self.endpoint.clone().or_else(|| endpoint_from_env().filter(|_| self.local.data.is_none()))
    }
}

/// Returns the DynamoDB endpoint that AWS tools would use, according to the environment.
pub fn endpoint_from_env() -> Option<String> {
    variable("AWS_ENDPOINT_URL_DYNAMODB").or_else(|| variable("AWS_ENDPOINT_URL"))
}

#[derive(Args, Debug)]
#[command(after_help = "Exit status: 0 healthy, 3 degraded, 4 unavailable, 1 the node could not be reached.")]
pub struct StatusSettings {
    #[command(flatten)]
    pub target: AnyTarget,
    /// Also list each partition
    #[arg(long)]
    pub partitions: bool,
    /// Refresh every two seconds until interrupted
    #[arg(long, short)]
    pub watch: bool,
    /// Print JSON; with --watch, one line per refresh
    #[arg(long)]
    pub json: bool,
}
