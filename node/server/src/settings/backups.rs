//! What `stator backup`, `stator restore` and `stator archive` take.

use super::{
    Target,
    archive::{ArchiveAccess, ArchivePlace},
    time::{duration, moment_ms},
};
use clap::{Args, Subcommand};
use stator_objects::S3;
use std::{path::PathBuf, time::Duration};

#[derive(Subcommand, Debug)]
pub enum BackupsCommand {
    /// Backups of tables: now, or by a schedule
    Backup {
        #[command(subcommand)]
        command: BackupCommand,
        #[command(flatten)]
        target: Target,
    },
    /// Makes a new table of a backup, or of a table as it was at some time
    Restore {
        /// The table that was backed up; it may have been deleted
        table: String,
        #[command(flatten)]
        restore: RestoreSettings,
    },
    /// The files of backups: read without a cluster, restored into another one, tried out
    #[command(subcommand)]
    Archive(ArchiveCommand),
}

#[derive(Subcommand, Debug)]
pub enum BackupCommand {
    /// Backs a table up as it is now, and prints the backup's id
    Create {
        table: String,
        /// What the backup is called; several may have one name [default: as the table]
        #[arg(long)]
        name: Option<String>,
        /// End as soon as the backup has its moment, not when it is whole
        #[arg(long)]
        no_wait: bool,
    },
    /// Lists backups, schedules, and the times of point-in-time recovery
    List {
        /// Only those of this table
        table: Option<String>,
        /// For programs
        #[arg(long)]
        json: bool,
    },
    /// Deletes a backup, also the last one of a deleted table
    Delete {
        /// Its id or ARN
        #[arg(value_parser = backup_id)]
        backup: String,
    },
    /// Has a table backed up again and again, from now on; the latest backup is kept however old it gets
    Schedule {
        table: String,
        /// How often: a number and s, m, h or d [default: as before, else 1d]
        #[arg(long, value_name = "TIME", value_parser = period)]
        every: Option<Duration>,
        /// For how long each backup is kept: 1 to 1,000 times --every [default: as before, else 30d]
        #[arg(long, value_name = "TIME", value_parser = period)]
        keep: Option<Duration>,
        /// End the schedule; its backups stay until they expire
        #[arg(long, conflicts_with_all = ["every", "keep"])]
        off: bool,
    },
}

#[derive(Args, Debug)]
pub struct RestoreSettings {
    /// The new table's name [default: the old one's]
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    /// From this backup, by id or ARN [default: the latest moment that there is]
    #[arg(long, value_name = "ID", value_parser = backup_id)]
    pub backup: Option<String>,
    /// As it was then: 2026-03-01T14:05:00Z, or so long ago as 10m
    #[arg(long, value_name = "TIME", conflicts_with = "backup", value_parser = moment_ms)]
    pub time: Option<u64>,
    /// Restore a time at which a clock was wrong; the table may lack writes from before that time, or have later ones
    #[arg(long, requires = "time")]
    pub ignore_clock_skew: bool,
    /// End as soon as the restore has begun
    #[arg(long)]
    pub no_wait: bool,
    /// Give up the restore into that table, which is under way, and delete what it has written
    #[arg(long)]
    pub cancel: bool,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Subcommand, Debug)]
pub enum ArchiveCommand {
    /// Lists what an archive's files can restore; needs no cluster and no key
    List {
        #[command(flatten)]
        files: Files,
        /// For programs
        #[arg(long)]
        json: bool,
    },
    /// Reads all files that a restore would, and tells which are missing or changed; needs no cluster
    Verify {
        #[command(flatten)]
        files: Files,
        /// The keys, as a node takes them; without, what is encrypted is checked by its hashes only [default: $STATOR_ARCHIVE_KEY]
        #[arg(long, env = "STATOR_ARCHIVE_KEY_FILE", value_name = "FILE")]
        archive_key_file: Option<PathBuf>,
    },
    /// Restores a table from any cluster's archive, which is only read: by the nodes, with their keys and their way to S3
    Restore {
        /// A folder, or `s3://BUCKET/PREFIX`
        place: ArchivePlace,
        /// The table that was backed up
        #[arg(long, value_name = "NAME")]
        table: String,
        /// Only from this chain, as `stator archive list` shows it: chooses among several histories of the table
        #[arg(long, value_name = "ID")]
        chain: Option<u64>,
        #[command(flatten)]
        restore: RestoreSettings,
    },
    /// Restores a table beside itself as TABLE.stator-drill, compares the two, and deletes that again
    Drill {
        table: String,
        /// From this backup, by id or ARN [default: the latest moment that there is]
        #[arg(long, value_name = "ID", value_parser = backup_id)]
        backup: Option<String>,
        #[command(flatten)]
        target: Target,
    },
}

/// An archive that the command reads itself.
#[derive(Args, Debug)]
pub struct Files {
    /// A folder, or `s3://BUCKET/PREFIX` [default: archive in the data directory]
    #[arg(env = "STATOR_ARCHIVE")]
    place: Option<ArchivePlace>,
    /// Only this table's
    #[arg(long, value_name = "NAME")]
    pub table: Option<String>,
    /// The server that `s3://` means; credentials and region come from AWS's variables [default: $AWS_ENDPOINT_URL_S3, else AWS]
    #[arg(long, env = "STATOR_S3_ENDPOINT", value_name = "URL", value_parser = S3::check_endpoint)]
    s3_endpoint: Option<String>,
    /// The data directory of a node that was given no --archive [default: that of `stator dev`]
    #[arg(long, env = "STATOR_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
}

impl Files {
    pub fn access(&self, archive_key_file: Option<PathBuf>) -> ArchiveAccess {
        ArchiveAccess { archive: self.place.clone(), archive_key_file, s3_endpoint: self.s3_endpoint.clone() }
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
        Err("from 1s to 100 years".to_owned())
    }
}
