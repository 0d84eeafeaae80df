//! TransactWriteItems: up to 100 writes and checks of items in any tables, all or none.

use super::attributes;
use super::expressions::{self, Grammar, Substitutes};
use super::model::{self, TableReference};
use super::transact_get_items::reads_consumed;
use super::transaction_items::{TransactionItems, check_size};
use super::update_item::refuse_key_changes;
use super::{TableAction, Tables, check_serving};
use crate::capacity::{CapacityDetail, Consumed, ConsumedByTable, Side};
use crate::collection_metrics::{self, CollectionsOf};
use crate::error_table::ApiError;
use crate::reader::{self, Member, Members, Shape, Structure};
use crate::render::Object;
use stator_catalog::TableDescription;
use stator_expression::{Condition, Kind, Update};
use stator_item::row::item_encoding;
use stator_item::{Item, Key};
use stator_partition::items::{Delete, Put, UpdateItem, WriteOptions};
use stator_partition::items::{Got, Written};
use stator_partition::transactions::{Check, Place, PlacedGet, PlacedWrite, RequestToken, TransactionWrite};
use std::collections::{BTreeMap, BTreeSet};

/// Items of one transaction.
pub(super) const ITEMS_MAX: usize = 100;

static CONDITION_CHECK: Structure = Structure {
    name: "ConditionCheck",
    members: &[
        model::KEY,
        model::TABLE_NAME,
        Member::required("ConditionExpression", &Shape::TEXT),
        model::EXPRESSION_ATTRIBUTE_NAMES,
        model::EXPRESSION_ATTRIBUTE_VALUES,
        model::RETURN_VALUES_ON_FAILURE,
    ],
};
static PUT: Structure = Structure {
    name: "Put",
    members: &[
        Member::required("Item", &Shape::ITEM),
        model::TABLE_NAME,
        model::CONDITION_EXPRESSION,
        model::EXPRESSION_ATTRIBUTE_NAMES,
        model::EXPRESSION_ATTRIBUTE_VALUES,
        model::RETURN_VALUES_ON_FAILURE,
    ],
};
static DELETE: Structure = Structure {
    name: "Delete",
    members: &[
        model::KEY,
        model::TABLE_NAME,
        model::CONDITION_EXPRESSION,
        model::EXPRESSION_ATTRIBUTE_NAMES,
        model::EXPRESSION_ATTRIBUTE_VALUES,
        model::RETURN_VALUES_ON_FAILURE,
    ],
};
static UPDATE: Structure = Structure {
    name: "Update",
    members: &[
        model::KEY,
        Member::required("UpdateExpression", &Shape::TEXT),
        model::TABLE_NAME,
        model::CONDITION_EXPRESSION,
        model::EXPRESSION_ATTRIBUTE_NAMES,
        model::EXPRESSION_ATTRIBUTE_VALUES,
        model::RETURN_VALUES_ON_FAILURE,
    ],
};
static TRANSACT_WRITE_ITEM: Structure = Structure {
    name: "TransactWriteItem",
    members: &[
        Member::optional("ConditionCheck", &Shape::Structure(&CONDITION_CHECK)),
        Member::optional("Put", &Shape::Structure(&PUT)),
        Member::optional("Delete", &Shape::Structure(&DELETE)),
        Member::optional("Update", &Shape::Structure(&UPDATE)),
    ],
};

static INPUT: Structure = Structure {
    name: "TransactWriteItemsInput",
    members: &[
        Member::required(
            "TransactItems",
            &Shape::List { of: &Shape::Structure(&TRANSACT_WRITE_ITEM), min: 1, max: ITEMS_MAX },
        ),
        model::RETURN_CONSUMED_CAPACITY,
        model::RETURN_ITEM_COLLECTION_METRICS,
        model::CLIENT_REQUEST_TOKEN,
    ],
};

/// Expressions here have no predecessors.
const CONDITION_GRAMMAR: Grammar =
    Grammar { expressions: &["ConditionExpression"], legacy: &[], valueless: Some(": ConditionExpression is null") };
const UPDATE_GRAMMAR: Grammar = Grammar {
    expressions: &["UpdateExpression", "ConditionExpression"],
    legacy: &[],
    valueless: Some(": UpdateExpression and ConditionExpression are null"),
};

/// What is done with one item.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Action {
    Check,
    Put,
    Delete,
    Update(Update),
}

impl Action {
    /// As IAM names it.
    fn name(&self) -> &'static str {
        match self {
            Action::Check => "ConditionCheckItem",
            Action::Put => "PutItem",
            Action::Delete => "DeleteItem",
            Action::Update(_) => "UpdateItem",
        }
    }
}

/// One item of the request.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct ItemWrite {
    pub table: TableReference,
    pub action: Action,
    /// The item of a put, else the key.
    pub item: Item,
    pub condition: Option<Condition>,
    pub old_item_on_failure: bool,
}

