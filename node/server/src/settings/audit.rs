//! What the audit log records beside management and refusals, and what `stator audit` takes.

use super::{Target, size::Size};
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct AuditSettings {
    /// While the audit log is behind or cannot be written: drop events and count them, or have requests wait and fail
    #[arg(long, env = "STATOR_AUDIT", default_value = "best-effort", value_name = "MODE", help_heading = "Audit log")]
    pub audit: AuditMode,
    /// Record reads of the items of these tables, too; * for all. Give all nodes the same
    #[arg(long, env = "STATOR_AUDIT_READS", value_name = "TABLE", value_delimiter = ',', help_heading = "Audit log")]
    pub audit_reads: Vec<String>,
    /// The same of writes
    #[arg(long, env = "STATOR_AUDIT_WRITES", value_name = "TABLE", value_delimiter = ',', help_heading = "Audit log")]
    pub audit_writes: Vec<String>,
    /// Room for the audit log in the data directory; its oldest files go
    #[arg(long, env = "STATOR_AUDIT_SIZE", default_value = "256MiB", value_name = "SIZE", help_heading = "Audit log")]
    pub audit_size: Size,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum AuditMode {
    BestEffort,
    Required,
}

#[derive(Subcommand, Debug)]
pub enum AuditCommand {
    /// Tells whether no line of a node's audit log is missing or changed; the node may run
    Verify {
        #[command(flatten)]
        target: Target,
        /// A copy of the node's files instead of those in its data directory
        #[arg(long, value_name = "DIR")]
        folder: Option<PathBuf>,
        /// The key that has to have sealed them, as this command shows it [default: that in the data directory]
        #[arg(long, value_name = "HEX")]
        public_key: Option<String>,
    },
}
