//! Counts and lists the deliveries of an entity without claiming them. The entity must have a token of its own.

use crate::{
    Candidate, Delivery, DeliveryId, DueIndex, EntityId, Header, Message, Mode, Reader, Receipt, records::Group,
};
use serde::{Deserialize, Serialize};
use stator_rows::ReadError;
use std::ops::RangeInclusive;

/// The most deliveries that [`Reader::stats`] reads on each side of the current time.
const SAMPLE_MAX: usize = if cfg!(test) { 4 } else { 5_000 };

/// A delivery with its message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stored {
    /// The delivery's id.
    pub id: DeliveryId,
    /// The delivery.
    pub delivery: Delivery,
    /// The message.
    pub message: Message,
}

impl Stored {
    /// Returns the receipt of the delivery's latest claim.
    pub fn receipt(&self) -> Receipt {
        Receipt { delivery: self.id, attempt: self.delivery.attempts }
    }
}

/// The numbers of an entity's deliveries in one mode. Their sum is exact, apart from expired deliveries that are not
/// trimmed yet. Its parts are estimates if more than 5,000 are due and more than 5,000 are not.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Stats {
    /// The deliveries that are due, or wait behind others of their group.
    pub ready: u64,
    /// The deliveries that were claimed and are not due again yet.
    pub in_flight: u64,
    /// The deliveries that were never claimed and are not due yet.
    pub delayed: u64,
    /// The oldest of the deliveries that were read.
    pub oldest: Option<(DeliveryId, Delivery)>,
}

/// The first deliveries in a range of due times.
struct Sample {
    deliveries: Vec<(DeliveryId, Delivery)>,
    is_complete: bool,
}

impl Reader<'_> {
    /// Returns a delivery with its message, unless it is removed.
    pub fn stored(self, entity: EntityId, id: DeliveryId) -> Result<Option<Stored>, ReadError> {
        self.delivery(entity, id)?.map(|delivery| self.with_message(entity, id, delivery)).transpose()
    }

    /// Counts the deliveries of a mode at `times_ms.end()`. None may be due before `times_ms.start()`.
    pub fn stats(
        self,
        (entity, header): (EntityId, &Header),
        mode: Mode,
        times_ms: RangeInclusive<u64>,
    ) -> Result<Stats, ReadError> {
        let (counts, now_ms) = (header.counts, *times_ms.end());
        let total = if mode == Mode::Pull { counts.pulled - counts.purged } else { counts.pushed };
        if total == 0 {
            return Ok(Stats::default());
        }
        let mut hidden = self.sample((entity, header), mode, now_ms.saturating_add(1)..=u64::MAX, SAMPLE_MAX)?;
        // The first due delivery is the oldest, unless one that was claimed before is due again behind it.
        let claimed = hidden.deliveries.iter().filter(|(_, delivery)| delivery.attempts > 0).count() as u64;
        let needs_first_only = hidden.is_complete && (mode == Mode::Push || claimed >= counts.claimed);
        let due = self.sample((entity, header), mode, times_ms, if needs_first_only { 1 } else { SAMPLE_MAX })?;
        let oldest = hidden.deliveries.iter().chain(&due.deliveries).min_by_key(|(id, _)| id.number).cloned();
        // The rest of a hidden group's deliveries may be waiting for their turn instead of their time.
        let has_groups = hidden.deliveries.iter().any(|(_, delivery)| delivery.group.is_some());
        hidden.deliveries.retain(|(_, delivery)| delivery.attempts > 0 || delivery.due_ms > now_ms);
        let mut in_flight = claimed;
        let mut delayed = hidden.deliveries.len() as u64 - in_flight;
        if !hidden.is_complete {
            let not_due = total.saturating_sub(due.deliveries.len() as u64);
            in_flight = in_flight.max(counts.claimed.min(not_due.saturating_sub(delayed)));
            delayed = if due.is_complete && !has_groups { not_due.saturating_sub(in_flight) } else { delayed };
        }
        Ok(Stats { ready: total.saturating_sub(in_flight + delayed), in_flight, delayed, oldest })
    }

    /// Returns the first deliveries of a mode that are due from `from_ms` on: at most `count_max`, and beyond the first
    /// at most `bytes_max` bytes of bodies.
    pub fn peek(
        self,
        (entity, header): (EntityId, &Header),
        mode: Mode,
        from_ms: u64,
        (count_max, bytes_max): (usize, usize),
    ) -> Result<Vec<Stored>, ReadError> {
        let (mut peeked, mut bytes) = (Vec::new(), 0);
        for (id, delivery) in self.sample((entity, header), mode, from_ms..=u64::MAX, count_max)?.deliveries {
            bytes += delivery.body_bytes;
            if bytes > bytes_max && !peeked.is_empty() {
                break;
            }
            peeked.push(self.with_message(entity, id, delivery)?);
        }
        Ok(peeked)
    }

    fn with_message(self, entity: EntityId, id: DeliveryId, delivery: Delivery) -> Result<Stored, ReadError> {
        let missing = || ReadError::damaged("message", "it is missing, but a delivery refers to it");
        Ok(Stored { id, message: self.message(entity, delivery.message)?.ok_or_else(missing)?, delivery })
    }

    /// Reads at most `count_max` deliveries, and leaves out the purged ones. A group stands for all its deliveries.
    fn sample(
        self,
        (entity, header): (EntityId, &Header),
        mode: Mode,
        times_ms: RangeInclusive<u64>,
        count_max: usize,
    ) -> Result<Sample, ReadError> {
        let (mut deliveries, mut left) = (Vec::new(), count_max);
        let entries = self.due(entity.token, DueIndex::Deliveries(mode), times_ms, count_max)?;
        let own = entries.into_iter().filter(|entry| entry.entity == entity);
        for candidate in own.filter_map(|entry| entry.subject.into_candidate()) {
            let (listed, mut linked) = match candidate {
                Candidate::Delivery(number) => (vec![number], None),
                Candidate::Group(name) => {
                    let group: Group = self.get(&self.space.of(entity).group(mode, &name))?.unwrap_or_default();
                    (group.claimed.into_iter().map(|(number, _)| number).collect(), group.first_unclaimed)
                }
            };
            let mut listed = listed.into_iter();
            while left > 0
                && let Some(number) = listed.next().or_else(|| linked.take())
            {
                left -= 1;
                let id = DeliveryId { mode, number };
                let Some(delivery) = self.delivery(entity, id)? else { continue };
                if delivery.attempts == 0 {
                    linked = delivery.next;
                }
                if !header.is_expired(id, &delivery, 0) {
                    deliveries.push((id, delivery));
                }
            }
        }
        Ok(Sample { deliveries, is_complete: left > 0 })
    }
}
