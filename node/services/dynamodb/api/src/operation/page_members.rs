//! Request fields shared by Query and Scan, which select the index, filter the items and project their attributes.

use super::attributes;
use super::expressions;
use super::legacy;
use super::model::{ReadConsistency, TableReference};
use super::paging::{Paging, ReadRange, Template, is_table_key};
use crate::capacity::CapacityDetail;
use crate::error_table::ApiError;
use stator_aws::reader::Members;
use stator_catalog::{GlobalIndex, IndexProjection, KeyAttribute, LocalIndex, TableDescription};
use stator_commands::items::{ItemsAs, Position};
use stator_expression::{Condition, Kind, Placeholders, Projection};
use stator_item::{IndexNumber, Item};
use stator_partiql::SelectPlan;
use std::collections::BTreeSet;

/// The operation whose request is being parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScanOrQuery {
    /// A Scan, or a PartiQL statement that runs as one.
    Scan,
    /// A Query, or a PartiQL statement that runs as one.
    Query,
}

/// The `Select` member, with its default applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Select {
    AllAttributes,
    /// All attributes projected into the index, or all attributes when reading the table itself.
    AllProjected,
    Specific,
    Count,
}

/// The origin of a filter. It determines the filter's name in errors and whether it may refer to key attributes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FilterSource {
    /// The `FilterExpression` member.
    Expression,
    /// The legacy `QueryFilter` or `ScanFilter` member.
    Legacy,
    /// The WHERE clause of a PartiQL statement.
    Statement,
}

/// The validated request fields common to Query and Scan.
#[derive(Clone, PartialEq, Debug)]
pub struct PageMembers {
    /// The table to read.
    pub table: TableReference,
    /// The index to read, or `None` for the table itself.
    pub index_name: Option<String>,
    select: Select,
    /// The attributes to return, or `None` if the request has no projection.
    pub projection: Option<Projection>,
    /// If set, partitions return whole items in the item encoding, and the caller applies the projection.
    pub returns_whole_items: bool,
    /// The condition that an item must meet to be returned.
    pub filter: Option<Condition>,
    /// The part of the request that `filter` came from.
    pub filter_source: FilterSource,
    /// The maximum number of items to evaluate (`Limit`).
    pub items_max: Option<u64>,
    /// The key after which reading starts (`ExclusiveStartKey`).
    pub start_key: Option<Item>,
    /// The requested read consistency.
    pub consistency: ReadConsistency,
    /// How much detail about consumed capacity the response has.
    pub capacity: CapacityDetail,
}

/// The table or secondary index that a Query or Scan reads, with its key attributes.
pub(super) struct IndexView<'t> {
    pub index: Option<&'t LocalIndex>,
    pub global: Option<&'t GlobalIndex>,
    hash: &'t [KeyAttribute],
    ranges: &'t [KeyAttribute],
}

impl<'t> IndexView<'t> {
    pub(super) fn of(
        table: &'t TableDescription,
        index_name: Option<&str>,
        operation: ScanOrQuery,
    ) -> Result<IndexView<'t>, ApiError> {
        let hash = std::slice::from_ref(&table.key.hash);
        let Some(name) = index_name else {
            return Ok(IndexView { index: None, global: None, hash, ranges: table.key.range.as_slice() });
        };
        if let Some(index) = table.local_index(name) {
            let ranges = std::slice::from_ref(&index.range);
            return Ok(IndexView { index: Some(index), global: None, hash, ranges });
        }
        if table.vector_index(name).is_some() {
            return Err(ApiError::Validation(format!("{operation:?} operation not supported on this index type.")));
        }
        match table.global_index(name).filter(|index| index.is_maintained()) {
            Some(index) if !index.is_queryable() => {
                Err(ApiError::Validation(format!("Cannot read from backfilling global secondary index: {name}")))
            }
            Some(index) => Ok(IndexView { index: None, global: Some(index), hash: &index.hash, ranges: &index.range }),
            None => Err(ApiError::Validation(format!("The table does not have the specified index: {name}"))),
        }
    }

    /// Returns the hash key attributes. Only a global index can have more than one.
    pub(super) fn hash(&self) -> &'t [KeyAttribute] {
        self.hash
    }

    /// Returns the sort key attributes. Only a global index can have more than one.
    pub(super) fn ranges(&self) -> &'t [KeyAttribute] {
        self.ranges
    }
}

