//! UpdateContributorInsights, DescribeContributorInsights and ListContributorInsights, for tables and global secondary
//! indexes.
//!
//! These operations do not return the access counts. DynamoDB publishes them to CloudWatch. In Stator, `stator
//! insights` fetches them from the nodes.

use crate::{
    api::{
        ApiError,
        operation::{TableReference, model},
    },
    control::table_members::invalid,
};
use stator_aws::{
    reader::{self, Member, Members, Shape, StringRule, Structure},
    render::{self, List, Object, seconds},
};
use stator_catalog::{Catalog, CatalogRefusal, Change, InsightsMode, TableDescription};

const RESULTS_MAX: usize = 100;
/// Maximum length of a rule name. Source: the pattern of `ContributorInsightsRule`.
const RULE_CHARS_MAX: usize = 128;

static UPDATE_INPUT: Structure = Structure {
    name: "UpdateContributorInsightsInput",
    members: &[
        model::TABLE_NAME,
        model::INDEX_NAME,
        Member::required("ContributorInsightsAction", &Shape::String(StringRule::Enum(&["ENABLE", "DISABLE"]))),
        Member::optional(
            "ContributorInsightsMode",
            &Shape::String(StringRule::Enum(&["ACCESSED_AND_THROTTLED_KEYS", "THROTTLED_KEYS"])),
        ),
    ],
};

static DESCRIBE_INPUT: Structure =
    Structure { name: "DescribeContributorInsightsInput", members: &[model::TABLE_NAME, model::INDEX_NAME] };

static LIST_INPUT: Structure = Structure {
    name: "ListContributorInsightsInput",
    members: &[
        Member::optional("TableName", &Shape::TABLE_NAME),
        Member::optional("NextToken", &Shape::TEXT),
        Member::optional("MaxResults", &Shape::Integer { min: None, max: Some(RESULTS_MAX as i64) }),
    ],
};

/// A validated UpdateContributorInsights request.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateContributorInsights {
    /// The table to update (`TableName`).
    pub table: TableReference,
    /// The global secondary index to update (`IndexName`), or `None` for the table itself.
    pub index: Option<String>,
    /// The mode to enable, or `None` to disable Contributor Insights.
    mode: Option<InsightsMode>,
}

impl UpdateContributorInsights {
    /// Parses and validates an UpdateContributorInsights request body.
    pub fn parse(body: &[u8]) -> Result<UpdateContributorInsights, ApiError> {
        let request = reader::read(body, &UPDATE_INPUT)?;
        let members = request.members();
        let mode = match members.text("ContributorInsightsMode") {
            Some("THROTTLED_KEYS") => InsightsMode::ThrottledKeys,
            _ => InsightsMode::AccessedAndThrottledKeys,
        };
        Ok(UpdateContributorInsights {
            table: TableReference::read(members)?,
            index: index(members),
            mode: (members.text("ContributorInsightsAction") == Some("ENABLE")).then_some(mode),
        })
    }

    /// Returns the catalog change for this request.
    pub fn change(&self) -> Change {
        Change::ChangeInsights { table: self.table.name.clone(), index: self.index.clone(), mode: self.mode }
    }

    /// Writes the response body.
    pub fn render(&self, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        write_names(&self.table.name, self.index.as_deref(), &mut body);
        // Report ENABLING or DISABLING, as DynamoDB does. The next DescribeContributorInsights already sees the final
        // status.
        let status = if self.mode.is_some() { "ENABLING" } else { "DISABLING" };
        render::string(status, body.member("ContributorInsightsStatus"));
        if let Some(mode) = self.mode {
            render::string(mode_name(mode), body.member("ContributorInsightsMode"));
        }
        body.end();
    }
}

/// A validated DescribeContributorInsights request.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeContributorInsights {
    /// The table to describe (`TableName`).
    pub table: TableReference,
    /// The global secondary index to describe (`IndexName`), or `None` for the table itself.
    pub index: Option<String>,
}

impl DescribeContributorInsights {
    /// Parses and validates a DescribeContributorInsights request body.
    pub fn parse(body: &[u8]) -> Result<DescribeContributorInsights, ApiError> {
        let request = reader::read(body, &DESCRIBE_INPUT)?;
        let members = request.members();
        Ok(DescribeContributorInsights { table: TableReference::read(members)?, index: index(members) })
    }

    /// Writes the response body. Fails if the index does not exist.
    pub fn render(&self, table: &TableDescription, catalog: &Catalog, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let named = |name: &String| table.global_index(name).ok_or_else(|| CatalogRefusal::NoSuchIndex(name.clone()));
        let index = self.index.as_ref().map(named).transpose()?;
        let insights = catalog.insights(index.map_or(table.id, |index| index.id));
        let (resource, has_sort_key) = match index {
            None => (table.name.clone(), table.key.range.is_some()),
            Some(index) => (format!("{}-{}", table.name, index.name), !index.range.is_empty()),
        };
        let mut body = Object::begin(out);
        write_names(&table.name, self.index.as_deref(), &mut body);
        let mode = insights.and_then(|insights| insights.mode);
        if let Some((insights, mode)) = insights.zip(mode) {
            let mut list = List::begin(body.member("ContributorInsightsRuleList"));
            for kind in rules(mode, has_sort_key) {
                render::string(&rule(kind, &resource, insights.changed_ms), list.element());
            }
            list.end();
        }
        render::string(status_name(mode), body.member("ContributorInsightsStatus"));
        if let Some(insights) = insights {
            seconds(insights.changed_ms, body.member("LastUpdateDateTime"));
        }
        if let Some(mode) = mode {
            render::string(mode_name(mode), body.member("ContributorInsightsMode"));
        }
        body.end();
        Ok(())
    }
}

