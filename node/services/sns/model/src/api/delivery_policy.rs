//! The `DeliveryPolicy` of a topic or subscription, which governs HTTP deliveries.
//!
//! Source: Amazon SNS Developer Guide, "Amazon SNS message delivery retries". It shows the backoff functions only as
//! curves, so the formulas here are approximations.

use crate::state::{Subscription, Topic, attribute::DELIVERY_POLICY};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

/// The longest time that all retries of a message may wait in total.
pub const RETRY_TIME_MAX: Duration = Duration::from_hours(1);
const RETRIES_MAX: u32 = 100;
const DEFAULT_CONTENT_TYPE: &str = "text/plain; charset=UTF-8";

/// The number and the delays of retries. Delays are in seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RetryPolicy {
    min_delay_target: u32,
    max_delay_target: u32,
    num_retries: u32,
    num_max_delay_retries: Option<u32>,
    num_no_delay_retries: Option<u32>,
    num_min_delay_retries: Option<u32>,
    backoff_function: Option<Backoff>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Backoff {
    Arithmetic,
    Exponential,
    Geometric,
    Linear,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ThrottlePolicy {
    max_receives_per_second: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RequestPolicy {
    header_content_type: Option<String>,
}

/// The policy of a subscription. Unknown members are ignored, because AWS returns the obsolete `sicklyRetryPolicy` and
/// `guaranteed`, and tools send them back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeliveryPolicy {
    #[serde(alias = "defaultHealthyRetryPolicy")]
    healthy_retry_policy: Option<RetryPolicy>,
    #[serde(alias = "defaultThrottlePolicy")]
    throttle_policy: Option<ThrottlePolicy>,
    #[serde(alias = "defaultRequestPolicy")]
    request_policy: Option<RequestPolicy>,
    /// Only a topic's policy has this member.
    disable_subscription_overrides: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicPolicy {
    http: Option<DeliveryPolicy>,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy {
            min_delay_target: 20,
            max_delay_target: 20,
            num_retries: 3,
            num_max_delay_retries: Some(0),
            num_no_delay_retries: Some(0),
            num_min_delay_retries: Some(0),
            backoff_function: Some(Backoff::Linear),
        }
    }
}

impl RetryPolicy {
    /// Returns the delay before the retry with this index, which starts at 0, or `None` if there is no such retry.
    pub fn delay(&self, retry: u32) -> Option<Duration> {
        let [immediate, at_min, at_max] = self.phases();
        let (min, max) = (f64::from(self.min_delay_target), f64::from(self.max_delay_target));
        let seconds = match retry.checked_sub(immediate + at_min) {
            _ if retry >= self.num_retries => return None,
            _ if retry < immediate => 0.0,
            _ if retry >= self.num_retries - at_max => max,
            None | Some(0) => min,
            Some(step) => {
                let (step, last) = (f64::from(step), f64::from(self.num_retries - immediate - at_min - at_max - 1));
                match self.backoff_function.unwrap_or(Backoff::Linear) {
                    Backoff::Linear => min + (max - min) * step / last,
                    Backoff::Arithmetic => min + (max - min) * (step * (step + 1.0)) / (last * (last + 1.0)),
                    Backoff::Geometric => min * (max / min).powf(step / last),
                    Backoff::Exponential => min + (max - min) * (step.exp2() - 1.0) / (last.exp2() - 1.0),
                }
            }
        };
        Some(Duration::from_millis((seconds * 1_000.0).round() as u64))
    }

    /// Returns the numbers of retries without a delay, with the least delay and with the longest.
    fn phases(&self) -> [u32; 3] {
        [self.num_no_delay_retries, self.num_min_delay_retries, self.num_max_delay_retries].map(|n| n.unwrap_or(0))
    }

    fn check(&self) -> Result<(), &'static str> {
        let in_phases: u64 = self.phases().into_iter().map(u64::from).sum();
        if self.num_retries > RETRIES_MAX || in_phases > u64::from(self.num_retries) {
            Err("numRetries must be at most 100, and at least the sum of the retries in the phases")
        } else if self.min_delay_target == 0 || self.min_delay_target > self.max_delay_target {
            Err("minDelayTarget must be at least 1, and at most maxDelayTarget")
        } else if (0..self.num_retries).filter_map(|retry| self.delay(retry)).sum::<Duration>() > RETRY_TIME_MAX {
            Err("the total retry time must be at most 3600 seconds")
        } else {
            Ok(())
        }
    }
}

impl DeliveryPolicy {
    /// Parses and validates the attribute of a subscription.
    pub fn parse_for_subscription(text: &str) -> Result<DeliveryPolicy, String> {
        serde_json::from_str::<DeliveryPolicy>(text).map_err(|error| error.to_string())?.checked()
    }

    /// Parses and validates the attribute of a topic.
    pub fn parse_for_topic(text: &str) -> Result<DeliveryPolicy, String> {
        serde_json::from_str::<TopicPolicy>(text).map_err(|error| error.to_string())?.http.unwrap_or_default().checked()
    }

