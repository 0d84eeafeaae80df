//! Reads the applied rows of entities. Every function fails only if a row is unreadable or corrupt.

use crate::{
    BATCH_MAX, Delivery, DeliveryId, DueEntry, DueIndex, EntityId, Header, KeySpace, Message, Mode, State, Trim,
    WRITE_BYTES_MAX, records::decode,
};
use bytes::Bytes;
use stator_format::Record;
use stator_item::{
    Bounds, Token,
    key::{prefix_end, successor},
};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRows, visit_until};
use std::ops::{ControlFlow, RangeInclusive};

/// A consistent view of the rows of a key space.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    /// The key space of the entities.
    pub space: KeySpace,
    /// The rows, as of one point in time.
    pub rows: &'a dyn ReadRows,
}

/// A page of a due index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DuePage {
    /// The entries, earliest first.
    pub entries: Vec<DueEntry>,
    /// The due time of the entry after them, if there is one.
    pub next_due_ms: Option<u64>,
}

impl Reader<'_> {
    /// Returns the header of an entity. A deleted entity keeps it for a day.
    pub fn header(self, entity: EntityId) -> Result<Option<Header>, ReadError> {
        self.get(&self.space.of(entity).header())
    }

    /// Returns a message, or `None` if all its deliveries are removed. That can happen even right after a claim.
    pub fn message(self, entity: EntityId, number: u64) -> Result<Option<Message>, ReadError> {
        self.get(&self.space.of(entity).message(number))
    }

    /// Returns a delivery, which may have expired.
    pub fn delivery(self, entity: EntityId, id: DeliveryId) -> Result<Option<Delivery>, ReadError> {
        self.get(&self.space.of(entity).delivery(id))
    }

    /// Returns a state row.
    pub fn state(self, entity: EntityId, name: &[u8]) -> Result<Option<State>, ReadError> {
        self.get(&self.space.of(entity).state(name))
    }

    /// Returns the first token in `tokens` that has rows. A new leader finds all its due indexes this way.
    pub fn first_token(self, tokens: RangeInclusive<Token>) -> Result<Option<Token>, ReadError> {
        let mut found = None;
        self.scan(&self.space.bounds(*tokens.start(), *tokens.end()), |key, _| {
            found = Some(self.space.parse(key).ok_or_else(malformed_key)?.0);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// Returns at most `count_max` entries of a due index whose due times are in `times_ms`.
    ///
    /// Start at the earliest time that can still have an entry. A scan from 0 must skip all deleted entries. To
    /// continue a page, pass its last entry as `after`.
    pub fn due(
        self,
        token: Token,
        index: DueIndex,
        times_ms: RangeInclusive<u64>,
        after: Option<&DueEntry>,
        count_max: usize,
    ) -> Result<DuePage, ReadError> {
        let mut page = DuePage::default();
        let (start, end) = self.space.due_bounds(token, index, *times_ms.start());
        let start = start.max(after.map(|entry| successor(&self.space.due_key(entry))).unwrap_or_default());
        self.scan(&(start, end), |key, _| {
            let entry = self.space.parse_due_key(key).ok_or_else(malformed_key)?;
            if entry.due_ms > *times_ms.end() || page.entries.len() >= count_max {
                page.next_due_ms = Some(entry.due_ms);
                return Ok(ControlFlow::Break(()));
            }
            page.entries.push(entry);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(page)
    }

    /// Returns the next trim of an entity that is due in the cleanup index, or `None` if the entity has no header.
    pub fn plan_trim(self, entity: EntityId, now_ms: u64) -> Result<Option<Trim>, ReadError> {
        let Some(header) = self.header(entity)? else { return Ok(None) };
        let keys = self.space.of(entity);
        let (next_number, next_created_ms) = (header.next_number, header.created_ms);
        let mut trim = Trim { deliveries: Vec::new(), states: Vec::new(), next_number, next_created_ms };
        let modes = if header.deleted_ms.is_some() { &[Mode::Pull, Mode::Push][..] } else { &[Mode::Pull] };
        for &mode in modes {
            let first = header.trimmed_below[mode as usize].to_be_bytes();
            self.scan_prefix(&keys.deliveries_prefix(mode), &first, |number, row| {
                let number = u64::from_be_bytes(number.try_into().map_err(|_| malformed_key())?);
                let (id, delivery): (_, Delivery) = (DeliveryId { mode, number }, decode(row)?);
                if trim.deliveries.len() >= BATCH_MAX || !header.is_expired(id, &delivery, now_ms) {
                    (trim.next_number, trim.next_created_ms) = (number, delivery.created_ms);
                    return Ok(ControlFlow::Break(()));
                }
                trim.deliveries.push(id);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if header.deleted_ms.is_some() {
            // Evaluation reads each state row for its size.
            let mut bytes = 0;
            self.scan_prefix(&keys.state(&[]), &[], |name, row| {
                if trim.deliveries.len() + trim.states.len() >= BATCH_MAX || bytes >= WRITE_BYTES_MAX {
                    return Ok(ControlFlow::Break(()));
                }
                bytes += row.len() as u64;
                trim.states.push(Bytes::copy_from_slice(name));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(Some(trim))
    }

    fn get<T: Record>(self, key: &[u8]) -> Result<Option<T>, ReadError> {
        self.rows.get(key)?.map(|row| decode(&row)).transpose()
    }

    fn scan(self, bounds: &Bounds, visit: impl FnMut(&[u8], &[u8]) -> Visited) -> Result<(), ReadError> {
        visit_until(self.rows, FamilyKind::Items, bounds, Direction::Forward, visit)
    }

    /// Visits the rows whose keys start with `prefix` and continue with at least `first`. Passes the keys without it.
    fn scan_prefix(
        self,
        prefix: &[u8],
        first: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Visited,
    ) -> Result<(), ReadError> {
        let bounds = ([prefix, first].concat(), prefix_end(prefix));
        self.scan(&bounds, |key, row| visit(key.strip_prefix(prefix).ok_or_else(malformed_key)?, row))
    }
}

type Visited = Result<ControlFlow<()>, ReadError>;

fn malformed_key() -> ReadError {
    ReadError::damaged("row key of an entity", "it has an unknown format")
}
