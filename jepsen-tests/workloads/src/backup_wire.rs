//! Backups, point-in-time recovery and restores as plain data, and as the JSON that both instruments send.

use crate::client::{Answer, Failure, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// What is asked about a table's backups.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupCall {
    /// UpdateContinuousBackups.
    Recovery {
        enabled: bool,
    },
    /// DescribeContinuousBackups.
    Window,
    Create,
    Describe {
        arn: String,
    },
    Delete {
        arn: String,
    },
    /// ListBackups of the table, one page.
    List,
    Restore {
        source: Source,
        target: String,
    },
}

/// What is restored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Source {
    /// By its ARN.
    Backup(String),
    /// In milliseconds since 1970.
    Time(u64),
    /// `UseLatestRestorableTime`.
    Latest,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupAnswer {
    /// The earliest and the latest time that can be restored, in milliseconds since 1970; `None`: point-in-time recovery is off.
    Window(Option<(u64, u64)>),
    /// One, or all of a list: ARN and status.
    Backups(Vec<(String, BackupStatus)>),
    /// `RestoreDateTime`, in milliseconds since 1970.
    Restoring { at_ms: u64 },
    /// `BackupNotFoundException`.
    NoSuchBackup,
    /// `BackupInUseException`.
    InUse,
    /// `InvalidRestoreTimeException` and `PointInTimeRecoveryUnavailableException`.
    OutsideOfWindow,
    /// `InvalidRestoreTimeException` for a time inside the window at which a clock was wrong.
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

    /// `X-Amz-Target` and body.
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
            BackupCall::Restore { source: Source::Backup(arn), target } => {
                ("DynamoDB_20120810.RestoreTableFromBackup", json!({"BackupArn": arn, "TargetTableName": target}))
            }
            BackupCall::Restore { source: Source::Time(at_ms), target } => {
                let at = *at_ms as f64 / 1_000.0;
                (TO_TIME, json!({"SourceTableName": table, "TargetTableName": target, "RestoreDateTime": at}))
            }
            BackupCall::Restore { source: Source::Latest, target } => {
                (TO_TIME, json!({"SourceTableName": table, "TargetTableName": target, "UseLatestRestorableTime": true}))
            }
        }
    }

    /// What a reply says; `None`: no sound database says that.
    pub fn answer(&self, reply: &Json) -> Option<Answer> {
        Some(Answer::Backups(match self {
            BackupCall::Recovery { .. } | BackupCall::Window => {
                let told = &reply["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
                BackupAnswer::Window(match told["PointInTimeRecoveryStatus"].as_str()? {
                    "ENABLED" => Some((
                        time_ms(&told["EarliestRestorableDateTime"])?,
                        time_ms(&told["LatestRestorableDateTime"])?,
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

/// What an exception of these operations says, by its name; `None`: it is another one.
pub fn refusal(name: &str, said: &str) -> Option<Outcome> {
    Some(Ok(Answer::Backups(match name {
        "BackupNotFoundException" => BackupAnswer::NoSuchBackup,
        "BackupInUseException" => BackupAnswer::InUse,
        "InvalidRestoreTimeException" if said.starts_with("A clock was wrong") => BackupAnswer::ClockSkew,
        "InvalidRestoreTimeException" | "PointInTimeRecoveryUnavailableException" => BackupAnswer::OutsideOfWindow,
        "ContinuousBackupsUnavailableException" => return Some(Err(Failure::Definite(said.to_owned()))),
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
