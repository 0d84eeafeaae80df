//! The definition of a schedule, and the times of its runs.

use serde::{Deserialize, Serialize};
use stator_eventbridge_model::schedule_expression::{Expression, ExpressionError};
use stator_messages::retry::RetryPolicy;

/// The definition of a schedule.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Schedule {
    /// The name of the schedule's group.
    pub group: String,
    /// The [id](crate::state::Group::id) of the schedule's group.
    pub group_id: u64,
    /// The schedule's name.
    pub name: String,
    /// The `Description`.
    pub description: Option<String>,
    /// The settings that decide when the schedule runs.
    pub timing: Timing,
    /// Whether `ActionAfterCompletion` is `DELETE`.
    pub is_deleted_after_completion: bool,
    /// The `Target`.
    pub target: Target,
    /// The `ClientToken` of the request that created the schedule.
    pub client_token: Option<String>,
    /// The `CreationDate`.
    pub created_ms: u64,
    /// The `LastModificationDate`.
    pub modified_ms: u64,
}

/// The settings that decide when a schedule runs. An update that keeps them also keeps the next run.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Timing {
    /// The `ScheduleExpression`.
    pub expression: String,
    /// The `ScheduleExpressionTimezone`.
    pub zone: String,
    /// The `StartDate`, which a one-time schedule ignores.
    pub start_ms: Option<u64>,
    /// The `EndDate`, which a one-time schedule ignores.
    pub end_ms: Option<u64>,
    /// The length of the `FlexibleTimeWindow`, or `None` if it is off.
    pub window_minutes: Option<u64>,
    /// Whether the `State` is `ENABLED`.
    pub is_enabled: bool,
}

/// The target of a schedule.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Target {
    /// The ARN of a function, queue, topic, bus or Kinesis stream.
    pub arn: String,
    /// The role with which runs and dead letters are delivered.
    pub role_arn: String,
    /// The payload, which may contain context attributes such as `<aws.scheduler.scheduled-time>`.
    pub input: Option<String>,
    /// `SqsParameters.MessageGroupId`, or `KinesisParameters.PartitionKey` if the target is a Kinesis stream.
    pub message_group: Option<String>,
    /// The `EventBridgeParameters`, which exactly the targets that are buses have.
    pub bus_event: Option<BusEvent>,
    /// The `RetryPolicy`.
    pub retry: RetryPolicy,
    /// The ARN of the queue for runs that cannot be delivered.
    pub dead_letter_arn: Option<String>,
}

/// The fields of the event that a schedule puts on a bus.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct BusEvent {
    /// The event's `source`.
    pub source: String,
    /// The event's `detail-type`.
    pub detail_type: String,
}

/// The scheduled times of a [`Timing`], whether it is enabled or not.
pub struct Runs {
    expression: Expression,
    start_ms: Option<u64>,
    end_ms: u64,
}

impl Timing {
    /// Parses the expression and its time zone.
    pub fn runs(&self) -> Result<Runs, ExpressionError> {
        let expression = Expression::parse(&self.expression, &self.zone)?;
        Ok(Runs { expression, start_ms: self.start_ms, end_ms: self.end_ms.unwrap_or(u64::MAX) })
    }

    /// Returns whether the run of `old` at `run_ms` is also one of this timing.
    pub fn keeps_run(&self, old: &Timing, run_ms: u64) -> bool {
        (&self.expression, &self.zone, self.start_ms) == (&old.expression, &old.zone, old.start_ms)
            && self.end_ms.is_none_or(|end_ms| run_ms <= end_ms)
    }
}

impl Runs {
    /// Returns the first run of a schedule that is enabled at `now_ms`. As at AWS, a rate without a start date runs at
    /// once, and so does a one-time schedule whose time has passed.
    pub fn first(&self, now_ms: u64) -> Option<u64> {
        let start_ms = self.start_ms.unwrap_or(now_ms);
        self.expression.one_time_ms().or_else(|| self.next(start_ms, start_ms.max(now_ms).saturating_sub(1)))
    }

    /// Returns the first run after `after_ms`, given the time of an earlier run.
    pub fn next(&self, run_ms: u64, after_ms: u64) -> Option<u64> {
        self.expression.next_after(after_ms, run_ms).filter(|next_ms| *next_ms <= self.end_ms)
    }

    /// Returns the number of runs after the one at `run_ms`, up to `until_ms`.
    pub fn count(&self, run_ms: u64, until_ms: u64) -> u64 {
        self.expression.count(run_ms, until_ms.min(self.end_ms))
    }
}
