//! What clients ask of items, by chance.

use super::{
    DAY_S, Everything, GRADES, LONG_AGO_S, Place, SORTS,
    item::{ITEM_BYTES_MAX, size},
    key_item, new_item, query,
};
use crate::{
    client::{Consistency, Expression, GLOBAL_INDEX, LOCAL_INDEX, Operation, Padding, PageOf, TransactItem, Value},
    global_index::read_index,
    item_wire::sayable,
    workload::Session,
};
use std::{
    collections::BTreeMap,
    sync::{PoisonError, atomic::Ordering},
};

/// The padding of the largest items: an item has 400 KB at most, other attributes and all names included.
const PADDING_MAX: usize = ITEM_BYTES_MAX - 256;
/// Items of that size in the largest transactions, which have 4 MB at most.
const LARGE_ITEMS: usize = 10;
/// Padding that is written in a second of the run, on average: the simulation holds a dozen copies of it in memory.
const PADDING_BYTES_PER_S: u64 = 400_000;

/// What an item has beside its keys and its value; `None`: it lacks that attribute.
type Attributes = [(&'static str, Option<Value>); 3];

impl Everything {
    pub(super) fn request(&self, session: &Session) -> Operation {
        let statement = |plain| Operation::Statement(Box::new(plain));
        let write = || self.write(session, self.choose(session));
        match session.below(200) {
            0..=2 => self.large_transaction(session),
            3..=4 => alone(self.write_at_limit(session)),
            5..=6 => alone(self.write_unfit_grade(session)),
            7..=74 => alone(write()),
            75..=88 => statement(alone(sayable(write()))),
            89..=98 => self.write_batch(session),
            99..=132 => self.transaction(session),
            133..=138 => {
                let writes =
                    self.choose_some(session, 2).into_iter().map(|chosen| sayable(self.write(session, chosen)));
                statement(Operation::TransactWrite { writes: writes.collect(), token: None })
            }
            139..=152 => self.read_items(session),
            153..=160 => {
                let (table, chosen) = self.choose_batch(session);
                Operation::BatchGet { table, keys: chosen.into_keys().map(key_item).collect() }
            }
            161..=164 => {
                let (place, _) = self.choose(session);
                let table = self.table(place.0).to_owned();
                statement(Operation::Get { table, key: key_item(place), consistency: Consistency::Strong })
            }
            165..=183 => self.read_collection(session),
            184..=190 => self.scan(session),
            _ => {
                let table = &self.tables[session.below(2) as usize];
                read_index(table, GLOBAL_INDEX, Some(1 + session.below(5) as u32), None)
            }
        }
    }

    /// To the first table, and the same whatever the item was. What it puts does not expire: the other region could delete it before it
    /// has sent it, and the stream here would show the expiry of an item that had none.
    pub(super) fn blind_write(&self, session: &Session) -> Operation {
        let (mut place, mut value) = self.choose(session);
        while self.table(place.0) != self.tables[0] {
            (place, value) = self.choose(session);
        }
        let (table, condition) = (self.tables[0].clone(), None);
        if session.below(5) == 0 {
            return Operation::Delete { table, key: key_item(place), condition };
        }
        let [_, grade, body] = self.attributes(session, value);
        Operation::Put { table, item: new_item(place, value, [grade, body]), condition }
    }

    /// An item, and a value that was never used before.
    fn choose(&self, session: &Session) -> (Place, i64) {
        let (collection, value) = self.keys.choose(session);
        ((collection, session.below(SORTS) as i64), value)
    }

    /// So many times that: some may be the same item.
    fn choose_some(&self, session: &Session, count: u64) -> BTreeMap<Place, i64> {
        (0..count).map(|_| self.choose(session)).collect()
    }

    /// A few items of one table.
    fn choose_batch(&self, session: &Session) -> (String, BTreeMap<Place, i64>) {
        let (first, value) = self.choose(session);
        let mut chosen = self.choose_some(session, 1 + session.below(4));
        chosen.insert(first, value);
        chosen.retain(|place, _| self.table(place.0) == self.table(first.0));
        (self.table(first.0).to_owned(), chosen)
    }

    /// Whether so much padding more may be written by now.
    fn has_room(&self, session: &Session, bytes: usize) -> bool {
        let earned = session.surroundings.now_us() / 1_000_000 * PADDING_BYTES_PER_S;
        let has_room = self.padding_bytes.load(Ordering::Relaxed) + bytes as u64 <= earned;
        if has_room {
            self.padding_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        has_room
    }

    /// Most items have none or little, some have tens of thousands of bytes, a few as many as fit; and some a value of another type.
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
        self.has_room(session, bytes).then_some(Value::Padding(Padding { marker, bytes }))
    }

    fn attributes(&self, session: &Session, value: i64) -> Attributes {
        let now_s = session.surroundings.wall_s();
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

    fn condition(&self, session: &Session, place: Place) -> Option<Expression> {
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner).get(&place).copied();
        match (session.below(12), sent) {
            (0, _) => Some(Expression::new("attribute_exists(pk)", [])),
            (1, _) => Some(Expression::new("attribute_not_exists(pk)", [])),
            (2, _) => Some(Expression::new("attribute_exists(grade)", [])),
            (3, _) => Some(Expression::new("attribute_not_exists(expires)", [])),
            (4..=6, Some(sent)) => Some(Expression::new("v = :was", [(":was", sent.into())])),
            _ => None,
        }
    }

    fn write(&self, session: &Session, (place, value): (Place, i64)) -> TransactItem {
        let (table, key) = (self.table(place.0).to_owned(), key_item(place));
        let condition = self.condition(session, place);
        let kind = session.below(20);
        match kind {
            0..=1 => return TransactItem::Delete { table, key, condition },
            // Nothing but its key.
            2 => return TransactItem::Put { table, item: key, condition },
            _ => {}
        }
        self.sent.lock().unwrap_or_else(PoisonError::into_inner).insert(place, value);
        let attributes = self.attributes(session, value);
        if kind < 10 {
            return TransactItem::Put { table, item: new_item(place, value, attributes), condition };
        }
        // What is left out stays as it is.
        let changed = attributes.into_iter().filter(|_| session.below(2) == 0);
        TransactItem::Update { table, key, update: update(value, changed), condition }
    }

    /// Makes an item exactly as large as it may be, or one byte larger.
    fn write_at_limit(&self, session: &Session) -> TransactItem {
        let (place, marker) = self.choose(session);
        if !self.has_room(session, ITEM_BYTES_MAX) {
            return self.write(session, (place, marker));
        }
        let [expires, grade, _] = self.attributes(session, marker);
        let others = size(&new_item(place, marker, [expires.clone(), grade.clone()])) + "body".len();
        let bytes = ITEM_BYTES_MAX - others + session.below(2) as usize;
        self.replace(
            session,
            (place, marker),
            [expires, grade, ("body", Some(Value::Padding(Padding { marker, bytes })))],
        )
    }

    /// Would give the indexes a key of another type.
    fn write_unfit_grade(&self, session: &Session) -> TransactItem {
        self.replace(session, self.choose(session), [("expires", None), ("grade", Some("best".into())), ("body", None)])
    }

    /// A put, or an update that comes to the same.
    fn replace(&self, session: &Session, (place, value): (Place, i64), all: Attributes) -> TransactItem {
        let (table, condition) = (self.table(place.0).to_owned(), None);
        match session.below(2) {
            0 => TransactItem::Put { table, item: new_item(place, value, all), condition },
            _ => {
                TransactItem::Update { table, key: key_item(place), update: update(value, all.into_iter()), condition }
            }
        }
    }

    fn write_batch(&self, session: &Session) -> Operation {
        let (table, chosen) = self.choose_batch(session);
        let (mut puts, mut deletes) = (Vec::new(), Vec::new());
        for (place, value) in chosen {
            match session.below(6) {
                0 => deletes.push(key_item(place)),
                _ => puts.push(new_item(place, value, self.attributes(session, value))),
            }
        }
        Operation::BatchWrite { table, puts, deletes }
    }

    /// Two or three items, some of them only checked.
    fn transaction(&self, session: &Session) -> Operation {
        let chosen = self.choose_some(session, 2 + session.below(2));
        let write = |(place, value): (Place, i64)| match (session.below(5), self.condition(session, place)) {
            (0, Some(condition)) => {
                TransactItem::Check { table: self.table(place.0).to_owned(), key: key_item(place), condition }
            }
            _ => self.write(session, (place, value)),
        };
        Operation::TransactWrite { writes: chosen.into_iter().map(write).collect(), token: None }
    }

    /// As large as a transaction may be.
    fn large_transaction(&self, session: &Session) -> Operation {
        if !self.has_room(session, LARGE_ITEMS * PADDING_MAX) {
            return self.transaction(session);
        }
        let chosen = self.choose_some(session, 3 * LARGE_ITEMS as u64);
        let put = |(place, marker): (Place, i64)| {
            let body = Value::Padding(Padding { marker, bytes: PADDING_MAX });
            let item = new_item(place, marker, [("grade", Some(1.into())), ("body", Some(body))]);
            TransactItem::Put { table: self.table(place.0).to_owned(), item, condition: None }
        };
        Operation::TransactWrite { writes: chosen.into_iter().take(LARGE_ITEMS).map(put).collect(), token: None }
    }

    fn read_items(&self, session: &Session) -> Operation {
        let chosen = self.choose_some(session, 1 + session.below(4));
        let get = |place: Place| (self.table(place.0).to_owned(), key_item(place));
        Operation::TransactGet { gets: chosen.into_keys().map(get).collect() }
    }

    fn read_collection(&self, session: &Session) -> Operation {
        let (collection, _) = self.keys.choose(session);
        let of = query(collection, (session.below(2) == 0).then_some(LOCAL_INDEX));
        let (table, consistency) = (self.table(collection).to_owned(), Consistency::Strong);
        let limit = (session.below(4) == 0).then(|| 1 + session.below(SORTS) as u32);
        Operation::Page { table, of, consistency, limit, after: None }
    }

    /// A page from anywhere on.
    fn scan(&self, session: &Session) -> Operation {
        let (place, _) = self.choose(session);
        let (table, after) = (self.table(place.0).to_owned(), (session.below(3) > 0).then(|| key_item(place)));
        let limit = Some(1 + session.below(2 * SORTS) as u32);
        Operation::Page { table, of: PageOf::Scan, consistency: Consistency::Strong, limit, after }
    }
}

/// A write by itself; of a check the read.
fn alone(write: TransactItem) -> Operation {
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
