//! Request and response fields shared by imports and bulk operations.

use crate::{
    api::bucket_members::{REQUEST_BYTES_MAX, TOKEN},
    state::import::{Failure, InputCompression, InputFormat, Job, Request, Source},
};
use stator_aws::{
    reader::{Member, Members, Shape, StringRule},
    render::{self, List, Object, seconds},
};
use stator_catalog::JobId;
use stator_dynamodb_model::{api::ApiError, control::table_members::invalid};
use std::sync::Arc;

/// Stator requires `ClientToken`. AWS's API model marks it optional only because SDKs generate it automatically.
pub(super) const CLIENT_TOKEN: Member = Member::required("ClientToken", &TOKEN);
pub(super) const KEY_PREFIX: Member = Member::optional("S3KeyPrefix", &Shape::String(StringRule::Length(0, 1_024)));
pub(super) const COMPRESSION: Member =
    Member::optional("InputCompressionType", &Shape::String(StringRule::Enum(&["GZIP", "ZSTD", "NONE"])));
pub(super) const JOB_ARN: Shape = Shape::String(StringRule::Length(37, 1_024));
pub(super) const PAGE_SIZE: Shape = Shape::Integer { min: Some(1), max: Some(25) };

pub(super) const fn next_token(min: usize) -> Shape {
    let matches = |text: &str| {
        text.len().is_multiple_of(16) && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };
    Shape::String(StringRule::Pattern { regex: "([0-9a-f]{16})+", matches, min, max: 1_024 })
}

/// Builds the S3 input source. The bucket and prefix are read from `location`, and the compression type from `options`.
pub(super) fn source(location: Members<'_>, format: InputFormat, options: Members<'_>) -> Source {
    let text = |name| location.text(name).map(str::to_owned);
    let compression = match options.text("InputCompressionType") {
        Some("GZIP") => InputCompression::Gzip,
        Some("ZSTD") => InputCompression::Zstd,
        _ => InputCompression::None,
    };
    let bucket = text("S3Bucket").unwrap_or_default();
    Source { bucket, owner: text("S3BucketOwner"), prefix: text("S3KeyPrefix"), format, compression }
}

pub(super) fn request<S>(
    members: Members<'_>,
    body: &[u8],
    table: &str,
    source: Source,
    settings: S,
) -> Result<Request<S>, ApiError> {
    if body.len() > REQUEST_BYTES_MAX {
        return invalid("The request can have at most 64 KB");
    }
    let token = members.text("ClientToken").unwrap_or_default().to_owned();
    Ok(Request { token, table: table.to_owned(), source, settings, bytes: body.len() })
}

pub(super) fn format_name(format: &InputFormat) -> &'static str {
    match format {
        InputFormat::DynamoDbJson => "DYNAMODB_JSON",
        InputFormat::Ion => "ION",
        InputFormat::Csv { .. } => "CSV",
    }
}

pub(super) fn compression_name(compression: InputCompression) -> &'static str {
    match compression {
        InputCompression::None => "NONE",
        InputCompression::Gzip => "GZIP",
        InputCompression::Zstd => "ZSTD",
    }
}

pub(super) fn write_s3_location(bucket: &str, owner: Option<&str>, prefix: Option<&str>, object: &mut Object<'_>) {
    for (name, text) in [("S3Bucket", Some(bucket)), ("S3BucketOwner", owner), ("S3KeyPrefix", prefix)] {
        if let Some(text) = text {
            render::string(text, object.member(name));
        }
    }
}

pub(super) fn write_times<S>(job: &Job<S>, object: &mut Object<'_>) {
    seconds(job.id.created_ms, object.member("StartTime"));
    if let Some(ended_ms) = job.ended_ms() {
        seconds(ended_ms, object.member("EndTime"));
    }
}

pub(super) fn write_failure(failure: &Failure, object: &mut Object<'_>) {
    render::string(&failure.code, object.member("FailureCode"));
    render::string(&failure.message, object.member("FailureMessage"));
}

/// Pagination parameters for a list of imports or bulk operations, sorted newest first.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Page {
    /// Id of the last job on the previous page. That job may no longer exist.
    before: Option<JobId>,
    size: usize,
}

impl Page {
    pub(super) fn read(members: Members<'_>, size: u64) -> Result<Page, ApiError> {
        let id = |token: &str| {
            let (created, number) = token.split_at_checked(16)?;
            Some(JobId {
                created_ms: u64::from_str_radix(created, 16).ok()?,
                number: u32::from_str_radix(number, 16).ok()?,
            })
        };
        let before =
            members.text("NextToken").map(|token| id(token).ok_or_else(|| ApiError::validation("Invalid NextToken")));
        Ok(Page { before: before.transpose()?, size: size as usize })
    }

    /// Writes the whole response body, with one page of `jobs` under the member `name`.
    pub(super) fn render<'j, S: 'j>(
        &self,
        name: &str,
        jobs: impl Iterator<Item = &'j Arc<Job<S>>>,
        summary: impl Fn(&Job<S>, &mut Object<'_>),
        out: &mut Vec<u8>,
    ) {
        let mut jobs = jobs.filter(|job| self.before.is_none_or(|before| job.id < before));
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member(name));
        let mut last = None;
        for job in jobs.by_ref().take(self.size) {
            let mut object = Object::begin(list.element());
            summary(job, &mut object);
            object.end();
            last = Some(job.id);
        }
        list.end();
        if let Some(last) = jobs.next().and(last) {
            // Pad `NextToken`, because SDKs reject a ListImports pagination token shorter than 112 digits.
            render::string(&format!("{:016x}{:096x}", last.created_ms, last.number), body.member("NextToken"));
        }
        body.end();
    }
}
