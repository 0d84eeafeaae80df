//! ExportTableToPointInTime, DescribeExport and ListExports. As in DynamoDB, problems with the bucket do not fail the
//! request. They make the export fail later.

mod description;
mod filter;
#[cfg(test)]
mod tests;

pub use description::{export_arn, render_export};

use crate::{
    api::{
        bucket_members::{BUCKET, BUCKET_OWNER, REQUEST_BYTES_MAX, SSE_ALGORITHM, SSE_KEY_ID, TOKEN},
        continuous_backups::snap_to_window_start,
        error::{BackupError, ExportError},
    },
    state::{
        BackupCatalog,
        export::{Export, ExportChange, ExportFormat, ExportRequest, ExportView, Incremental},
    },
};
use filter::CheckedFilter;
use stator_aws::{
    arn::Owner,
    reader::{self, Member, Members, Shape, StringRule, Structure},
    render::{self, List, Object},
};
use stator_catalog::{Catalog, Change, JobId, TableDescription};
use stator_dynamodb_model::api::{ApiError, arn, operation::TableReference};
use stator_item::Uuid;
use std::sync::Arc;

const RESULTS_MAX: usize = 25;

const TABLE_ARN: Shape = Shape::String(StringRule::Length(1, 1_024));

static INCREMENTAL: Structure = Structure {
    name: "IncrementalExportSpecification",
    members: &[
        Member::optional("ExportFromTime", &Shape::Timestamp),
        Member::optional("ExportToTime", &Shape::Timestamp),
        Member::optional("ExportViewType", &Shape::String(StringRule::Enum(&["NEW_IMAGE", "NEW_AND_OLD_IMAGES"]))),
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
        Member::optional("S3Prefix", &Shape::String(StringRule::Length(0, 1_024))),
        SSE_ALGORITHM,
        SSE_KEY_ID,
        Member::optional("ExportFormat", &Shape::String(StringRule::Enum(&["DYNAMODB_JSON", "ION"]))),
        Member::optional("ExportType", &Shape::String(StringRule::Enum(&["FULL_EXPORT", "INCREMENTAL_EXPORT"]))),
        Member::optional("IncrementalExportSpecification", &Shape::Structure(&INCREMENTAL)),
        Member::optional("FilterSpecification", &Shape::Structure(&filter::SPECIFICATION)),
    ],
};
static DESCRIBE_INPUT: Structure = Structure {
    name: "DescribeExportInput",
    members: &[Member::required("ExportArn", &Shape::String(StringRule::Length(37, 1_024)))],
};
static LIST_INPUT: Structure = Structure {
    name: "ListExportsInput",
    members: &[
        Member::optional("TableArn", &TABLE_ARN),
        Member::optional("MaxResults", &Shape::Integer { min: Some(1), max: Some(RESULTS_MAX as i64) }),
        Member::optional("NextToken", &Shape::TEXT),
    ],
};

/// A validated ExportTableToPointInTime request.
#[derive(Clone, PartialEq, Debug)]
pub struct ExportTable {
    /// The table to export (`TableArn`).
    pub table: TableReference,
    /// The export's parameters. Their `ClientToken` is empty if the client sent none.
    request: ExportRequest,
    filter: Option<CheckedFilter>,
}

impl ExportTable {
    /// Parses the request body and runs all validation that does not need the table.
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

    /// Returns the bucket and the key prefix that the export writes to.
    pub fn destination(&self) -> (&str, Option<&str>) {
        (&self.request.bucket, self.request.prefix.as_deref())
    }

    /// Rejects an export filter that does not match the table's key schema.
    pub fn check(&self, table: &TableDescription) -> Result<(), ApiError> {
        self.filter.as_ref().map_or(Ok(()), |filter| filter.check(&table.key))
    }

    /// Returns whether the request gives no export time, in which case the export must include every acknowledged
    /// write.
    pub fn exports_current_state(&self) -> bool {
        self.request.time_ms.is_none()
    }

    /// Moves the export time, or the start of an incremental export, forward to the earliest restorable time
    /// (`earliest_ms`) if it is earlier but within the same second. This is needed because clients see
    /// `EarliestRestorableDateTime` rounded down to seconds.
    ///
    /// `has_window_moved` means that times before `earliest_ms` were once restorable, so a previous export may have
    /// ended at such a time. The start of an incremental export is then left unchanged, because moving it would skip
    /// the changes in between.
    pub fn fit_into_window(&mut self, earliest_ms: u64, has_window_moved: bool) {
        let begin_ms = match &mut self.request.incremental {
            Some(_) if has_window_moved => None,
            Some(incremental) => Some(&mut incremental.from_ms),
            None => self.request.time_ms.as_mut(),
        };
        if let Some(begin_ms) = begin_ms {
            *begin_ms = snap_to_window_start(*begin_ms, earliest_ms);
        }
    }