/// A checked TransactWriteItems.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactWriteItems {
    writes: Vec<ItemWrite>,
    token: Option<String>,
    capacity: CapacityDetail,
    collection_size: bool,
}

/// What a transaction of writes is answered with.
#[derive(Clone, PartialEq, Debug)]
pub enum Outcome {
    /// For each write, in order.
    Written(Vec<Written>),
    /// The request was carried out before. The items as they are now, if capacity is asked for: reading them is what it consumed.
    Repeated(Vec<Got>),
}

impl Outcome {
    /// What was consumed of each table. `references` are the tables of the writes, in order.
    pub(super) fn consumed<'r>(&self, references: &[&'r TableReference]) -> (Side, ConsumedByTable<'r>) {
        match self {
            Outcome::Written(written) => {
                let mut consumed: BTreeMap<&TableReference, Consumed> = BTreeMap::new();
                for (reference, written) in references.iter().zip(written) {
                    consumed.entry(reference).or_default().add_write(written);
                }
                (Side::Write, consumed.into_iter().collect())
            }
            Outcome::Repeated(got) => (Side::Read, reads_consumed(references, got)),
        }
    }
}

impl TransactWriteItems {
    /// The TransactWriteItems of a client of the accelerator.
    pub(super) fn of_dax(members: Members<'_>, writes: Vec<ItemWrite>) -> Result<TransactWriteItems, ApiError> {
        check_count(writes.len())?;
        Ok(TransactWriteItems::with(members, writes))
    }

    fn with(members: Members<'_>, writes: Vec<ItemWrite>) -> TransactWriteItems {
        TransactWriteItems {
            writes,
            token: members.text("ClientRequestToken").map(str::to_owned),
            capacity: CapacityDetail::read(members),
            collection_size: members.text("ReturnItemCollectionMetrics") == Some("SIZE"),
        }
    }

    /// What was consumed of each table, and whether by reads or writes; `None`: that is not asked for.
    pub(super) fn consumed(&self, outcome: &Outcome) -> Option<(CapacityDetail, Side, ConsumedByTable<'_>)> {
        let references: Vec<_> = self.references().collect();
        let (side, consumed) = outcome.consumed(&references);
        (self.capacity != CapacityDetail::None).then_some((self.capacity, side, consumed))
    }

    pub fn parse(body: &[u8]) -> Result<TransactWriteItems, ApiError> {
        let request = reader::read(body, &INPUT)?;
        let members = request.members();
        let items = members.list("TransactItems").unwrap_or_default();
        let mut repeated_bytes = 0;
        let writes = items.iter().filter_map(Members::of).map(|item| ItemWrite::read(item, &mut repeated_bytes));
        let writes = writes.collect::<Result<Vec<_>, _>>()?;
        Ok(TransactWriteItems::with(members, writes))
    }

    /// What is done to which table, in order. The tables' ARNs have to be checked against the cluster's
    /// [`Owner`](crate::arn::Owner).
    pub fn actions(&self) -> impl Iterator<Item = TableAction<'_>> {
        self.writes.iter().map(|write| TableAction::new(write.action.name(), &write.table))
    }

    fn references(&self) -> impl Iterator<Item = &TableReference> {
        self.writes.iter().map(|write| &write.table)
    }

    /// The writes in order, and the request's token.
    pub fn writes(&self, tables: &Tables) -> Result<(Vec<PlacedWrite>, Option<RequestToken>), ApiError> {
        let mut writes = TransactionItems::new();
        for write in &self.writes {
            let table = tables.get(&write.table.name).ok_or_else(ApiError::no_such_table)?;
            check_serving(table)?;
            writes.push(table, write.key(table), |key| write.place(key, table, self.collection_size))?;
        }
        let writes = writes.fitting()?;
        check_size(&writes)?;
        let names = self.references().map(|table| table.name.as_str());
        let request = self.token.as_ref().map(|token| RequestToken::of(token, names.zip(&writes)));
        Ok((writes, request))
    }

    /// The request with only its first item, whose partition stores the token. `None` if it has no token.
    pub fn first_item_with_token(&self) -> Option<TransactWriteItems> {
        let token = Some(self.token.clone()?);
        Some(TransactWriteItems { writes: vec![self.writes.first()?.clone()], token, ..*self })
    }

    /// The reads that a repeat of the request consumes, if it is to be told.
    pub fn reads_of_repeat(&self, writes: &[PlacedWrite]) -> Vec<PlacedGet> {
        if self.capacity == CapacityDetail::None {
            return Vec::new();
        }
        writes.iter().map(PlacedWrite::read).collect()
    }

    /// The response's body.
    pub fn render(&self, tables: &Tables, outcome: &Outcome, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let mut object = Object::begin(out);
        if let Some((detail, side, consumed)) = self.consumed(outcome) {
            side.render(&consumed, tables, detail, object.member("ConsumedCapacity"));
        }
        let collections = self.collections(tables, outcome);
        if !collections.is_empty() {
            let mut metrics = Object::begin(object.member("ItemCollectionMetrics"));
            for (reference, table, collections) in &collections {
                collection_metrics::write_list(collections, table, metrics.member(&reference.given));
            }
            metrics.end();
        }
        object.end();
        Ok(())
    }

    /// Each item collection that was written, once, with its size as told last; where that is asked for.
    pub(super) fn collections<'c>(&'c self, tables: &'c Tables, outcome: &Outcome) -> Vec<CollectionsOf<'c>> {
        let Outcome::Written(written) = outcome else { return Vec::new() };
        let references: BTreeSet<&TableReference> = self.references().collect();
        let of_table = |reference: &'c TableReference| {
            let table = &**tables.get(&reference.name)?;
            let of_table = self.writes.iter().zip(written).filter(|(write, _)| write.table == *reference);
            let sized = of_table.filter_map(|(write, written)| Some((&write.item, written.collection_bytes?)));
            let collections = collection_metrics::last_of_each(sized, table);
            (!collections.is_empty()).then_some((reference, table, collections))
        };
        references.into_iter().filter_map(of_table).collect()
    }
}