/// A validated ListContributorInsights request. It lists the tables and indexes that have Contributor Insights enabled.
#[derive(Clone, PartialEq, Debug)]
pub struct ListContributorInsights {
    /// If set, only this table and its indexes are listed (`TableName`).
    pub table: Option<TableReference>,
    /// Table name and optional index name of the previous page's last entry.
    after: Option<(String, Option<String>)>,
    limit: usize,
}

impl ListContributorInsights {
    /// Parses and validates a ListContributorInsights request body.
    pub fn parse(body: &[u8]) -> Result<ListContributorInsights, ApiError> {
        let request = reader::read(body, &LIST_INPUT)?;
        let members = request.members();
        let limit = match members.integer("MaxResults") {
            None => RESULTS_MAX,
            Some(number) => match usize::try_from(number) {
                Ok(limit) if limit > 0 => limit,
                _ => return invalid(format!("MaxResults must be at least 1, but is {number}")),
            },
        };
        let table = members.has("TableName").then(|| TableReference::read(members)).transpose()?;
        let after = members.text("NextToken").map(|token| match token.split_once('/') {
            None => (token.to_owned(), None),
            Some((table, index)) => (table.to_owned(), Some(index.to_owned())),
        });
        Ok(ListContributorInsights { table, after, limit })
    }

    /// Writes the response, with one page of entries. Fails if the requested table does not exist.
    pub fn render(&self, catalog: &Catalog, out: &mut Vec<u8>) -> Result<(), ApiError> {
        if let Some(table) = &self.table
            && catalog.table(&table.name).is_none()
        {
            return Err(ApiError::table_not_found(&table.name));
        }
        let after = self.after.as_ref().map(|(table, index)| (table.as_str(), index.as_deref()));
        let matches_filter = |name: &str| self.table.as_ref().is_none_or(|table| table.name == name);
        let mut enabled: Vec<(&str, Option<&str>, InsightsMode)> = catalog
            .table_names(None)
            .filter(|name| matches_filter(name) && after.is_none_or(|(table, _)| *name >= table))
            .filter_map(|name| catalog.table(name))
            .flat_map(|table| enabled_entries(table, catalog))
            .filter(|(table, index, _)| after.is_none_or(|after| (*table, *index) > after))
            .take(self.limit + 1)
            .collect();
        let more = enabled.len() > self.limit;
        enabled.truncate(self.limit);
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member("ContributorInsightsSummaries"));
        for (table, index, mode) in &enabled {
            let mut summary = Object::begin(list.element());
            write_names(table, *index, &mut summary);
            render::string(status_name(Some(*mode)), summary.member("ContributorInsightsStatus"));
            render::string(mode_name(*mode), summary.member("ContributorInsightsMode"));
            summary.end();
        }
        list.end();
        if let Some((table, index, _)) = enabled.last().filter(|_| more) {
            let token = index.map_or((*table).to_owned(), |index| format!("{table}/{index}"));
            render::string(&token, body.member("NextToken"));
        }
        body.end();
        Ok(())
    }
}

/// Returns an entry for the table and for each of its indexes that has Contributor Insights enabled, sorted by index
/// name.
fn enabled_entries<'t>(
    table: &'t TableDescription,
    catalog: &Catalog,
) -> Vec<(&'t str, Option<&'t str>, InsightsMode)> {
    let indexes = table.global_indexes.iter().map(|index| (Some(index.name.as_str()), index.id));
    let all = std::iter::once((None, table.id)).chain(indexes);
    let mode = |rows| catalog.insights(rows).and_then(|insights| insights.mode);
    let mut enabled: Vec<_> = all.filter_map(|(index, rows)| Some((table.name.as_str(), index, mode(rows)?))).collect();
    enabled.sort_by_key(|(_, index, _)| *index);
    enabled
}

fn index(members: Members<'_>) -> Option<String> {
    members.text("IndexName").map(str::to_owned)
}

fn write_names(table: &str, index: Option<&str>, object: &mut Object<'_>) {
    render::string(table, object.member("TableName"));
    if let Some(index) = index {
        render::string(index, object.member("IndexName"));
    }
}

fn mode_name(mode: InsightsMode) -> &'static str {
    match mode {
        InsightsMode::AccessedAndThrottledKeys => "ACCESSED_AND_THROTTLED_KEYS",
        InsightsMode::ThrottledKeys => "THROTTLED_KEYS",
    }
}

fn status_name(mode: Option<InsightsMode>) -> &'static str {
    if mode.is_some() { "ENABLED" } else { "DISABLED" }
}

/// Returns the kinds of Contributor Insights rules that `mode` enables, abbreviated as in DynamoDB's rule names: most
/// accessed (C) or most throttled (T), by partition key (PK) or by partition and sort key (SK).
fn rules(mode: InsightsMode, has_sort_key: bool) -> impl Iterator<Item = &'static str> {
    let counts_accessed = mode == InsightsMode::AccessedAndThrottledKeys;
    [("PKC", counts_accessed), ("PKT", true), ("SKC", counts_accessed && has_sort_key), ("SKT", has_sort_key)]
        .into_iter()
        .filter_map(|(kind, kept)| kept.then_some(kind))
}

/// Builds a rule name, truncating the resource name to fit the length limit.
fn rule(kind: &str, resource: &str, changed_ms: u64) -> String {
    let (begin, end) = (format!("DynamoDBContributorInsights-{kind}-"), format!("-{changed_ms}"));
    let resource_chars_max = RULE_CHARS_MAX.saturating_sub(begin.len() + end.len());
    begin.chars().chain(resource.chars().take(resource_chars_max)).chain(end.chars()).collect()
}
