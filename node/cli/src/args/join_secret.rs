//! Arguments of `stator join-secret`.

use clap::{Args, Subcommand};
use stator_server::settings::values::lifetime;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum JoinSecretCommand {
    /// List the join secrets that are still valid, without their secret values
    List,
    /// Revoke a join secret so that no more nodes can join with it
    Revoke {
        /// ID shown by `stator join-secret list`, or the secret itself
        id: String,
    },
}

/// Limits on the lifetime and number of uses of a new join secret.
#[derive(Args, Debug)]
pub struct JoinSecretSettings {
    /// How long the secret is valid, such as 90m, 1h30m or 2d
    #[arg(long, default_value = "24h", value_name = "TIME", value_parser = lifetime)]
    pub expires: Duration,
    /// Maximum number of nodes that may join with the secret [default: unlimited]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub uses: Option<u64>,
}
