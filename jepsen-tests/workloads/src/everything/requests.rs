//! Generates the random item requests of the `everything` workload.

use super::{
    DAY_S, Everything, GRADES, ItemId, LONG_AGO_S, SORT_KEYS,
    item::{ITEM_BYTES_MAX, size},
    key_item, new_item, query,
};
use crate::{
    client::{Consistency, Expression, GLOBAL_INDEX, LOCAL_INDEX, Operation, Padding, PageSource, TransactItem, Value},
    global_index::read_index,
    item_wire::adapt_to_partiql,
    workload::Session,
};
use std::{
    collections::BTreeMap,
    sync::{PoisonError, atomic::Ordering},
};

/// Padding bytes of the largest items. Leaves room for the other attributes within the 400 KB item size limit.
const PADDING_MAX: usize = ITEM_BYTES_MAX - 256;
/// Number of maximum-size items that fit within the 4 MB limit of a transaction.
const LARGE_ITEMS: usize = 10;
/// Average number of filler bytes per second that the workload may write to make items large. It is limited because the
/// simulation keeps about a dozen copies of the data in memory.
const PADDING_BYTES_PER_S: u64 = 400_000;

/// An item's attributes other than its key and `v`. `None` means that the attribute is absent.
type Attributes = [(&'static str, Option<Value>); 3];

impl Everything {
    pub(super) fn request(&self, session: &Session) -> Operation {
        let statement = |plain| Operation::Statement(Box::new(plain));
        let write = || self.write(session, self.choose(session));
        match session.below(200) {
            0..=2 => self.large_transaction(session),
            3..=4 => standalone(self.write_at_limit(session)),
            5..=6 => standalone(self.write_invalid_index_key(session)),
            7..=74 => standalone(write()),
            75..=88 => statement(standalone(adapt_to_partiql(write()))),
            89..=98 => self.write_batch(session),
            99..=132 => self.transaction(session),
            133..=138 => {
                let writes = self
                    .choose_some(session, 2)
                    .into_iter()
                    .map(|chosen| adapt_to_partiql(self.write(session, chosen)));
                statement(Operation::TransactWrite { writes: writes.collect(), token: None })
            }
            139..=152 => self.read_items(session),
            153..=160 => {
                let (table, chosen) = self.choose_batch(session);
                Operation::BatchGet { table, keys: chosen.into_keys().map(key_item).collect() }
            }
            161..=164 => {
                let (item_id, _) = self.choose(session);
                let table = self.table(item_id.0).to_owned();
                statement(Operation::Get { table, key: key_item(item_id), consistency: Consistency::Strong })
            }
            165..=183 => self.read_collection(session),
            184..=190 => self.scan(session),
            _ => {
                let table = &self.tables[session.below(2) as usize];
                read_index(table, GLOBAL_INDEX, Some(1 + session.below(5) as u32), None)
            }
        }
    }

    /// Returns an unconditional put or delete for the table that is replicated to another region. The item has no
    /// expiry time, because the other region could otherwise expire the item before replicating the put. This region's
    /// stream would then show a TTL deletion of the previous version, which may have no expiry time.
    pub(super) fn blind_write(&self, session: &Session) -> Operation {
        let (mut item_id, mut value) = self.choose(session);
        while self.table(item_id.0) != self.tables[0] {
            (item_id, value) = self.choose(session);
        }
        let (table, condition) = (self.tables[0].clone(), None);
        if session.below(5) == 0 {
            return Operation::Delete { table, key: key_item(item_id), condition };
        }
        let [_, grade, body] = self.attributes(session, value);
        Operation::Put { table, item: new_item(item_id, value, [grade, body]), condition }
    }

    /// Picks a random item, and a value that has never been used.
    fn choose(&self, session: &Session) -> (ItemId, i64) {
        let (collection, value) = self.keys.choose(session);
        ((collection, session.below(SORT_KEYS) as i64), value)
    }

    /// Picks `count` random items, each with an unused value. Duplicates are merged, so fewer may be returned.
    fn choose_some(&self, session: &Session, count: u64) -> BTreeMap<ItemId, i64> {
        (0..count).map(|_| self.choose(session)).collect()
    }

    /// Picks a few random items from a single table.
    fn choose_batch(&self, session: &Session) -> (String, BTreeMap<ItemId, i64>) {
        let (first, value) = self.choose(session);
        let mut chosen = self.choose_some(session, 1 + session.below(4));
        chosen.insert(first, value);
        chosen.retain(|item_id, _| self.table(item_id.0) == self.table(first.0));
        (self.table(first.0).to_owned(), chosen)
    }

    /// Reserves `bytes` from the budget that limits the rate of filler bytes in written items. Returns `false` if the
    /// budget accrued so far is too small.
    fn reserve_padding(&self, session: &Session, bytes: usize) -> bool {
        let earned = session.context.now_us() / 1_000_000 * PADDING_BYTES_PER_S;
        let is_within_budget = self.padding_bytes.load(Ordering::Relaxed) + bytes as u64 <= earned;
        if is_within_budget {
            self.padding_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        is_within_budget
    }

    /// Returns a random `body` attribute. It is usually absent or small, sometimes tens of kilobytes or of another
    /// type, and rarely of the maximum size.
    fn body(&self, session: &Session, marker: i64) -> Option<Value> {
        let bytes = match session.below(120) {
            0 => PADDING_MAX,
            1..=8 => 10_000 + session.below(50_000) as usize,
            9..=40 => session.below(200) as usize,
            41..=45 => return Some("".into()),
            46..=50 => return Some(marker.into()),
            51..=55 => return Some(vec![marker; session.below(3) as usize].into()),
            _ => return None,
        };
        self.reserve_padding(session, bytes).then_some(Value::Padding(Padding { marker, bytes }))
    }

    fn attributes(&self, session: &Session, value: i64) -> Attributes {
        let now_s = session.context.wall_s();
        let expires = match session.below(8) {
            0..=2 => Some((now_s + session.below(4) as i64).into()),
            3 => Some((now_s + DAY_S).into()),
            4 => Some(LONG_AGO_S.into()),
            5 if session.below(2) == 0 => Some(vec![now_s].into()),
            5 => Some(now_s.to_string().into()),
            _ => None,
        };
        let grade = (session.below(4) > 0).then(|| (session.below(GRADES) as i64).into());
        [("expires", expires), ("grade", grade), ("body", self.body(session, value))]
    }

    fn condition(&self, session: &Session, item_id: ItemId) -> Option<Expression> {
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner).get(&item_id).copied();
        match (session.below(12), sent) {
            (0, _) => Some(Expression::new("attribute_exists(pk)", [])),
            (1, _) => Some(Expression::new("attribute_not_exists(pk)", [])),
            (2, _) => Some(Expression::new("attribute_exists(grade)", [])),
            (3, _) => Some(Expression::new("attribute_not_exists(expires)", [])),
            (4..=6, Some(sent)) => Some(Expression::new("v = :was", [(":was", sent.into())])),
            _ => None,
        }
    }

    fn write(&self, session: &Session, (item_id, value): (ItemId, i64)) -> TransactItem {
        let (table, key) = (self.table(item_id.0).to_owned(), key_item(item_id));
        let condition = self.condition(session, item_id);
        let kind = session.below(20);
        match kind {
            0..=1 => return TransactItem::Delete { table, key, condition },
            // Put an item that has only its key attributes.
            2 => return TransactItem::Put { table, item: key, condition },
            _ => {}
        }
        self.sent.lock().unwrap_or_else(PoisonError::into_inner).insert(item_id, value);
        let attributes = self.attributes(session, value);
        if kind < 10 {
            return TransactItem::Put { table, item: new_item(item_id, value, attributes), condition };
        }
        // Update a random subset of the attributes, and leave the others unchanged.
        let changed = attributes.into_iter().filter(|_| session.below(2) == 0);
        TransactItem::Update { table, key, update: update(value, changed), condition }
    }

    /// Returns a write that makes an item exactly as large as the size limit, or one byte larger.
    fn write_at_limit(&self, session: &Session) -> TransactItem {
        let (item_id, marker) = self.choose(session);
        if !self.reserve_padding(session, ITEM_BYTES_MAX) {
            return self.write(session, (item_id, marker));
        }
        let [expires, grade, _] = self.attributes(session, marker);
        let others = size(&new_item(item_id, marker, [expires.clone(), grade.clone()])) + "body".len();
        let bytes = ITEM_BYTES_MAX - others + session.below(2) as usize;
        self.replace(
            session,
            (item_id, marker),
            [expires, grade, ("body", Some(Value::Padding(Padding { marker, bytes })))],
        )
    }

    /// Returns a write that must be rejected because the index key `grade` has the wrong type.
    fn write_invalid_index_key(&self, session: &Session) -> TransactItem {
        self.replace(session, self.choose(session), [("expires", None), ("grade", Some("best".into())), ("body", None)])
    }

    /// Returns a put, or an equivalent update, that replaces all attributes of the item.
    fn replace(&self, session: &Session, (item_id, value): (ItemId, i64), all: Attributes) -> TransactItem {
        let (table, condition) = (self.table(item_id.0).to_owned(), None);
        match session.below(2) {
            0 => TransactItem::Put { table, item: new_item(item_id, value, all), condition },
            _ => TransactItem::Update {
                table,
                key: key_item(item_id),
                update: update(value, all.into_iter()),
                condition,
            },
        }
    }

    fn write_batch(&self, session: &Session) -> Operation {
        let (table, chosen) = self.choose_batch(session);
        let (mut puts, mut deletes) = (Vec::new(), Vec::new());
        for (item_id, value) in chosen {
            match session.below(6) {
                0 => deletes.push(key_item(item_id)),
                _ => puts.push(new_item(item_id, value, self.attributes(session, value))),
            }
        }
        Operation::BatchWrite { table, puts, deletes }
    }

    /// Returns a transaction on up to three items, some of which may only have a condition check.
    fn transaction(&self, session: &Session) -> Operation {
        let chosen = self.choose_some(session, 2 + session.below(2));
        let write = |(item_id, value): (ItemId, i64)| match (session.below(5), self.condition(session, item_id)) {
            (0, Some(condition)) => {
                TransactItem::Check { table: self.table(item_id.0).to_owned(), key: key_item(item_id), condition }
            }
            _ => self.write(session, (item_id, value)),
        };
        Operation::TransactWrite { writes: chosen.into_iter().map(write).collect(), token: None }
    }

    /// Returns a transaction close to the 4 MB limit, or an ordinary one if the workload has used up its byte budget
    /// for large items.
    fn large_transaction(&self, session: &Session) -> Operation {
        if !self.reserve_padding(session, LARGE_ITEMS * PADDING_MAX) {
            return self.transaction(session);
        }
        let chosen = self.choose_some(session, 3 * LARGE_ITEMS as u64);
        let put = |(item_id, marker): (ItemId, i64)| {
            let body = Value::Padding(Padding { marker, bytes: PADDING_MAX });
            let item = new_item(item_id, marker, [("grade", Some(1.into())), ("body", Some(body))]);
            TransactItem::Put { table: self.table(item_id.0).to_owned(), item, condition: None }
        };
        Operation::TransactWrite { writes: chosen.into_iter().take(LARGE_ITEMS).map(put).collect(), token: None }
    }

    fn read_items(&self, session: &Session) -> Operation {
        let chosen = self.choose_some(session, 1 + session.below(4));
        let get = |item_id: ItemId| (self.table(item_id.0).to_owned(), key_item(item_id));
        Operation::TransactGet { gets: chosen.into_keys().map(get).collect() }
    }

    fn read_collection(&self, session: &Session) -> Operation {
        let (collection, _) = self.keys.choose(session);
        let of = query(collection, (session.below(2) == 0).then_some(LOCAL_INDEX));
        let (table, consistency) = (self.table(collection).to_owned(), Consistency::Strong);
        let limit = (session.below(4) == 0).then(|| 1 + session.below(SORT_KEYS) as u32);
        Operation::Page { table, of, consistency, limit, after: None }
    }

    /// Returns a request for one Scan page, usually starting at a random key.
    fn scan(&self, session: &Session) -> Operation {
        let (item_id, _) = self.choose(session);
        let (table, after) = (self.table(item_id.0).to_owned(), (session.below(3) > 0).then(|| key_item(item_id)));
        let limit = Some(1 + session.below(2 * SORT_KEYS) as u32);
        Operation::Page { table, of: PageSource::Scan, consistency: Consistency::Strong, limit, after }
    }
}

/// Converts a transaction action to a standalone operation. A condition check becomes a read.
fn standalone(write: TransactItem) -> Operation {
    match write {
        TransactItem::Put { table, item, condition } => Operation::Put { table, item, condition },
        TransactItem::Update { table, key, update, condition } => Operation::Update { table, key, update, condition },
        TransactItem::Delete { table, key, condition } => Operation::Delete { table, key, condition },
        TransactItem::Check { table, key, .. } => Operation::Get { table, key, consistency: Consistency::Strong },
    }
}

pub(super) fn update(value: i64, changed: impl Iterator<Item = (&'static str, Option<Value>)>) -> Expression {
    let mut update = Expression::new("SET v = :v", [(":v", value.into())]);
    let mut removed = Vec::new();
    for (name, value) in changed {
        let Some(value) = value else {
            removed.push(name);
            continue;
        };
        update.text += &format!(", {name} = :{name}");
        update.values.insert(format!(":{name}"), value);
    }
    if !removed.is_empty() {
        update.text += &format!(" REMOVE {}", removed.join(", "));
    }
    update
}
