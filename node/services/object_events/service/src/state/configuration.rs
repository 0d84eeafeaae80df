//! The rules of a bucket. Source: S3 User Guide, "Configuring event notifications using object key name filtering".

use crate::state::{EventType, event::decode_key};
use serde::{Deserialize, Serialize};
use stator_aws::{ErrorResponse, arn::Arn};

const RULES_MAX: usize = 100;
const FILTER_BYTES_MAX: usize = 1_024;
/// The limit of an id and of an ARN. Both must fit in the target of a delivery.
const NAME_BYTES_MAX: usize = 400;

/// S3's `NotificationConfiguration`. Cluster backups store it as JSON, so its field names are an archive format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Configuration {
    /// The rules, of which an event matches at most one.
    pub rules: Vec<Rule>,
    /// Whether all events also go to EventBridge's default bus.
    pub sends_to_eventbridge: bool,
}

/// A `CloudFunctionConfiguration`, `QueueConfiguration` or `TopicConfiguration`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Rule {
    /// The `configurationId` of the rule's events. It is empty in a request that leaves the choice to the server.
    pub id: String,
    /// The ARN of a function, a queue or a topic.
    pub destination: String,
    /// The event types, such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    /// The start of matching keys, encoded as in a form.
    pub prefix: Option<String>,
    /// The end of matching keys, encoded as in a form.
    pub suffix: Option<String>,
}

/// The kind of resource to which a rule sends its events.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DestinationKind {
    /// An SNS topic.
    Topic,
    /// An SQS queue.
    Queue,
    /// A Lambda function.
    Function,
}

impl DestinationKind {
    /// Returns the kind of resource that an ARN names.
    pub fn of(arn: &str) -> Option<DestinationKind> {
        match Arn::parse(arn)?.service {
            "sns" => Some(DestinationKind::Topic),
            "sqs" => Some(DestinationKind::Queue),
            "lambda" => Some(DestinationKind::Function),
            _ => None,
        }
    }
}

/// Returns S3's error for a request that is well-formed but invalid.
pub fn invalid_argument(message: impl Into<String>) -> ErrorResponse {
    ErrorResponse::new(400, "InvalidArgument", message)
}

/// A rule with its decoded filters.
struct Matcher<'a> {
    rule: &'a Rule,
    prefix: String,
    suffix: String,
}

impl Matcher<'_> {
    fn new(rule: &Rule) -> Matcher<'_> {
        let decode = |filter: &Option<String>| decode_key(filter.as_deref().unwrap_or_default());
        Matcher { rule, prefix: decode(&rule.prefix), suffix: decode(&rule.suffix) }
    }

    fn has_type(&self, event_type: EventType) -> bool {
        self.rule.events.iter().any(|pattern| event_type.matches(pattern))
    }

    /// Returns whether an event could match both rules.
    fn overlaps(&self, other: &Matcher<'_>) -> bool {
        (self.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&self.prefix))
            && (self.suffix.ends_with(&other.suffix) || other.suffix.ends_with(&self.suffix))
            && EventType::ALL.into_iter().any(|event_type| self.has_type(event_type) && other.has_type(event_type))
    }
}

impl Configuration {
    /// Returns whether no event goes anywhere.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && !self.sends_to_eventbridge
    }

    /// Returns a function that finds the rule for an event's type and key.
    pub fn matcher<'a>(&'a self) -> impl Fn(EventType, &str) -> Option<&'a Rule> + 'a {
        let all: Vec<Matcher<'a>> = self.rules.iter().map(Matcher::new).collect();
        move |event_type, key| {
            let matches = |one: &&Matcher<'a>| {
                key.starts_with(&one.prefix) && key.ends_with(&one.suffix) && one.has_type(event_type)
            };
            all.iter().find(matches).map(|one| one.rule)
        }
    }

    /// Checks everything that does not depend on the destinations.
    pub fn check(&self) -> Result<(), ErrorResponse> {
        if self.rules.len() > RULES_MAX {
            return Err(invalid_argument(format!(
                "A bucket can have at most {RULES_MAX} notification configurations."
            )));
        }
        self.rules.iter().try_for_each(Rule::check)?;
        let all: Vec<Matcher<'_>> = self.rules.iter().map(Matcher::new).collect();
        for (index, one) in all.iter().enumerate() {
            for other in &all[..index] {
                if !one.rule.id.is_empty() && one.rule.id == other.rule.id {
                    return Err(invalid_argument("Same ID used for multiple configurations. IDs must be unique."));
                }
                if one.overlaps(other) {
                    return Err(invalid_argument(
                        "Configuration is ambiguously defined. Cannot have overlapping suffixes in two rules if the \
                         prefixes are overlapping for the same event type.",
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Rule {
    fn check(&self) -> Result<(), ErrorResponse> {
        let is_supported = |pattern: &&String| EventType::ALL.iter().any(|event_type| event_type.matches(pattern));
        let problem = if self.id.len().max(self.destination.len()) > NAME_BYTES_MAX {
            format!("An ID or an ARN can have at most {NAME_BYTES_MAX} bytes.")
        } else if self.prefix.iter().chain(&self.suffix).any(|filter| filter.len() > FILTER_BYTES_MAX) {
            format!("The value of a filter rule can have at most {FILTER_BYTES_MAX} bytes.")
        } else if self.destination.ends_with(".fifo") {
            format!("FIFO queues and topics are not supported as destinations: {}", self.destination)
        } else if let Some(event) = self.events.iter().find(|pattern| !is_supported(pattern)) {
            format!("The event {event:.100} is not supported. Use s3:ObjectCreated:*, s3:ObjectRemoved:* or a subtype.")
        } else {
            return Ok(());
        };
        Err(invalid_argument(problem))
    }
}
