//! Audit log settings, and the arguments of `stator audit`. Management operations and rejected requests are audited
//! without any opt-in.

use super::{Target, size::Size};
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct AuditSettings {
    /// What to do if the audit log is behind or unwritable: drop and count events (best-effort), or make requests wait
    /// and fail (required)
    #[arg(long, env = "STATOR_AUDIT", default_value = "best-effort", value_name = "MODE", help_heading = "Audit log")]
    pub audit: AuditMode,
    /// Also audit item reads on these tables; * for all. Use the same value on all nodes
    #[arg(long, env = "STATOR_AUDIT_READS", value_name = "TABLE", value_delimiter = ',', help_heading = "Audit log")]
    pub audit_reads: Vec<String>,
    /// Also audit item writes on these tables; * for all. Use the same value on all nodes
    #[arg(long, env = "STATOR_AUDIT_WRITES", value_name = "TABLE", value_delimiter = ',', help_heading = "Audit log")]
    pub audit_writes: Vec<String>,
    /// Maximum size of the audit log in the data directory; the oldest files are deleted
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
    },
}