impl PageMembers {
    pub(super) fn read(
        members: Members<'_>,
        operation: ScanOrQuery,
        placeholders: &Placeholders<'_>,
    ) -> Result<PageMembers, ApiError> {
        let start_key = members
            .map("ExclusiveStartKey")
            .map(attributes::item)
            .transpose()
            .map_err(|error| ApiError::Validation(format!("The provided starting key is invalid: {error}")))?;
        let expression = expressions::condition(members, Kind::Filter, placeholders)?;
        let (filter, filter_source) = match (expression, operation) {
            (Some(filter), _) => (Some(filter), FilterSource::Expression),
            (None, ScanOrQuery::Scan) => (legacy::filter(members, "ScanFilter")?, FilterSource::Legacy),
            (None, ScanOrQuery::Query) => (legacy::filter(members, "QueryFilter")?, FilterSource::Legacy),
        };
        let projection = expressions::projection(members, placeholders)?;
        PageMembers::with(members, operation, (start_key, projection), (filter, filter_source))
    }

    /// Reads the remaining request fields, given the already parsed start key, projection and filter.
    pub fn with(
        members: Members<'_>,
        operation: ScanOrQuery,
        (start_key, projection): (Option<Item>, Option<Projection>),
        (filter, filter_source): (Option<Condition>, FilterSource),
    ) -> Result<PageMembers, ApiError> {
        Ok(PageMembers {
            table: TableReference::read(members)?,
            index_name: members.text("IndexName").map(str::to_owned),
            select: select(members, operation)?,
            projection,
            returns_whole_items: false,
            filter,
            filter_source,
            items_max: members.unsigned("Limit"),
            start_key,
            consistency: ReadConsistency::read(members),
            capacity: CapacityDetail::read(members),
        })
    }

    /// Builds the Query or Scan parameters for a PartiQL SELECT on a table or one of its indexes.
    pub(super) fn from_statement(table: TableReference, index_name: Option<&str>, plan: &SelectPlan) -> PageMembers {
        PageMembers {
            table,
            index_name: index_name.map(str::to_owned),
            select: if plan.columns.is_some() { Select::Specific } else { Select::AllProjected },
            projection: plan.projection(),
            returns_whole_items: false,
            filter: plan.filter.clone(),
            filter_source: FilterSource::Statement,
            items_max: None,
            start_key: None,
            consistency: ReadConsistency::Eventual,
            capacity: CapacityDetail::None,
        }
    }

