//! ExportTableToPointInTime, DescribeExport and ListExports. Whatever concerns the bucket shows only later, as with DynamoDB: the export
//! fails.

mod description;
mod filter;
#[cfg(test)]
mod tests;

pub use description::{export_arn, render_export};

use super::bucket_members::{BUCKET, BUCKET_OWNER, REQUEST_BYTES_MAX, SSE_ALGORITHM, SSE_KEY_ID, TOKEN};
use super::{TableReference, continuous_backups::meant_moment};
use crate::arn::{self, Owner};
use crate::error_table::{ApiError, ExportError};
use crate::reader::{self, Member, Members, Names, Shape, Structure};
use crate::render::{self, List, Object};
use filter::CheckedFilter;
use stator_catalog::export::{Export, ExportChange, ExportFormat, ExportRequest, ExportView, Incremental};
use stator_catalog::{Catalog, Change, JobId, TableDescription};
use stator_item::Uuid;
use std::sync::Arc;

const RESULTS_MAX: usize = 25;

const TABLE_ARN: Shape = Shape::String(Names::Length(1, 1_024));

static INCREMENTAL: Structure = Structure {
    name: "IncrementalExportSpecification",
    members: &[
        Member::optional("ExportFromTime", &Shape::Timestamp),
        Member::optional("ExportToTime", &Shape::Timestamp),
        Member::optional("ExportViewType", &Shape::String(Names::Enum(&["NEW_IMAGE", "NEW_AND_OLD_IMAGES"]))),
    ],
};
static EXPORT_INPUT: Structure = Structure {
    name: "ExportTableToPointInTimeInput",
    members: &[
        Member::required("TableArn", &TABLE_ARN),
        Member::optional("ExportTime", &Shape::Timestamp),
        Member::optional("ClientToken", &TOKEN),
        BUCKET,
        BUCKET_OWNER,
        Member::optional("S3Prefix", &Shape::String(Names::Length(0, 1_024))),
        SSE_ALGORITHM,
        SSE_KEY_ID,
        Member::optional("ExportFormat", &Shape::String(Names::Enum(&["DYNAMODB_JSON", "ION"]))),
        Member::optional("ExportType", &Shape::String(Names::Enum(&["FULL_EXPORT", "INCREMENTAL_EXPORT"]))),
        Member::optional("IncrementalExportSpecification", &Shape::Structure(&INCREMENTAL)),
        Member::optional("FilterSpecification", &Shape::Structure(&filter::SPECIFICATION)),
    ],
};
static DESCRIBE_INPUT: Structure = Structure {
    name: "DescribeExportInput",
    members: &[Member::required("ExportArn", &Shape::String(Names::Length(37, 1_024)))],
};
static LIST_INPUT: Structure = Structure {
    name: "ListExportsInput",
    members: &[
        Member::optional("TableArn", &TABLE_ARN),
        Member::optional("MaxResults", &Shape::Integer { min: Some(1), max: Some(RESULTS_MAX as i64) }),
        Member::optional("NextToken", &Shape::TEXT),
    ],
};

/// A checked ExportTableToPointInTime.
#[derive(Clone, PartialEq, Debug)]
pub struct ExportTable {
    pub table: TableReference,
    /// With an empty token if the client sent none.
    request: ExportRequest,
    filter: Option<CheckedFilter>,
}

impl ExportTable {
    pub fn parse(body: &[u8]) -> Result<ExportTable, ApiError> {
        let request = reader::read(body, &EXPORT_INPUT)?;
        let members = request.members();
        let text = |name| members.text(name).map(str::to_owned);
        let table = table_reference(members.text("TableArn").unwrap_or_default())?;
        let kms = match (members.text("S3SseAlgorithm"), text("S3SseKmsKeyId")) {
            (Some("KMS"), key) => Some(key),
            (_, None) => None,
            (_, Some(_)) => return Err(invalid("KMS Key Id is not supported for this encryption type")),
        };
        let (incremental, time_ms) = times(members)?;
        let filter = members.structure("FilterSpecification").map(CheckedFilter::read).transpose()?;
        let request = ExportRequest {
            table: table.name.clone(),
            token: text("ClientToken").unwrap_or_default(),
            bucket: text("S3Bucket").unwrap_or_default(),
            bucket_owner: text("S3BucketOwner"),
            prefix: text("S3Prefix"),
            kms,
            format: if members.text("ExportFormat") == Some("ION") { ExportFormat::Ion } else { ExportFormat::Json },
            has_type: members.has("ExportType"),
            time_ms,
            incremental,
            filter: filter.as_ref().map(|filter| filter.given.clone()),
        };
        if request.bytes() > REQUEST_BYTES_MAX {
            return Err(invalid("ClientToken and FilterSpecification can have at most 64 KB together"));
        }
        Ok(ExportTable { table, request, filter })
    }

    /// Refuses a filter that does not fit the table's key.
    pub fn check(&self, table: &TableDescription) -> Result<(), ApiError> {
        self.filter.as_ref().map_or(Ok(()), |filter| filter.check(&table.key))
    }

    /// Whether it names no time, and so has to have every write that was acknowledged.
    pub fn is_of_now(&self) -> bool {
        self.request.time_ms.is_none()
    }

    /// Lets the export begin at `EarliestRestorableDateTime`, which is told as a little before `earliest_ms`.
    ///
    /// `has_window_moved`: earlier times were once restorable. An incremental export may then continue one that ended
    /// at such a time, so its start is not moved: it would miss the changes in between.
    pub fn fit_into_window(&mut self, earliest_ms: u64, has_window_moved: bool) {
        let begin_ms = match &mut self.request.incremental {
            Some(_) if has_window_moved => None,
            Some(incremental) => Some(&mut incremental.from_ms),
            None => self.request.time_ms.as_mut(),
        };
        if let Some(begin_ms) = begin_ms {
            *begin_ms = meant_moment(*begin_ms, earliest_ms);
        }
    }

