//! The limits of a delivery's retries, and the reasons for giving it up.
//!
//! Source: Amazon EventBridge User Guide, "How EventBridge retries delivering events" and "Using dead-letter queues".

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// AWS's default and maximum of `MaximumRetryAttempts`.
pub const RETRIES_MAX: u64 = 185;
/// AWS's default and maximum of `MaximumEventAgeInSeconds`.
pub const AGE_MAX: Duration = Duration::from_hours(24);
/// The longest error message of a dead letter. It is stored in the delivery's target, which has at most 1 KiB.
const MESSAGE_BYTES_MAX: usize = 600;

/// A target's `RetryPolicy`, as the client gave it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// `MaximumEventAgeInSeconds`.
    pub age_seconds_max: Option<u64>,
    /// `MaximumRetryAttempts`.
    pub retries_max: Option<u64>,
}

impl RetryPolicy {
    /// Returns the failure of an event that is too old for a retry. `attempt` counts from 1. Call it only after an
    /// attempt has found the target unavailable, so that an outage of the cluster drops no event.
    pub fn check_age(self, age: Duration, attempt: u32) -> Result<(), Failure> {
        if age <= self.age_seconds_max.map_or(AGE_MAX, Duration::from_secs) {
            return Ok(());
        }
        let failure = Failure::new(ErrorCode::FromTarget, "the target did not accept the event within its maximum age");
        Err(Failure { exhausted: Some((Limit::Age, attempt.saturating_sub(1))), ..failure })
    }

    /// Returns the final failure if an attempt that found the target unavailable must not be retried.
    ///
    /// AWS spreads 185 retries over 24 hours. Stator retries more often, so that a target catches up soon after it has
    /// recovered. Only the age therefore limits a policy with 185 retries.
    pub fn check_retries(self, attempt: u32, reason: &str) -> Result<(), Failure> {
        if self.retries_max.is_none_or(|max| max >= RETRIES_MAX || u64::from(attempt) <= max) {
            return Ok(());
        }
        let exhausted = Some((Limit::Retries, attempt.saturating_sub(1)));
        Err(Failure { exhausted, ..Failure::new(ErrorCode::FromTarget, reason) })
    }
}

/// The class of a [`Failure`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ErrorCode {
    /// Policies do not allow the delivery.
    NoPermissions,
    /// The target does not exist.
    NoResource,
    /// The target cannot accept this event.
    InvalidParameter,
    /// The target was full or unavailable.
    FromTarget,
    /// The event would go to a third bus.
    Loop,
}

impl ErrorCode {
    /// Returns the reason with which a discarded message is counted.
    pub fn reason(self) -> &'static str {
        match self {
            ErrorCode::NoPermissions => "denied",
            ErrorCode::NoResource => "no_target",
            ErrorCode::InvalidParameter => "refused",
            ErrorCode::FromTarget => "unavailable",
            ErrorCode::Loop => "loop",
        }
    }

    /// Returns the `ERROR_CODE` attribute. All but `LOOP_DETECTED` are AWS's.
    pub fn name(self) -> &'static str {
        match self {
            ErrorCode::NoPermissions => "NO_PERMISSIONS",
            ErrorCode::NoResource => "NO_RESOURCE",
            ErrorCode::InvalidParameter => "INVALID_PARAMETER",
            ErrorCode::FromTarget => "ERROR_FROM_TARGET",
            ErrorCode::Loop => "LOOP_DETECTED",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Limit {
    Age,
    Retries,
}

/// The reason why a delivery was given up. It is persisted with a dead letter.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Failure {
    /// The class of the error.
    pub code: ErrorCode,
    /// The error's message.
    pub message: String,
    /// The limit that ended the retries, and their number.
    exhausted: Option<(Limit, u32)>,
}

impl Failure {
    /// Returns a failure that is not retried. A long message is truncated.
    pub fn new(code: ErrorCode, message: &str) -> Failure {
        let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned();
        Failure { code, message, exhausted: None }
    }

    /// Returns the names and values of the message attributes that describe the failure in a dead-letter queue.
    pub fn attributes(&self) -> Vec<(&'static str, String)> {
        let mut all = vec![("ERROR_CODE", self.code.name().to_owned()), ("ERROR_MESSAGE", self.message.clone())];
        if let Some((limit, retries)) = self.exhausted {
            let limit = if limit == Limit::Age { "MaximumEventAgeInSeconds" } else { "MaximumRetryAttempts" };
            all.extend([("EXHAUSTED_RETRY_CONDITION", limit.to_owned()), ("RETRY_ATTEMPTS", retries.to_string())]);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_beyond_its_maximum_age_is_not_retried() {
        let may_retry = |age| RetryPolicy::default().check_age(age, 1).is_ok();
        assert_eq!([AGE_MAX, 2 * AGE_MAX].map(may_retry), [true, false]);
    }

    #[test]
    fn retry_limit_counts_retries_unless_it_is_the_maximum() {
        let may_retry = |max, attempt| {
            RetryPolicy { retries_max: Some(max), age_seconds_max: None }.check_retries(attempt, "").is_ok()
        };
        assert_eq!(
            [may_retry(0, 1), may_retry(2, 2), may_retry(2, 3), may_retry(185, 999)],
            [false, true, false, true]
        );
    }
}
