//! Destinations for the results and failures of events: a function, a queue, a topic, an event bus, a table whose only
//! key is a string partition key, or a bucket.

use crate::api::{error_table::LambdaError, names::FunctionReference};
use stator_aws::arn::{Arn, Owner};
use stator_dynamodb_model::api::arn;

/// The start of a bucket's ARN, which has neither a region nor an account.
pub(super) const BUCKET_ARN_PREFIX: &str = "arn:aws:s3:::";

/// A request member that names a destination.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Member {
    OnSuccess,
    OnFailure,
    DeadLetter,
    /// The on-failure destination of a stream's event source mapping.
    MappingOnFailure,
}

/// A resource of this cluster that receives the results or failures of invocations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A function, which is invoked with a record that describes the result or failure.
    Function(FunctionReference),
    /// The table with this name.
    Table(String),
    /// The bucket with this name.
    Bucket(String),
    /// The SQS queue with this name.
    Queue(String),
    /// The SNS topic with this name.
    Topic(String),
    /// The EventBridge bus with this name.
    Bus(String),
}

impl Destination {
    /// Parses a destination ARN. Returns `None` unless it refers to a bucket, or to another kind of destination in
    /// this region and account.
    pub fn parse(arn: &str, owner: &Owner) -> Option<Destination> {
        if let Some(bucket) = arn.strip_prefix(BUCKET_ARN_PREFIX) {
            return (!bucket.is_empty() && !bucket.contains('/')).then(|| Destination::Bucket(bucket.to_owned()));
        }
        if arn.starts_with("arn:") && arn.split(':').nth(2) == Some("lambda") {
            let function = FunctionReference::parse(arn)?;
            function.check(owner).ok()?;
            return Some(Destination::Function(function));
        }
        if let Some(parsed) = Arn::parse(arn).filter(|parsed| matches!(parsed.service, "sqs" | "sns" | "events")) {
            let destination = match parsed.service {
                "sqs" => Destination::Queue(parsed.resource.to_owned()),
                "sns" => Destination::Topic(parsed.resource.to_owned()),
                _ => Destination::Bus(parsed.resource.strip_prefix("event-bus/")?.to_owned()),
            };
            return (arn == owner.arn(parsed.service, format_args!("{}", parsed.resource))).then_some(destination);
        }
        let table = arn::resource_table_name(arn).ok()?;
        arn::check_owner(owner, arn).ok()?;
        Some(Destination::Table(table.to_owned()))
    }
}

/// Parses the ARN in the request member `member`. Returns `None` if it is absent or empty, which means no destination.
pub(super) fn check_destination(
    member: Member,
    arn: Option<&str>,
    owner: &Owner,
) -> Result<Option<Destination>, LambdaError> {
    let Some(arn) = arn.filter(|arn| !arn.is_empty()) else { return Ok(None) };
    let (name, others) = match member {
        Member::OnSuccess => ("DestinationConfig.OnSuccess", "an event bus, "),
        Member::OnFailure => ("DestinationConfig.OnFailure", "an event bus, a bucket, "),
        Member::DeadLetter => ("DeadLetterConfig.TargetArn", ""),
        Member::MappingOnFailure => ("DestinationConfig.OnFailure", "a bucket, "),
    };
    let is_allowed = |parsed: &Destination| match parsed {
        Destination::Function(_) | Destination::Table(_) => true,
        Destination::Queue(name) | Destination::Topic(name) => !name.ends_with(".fifo"),
        Destination::Bucket(_) => matches!(member, Member::OnFailure | Member::MappingOnFailure),
        Destination::Bus(_) => matches!(member, Member::OnSuccess | Member::OnFailure),
    };
    let parsed = Destination::parse(arn, owner).filter(|_| arn.starts_with("arn:aws:"));
    parsed.filter(is_allowed).map(Some).ok_or_else(|| {
        LambdaError::invalid(format!(
            "The destination {arn} in {name} is not supported: it must be the ARN of a function, a queue or topic that \
             is not FIFO, {others}or a table whose only key is a string hash key, in this region and account"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_member_accepts_only_its_kinds_of_destinations() {
        let members = [Member::OnSuccess, Member::OnFailure, Member::DeadLetter, Member::MappingOnFailure];
        let owner = Owner::new("us-east-1", "000000000000");
        for (arn, accepted) in [
            ("arn:aws:s3:::lake", [false, true, false, true]),
            ("arn:aws:s3:::lake/key", [false; 4]),
            ("arn:aws:sqs:us-east-1:000000000000:q", [true; 4]),
            ("arn:aws:sns:us-east-1:000000000000:t", [true; 4]),
            ("arn:aws:sqs:us-east-1:000000000000:q.fifo", [false; 4]),
            ("arn:aws:sns:us-east-1:000000000000:t.fifo", [false; 4]),
            ("arn:aws:events:us-east-1:000000000000:event-bus/default", [true, true, false, false]),
            ("arn:aws:events:us-east-1:000000000000:rule/r", [false; 4]),
            ("arn:aws:kinesis:us-east-1:000000000000:stream/s", [false; 4]),
        ] {
            assert_eq!(members.map(|member| check_destination(member, Some(arn), &owner).is_ok()), accepted, "{arn}");
        }
    }

    #[test]
    fn destination_must_be_in_this_region_and_account() {
        let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
        let parse = |arn: &str| Destination::parse(arn, &owner);
        assert!(matches!(parse(&crate::api::function_arn(&owner, "f", Some("live"))), Some(Destination::Function(_))));
        assert_eq!(parse(&owner.table_arn("music")), Some(Destination::Table("music".into())));
        for other in [
            "arn:aws:sqs:us-west-2:000000000000:queue",
            "arn:aws:lambda:us-west-2:000000000000:function:f",
            "arn:aws:dynamodb:us-east-1:111111111111:table/music",
            "music",
            "",
        ] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
