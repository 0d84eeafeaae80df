//! The rules of delivery that EventBridge rules and schedules share: valid targets, retries and dead letters.
//! Source: Amazon EventBridge User Guide, "How EventBridge retries delivering events" and "Using dead-letter queues".

use serde::{Deserialize, Serialize};
use stator_aws::arn::{Arn, Owner};
use std::time::Duration;

/// AWS's default and maximum of `MaximumRetryAttempts`.
pub const RETRIES_MAX: u64 = 185;
/// AWS's default and maximum of `MaximumEventAgeInSeconds`.
pub const AGE_MAX: Duration = Duration::from_hours(24);
/// The timeout of one attempt. It outlasts an election, so that the loss of a node uses up no retry.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest error message of a dead letter. It is stored in the delivery's target, which has at most 1 KiB.
const MESSAGE_BYTES_MAX: usize = 600;

/// The kind of resource that a target is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TargetKind {
    /// A Lambda function, which is invoked asynchronously.
    Function,
    /// An SQS queue.
    Queue,
    /// An SNS topic.
    Topic,
    /// An event bus.
    Bus,
    /// A Kinesis stream.
    Stream,
    /// A Firehose stream.
    Firehose,
    /// A Step Functions state machine, of which an execution is started.
    StateMachine,
}

/// Checks a target's ARN and its `SqsParameters.MessageGroupId`. The resource need not exist yet.
pub fn check_target(text: &str, message_group: Option<&str>, owner: &Owner) -> Result<TargetKind, String> {
    let arn = Arn::parse(text).ok_or_else(|| format!("{text} is not an ARN."))?;
    let is_name = !arn.resource.is_empty() && !arn.resource.contains([':', '/']);
    let kind = match arn.service {
        "lambda" if arn.resource.starts_with("function:") => TargetKind::Function,
        "sqs" if is_name => TargetKind::Queue,
        "sns" if is_name => TargetKind::Topic,
        "events" if arn.resource.starts_with("event-bus/") => TargetKind::Bus,
        "kinesis" if arn.resource.strip_prefix("stream/").is_some_and(|name| !name.contains('/')) => TargetKind::Stream,
        "firehose" if arn.resource.starts_with("deliverystream/") => TargetKind::Firehose,
        "states" if arn.resource.strip_prefix("stateMachine:").is_some_and(|name| !name.contains([':', '/'])) => {
            TargetKind::StateMachine
        }
        service => {
            let feature = match service {
                "states" => "Activities, versions and aliases of Step Functions",
                "scheduler" => "Universal (aws-sdk) targets",
                "events" => "API destinations and rules",
                _ => "Resources of this type",
            };
            return Err(format!(
                "{feature} are not supported as targets: {text}. Use a function, queue, topic, bus, stream or state \
                 machine."
            ));
        }
    };
    if arn.partition != "aws" {
        return Err(format!("{text} is in another partition. Use an ARN that starts with arn:aws:."));
    }
    if (arn.region, arn.account_id) != (&owner.region, &owner.account_id) {
        let Owner { region, account_id } = owner;
        return Err(format!("{text} is in another region or account. Use a resource of {account_id} in {region}."));
    }
    match (kind, message_group) {
        (TargetKind::Queue, None) if text.ends_with(".fifo") => {
            Err(format!("The FIFO queue {text} needs SqsParameters with a MessageGroupId."))
        }
        (TargetKind::Topic, _) if text.ends_with(".fifo") => Err(format!("A FIFO topic cannot be a target: {text}.")),
        (TargetKind::Queue, _) | (_, None) => Ok(kind),
        _ => Err(format!("SqsParameters are not valid for {text}, which is not a queue.")),
    }
}

/// Checks the ARN of a `DeadLetterConfig`.
pub fn check_dead_letter_queue(arn: &str, owner: &Owner) -> Result<(), String> {
    match check_target(arn, None, owner) {
        Ok(TargetKind::Queue) => Ok(()),
        _ => Err(format!("The dead-letter queue {arn} must be a standard SQS queue in this region and account.")),
    }
}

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
    /// The event has passed too many resources, or would go to a third bus.
    Loop,
}

impl ErrorCode {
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
    fn unsupported_or_foreign_target_is_refused_by_name() {
        let owner = Owner::new("r", "1");
        for (arn, group, expected) in [
            ("arn:aws:kinesis:r:1:stream/s/consumer/c:1", None, "this type"),
            ("arn:aws:states:r:1:stateMachine:s:1", None, "Step Functions"),
            ("arn:aws:scheduler:::aws-sdk:sqs:sendMessage", None, "Universal"),
            ("arn:aws:sqs:r:2:q", None, "another region or account"),
            ("arn:aws:sqs:r:1:q.fifo", None, "MessageGroupId"),
            ("arn:aws:sns:r:1:t", Some("g"), "not a queue"),
        ] {
            assert!(check_target(arn, group, &owner).is_err_and(|error| error.contains(expected)), "{arn}");
        }
        assert_eq!(check_target("arn:aws:sqs:r:1:q.fifo", Some("g"), &owner), Ok(TargetKind::Queue));
        assert_eq!(check_target("arn:aws:states:r:1:stateMachine:s", None, &owner), Ok(TargetKind::StateMachine));
    }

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
