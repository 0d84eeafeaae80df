//! Arguments of `stator backup`, `stator restore` and `stator archive`.

use super::Target;
use clap::{Args, Subcommand};
use stator_objects::S3;
use stator_server::settings::{
    archive::{ArchiveAccess, ArchiveLocation},
    time::{duration, timestamp_ms},
};
use std::{path::PathBuf, time::Duration};

#[derive(Subcommand, Debug)]
pub enum BackupsCommand {
    /// Manage on-demand and scheduled table backups
    Backup {
        #[command(subcommand)]
        command: BackupCommand,
        #[command(flatten)]
        target: Target,
    },
    /// Restore a backup, or a table's state at a point in time, into a new table
    Restore {
        /// The table that was backed up; it may have been deleted
        table: String,
        #[command(flatten)]
        restore: RestoreSettings,
    },
    /// Inspect backup files without a cluster, restore them into another cluster, or run a test restore
    #[command(subcommand)]
    Archive(ArchiveCommand),
}

#[derive(Subcommand, Debug)]
pub enum BackupCommand {
    /// Back up a table now and print the backup ID
    Create {
        /// Name of the table
        table: String,
        /// Name of the backup; need not be unique [default: the table name]
        #[arg(long)]
        name: Option<String>,
        /// Return once the backup's point in time is fixed, without waiting for it to complete
        #[arg(long)]
        no_wait: bool,
    },
    /// List backups, schedules and point-in-time recovery windows
    List {
        /// Show only this table
        table: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Delete a backup, even the last backup of a deleted table
    Delete {
        /// ID or ARN of the backup
        #[arg(value_parser = backup_id)]
        backup: String,
    },
    /// Back up a table periodically, starting now; the latest backup is kept regardless of its age
    Schedule {
        /// Name of the table
        table: String,
        /// Interval between backups, such as 90m, 1h30m or 2d [default: unchanged, or 1d for a new schedule]
        #[arg(long, value_name = "TIME", value_parser = period)]
        every: Option<Duration>,
        /// How long to keep each backup: 1 to 1,000 times --every [default: unchanged, or 30d for a new schedule]
        #[arg(long, value_name = "TIME", value_parser = period)]
        keep: Option<Duration>,
        /// Remove the schedule; existing backups are kept until they expire
        #[arg(long, conflicts_with_all = ["every", "keep"])]
        off: bool,
    },
}

#[derive(Args, Debug)]
pub struct RestoreSettings {
    /// Name of the new table [default: the original table's name]
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    /// ID or ARN of the backup to restore [default: the latest restorable point in time]
    #[arg(long, value_name = "ID", value_parser = backup_id)]
    pub backup: Option<String>,
    /// Point in time to restore: a timestamp such as 2026-03-01T14:05:00Z, or a time ago such as 10m
    #[arg(long, value_name = "TIME", conflicts_with = "backup", value_parser = timestamp_ms)]
    pub time: Option<u64>,
    /// Allow a point in time at which a clock was wrong; the table may miss earlier writes or include later ones
    #[arg(long, requires = "time")]
    pub ignore_clock_skew: bool,
    /// Return as soon as the restore has started
    #[arg(long)]
    pub no_wait: bool,
    /// Cancel the running restore into the target table, and delete the data written so far
    #[arg(long)]
    pub cancel: bool,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Subcommand, Debug)]
