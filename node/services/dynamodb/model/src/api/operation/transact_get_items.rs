//! TransactGetItems: reads up to 100 items from any tables as one consistent snapshot.

use super::{
    ItemAccess, Operation, TableAction, Tables, attributes, check_serving,
    expressions::{self, ExpressionAttributes},
    get_item::PROJECTION_GRAMMAR,
    model::{self, TableReference},
    transact_write_items::{ITEMS_MAX, check_count, reads_consumed},
    transaction_items::{TransactionItems, render_responses},
};
use crate::api::{
    capacity::{CapacityDetail, ConsumedByTable, TransactionMode},
    error_table::ApiError,
};
use stator_aws::{
    reader::{self, Member, Members, Shape, Structure},
    render::Object,
};
use stator_commands::{
    items::{Get, GetReply},
    transactions::{ItemLocation, LocatedGet},
};
use stator_expression::Projection;
use stator_item::Item;
use std::slice;

static GET: Structure = Structure {
    name: "Get",
    members: &[model::KEY, model::TABLE_NAME, model::PROJECTION_EXPRESSION, model::EXPRESSION_ATTRIBUTE_NAMES],
};
static TRANSACT_GET_ITEM: Structure =
    Structure { name: "TransactGetItem", members: &[Member::required("Get", &Shape::Structure(&GET))] };

static INPUT: Structure = Structure {
    name: "TransactGetItemsInput",
    members: &[
        Member::required(
            "TransactItems",
            &Shape::List { of: &Shape::Structure(&TRANSACT_GET_ITEM), min: 1, max: ITEMS_MAX },
        ),
        model::RETURN_CONSUMED_CAPACITY,
    ],
};

/// One `Get` entry of a TransactGetItems request.
#[derive(Clone, PartialEq, Debug)]
pub struct ItemGet {
    /// The table to read from.
    pub table: TableReference,
    /// The item's primary key.
    pub key: Item,
    /// The attributes to return, or `None` for all.
    pub projection: Option<Projection>,
}

/// A validated TransactGetItems request.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactGetItems {
    gets: Vec<ItemGet>,
    /// If set, partitions return whole items, and the caller applies the projections.
    returns_whole_items: bool,
    capacity: CapacityDetail,
}

impl TransactGetItems {
    /// Builds the request from a DAX client's call. The reads fetch whole items, and the DAX code applies projections
    /// afterwards.
    pub fn from_dax(members: Members<'_>, gets: Vec<ItemGet>) -> Result<TransactGetItems, ApiError> {
        check_count(gets.len())?;
        Ok(TransactGetItems { gets, returns_whole_items: true, capacity: CapacityDetail::read(members) })
    }

    /// Returns the read capacity consumed per table, or `None` if the client did not request it.
    pub fn consumed(&self, results: &[GetReply]) -> Option<(CapacityDetail, ConsumedByTable<'_>)> {
        let references: Vec<_> = self.references().collect();
        (self.capacity != CapacityDetail::None).then(|| (self.capacity, reads_consumed(&references, results)))
    }

    /// Parses and validates a TransactGetItems request body.
    pub fn parse(body: &[u8]) -> Result<TransactGetItems, ApiError> {
        let request = reader::read(body, &INPUT)?;
        let members = request.members();
        let items = members.list("TransactItems").unwrap_or_default();
        let gets = items.iter().filter_map(Members::of).filter_map(|item| item.structure("Get"));
        let gets = gets.map(ItemGet::read).collect::<Result<Vec<_>, _>>()?;
        Ok(TransactGetItems { gets, returns_whole_items: false, capacity: CapacityDetail::read(members) })
    }

    /// Returns the IAM action and table of each read, in request order. The caller must check the table ARNs against
    /// the cluster's [`Owner`](stator_aws::arn::Owner).
    pub fn actions(&self) -> impl Iterator<Item = TableAction<'_>> {
        self.gets.iter().map(|get| {
            let items = ItemAccess::get(slice::from_ref(&get.key), get.projection.as_ref(), self.capacity);
            let items = ItemAccess { enclosing: Some(Operation::TransactGetItems), ..items };
            TableAction::new("GetItem", &get.table, items)
        })
    }

    fn references(&self) -> impl Iterator<Item = &TableReference> {
        self.gets.iter().map(|get| &get.table)
    }

    /// Validates each read against its table and returns the reads in request order.
    pub fn gets(&self, tables: &Tables) -> Result<Vec<LocatedGet>, ApiError> {
        let mut gets = TransactionItems::new();
        for get in &self.gets {
            let table = tables.get(&get.table.name).ok_or_else(ApiError::no_such_table)?;
            check_serving(table)?;
            attributes::refuse_paths_into_keys(get.projection.iter().flat_map(Projection::paths), table)?;
            gets.push(table, attributes::parse_typed_key(&get.key, &table.key), |key| {
                let location = ItemLocation { table: table.id, position: key.position() };
                let projection = get.projection.as_ref().filter(|_| !self.returns_whole_items).cloned();
                Ok(LocatedGet { location, get: Get { key, projection } })
            })?;
        }
        gets.finish()
    }

    /// Writes the response body. `results` holds the result of each read, in request order.
    pub fn render(&self, tables: &Tables, results: &[GetReply], out: &mut Vec<u8>) -> Result<(), ApiError> {
        let mut object = Object::begin(out);
        if let Some((detail, consumed)) = self.consumed(results) {
            TransactionMode::Read.render(&consumed, tables, detail, object.member("ConsumedCapacity"));
        }
        render_responses(results.iter().map(|got| Ok(got.item.as_ref())), object.member("Responses"))?;
        object.end();
        Ok(())
    }
}

impl ItemGet {
    fn read(members: Members<'_>) -> Result<ItemGet, ApiError> {
        let table = TableReference::read(members)?;
        let substitutes = ExpressionAttributes::read(members, &PROJECTION_GRAMMAR)?;
        let key = members.map("Key").map(attributes::item).transpose()?.unwrap_or_default();
        let placeholders = substitutes.placeholders();
        let projection = expressions::projection(members, &placeholders)?;
        placeholders.unused()?;
        Ok(ItemGet { table, key, projection })
    }
}
