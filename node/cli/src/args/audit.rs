//! Arguments of `stator audit`.

use super::Target;
use clap::Subcommand;
use stator_server::settings::encryption::MasterKeyArgs;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum AuditCommand {
    /// Check that no line of a node's audit log is missing or modified; the node may be running
    Verify {
        #[command(flatten)]
        target: Target,
        /// Verify a copy of the audit files in this directory instead of those in the data directory
        #[arg(long, value_name = "DIR")]
        folder: Option<PathBuf>,
        /// Public key that must have signed the files, as printed by this command [default: the key in the data
        /// directory]
        #[arg(long, value_name = "HEX")]
        public_key: Option<String>,
        #[command(flatten)]
        key: MasterKeyArgs,
    },
    /// Print a node's audit log as lines of JSON, and decrypt it if necessary; the node may be running
    Read {
        #[command(flatten)]
        target: Target,
        /// Print a copy of the audit files in this directory instead of those in the data directory
        #[arg(long, value_name = "DIR")]
        folder: Option<PathBuf>,
        #[command(flatten)]
        key: MasterKeyArgs,
    },
}
