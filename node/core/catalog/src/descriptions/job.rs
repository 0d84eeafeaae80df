//! Ids of backups, exports, imports and bulk operations.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// The id of a backup, export, import or bulk operation, as it appears at the end of an ARN: `01792884188164-1a2b3c4d`.
/// Ids sort by creation time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct JobId {
    /// The job's creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// A random number that distinguishes jobs created in the same millisecond.
    pub number: u32,
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:014}-{:08x}", self.created_ms, self.number)
    }
}

/// The error for a string that is not a valid [`JobId`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid job ID: expected 14 digits, a dash and 8 hexadecimal digits")]
pub struct JobIdError;

impl FromStr for JobId {
    type Err = JobIdError;

    fn from_str(text: &str) -> Result<JobId, JobIdError> {
        let (created, number) = text.split_once('-').ok_or(JobIdError)?;
        let created_ms = created.parse().map_err(|_| JobIdError)?;
        let id = JobId { created_ms, number: u32::from_str_radix(number, 16).map_err(|_| JobIdError)? };
        if id.to_string() == text { Ok(id) } else { Err(JobIdError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_id_parses_only_from_its_canonical_form() {
        let id = JobId { created_ms: 1_792_884_188_164, number: 0x1a2b };
        assert_eq!(id.to_string(), "01792884188164-00001a2b");
        assert_eq!("01792884188164-00001a2b".parse(), Ok(id));
        for other in ["", "-", "1792884188164-00001a2b", "01792884188164-00001A2B", "+1792884188164-00001a2b"] {
            assert_eq!(other.parse::<JobId>(), Err(JobIdError), "{other}");
        }
    }
}
