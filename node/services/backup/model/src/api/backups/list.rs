//! The ListBackups operation.

use super::{ARN, BackupReference, BackupView};
use stator_aws::{
    arn::Owner,
    reader::{self, Member, Shape, StringRule, Structure},
    render::{self, List, Object},
};
use stator_catalog::{Catalog, JobId, archive::BackupState};
use stator_dynamodb_model::api::{ApiError, operation::TableReference};
use std::ops::Range;

const PAGE_MAX: usize = 100;

static INPUT: Structure = Structure {
    name: "ListBackupsInput",
    members: &[
        Member::optional("TableName", &Shape::TABLE_NAME),
        Member::optional("Limit", &Shape::Integer { min: Some(1), max: Some(PAGE_MAX as i64) }),
        Member::optional("TimeRangeLowerBound", &Shape::Timestamp),
        Member::optional("TimeRangeUpperBound", &Shape::Timestamp),
        Member::optional("ExclusiveStartBackupArn", &ARN),
        Member::optional("BackupType", &Shape::String(StringRule::Enum(&["USER", "SYSTEM", "AWS_BACKUP", "ALL"]))),
    ],
};

/// A validated ListBackups request.
#[derive(Clone, PartialEq, Debug)]
pub struct ListBackups {
    /// If set, only this table's backups are listed (`TableName`).
    pub table: Option<TableReference>,
    limit: usize,
    /// Range of creation times to list, in milliseconds since the Unix epoch.
    times: Range<u64>,
    /// The listing starts after this backup, which may no longer exist.
    after: Option<JobId>,
    type_name: String,
}

impl ListBackups {
    /// Parses and validates a ListBackups request body.
    pub fn parse(body: &[u8]) -> Result<ListBackups, ApiError> {
        let request = reader::read(body, &INPUT)?;
        let members = request.members();
        let lower_ms = members.milliseconds("TimeRangeLowerBound").unwrap_or(0);
        let upper_ms = members.milliseconds("TimeRangeUpperBound").unwrap_or(u64::MAX);
        if lower_ms > upper_ms {
            return Err(ApiError::validation("Time range lower bound must be less than or equal to upper bound"));
        }
        Ok(ListBackups {
            table: members.text("TableName").map(TableReference::new).transpose()?,
            limit: members.unsigned("Limit").map_or(PAGE_MAX, |limit| limit as usize),
            times: lower_ms..upper_ms,
            after: members.text("ExclusiveStartBackupArn").map(BackupReference::new).transpose()?.map(|after| after.id),
            type_name: members.text("BackupType").unwrap_or("USER").to_owned(),
        })
    }

    /// Writes the response, with one page of matching backups in order of creation.
    pub fn render(&self, catalog: &Catalog, owner: &Owner, out: &mut Vec<u8>) {
        let is_listed = |view: &BackupView<'_>| {
            let backup = view.backup;
            backup.state != BackupState::Deleted
                && Some(backup.id) > self.after
                && self.times.contains(&backup.id.created_ms)
                && self.table.as_ref().is_none_or(|table| table.name == backup.table.name)
                && [view.type_name(), "ALL"].contains(&self.type_name.as_str())
        };
        let mut listed = catalog.archive.backups.values().map(|backup| BackupView { backup, owner }).filter(is_listed);
        let page: Vec<_> = listed.by_ref().take(self.limit).collect();
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member("BackupSummaries"));
        page.iter().for_each(|view| view.summary(list.element()));
        list.end();
        if let Some(last) = page.last().filter(|_| listed.next().is_some()) {
            render::string(&last.arn(), body.member("LastEvaluatedBackupArn"));
        }
        body.end();
    }
}
