//! The requests of Enable-, Disable-, Update- and DescribeKinesisStreamingDestination.

use crate::api::{
    ApiError, Operation,
    operation::{TableReference, model},
};
use stator_aws::reader::{self, Member, Shape, StringRule, Structure};

const PRECISION: &str = "ApproximateCreationDateTimePrecision";
const ENABLE_CONFIGURATION: &str = "EnableKinesisStreamingConfiguration";
const UPDATE_CONFIGURATION: &str = "UpdateKinesisStreamingConfiguration";

const STREAM_ARN: Member = Member::required("StreamArn", &Shape::String(StringRule::Length(37, 1_024)));
const CONFIGURATION_MEMBERS: &[Member] =
    &[Member::optional(PRECISION, &Shape::String(StringRule::Enum(&["MILLISECOND", "MICROSECOND"])))];

static DESCRIBE_INPUT: Structure =
    Structure { name: "DescribeKinesisStreamingDestinationInput", members: &[model::TABLE_NAME] };

static ENABLE_MEMBERS: Structure = Structure { name: ENABLE_CONFIGURATION, members: CONFIGURATION_MEMBERS };
static ENABLE_INPUT: Structure = Structure {
    name: "KinesisStreamingDestinationInput",
    members: &[
        model::TABLE_NAME,
        STREAM_ARN,
        Member::optional(ENABLE_CONFIGURATION, &Shape::Structure(&ENABLE_MEMBERS)),
    ],
};

static UPDATE_MEMBERS: Structure = Structure { name: UPDATE_CONFIGURATION, members: CONFIGURATION_MEMBERS };
static UPDATE_INPUT: Structure = Structure {
    name: "UpdateKinesisStreamingDestinationInput",
    members: &[
        model::TABLE_NAME,
        STREAM_ARN,
        Member::optional(UPDATE_CONFIGURATION, &Shape::Structure(&UPDATE_MEMBERS)),
    ],
};

/// A validated request about a table's Kinesis streaming destination.
#[derive(Clone, PartialEq, Debug)]
pub struct KinesisDestinationRequest {
    /// `TableName`.
    pub table: TableReference,
    /// `StreamArn`. It is empty for DescribeKinesisStreamingDestination.
    pub stream_arn: String,
    /// Whether `ApproximateCreationDateTimePrecision` is `MICROSECOND`, if the request has one.
    pub has_microseconds: Option<bool>,
}

impl KinesisDestinationRequest {
    /// Parses and validates a request body. Fails with `UnknownOperation` for any but the four operations.
    pub fn parse(operation: Operation, body: &[u8]) -> Result<KinesisDestinationRequest, ApiError> {
        let (input, configuration) = match operation {
            Operation::DescribeKinesisStreamingDestination => (&DESCRIBE_INPUT, None),
            Operation::DisableKinesisStreamingDestination | Operation::EnableKinesisStreamingDestination => {
                (&ENABLE_INPUT, Some(ENABLE_CONFIGURATION))
            }
            Operation::UpdateKinesisStreamingDestination => (&UPDATE_INPUT, Some(UPDATE_CONFIGURATION)),
            _ => return Err(ApiError::UnknownOperation),
        };
        let request = reader::read(body, input)?;
        let members = request.members();
        let precision = configuration.and_then(|name| members.structure(name)?.text(PRECISION));
        Ok(KinesisDestinationRequest {
            table: TableReference::read(members)?,
            stream_arn: configuration.and_then(|_| members.text("StreamArn")).unwrap_or_default().to_owned(),
            has_microseconds: precision.map(|precision| precision == "MICROSECOND"),
        })
    }
}
