//! Reads the applied rows of entities. Every function fails only if a row is unreadable or corrupt.

use crate::{
    BATCH_MAX, Delivery, DeliveryId, DueEntry, DueIndex, DueSubject, EntityId, Header, KeySpace, MarkerId, Message,
    Mode, State, Trim, WRITE_BYTES_MAX, Write,
    records::{Marker, decode, marker_bytes, row_bytes},
};
use bytes::Bytes;
use stator_format::Record;
use stator_item::{Bounds, Token, key::prefix_end};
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

impl KeySpace {
    /// Returns one row's share of [`Reader::stored_bytes`]. A header counts for all rows of its entity.
    pub fn stored_bytes(self, key: &[u8], row: &[u8]) -> Result<u64, ReadError> {
        Ok(match self.parse_entity_key(key) {
            Some((_, true)) => decode::<Header>(row)?.stored_bytes(),
            Some((_, false)) => 0,
            None => match self.parse_due_key(key).ok_or_else(malformed_key)?.subject {
                DueSubject::Marker(id) => marker_bytes(&id),
                DueSubject::Candidate(..) | DueSubject::Trim => 0,
            },
        })
    }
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

    /// Returns the size that the existing state rows with these names count for.
    pub fn state_bytes(self, entity: EntityId, names: &[Bytes]) -> Result<u64, ReadError> {
        let size = |name: &Bytes| Ok(self.state(entity, name)?.map_or(0, |row| row_bytes(name.len() + row.0.len())));
        names.iter().map(size).sum()
    }

