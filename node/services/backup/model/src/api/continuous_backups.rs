//! DescribeContinuousBackups and UpdateContinuousBackups, which manage point-in-time recovery.

use stator_aws::{
    reader::{self, Member, Shape, Structure},
    render::{self, Object, seconds},
};
use stator_catalog::archive::{RECOVERY_DAYS_MAX, Window};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{TableReference, model},
};

static DESCRIBE_INPUT: Structure = Structure { name: "DescribeContinuousBackupsInput", members: &[model::TABLE_NAME] };

static SPECIFICATION: Structure = Structure {
    name: "PointInTimeRecoverySpecification",
    members: &[
        Member::required("PointInTimeRecoveryEnabled", &Shape::Boolean),
        Member::optional("RecoveryPeriodInDays", &Shape::Integer { min: Some(1), max: Some(35) }),
    ],
};
static UPDATE_INPUT: Structure = Structure {
    name: "UpdateContinuousBackupsInput",
    members: &[
        model::TABLE_NAME,
        Member::required("PointInTimeRecoverySpecification", &Shape::Structure(&SPECIFICATION)),
    ],
};

/// A validated DescribeContinuousBackups or UpdateContinuousBackups request. Both have the same response.
#[derive(Clone, PartialEq, Debug)]
pub struct ContinuousBackups {
    /// The table to describe or update (`TableName`).
    pub table: TableReference,
    /// The requested recovery period in days. `Some(None)` disables recovery. `None` for a describe request.
    pub days: Option<Option<u8>>,
}

impl ContinuousBackups {
    /// Parses and validates a DescribeContinuousBackups request body.
    pub fn parse_describe(body: &[u8]) -> Result<ContinuousBackups, ApiError> {
        let request = reader::read(body, &DESCRIBE_INPUT)?;
        Ok(ContinuousBackups { table: TableReference::read(request.members())?, days: None })
    }

    /// Parses and validates an UpdateContinuousBackups request body.
    pub fn parse_update(body: &[u8]) -> Result<ContinuousBackups, ApiError> {
        let request = reader::read(body, &UPDATE_INPUT)?;
        let members = request.members();
        let specification = members.structure("PointInTimeRecoverySpecification");
        let is_enabled = specification.and_then(|given| given.flag("PointInTimeRecoveryEnabled")) == Some(true);
        let days = specification.and_then(|given| u8::try_from(given.unsigned("RecoveryPeriodInDays")?).ok());
        if days.is_some() && !is_enabled {
            return Err(ApiError::validation(
                "Invalid Request: Cannot specify RecoveryPeriodInDays when disabling point-in-time recovery.",
            ));
        }
        let days = Some(is_enabled.then(|| days.unwrap_or(RECOVERY_DAYS_MAX)));
        Ok(ContinuousBackups { table: TableReference::read(members)?, days })
    }

    /// Writes the response body. "ContinuousBackupsStatus is ENABLED on all tables at table creation" (AWS API
    /// reference), so only `PointInTimeRecoveryStatus` shows whether recovery is on.
    pub fn render(&self, window: Option<Window>, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let mut description = Object::begin(body.member("ContinuousBackupsDescription"));
        render::string("ENABLED", description.member("ContinuousBackupsStatus"));
        let mut recovery = Object::begin(description.member("PointInTimeRecoveryDescription"));
        let status = if window.is_some() { "ENABLED" } else { "DISABLED" };
        render::string(status, recovery.member("PointInTimeRecoveryStatus"));
        if let Some(Window { days, earliest_ms, latest_ms }) = window {
            seconds(whole_seconds(earliest_ms), recovery.member("EarliestRestorableDateTime"));
            seconds(whole_seconds(latest_ms), recovery.member("LatestRestorableDateTime"));
            render::integer(days.into(), recovery.member("RecoveryPeriodInDays"));
        }
        recovery.end();
        description.end();
        body.end();
    }
}

/// Rounds down to a whole second, the precision at which the bounds of the recovery window are reported.
fn whole_seconds(ms: u64) -> u64 {
    ms / 1_000 * 1_000
}

/// Returns `at_ms`, raised to `earliest_ms` if it is earlier but within the same second. This is needed because clients
/// see `EarliestRestorableDateTime` rounded down to seconds.
pub(crate) fn snap_to_window_start(at_ms: u64, earliest_ms: u64) -> u64 {
    if (whole_seconds(earliest_ms)..earliest_ms).contains(&at_ms) { earliest_ms } else { at_ms }
}