pub enum ArchiveCommand {
    /// List the backups and points in time that an archive can restore; needs no cluster or key
    List {
        #[command(flatten)]
        files: Files,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Read all files needed for a restore and report missing or modified ones; needs no cluster
    Verify {
        #[command(flatten)]
        files: Files,
        /// File containing the archive keys; without keys, encrypted files are checked only by hash [default:
        /// $STATOR_ARCHIVE_KEY]
        #[arg(long, env = "STATOR_ARCHIVE_KEY_FILE", value_name = "FILE")]
        archive_key_file: Option<PathBuf>,
    },
    /// Restore a table from any cluster's archive without modifying it; the nodes read it with their own keys and S3
    /// settings
    Restore {
        /// Archive location: a directory or `s3://BUCKET/PREFIX`
        location: ArchiveLocation,
        /// The table that was backed up
        #[arg(long, value_name = "NAME")]
        table: String,
        /// Use only this backup chain, as shown by `stator archive list`; selects one of several histories of the table
        #[arg(long, value_name = "ID")]
        chain: Option<u64>,
        #[command(flatten)]
        restore: RestoreSettings,
    },
    /// Restore everything onto an empty cluster
    RestoreCluster(RestoreClusterSettings),
    /// Copy the archive to a second one periodically
    Copy {
        /// Location of the copy: a directory that all nodes share, or `s3://BUCKET/PREFIX`
        #[arg(required_unless_present = "off")]
        location: Option<ArchiveLocation>,
        /// Interval between updates of the copy, such as 10m or 1h
        #[arg(long, value_name = "TIME", value_parser = period, default_value = "1h")]
        every: Duration,
        /// Stop copying; the copy is kept
        #[arg(long, conflicts_with_all = ["location", "every"])]
        off: bool,
        #[command(flatten)]
        target: Target,
    },
    #[doc = "Run a test restore: restore a table as TABLE.stator-drill,"] // vocabulary: allow
    /// compare it with the original, then delete the copy
    TestRestore {
        /// Name of the table
        table: String,
        /// ID or ARN of the backup to restore [default: the latest restorable point in time]
        #[arg(long, value_name = "ID", value_parser = backup_id)]
        backup: Option<String>,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Args, Debug)]
pub struct RestoreClusterSettings {
    /// The old cluster's archive or its copy: a directory or `s3://BUCKET/PREFIX`
    pub location: ArchiveLocation,
    /// Point in time to restore: a timestamp such as 2026-03-01T14:05:00Z, or a time ago such as 10m [default: the
    /// latest]
    #[arg(long, value_name = "TIME", value_parser = timestamp_ms)]
    pub time: Option<u64>,
    /// Restore the rest if the archive lacks tables, recent changes, keys or functions; the exit status is still 1
    #[arg(long)]
    pub allow_missing: bool,
    /// End an unfinished restore, and keep everything that it has restored
    #[arg(long)]
    pub cancel: bool,
    #[command(flatten)]
    pub target: Target,
}

/// Selects an archive that the command reads directly, without a cluster.
#[derive(Args, Debug)]
pub struct Files {
    /// Archive location: a directory or `s3://BUCKET/PREFIX` [default: archive/ in the data directory]
    #[arg(env = "STATOR_ARCHIVE")]
    location: Option<ArchiveLocation>,
    /// Include only this table
    #[arg(long, value_name = "NAME")]
    pub table: Option<String>,
    /// S3 server for `s3://` locations; credentials and region come from the AWS environment variables [default:
    /// $AWS_ENDPOINT_URL_S3, else AWS]
    #[arg(long, env = "STATOR_S3_ENDPOINT", value_name = "URL", value_parser = S3::check_endpoint)]
    s3_endpoint: Option<String>,
    /// Data directory of a node started without --archive [default: the one used by `stator dev`]
    #[arg(long, env = "STATOR_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
}

impl Files {
    pub fn access(&self, archive_key_file: Option<PathBuf>) -> ArchiveAccess {
        ArchiveAccess { archive: self.location.clone(), archive_key_file, s3_endpoint: self.s3_endpoint.clone() }
    }
}

fn backup_id(text: &str) -> Result<String, String> {
    let id = text.rsplit_once("/backup/").map_or(text, |(_, id)| id);
    id.parse::<stator_catalog::JobId>().map(|id| id.to_string()).map_err(|error| error.to_string())
}

fn period(text: &str) -> Result<Duration, String> {
    let period = duration(text)?;
    if (1..=100 * 366 * 86_400).contains(&period.as_secs()) {
        Ok(period)
    } else {
        Err("the duration must be between 1s and 100 years".to_owned())
    }
}
