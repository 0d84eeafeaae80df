//! Backup, point-in-time recovery and restore operations as plain data, and their JSON encoding, which both test
//! harnesses use.

use crate::client::{Answer, Failure, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// A backup or restore request for a table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupCall {
    /// UpdateContinuousBackups, which enables or disables point-in-time recovery.
    Recovery {
        enabled: bool,
    },
    /// DescribeContinuousBackups, which returns the range of restorable times.
    Window,
    Create,
    Describe {
        arn: String,
    },
    Delete {
        arn: String,
    },
    /// ListBackups for the table. Only the first page is requested.
    List,
    Restore {
        source: RestoreSource,
        target: String,
    },
}

/// The backup or point in time from which a table is restored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RestoreSource {
    /// The backup with this ARN.
    Backup(String),
    /// A point in time, in milliseconds since the Unix epoch.
    Time(u64),
    /// The latest restorable time (`UseLatestRestorableTime`).
    Latest,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupAnswer {
    /// The earliest and latest restorable times in milliseconds since the Unix epoch, or `None` if point-in-time
    /// recovery is disabled.
    Window(Option<(u64, u64)>),
    /// The ARN and status of a single backup, or of each listed backup.
    Backups(Vec<(String, BackupStatus)>),
    /// The restore was accepted. `at_ms` is `RestoreDateTime` in milliseconds since the Unix epoch.
    Restoring { at_ms: u64 },
    /// `BackupNotFoundException`.
    NoSuchBackup,
    /// `BackupInUseException`.
    InUse,
    /// `InvalidRestoreTimeException` and `PointInTimeRecoveryUnavailableException`.
    OutsideOfWindow,
    /// `InvalidRestoreTimeException` for a time inside the recovery window at which a node's clock was wrong.
    ClockSkew,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupStatus {
    Creating,
    Available,
    Deleted,
}

impl BackupCall {
    pub fn is_write(&self) -> bool {
        !matches!(self, BackupCall::Window | BackupCall::Describe { .. } | BackupCall::List)
    }

    /// Returns the `X-Amz-Target` header and the JSON body of the request.
    pub fn request(&self, table: &str) -> (&'static str, Json) {
        const TO_TIME: &str = "DynamoDB_20120810.RestoreTableToPointInTime";
        match self {
            BackupCall::Recovery { enabled } => {
                let specification = json!({"PointInTimeRecoveryEnabled": enabled});
                let body = json!({"TableName": table, "PointInTimeRecoverySpecification": specification});
                ("DynamoDB_20120810.UpdateContinuousBackups", body)
            }
            BackupCall::Window => ("DynamoDB_20120810.DescribeContinuousBackups", json!({"TableName": table})),
            BackupCall::Create => ("DynamoDB_20120810.CreateBackup", json!({"TableName": table, "BackupName": "one"})),
            BackupCall::Describe { arn } => ("DynamoDB_20120810.DescribeBackup", json!({"BackupArn": arn})),
            BackupCall::Delete { arn } => ("DynamoDB_20120810.DeleteBackup", json!({"BackupArn": arn})),
            BackupCall::List => ("DynamoDB_20120810.ListBackups", json!({"TableName": table, "BackupType": "ALL"})),
            BackupCall::Restore { source: RestoreSource::Backup(arn), target } => {
                ("DynamoDB_20120810.RestoreTableFromBackup", json!({"BackupArn": arn, "TargetTableName": target}))
            }
            BackupCall::Restore { source: RestoreSource::Time(at_ms), target } => {
                let at = *at_ms as f64 / 1_000.0;
                (TO_TIME, json!({"SourceTableName": table, "TargetTableName": target, "RestoreDateTime": at}))
            }
            BackupCall::Restore { source: RestoreSource::Latest, target } => {
                (TO_TIME, json!({"SourceTableName": table, "TargetTableName": target, "UseLatestRestorableTime": true}))
            }
        }
    }

    /// Parses a successful response. Returns `None` if the response is malformed.
    pub fn answer(&self, reply: &Json) -> Option<Answer> {
        Some(Answer::Backups(match self {
            BackupCall::Recovery { .. } | BackupCall::Window => {
                let description = &reply["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
                BackupAnswer::Window(match description["PointInTimeRecoveryStatus"].as_str()? {
                    "ENABLED" => Some((
                        time_ms(&description["EarliestRestorableDateTime"])?,
                        time_ms(&description["LatestRestorableDateTime"])?,
                    )),
                    _ => None,
                })
            }
            BackupCall::Create => BackupAnswer::Backups(vec![backup(&reply["BackupDetails"])?]),
            BackupCall::Describe { .. } | BackupCall::Delete { .. } => {
                BackupAnswer::Backups(vec![backup(&reply["BackupDescription"]["BackupDetails"])?])
            }
            BackupCall::List => {
                BackupAnswer::Backups(reply["BackupSummaries"].as_array()?.iter().map(backup).collect::<Option<_>>()?)
            }
            BackupCall::Restore { .. } => {
                let at_ms = time_ms(&reply["TableDescription"]["RestoreSummary"]["RestoreDateTime"])?;
                BackupAnswer::Restoring { at_ms }
            }
        }))
    }
}

/// Maps a backup-related exception to an outcome. Returns `None` for any other exception.
pub fn refusal(name: &str, message: &str) -> Option<Outcome> {
    Some(Ok(Answer::Backups(match name {
        "BackupNotFoundException" => BackupAnswer::NoSuchBackup,
        "BackupInUseException" => BackupAnswer::InUse,
        "InvalidRestoreTimeException" if message.starts_with("A clock was wrong") => BackupAnswer::ClockSkew,
        "InvalidRestoreTimeException" | "PointInTimeRecoveryUnavailableException" => BackupAnswer::OutsideOfWindow,
        "ContinuousBackupsUnavailableException" => return Some(Err(Failure::Definite(message.to_owned()))),
        _ => return None,
    })))
}

fn time_ms(seconds: &Json) -> Option<u64> {
    seconds.as_f64().map(|seconds| (seconds * 1_000.0).round() as u64)
}

fn backup(details: &Json) -> Option<(String, BackupStatus)> {
    let status = match details["BackupStatus"].as_str()? {
        "CREATING" => BackupStatus::Creating,
        "AVAILABLE" => BackupStatus::Available,
        "DELETED" => BackupStatus::Deleted,
        _ => return None,
    };
    Some((details["BackupArn"].as_str()?.to_owned(), status))
}