    fn checked(self) -> Result<DeliveryPolicy, String> {
        self.retry_policy().check()?;
        if self.receives_per_second() == Some(0) {
            return Err("maxReceivesPerSecond must be at least 1".to_owned());
        }
        let is_printable = self.content_type().bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
        if !is_printable || self.content_type().len() > 100 || !self.content_type().contains('/') {
            return Err("headerContentType must be a media type".to_owned());
        }
        Ok(self)
    }

    /// Returns the topic's policy.
    pub fn of_topic(topic: &Topic) -> DeliveryPolicy {
        topic.attribute(DELIVERY_POLICY).and_then(|text| Self::parse_for_topic(text).ok()).unwrap_or_default()
    }

    /// Returns the policy that applies to a subscription: its own, completed by the topic's.
    pub fn of_subscription(topic: &Topic, subscription: &Subscription) -> DeliveryPolicy {
        let default = DeliveryPolicy::of_topic(topic);
        let own = subscription.attribute(DELIVERY_POLICY).and_then(|text| Self::parse_for_subscription(text).ok());
        let own = own.filter(|_| default.disable_subscription_overrides != Some(true)).unwrap_or_default();
        DeliveryPolicy {
            healthy_retry_policy: own.healthy_retry_policy.or(default.healthy_retry_policy),
            throttle_policy: own.throttle_policy.or(default.throttle_policy),
            request_policy: own.request_policy.or(default.request_policy),
            disable_subscription_overrides: None,
        }
    }

    /// Returns the retry policy. The default is three retries, 20 seconds apart.
    pub fn retry_policy(&self) -> RetryPolicy {
        self.healthy_retry_policy.unwrap_or_default()
    }

    /// Returns the limit of the request rate, if there is one.
    pub fn receives_per_second(&self) -> Option<u32> {
        self.throttle_policy?.max_receives_per_second
    }

    /// Returns the `Content-Type` header of notifications.
    pub fn content_type(&self) -> &str {
        let own = self.request_policy.as_ref().and_then(|policy| policy.header_content_type.as_deref());
        own.unwrap_or(DEFAULT_CONTENT_TYPE)
    }

    /// Returns the `EffectiveDeliveryPolicy` attribute of a topic.
    pub(crate) fn describe_for_topic(&self) -> String {
        let mut http = json!({
            "defaultHealthyRetryPolicy": self.retry_policy(),
            "disableSubscriptionOverrides": self.disable_subscription_overrides == Some(true),
            "defaultRequestPolicy": { "headerContentType": self.content_type() },
        });
        if let Some(throttle) = self.throttle_policy {
            http["defaultThrottlePolicy"] = json!(throttle);
        }
        json!({ "http": http }).to_string()
    }

    /// Returns the `EffectiveDeliveryPolicy` attribute of a subscription.
    pub(crate) fn describe_for_subscription(&self) -> String {
        let policy = json!({
            "healthyRetryPolicy": self.retry_policy(),
            "sicklyRetryPolicy": null,
            "throttlePolicy": self.throttle_policy,
            "requestPolicy": { "headerContentType": self.content_type() },
            "guaranteed": false,
        });
        policy.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(members: &str) -> Result<Vec<u64>, String> {
        let policy = DeliveryPolicy::parse_for_subscription(&format!(r#"{{"healthyRetryPolicy": {{{members}}}}}"#))?;
        Ok((0..).map_while(|retry| policy.retry_policy().delay(retry)).map(|delay| delay.as_secs()).collect())
    }

    #[test]
    fn retries_pass_through_the_four_phases() {
        assert_eq!(delays(""), Ok(vec![20, 20, 20]));
        let phases = r#""minDelayTarget": 1, "maxDelayTarget": 25, "numRetries": 7, "numNoDelayRetries": 1,
            "numMinDelayRetries": 1, "numMaxDelayRetries": 2"#;
        for (function, middle) in [("linear", 13), ("arithmetic", 9), ("geometric", 5), ("exponential", 9)] {
            let members = format!(r#"{phases}, "backoffFunction": "{function}""#);
            assert_eq!(delays(&members), Ok(vec![0, 1, 1, middle, 25, 25, 25]), "{function}");
        }
    }

    #[test]
    fn policy_beyond_a_limit_is_rejected() {
        for members in [
            r#""numRetries": 101"#,
            r#""minDelayTarget": 0"#,
            r#""minDelayTarget": 21"#,
            r#""numNoDelayRetries": 4294967295, "numMinDelayRetries": 2"#,
            r#""minDelayTarget": 3600, "maxDelayTarget": 3600, "numRetries": 2"#,
            r#""numRetrys": 1"#,
        ] {
            assert!(delays(members).is_err(), "{members}");
        }
    }

    #[test]
    fn effective_policies_are_valid_attributes() {
        let policy = DeliveryPolicy::default();
        assert!(DeliveryPolicy::parse_for_topic(&policy.describe_for_topic()).is_ok());
        assert!(DeliveryPolicy::parse_for_subscription(&policy.describe_for_subscription()).is_ok());
    }
}