    pub(super) fn view<'t>(
        &self,
        table: &'t TableDescription,
        operation: ScanOrQuery,
    ) -> Result<IndexView<'t>, ApiError> {
        IndexView::of(table, self.index_name.as_deref(), operation)
    }

    pub(super) fn paging(
        &self,
        table: &TableDescription,
        view: &IndexView<'_>,
        read_range: ReadRange,
        after: Option<Position>,
        backward: bool,
    ) -> Result<Paging, ApiError> {
        if self.filter_source != FilterSource::Statement {
            let filtered = self.filter.iter().flat_map(Condition::paths);
            let projected = self.projection.iter().flat_map(Projection::paths);
            attributes::refuse_paths_into_keys(filtered.chain(projected), table)?;
        }
        if let Some(index) = view.global {
            self.check_global(index, table)?;
        }
        let template = Template {
            global: view.global.map(|index| (index.id, index.hash.len())),
            index: view.index.map_or(IndexNumber::ITEMS, |index| index.number),
            backward,
            filter: self.filter.clone(),
            projection: self.projection.clone().filter(|_| !self.returns_whole_items),
            fetch_items: view.index.is_some_and(|index| {
                let held = [&index.range];
                self.select == Select::AllAttributes && index.projection != IndexProjection::All
                    || !self.unprojected_attributes(&index.projection, held, table).is_empty()
            }),
            items_as: match self.filter_source {
                _ if self.select == Select::Count => ItemsAs::Count,
                _ if self.returns_whole_items => ItemsAs::Encoded,
                // For a PartiQL statement, request the items in the internal binary encoding, because the selected
                // columns are extracted afterwards.
                FilterSource::Statement => ItemsAs::Encoded,
                FilterSource::Expression | FilterSource::Legacy => ItemsAs::Json,
            },
            given_table: self.table.given.clone(),
            consistency: self.consistency,
            capacity: self.capacity,
        };
        Ok(Paging::new(template, read_range, after, self.items_max))
    }

    /// Rejects requests that a global index cannot serve: strongly consistent reads, and attributes that it does not
    /// project.
    fn check_global(&self, index: &GlobalIndex, table: &TableDescription) -> Result<(), ApiError> {
        if self.consistency == ReadConsistency::Strong {
            return Err(ApiError::validation("Consistent reads are not supported on global secondary indexes"));
        }
        let refused =
            |text: String| Err(ApiError::Validation(format!("One or more parameter values were invalid: {text}")));
        if self.select == Select::AllAttributes && index.projection != IndexProjection::All {
            return refused(format!(
                "Select type ALL_ATTRIBUTES is not supported for global secondary index {} because its projection type \
                 is not ALL",
                index.name
            ));
        }
        let missing = self.unprojected_attributes(&index.projection, index.key(), table);
        if !missing.is_empty() {
            let missing: Vec<&str> = missing.into_iter().collect();
            return refused(format!("Global secondary index {} does not project [{}]", index.name, missing.join(", ")));
        }
        Ok(())
    }

    /// Returns the attributes in the request's filter or projection that an index with this `projection` and `key` does
    /// not contain.
    fn unprojected_attributes<'k>(
        &self,
        projection: &IndexProjection,
        key: impl IntoIterator<Item = &'k KeyAttribute>,
        table: &TableDescription,
    ) -> BTreeSet<&str> {
        if *projection == IndexProjection::All {
            return BTreeSet::new();
        }
        let included = projection.included();
        let key: Vec<&str> = key.into_iter().map(|attribute| attribute.name.as_str()).collect();
        let held = |name: &str| {
            is_table_key(table, name) || key.contains(&name) || included.iter().any(|included| included == name)
        };
        let filtered = self.filter.as_ref().map(Condition::attribute_names).unwrap_or_default();
        let projected = self.projection.as_ref().map(Projection::attribute_names).unwrap_or_default();
        filtered.into_iter().chain(projected).filter(|name| !held(name)).collect()
    }
}

fn select(members: Members<'_>, operation: ScanOrQuery) -> Result<Select, ApiError> {
    let parameter = ["ProjectionExpression", "AttributesToGet"].into_iter().find(|name| members.has(name));
    let projected = parameter.is_some();
    let refused = |what: &str| {
        let parameter = parameter.unwrap_or_default();
        Err(ApiError::Validation(format!("Cannot specify the {parameter} when choosing to get {what}")))
    };
    match members.text("Select") {
        Some("ALL_ATTRIBUTES") if projected => refused("ALL_ATTRIBUTES"),
        Some("ALL_ATTRIBUTES") => Ok(Select::AllAttributes),
        Some("ALL_PROJECTED_ATTRIBUTES") if projected => refused("ALL_PROJECTED_ATTRIBUTES"),
        Some("ALL_PROJECTED_ATTRIBUTES") if !members.has("IndexName") => {
            let verb = match operation {
                ScanOrQuery::Scan => "Scanning",
                ScanOrQuery::Query => "Querying",
            };
            Err(ApiError::Validation(format!(
                "ALL_PROJECTED_ATTRIBUTES can be used only when {verb} using an IndexName"
            )))
        }
        Some("COUNT") if projected => refused("only the Count"),
        Some("COUNT") => Ok(Select::Count),
        Some("SPECIFIC_ATTRIBUTES") if !projected => Err(ApiError::validation(
            "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES",
        )),
        _ if projected => Ok(Select::Specific),
        _ => Ok(Select::AllProjected),
    }
}
