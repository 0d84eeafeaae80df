//! The payload that a run sends to its target (User Guide, "Adding context attributes").

use crate::state::{BusEvent, Target};
use serde_json::json;
use stator_aws::{arn::Arn, date_time};
use stator_item::Uuid;

/// The values of the context attributes.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunContext<'a> {
    /// `<aws.scheduler.schedule-arn>`.
    pub schedule_arn: &'a str,
    /// `<aws.scheduler.scheduled-time>`, in milliseconds since the Unix epoch.
    pub scheduled_ms: u64,
    /// `<aws.scheduler.execution-id>`, which is a UUID.
    pub execution_id: u128,
    /// `<aws.scheduler.attempt-number>`, from 1.
    pub attempt: u32,
}

impl RunContext<'_> {
    /// Returns the scheduled time in the form `2027-01-15T08:00:00Z`.
    pub fn scheduled_time(&self) -> String {
        date_time::seconds(self.scheduled_ms) + "Z"
    }

    /// Returns the payload for a target. Without an input, that is AWS's default event.
    pub fn payload(&self, target: &Target) -> String {
        match (&target.bus_event, target.input.as_deref().map(|input| self.substitute(input))) {
            (Some(BusEvent { source, detail_type }), detail) => format!(
                r#"{{"source":{},"detail-type":{},"resources":[{}],"detail":{}}}"#,
                json!(source),
                json!(detail_type),
                json!(self.schedule_arn),
                detail.as_deref().unwrap_or("{}"),
            ),
            (None, Some(input)) => input,
            (None, None) => {
                let arn = Arn::parse(self.schedule_arn);
                let event = json!({
                    "version": "0", "id": Uuid(self.execution_id).to_string(), "detail-type": "Scheduled Event",
                    "source": "aws.scheduler", "account": arn.map(|arn| arn.account_id), "time": self.scheduled_time(),
                    "region": arn.map(|arn| arn.region), "resources": [self.schedule_arn], "detail": "{}",
                });
                event.to_string()
            }
        }
    }

    pub(crate) fn substitute(&self, input: &str) -> String {
        input
            .replace("<aws.scheduler.schedule-arn>", self.schedule_arn)
            .replace("<aws.scheduler.scheduled-time>", &self.scheduled_time())
            .replace("<aws.scheduler.execution-id>", &Uuid(self.execution_id).to_string())
            .replace("<aws.scheduler.attempt-number>", &self.attempt.to_string())
    }
}