    /// Returns the catalog change for this request. `random` seeds the export's id, and also the client token if the
    /// request has none. `barrier_ms` is the timestamp to use as the current time.
    pub fn change(&self, random: u128, barrier_ms: u64) -> Change {
        let mut request = self.request.clone();
        if request.token.is_empty() {
            request.token = Uuid::random(random).to_string();
        }
        Change::from(ExportChange::Start { request, number: random as u32, barrier_ms })
    }

    /// Returns the `TableNotFoundException` for this request's table.
    pub fn not_found(&self) -> ApiError {
        BackupError::TableNotFound(format!("Table not found: {}", self.table.given)).into()
    }
}

fn invalid(text: &str) -> ApiError {
    ApiError::Validation(format!("Invalid Request: {text}"))
}

/// Parses `TableArn`, which must be an ARN and not a plain table name.
fn table_reference(given: &str) -> Result<TableReference, ApiError> {
    if !given.starts_with("arn:") {
        return Err(ApiError::validation("One or more parameter values were invalid: tableArn is not a valid ARN"));
    }
    TableReference::new(given).map_err(|_| invalid("Table ARN is invalid."))
}

/// Returns the start time and view type (for an incremental export only), and the export time or end time. Times are in
/// milliseconds.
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

/// A validated DescribeExport request.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeExport {
    /// The table named in the export's ARN. It may no longer exist.
    pub table: TableReference,
    id: JobId,
}

impl DescribeExport {
    /// Parses and validates a DescribeExport request body.
    pub fn parse(body: &[u8]) -> Result<DescribeExport, ApiError> {
        let request = reader::read(body, &DESCRIBE_INPUT)?;
        let parts = |arn: &str| {
            let (table, id) = arn.rsplit_once("/export/")?;
            let name = arn::resource_table_name(table).ok()?.to_owned();
            Some(DescribeExport { table: TableReference { given: table.to_owned(), name }, id: id.parse().ok()? })
        };
        request.members().text("ExportArn").and_then(parts).ok_or_else(|| ApiError::validation("Invalid Export ARN"))
    }

    /// Returns the export's ARN in its canonical form, which the request need not have used.
    pub fn arn(&self, owner: &Owner) -> String {
        format!("{}/export/{}", owner.table_arn(&self.table.name), self.id)
    }

    /// Writes the response body. Fails with `ExportNotFoundException` if the export does not exist.
    pub fn render(&self, catalog: &Catalog, owner: &Owner, now_ms: u64, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let found = catalog.exports().get(self.id, now_ms).filter(|export| export.request.table == self.table.name);
        let missing = || ApiError::from(ExportError::NotFound(format!("{}/export/{}", self.table.given, self.id)));
        render_export(found.ok_or_else(missing)?, owner, out);
        Ok(())
    }
}

/// A validated ListExports request. It lists the exports of existing tables, newest first.
#[derive(Clone, PartialEq, Debug)]
pub struct ListExports {
    /// If set, only this table's exports are listed (`TableArn`).
    pub table: Option<TableReference>,
    /// Id of the last export on the previous page.
    before: Option<JobId>,
    limit: usize,
}

impl ListExports {
    /// Parses and validates a ListExports request body.
    pub fn parse(body: &[u8]) -> Result<ListExports, ApiError> {
        let request = reader::read(body, &LIST_INPUT)?;
        let members = request.members();
        let id = |token: &str| token.parse().map_err(|_| invalid("NextToken was not issued by ListExports"));
        Ok(ListExports {
            table: members.text("TableArn").map(table_reference).transpose()?,
            before: members.text("NextToken").map(id).transpose()?,
            limit: members.unsigned("MaxResults").map_or(RESULTS_MAX, |limit| limit as usize),
        })
    }

    /// Writes the response, with one page of export summaries.
    pub fn render(&self, catalog: &Catalog, owner: &Owner, now_ms: u64, out: &mut Vec<u8>) {
        let is_listed = |export: &&Arc<Export>| {
            self.before.is_none_or(|before| export.id < before)
                && self.table.as_ref().is_none_or(|table| table.name == export.request.table)
                && catalog.table_by_id(export.table).is_some()
        };
        let mut exports = catalog.exports().iter(now_ms).rev().filter(is_listed);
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