    /// Returns the highest [sequence number](crate::Origin::sequence) that the entity has received from a sender.
    pub fn last_sequence(self, entity: EntityId, sender: Bytes) -> Result<Option<u64>, ReadError> {
        let marker: Option<Marker> = self.get(&self.space.of(entity).marker(&MarkerId::Sender(sender)))?;
        Ok(marker.map(|marker| marker.value))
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

    /// Returns the first entity of one of `kinds` that is not before `from`, and whose token is at most `last`.
    /// Entities are ordered by token and id, and `kinds` must be sorted.
    pub fn first_entity(
        self,
        kinds: &[u8],
        from: EntityId,
        last: Token,
    ) -> Result<Option<(EntityId, Header)>, ReadError> {
        let mut first = from.token;
        while let Some(token) = self.first_token(first..=last)? {
            let found =
                self.first_in_token(kinds, if token == from.token { from } else { EntityId { token, id: 0 } })?;
            if found.is_some() || token >= last {
                return Ok(found);
            }
            first = Token(token.0 + 1);
        }
        Ok(None)
    }

    /// Seeks once, and once more for each other kind that it meets.
    fn first_in_token(self, kinds: &[u8], from: EntityId) -> Result<Option<(EntityId, Header)>, ReadError> {
        let (mut kind_min, mut found) = (Some(from.kind()), None);
        while let Some(kind) = kind_min.take().and_then(|min| kinds.iter().find(|kind| **kind >= min)) {
            let start = if *kind == from.kind() { from } else { EntityId::new(*kind, from.token, 0) };
            self.scan(&self.space.kind_bounds(start, *kinds.last().unwrap_or(kind)), |key, row| {
                match self.space.parse_entity_key(key).ok_or_else(malformed_key)? {
                    (entity, _) if !kinds.contains(&entity.kind()) => kind_min = Some(entity.kind()),
                    (entity, true) => found = Some((entity, decode(row)?)),
                    // Only markers can precede a header, because they outlive their entity.
                    (_, false) => return Ok(ControlFlow::Continue(())),
                }
                Ok(ControlFlow::Break(()))
            })?;
        }
        Ok(found)
    }

    /// Like [`first_entity`](Reader::first_entity), but starts after `previous`.
    pub fn next_entity(
        self,
        kinds: &[u8],
        previous: EntityId,
        last: Token,
    ) -> Result<Option<(EntityId, Header)>, ReadError> {
        match previous.id.checked_add(1) {
            Some(id) => self.first_entity(kinds, EntityId { id, ..previous }, last),
            None if previous.token >= last => Ok(None),
            None => self.first_entity(kinds, EntityId { token: Token(previous.token.0 + 1), id: 0 }, last),
        }
    }

    /// Returns the first `count_max` entries of a due index whose due times are in `times_ms`, earliest first.
    ///
    /// Keep the range as narrow as possible, because the scan must skip all deleted entries in it.
    pub fn due(
        self,
        token: Token,
        index: DueIndex,
        times_ms: RangeInclusive<u64>,
        count_max: usize,
    ) -> Result<Vec<DueEntry>, ReadError> {
        let mut entries = Vec::new();
        if count_max > 0 && !times_ms.is_empty() {
            self.scan(&self.space.due_bounds(token, index, &times_ms), |key, _| {
                entries.push(self.space.parse_due_key(key).ok_or_else(malformed_key)?);
                Ok(if entries.len() < count_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
        }
        Ok(entries)
    }

    /// Returns a [`Write::Rewind`] if the entity has deliveries that are due later than its settings allow.
    pub fn plan_rewind(self, entity: EntityId, header: &Header, now_ms: u64) -> Result<Option<Write>, ReadError> {
        let Some(first_ms) = header.due_max_ms(now_ms).checked_add(1) else { return Ok(None) };
        for mode in [Mode::Pull, Mode::Push] {
            let entries = self.due(entity.token, DueIndex::Deliveries(mode), first_ms..=u64::MAX, BATCH_MAX)?;
            let own = entries.into_iter().filter(|entry| entry.entity == entity);
            let candidates: Vec<_> = own.filter_map(|entry| entry.subject.into_candidate()).collect();
            if !candidates.is_empty() {
                return Ok(Some(Write::Rewind(mode, candidates)));
            }
        }
        Ok(None)
    }

    /// Returns the size of the entities and markers in `tokens`, which is the sum of the
    /// [changes](crate::Evaluated::bytes_change) of all writes. Reads all rows.
    pub fn stored_bytes(self, tokens: RangeInclusive<Token>) -> Result<u64, ReadError> {
        let mut bytes = 0;
        self.scan(&self.space.bounds(*tokens.start(), *tokens.end()), |key, row| {
            bytes += self.space.stored_bytes(key, row)?;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(bytes)
    }

    /// Returns the next trim of an entity that is due in the cleanup index, or `None` if the entity has no header.
    /// `age_ms` is as in [`Times`](crate::Times).
    pub fn plan_trim(self, entity: EntityId, age_ms: u64) -> Result<Option<Trim>, ReadError> {
        let Some(header) = self.header(entity)? else { return Ok(None) };
        let keys = self.space.of(entity);
        let (next_number, next_created_ms) = (header.next_number, header.created_ms);
        let (deliveries, records, states, markers) = Default::default();
        let mut trim = Trim { deliveries, records, states, markers, next_number, next_created_ms };
        let modes = if header.deleted_ms.is_some() { &[Mode::Pull, Mode::Push][..] } else { &[Mode::Pull] };
        for &mode in modes {
            let first = header.trimmed_below[mode as usize].to_be_bytes();
            self.scan_prefix(&keys.deliveries_prefix(mode), &first, |number, row| {
                let number = parse_number(number)?;
                let (id, delivery): (_, Delivery) = (DeliveryId { mode, number }, decode(row)?);
                if trim.deliveries.len() >= BATCH_MAX || !header.is_expired(id, &delivery, age_ms) {
                    trim.next_number = number;
                    trim.next_created_ms = header.retained_since_ms(number, delivery.created_ms, age_ms);
                    return Ok(ControlFlow::Break(()));
                }
                trim.deliveries.push(id);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        // Evaluation reads each record and state row for its size.
        let mut bytes = 0;
        if header.counts.records > 0 {
            self.scan_prefix(&keys.records_prefix(), &header.records_from.to_be_bytes(), |number, row| {
                let number = parse_number(number)?;
                let created_ms = header.retained_since_ms(number, decode::<Message>(row)?.created_ms, age_ms);
                let is_full = trim.rows() >= BATCH_MAX || bytes >= WRITE_BYTES_MAX;
                if is_full || header.record_expiry_ms(number, created_ms) > age_ms {
                    trim.next_number = trim.next_number.min(number);
                    trim.next_created_ms = trim.next_created_ms.min(created_ms);
                    return Ok(ControlFlow::Break(()));
                }
                bytes += row.len() as u64;
                trim.records.push(number);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if header.deleted_ms.is_some() {
            self.scan_prefix(&keys.state(&[]), &[], |name, row| {
                if trim.rows() >= BATCH_MAX || bytes >= WRITE_BYTES_MAX {
                    return Ok(ControlFlow::Break(()));
                }
                bytes += row.len() as u64;
                trim.states.push(Bytes::copy_from_slice(name));
                Ok(ControlFlow::Continue(()))
            })?;
            // The markers of deduplication ids expire within minutes anyway.
            self.scan_prefix(&keys.marker(&MarkerId::Sender(Bytes::new())), &[], |name, _| {
                if trim.rows() >= BATCH_MAX {
                    return Ok(ControlFlow::Break(()));
                }
                trim.markers.push(MarkerId::Sender(Bytes::copy_from_slice(name)));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(Some(trim))
    }

    pub(crate) fn get<T: Record>(self, key: &[u8]) -> Result<Option<T>, ReadError> {
        self.rows.get(key)?.map(|row| decode(&row)).transpose()
    }

    fn scan(self, bounds: &Bounds, visit: impl FnMut(&[u8], &[u8]) -> Visited) -> Result<(), ReadError> {
        visit_until(self.rows, FamilyKind::Items, bounds, Direction::Forward, visit)
    }

    /// Visits the rows whose keys start with `prefix` and continue with at least `first`. Passes the keys without it.
    pub(crate) fn scan_prefix(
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

pub(crate) fn parse_number(bytes: &[u8]) -> Result<u64, ReadError> {
    Ok(u64::from_be_bytes(bytes.try_into().map_err(|_| malformed_key())?))
}

fn malformed_key() -> ReadError {
    ReadError::damaged("row key of an entity", "it has an unknown format")
}
