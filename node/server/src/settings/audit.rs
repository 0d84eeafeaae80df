//! Audit log settings. Management operations and rejected requests are audited without any opt-in.

use clap::{Args, ValueEnum};
use stator_cluster::admin::Size;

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
    #[arg(value_parser = super::values::size)]
    pub audit_size: Size,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum AuditMode {
    BestEffort,
    Required,
}
