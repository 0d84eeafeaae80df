//! The errors that end a migration. Each message says how to continue.

use crate::CallError;
use std::{fmt, io, path::PathBuf};

const RESUME: &str = "run the same command again to resume";
const START_OVER: &str = "To start over, delete the target table and run the command again";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    Source,
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if *self == Side::Source { "source" } else { "target" })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options, or the state of a table, do not allow the migration to start.
    #[error("{0}")]
    Precondition(String),
    /// A request was rejected, or failed until its retries were exhausted.
    #[error("{operation} failed on the {side}: {error}. {}", advice(*.side, .operation, .error))]
    Call { side: Side, operation: &'static str, error: CallError },
    #[error("the {side} sent an invalid response to {operation}: {reason}. Check its endpoint, and {RESUME}")]
    InvalidResponse { side: Side, operation: &'static str, reason: String },
    #[error(
        "the source's stream may no longer have all changes that the target needs ({0}), because it keeps them for \
         only 24 hours. The target is incomplete. {START_OVER}"
    )]
    Trimmed(String),
    #[error("the source's stream was disabled or replaced, so changes may be missing from the target. {START_OVER}")]
    StreamReplaced,
    #[error(
        "the source table is not the one with which this migration began: it was deleted or created again, or the \
         options name another one. {START_OVER}"
    )]
    SourceReplaced,
    #[error("the target table was deleted or created again. Run the command again to start over")]
    TargetReplaced,
    #[error(
        "these indexes of the source table were added, changed or deleted during the migration: {0}. Make the same \
         change on the target table, and {RESUME}"
    )]
    IndexesChanged(String),
    /// The import of an export failed, for the given reason.
    #[error("{0}")]
    Import(String),
    #[error("cannot use the checkpoint {}: {error}", .path.display())]
    Checkpoint { path: PathBuf, error: io::Error },
    #[error("cannot use the spool {}: {error}", .path.display())]
    Spool { path: PathBuf, error: io::Error },
}

impl Error {
    /// Returns whether the migration can never be resumed.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Error::Trimmed(_) | Error::StreamReplaced | Error::SourceReplaced | Error::TargetReplaced)
    }

    /// Returns whether the endpoint rejected a request with the exception `code`.
    pub(crate) fn has_code(&self, code: &str) -> bool {
        matches!(self, Error::Call { error, .. } if error.code == code)
    }
}

fn advice(side: Side, operation: &str, error: &CallError) -> String {
    if let Some(flag) = error.exceeded_quota().filter(|_| side == Side::Target) {
        return format!("Restart the target's nodes with a higher {flag}, and run the same command again");
    }
    let codes = ["UnrecognizedClient", "MissingAuthenticationToken", "InvalidSignature", "ExpiredToken"];
    let is_unauthenticated = codes.iter().any(|code| error.code.starts_with(code));
    let action = match side {
        Side::Source if error.is_throttling() => "Lower --read-capacity or raise the source table's capacity",
        Side::Target if error.is_throttling() => "Raise the target table's capacity",
        Side::Source if is_unauthenticated => "Check or renew your AWS credentials",
        Side::Target if is_unauthenticated => {
            "Set STATOR_TARGET_ACCESS_KEY_ID and STATOR_TARGET_SECRET_ACCESS_KEY, or --target-profile"
        }
        Side::Target if operation == "BatchWriteItem" && error.code == "ValidationException" => {
            "If an item does not fit an index, delete that index from the target table until after the cut-over"
        }
        _ => "Fix the cause",
    };
    format!("{action}, and run the same command again")
}