    /// What the catalog is told. `random` makes the id, and the token if the client sent none. `cut_ms`: the moment that stands for now.
    pub fn change(&self, random: u128, cut_ms: u64) -> Change {
        let mut request = self.request.clone();
        if request.token.is_empty() {
            request.token = Uuid::random(random).to_string();
        }
        Change::Export(Box::new(ExportChange::Start { request, number: random as u32, cut_ms }))
    }

    pub fn not_found(&self) -> ApiError {
        ApiError::TableNotFound(format!("Table not found: {}", self.table.given))
    }
}

fn invalid(text: &str) -> ApiError {
    ApiError::Validation(format!("Invalid Request: {text}"))
}

/// From `TableArn`, where a name alone is not enough.
fn table_reference(given: &str) -> Result<TableReference, ApiError> {
    if !given.starts_with("arn:") {
        return Err(ApiError::validation("One or more parameter values were invalid: tableArn is not a valid ARN"));
    }
    TableReference::new(given).map_err(|_| invalid("Table ARN is invalid."))
}

/// Where the export begins if it is incremental, and its time or end.
fn times(members: Members<'_>) -> Result<(Option<Incremental>, Option<u64>), ApiError> {
    let period = match (members.text("ExportType"), members.structure("IncrementalExportSpecification")) {
        (Some("INCREMENTAL_EXPORT"), Some(period)) => Ok(period),
        (Some("INCREMENTAL_EXPORT"), None) => {
            Err("Incremental Export Specification expected when export type is set as Incremental Export")
        }
        (_, None) => return Ok((None, members.milliseconds("ExportTime"))),
        (Some(_), Some(_)) => {
            Err("When Export Type is Full Export , Incremental Export Specification should not be provided")
        }
        (None, Some(_)) => {
            Err("Export Type expected to be Incremental Export when incremental export specification is provided")
        }
    };
    let period = period.map_err(invalid)?;
    let from_ms = period.milliseconds("ExportFromTime");
    let from_ms =
        from_ms.ok_or_else(|| invalid("ExportFromTime must be provided in IncrementalExportSpecification"))?;
    if members.has("ExportTime") {
        return Err(invalid("ExportTime is for full exports: an incremental export ends at ExportToTime"));
    }
    let view = match period.text("ExportViewType") {
        Some("NEW_IMAGE") => ExportView::NewImage,
        _ => ExportView::NewAndOldImages,
    };
    Ok((Some(Incremental { from_ms, view }), period.milliseconds("ExportToTime")))
}

/// A checked DescribeExport.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeExport {
    /// The table that the ARN names. It need not exist any more.
    pub table: TableReference,
    id: JobId,
}

impl DescribeExport {
    pub fn parse(body: &[u8]) -> Result<DescribeExport, ApiError> {
        let request = reader::read(body, &DESCRIBE_INPUT)?;
        let parts = |arn: &str| {
            let (table, id) = arn.rsplit_once("/export/")?;
            let name = arn::resource_table_name(table).ok()?.to_owned();
            Some(DescribeExport { table: TableReference { given: table.to_owned(), name }, id: id.parse().ok()? })
        };
        request.members().text("ExportArn").and_then(parts).ok_or_else(|| ApiError::validation("Invalid Export ARN"))
    }

    pub fn render(&self, catalog: &Catalog, owner: &Owner, now_ms: u64, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let found = catalog.exports.get(self.id, now_ms).filter(|export| export.request.table == self.table.name);
        let missing = || ApiError::Export(ExportError::NotFound(format!("{}/export/{}", self.table.given, self.id)));
        render_export(found.ok_or_else(missing)?, owner, out);
        Ok(())
    }
}

/// A checked ListExports: the newest first, and only those of tables that exist.
#[derive(Clone, PartialEq, Debug)]
pub struct ListExports {
    pub table: Option<TableReference>,
    /// The last one of the page before.
    before: Option<JobId>,
    limit: usize,
}

impl ListExports {
    pub fn parse(body: &[u8]) -> Result<ListExports, ApiError> {
        let request = reader::read(body, &LIST_INPUT)?;
        let members = request.members();
        let id = |token: &str| token.parse().map_err(|_| invalid("NextToken is not one that ListExports has given"));
        Ok(ListExports {
            table: members.text("TableArn").map(table_reference).transpose()?,
            before: members.text("NextToken").map(id).transpose()?,
            limit: members.unsigned("MaxResults").map_or(RESULTS_MAX, |limit| limit as usize),
        })
    }

    pub fn render(&self, catalog: &Catalog, owner: &Owner, now_ms: u64, out: &mut Vec<u8>) {
        let is_listed = |export: &&Arc<Export>| {
            self.before.is_none_or(|before| export.id < before)
                && self.table.as_ref().is_none_or(|table| table.name == export.request.table)
                && catalog.table_by_id(export.table).is_some()
        };
        let mut exports = catalog.exports.iter(now_ms).rev().filter(is_listed);
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member("ExportSummaries"));
        let mut last = None;
        for export in exports.by_ref().take(self.limit) {
            let mut summary = Object::begin(list.element());
            render::string(&export_arn(export, owner), summary.member("ExportArn"));
            render::string(description::status(export), summary.member("ExportStatus"));
            render::string(export.request.type_name(), summary.member("ExportType"));
            summary.end();
            last = Some(export.id);
        }
        list.end();
        if let Some(last) = exports.next().and(last) {
            render::string(&last.to_string(), body.member("NextToken"));
        }
        body.end();
    }
}
