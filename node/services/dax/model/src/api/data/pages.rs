//! Query and Scan for DAX clients.

use super::{
    References,
    reply::{Reply, field},
    settings,
};
use crate::protocol::{PageRequest, read_attributes, write_attributes};
use stator_aws::reader::Members;
use stator_catalog::TableDescription;
use stator_dynamodb_model::api::{
    ApiError,
    capacity::CapacityDetail,
    operation::{
        ManyItems, Paging, Query, Scan,
        page_members::{FilterSource, PageMembers, ScanOrQuery},
    },
};
use stator_item::Item;

/// A paginated read (Query or Scan) that DAX clients can call.
pub trait DaxPages: ManyItems {
    /// Builds the operation from a DAX request, and runs all validation that does not need the partitions.
    fn checked(request: &PageRequest, references: &References) -> Result<Self, ApiError>;
}

impl DaxPages for Query {
    fn checked(request: &PageRequest, references: &References) -> Result<Query, ApiError> {
        let settings = settings::read(Some(&request.table), &request.options)?;
        let page = page(settings.members(), ScanOrQuery::Query, request, references)?;
        Query::from_dax(settings.members(), page, request.key_condition.clone())
    }
}

impl DaxPages for Scan {
    fn checked(request: &PageRequest, references: &References) -> Result<Scan, ApiError> {
        let settings = settings::read(Some(&request.table), &request.options)?;
        let page = page(settings.members(), ScanOrQuery::Scan, request, references)?;
        Scan::from_dax(settings.members(), page)
    }
}

fn page(
    members: Members<'_>,
    operation: ScanOrQuery,
    request: &PageRequest,
    references: &References,
) -> Result<PageMembers, ApiError> {
    let options = &request.options;
    let keys = (start_key(members, request, references)?, options.projection.clone());
    let filter = (options.filter.clone(), FilterSource::Expression);
    let mut page = PageMembers::with(members, operation, keys, filter)?;
    page.returns_whole_items = true;
    Ok(page)
}

/// Decodes the exclusive start key. For a table, DAX sends an encoded primary key. For an index, DAX sends the names
/// and values of the table's and the index's key attributes.
fn start_key(members: Members<'_>, request: &PageRequest, references: &References) -> Result<Option<Item>, ApiError> {
    let Some(bytes) = &request.options.start_key else { return Ok(None) };
    let key = match members.has("IndexName") {
        true => read_attributes(bytes).map_err(super::wire_error),
        false => references.key(&request.table, bytes),
    };
    key.map(Some).map_err(|error| ApiError::Validation(format!("The provided starting key is invalid: {error}")))
}

/// Encodes the collected page as a DAX reply.
pub fn reply_to_page(
    paging: &Paging,
    request: &PageRequest,
    table: &TableDescription,
    reply: &mut Reply<'_>,
) -> Result<(), ApiError> {
    let (count, scanned_count) = paging.counts();
    let mut fields = reply.begin_fields();
    if paging.returns_items() {
        reply.field(&mut fields, field::ITEMS);
        reply.array(paging.items().len());
        for item in paging.items() {
            match &request.options.projection {
                Some(projection) => reply.projected(item, projection)?,
                None => {
                    reply.array(2);
                    reply.keyed_item(item, &table.key)?;
                }
            }
        }
    }
    reply.field(&mut fields, field::COUNT);
    reply.unsigned(count);
    if let Some(last_key) = paging.last_key_attributes(table) {
        reply.field(&mut fields, field::LAST_EVALUATED_KEY);
        if paging.reads_index() {
            reply.bytes(&write_attributes(&last_key));
        } else {
            reply.key(&last_key.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(), &table.key)?;
        }
    }
    reply.field(&mut fields, field::SCANNED_COUNT);
    reply.unsigned(scanned_count);
    if paging.capacity() != CapacityDetail::None {
        reply.field(&mut fields, field::CONSUMED_CAPACITY);
        reply.consumed(&request.table, &paging.consumed(), table, paging.capacity());
    }
    Ok(())
}