/// Refuses a transaction of no items or of too many. Requests in JSON are held against the model for that.
pub(super) fn check_count(items: usize) -> Result<(), ApiError> {
    if (1..=ITEMS_MAX).contains(&items) {
        return Ok(());
    }
    Err(ApiError::Validation(format!("A transaction must have from 1 to {ITEMS_MAX} items, not {items}")))
}

impl ItemWrite {
    /// `repeated_bytes` counts the repeated uses of placeholders over all items of the transaction.
    fn read(members: Members<'_>, repeated_bytes: &mut usize) -> Result<ItemWrite, ApiError> {
        let actions = ["ConditionCheck", "Put", "Delete", "Update"];
        let mut present = actions.iter().filter_map(|name| Some((*name, members.structure(name)?)));
        let Some((name, members)) = present.next() else {
            return Err(ApiError::validation(
                "Invalid Request: TransactWriteRequest should contain Delete or Put or Update request",
            ));
        };
        if present.next().is_some() {
            return Err(ApiError::validation("TransactItems can only contain one of Check, Put, Update or Delete"));
        }
        let table = TableReference::read(members)?;
        let grammar = if name == "Update" { &UPDATE_GRAMMAR } else { &CONDITION_GRAMMAR };
        let substitutes = Substitutes::read(members, grammar)?;
        let attributes = if name == "Put" { "Item" } else { "Key" };
        let item = members.map(attributes).map(attributes::item).transpose()?.unwrap_or_default();
        if name == "Put" {
            attributes::check_item_size(&item)?;
        }
        let placeholders = substitutes.placeholders().after_repeats(*repeated_bytes);
        let action = match name {
            "ConditionCheck" => Action::Check,
            "Put" => Action::Put,
            "Delete" => Action::Delete,
            _ => Action::Update(expressions::update_expression(members, &placeholders)?),
        };
        let condition = expressions::condition(members, Kind::Condition, &placeholders)?;
        placeholders.unused()?;
        *repeated_bytes = placeholders.repeated_bytes();
        let old_item_on_failure = members.text("ReturnValuesOnConditionCheckFailure") == Some("ALL_OLD");
        Ok(ItemWrite { table, action, item, condition, old_item_on_failure })
    }

    /// The item's key, whatever its values.
    fn key(&self, table: &TableDescription) -> Result<Key, ApiError> {
        match &self.action {
            Action::Put => attributes::typed_key_of_item(&self.item, &table.key),
            Action::Check | Action::Delete | Action::Update(_) => attributes::typed_key_of_key(&self.item, &table.key),
        }
    }

    /// The write where its item lies.
    fn place(&self, key: Key, table: &TableDescription, collection_size: bool) -> Result<PlacedWrite, ApiError> {
        let place = Place { table: table.id, token: key.token() };
        Ok(PlacedWrite { place, write: self.write(key, table, collection_size)? })
    }

    fn write(&self, key: Key, table: &TableDescription, collection_size: bool) -> Result<TransactionWrite, ApiError> {
        let paths = self.condition.iter().flat_map(Condition::paths);
        attributes::refuse_paths_into_keys(paths, table)?;
        let options = WriteOptions {
            condition: self.condition.clone(),
            old_item_on_failure: self.old_item_on_failure,
            collection_size: collection_size && !table.local_indexes.is_empty() && self.action != Action::Check,
            ..WriteOptions::default()
        };
        Ok(match &self.action {
            Action::Check => TransactionWrite::Check(Check { key, options }),
            Action::Put => {
                attributes::check_index_keys(&self.item, table)?;
                TransactionWrite::Put(Put { key, item: item_encoding(&self.item).into(), options })
            }
            Action::Delete => TransactionWrite::Delete(Delete { key, options }),
            Action::Update(update) => {
                refuse_key_changes(update, table)?;
                TransactionWrite::Update(UpdateItem { key, update: Some(update.clone()), options })
            }
        })
    }
}
