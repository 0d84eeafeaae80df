//! The disk space that background work may use. See "Disk space" in `docs/design/disks.md`.
//!
//! Clients are refused once free space falls below the *reserve*. So background work that adds data must hold a
//! [`Reservation`] of space above the reserve. Clients ignore reservations, and the work stops if they use the space.

use crate::DiskError;
use parking_lot::Mutex;
use std::sync::Arc;

/// Background work leaves up to this fraction of the reserve free above it, for compactions and for the clients.
const MARGIN_DIVISOR: u64 = 4;
/// Growth by less than this fraction of the reserve is always granted. Sizes are estimates, and a node with a full disk
/// must still be able to bring its replicas up to date.
const NEGLIGIBLE_DIVISOR: u64 = 1_024;
const FULL: DiskError = DiskError::Full { action: "reserve space for background work above --disk-reserve" };

/// One measurement of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FreeSpace {
    pub free_bytes: u64,
    /// With less free space than this, the node refuses its clients' writes.
    pub reserve_bytes: u64,
}

impl FreeSpace {
    /// Returns the free bytes above the reserve.
    pub fn spare_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// Returns `bytes` plus the margin that work of this size leaves free.
    fn with_margin(self, bytes: u64) -> u64 {
        bytes.saturating_add(bytes.clamp(self.reserve_bytes / NEGLIGIBLE_DIVISOR, self.reserve_bytes / MARGIN_DIVISOR))
    }

    /// Returns whether work of an unknown size may go on, if `claimed` of the spare bytes are not available to it.
    fn has_room(self, claimed: u64) -> bool {
        self.spare_bytes() > claimed.saturating_add(self.reserve_bytes / MARGIN_DIVISOR)
    }
}

/// A disk's free space, and the reservations of it. Calls may block, because they ask the file system.
pub struct Space {
    measure: Box<dyn Fn() -> Option<FreeSpace> + Send + Sync>,
    /// The sum of the unused bytes of all reservations.
    reserved: Mutex<u64>,
}

impl Space {
    /// `measure` returns `None` if the disk's size is unknown. Every reservation is then granted.
    pub fn new(measure: impl Fn() -> Option<FreeSpace> + Send + Sync + 'static) -> Arc<Space> {
        Arc::new(Space { measure: Box::new(measure), reserved: Mutex::new(0) })
    }

    pub fn measure(&self) -> Option<FreeSpace> {
        (self.measure)()
    }

    /// Returns the bytes that are reserved and not written yet. Never blocks.
    pub fn reserved_bytes(&self) -> u64 {
        *self.reserved.lock()
    }

    /// Returns whether background work of an unknown size may add data now.
    pub fn has_room(&self) -> bool {
        self.measure().is_none_or(|space| space.has_room(self.reserved_bytes()))
    }

    /// Reserves space for about `bytes` of new files. The work first deletes `replaced_bytes` of other files.
    ///
    /// # Errors
    /// [`DiskError::Full`] if the growth and its margin do not fit above the reserve and the other reservations.
    pub fn reserve(self: &Arc<Self>, bytes: u64, replaced_bytes: u64) -> Result<Reservation, DiskError> {
        let Some(space) = self.measure() else { return Ok(self.reserve_as_written()) };
        let (growth, mut reserved) = (bytes.saturating_sub(replaced_bytes), self.reserved.lock());
        let is_negligible = growth <= space.reserve_bytes / NEGLIGIBLE_DIVISOR;
        if !is_negligible && space.with_margin(growth) > space.spare_bytes().saturating_sub(*reserved) {
            return Err(FULL);
        }
        let left = space.with_margin(bytes).min(space.free_bytes);
        *reserved += left;
        Ok(Reservation { space: self.clone(), left: Mutex::new(left), may_use_reserve: is_negligible })
    }

    /// Reserves space for about `bytes` of files that take the place of others, which RocksDB frees only later.
    ///
    /// # Errors
    /// [`DiskError::Full`] if they do not fit above half of the reserve and the other reservations.
    pub fn reserve_replacement(self: &Arc<Self>, bytes: u64) -> Result<Reservation, DiskError> {
        let needed = |space: FreeSpace| (space.reserve_bytes / 2 + self.reserved_bytes()).saturating_add(bytes);
        let fits = bytes == 0 || self.measure().is_none_or(|space| needed(space) <= space.free_bytes);
        if fits { self.reserve(bytes, bytes) } else { Err(FULL) }
    }

    /// Returns an empty reservation, for work of an unknown size.
    pub fn reserve_as_written(self: &Arc<Self>) -> Reservation {
        Reservation { space: self.clone(), left: Mutex::new(0), may_use_reserve: false }
    }
}

/// Space that other background work may not use. Dropping it releases the unused part.
pub struct Reservation {
    space: Arc<Space>,
    left: Mutex<u64>,
    /// Work that only replaces data may use half of the reserve, because RocksDB frees the old files late.
    may_use_reserve: bool,
}

impl Reservation {
    /// Accounts for `bytes` that the work writes. Call it about once for each MiB. Bytes beyond the reservation are
    /// granted while the disk [has room](Space::has_room).
    ///
    /// # Errors
    /// [`DiskError::Full`] if the work must stop.
    pub fn consume(&self, bytes: u64) -> Result<(), DiskError> {
        let measured = self.space.measure();
        let (mut left, mut reserved) = (self.left.lock(), self.space.reserved.lock());
        let (is_covered, used) = (*left > bytes, bytes.min(*left));
        *left -= used;
        *reserved -= used;
        let fits = measured.is_none_or(|space| match (is_covered, self.may_use_reserve) {
            (true, true) => space.free_bytes >= space.reserve_bytes / 2,
            (true, false) => space.spare_bytes() > bytes,
            (false, _) => space.has_room(reserved.saturating_add(bytes)),
        });
        if fits { Ok(()) } else { Err(FULL) }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *self.space.reserved.lock() -= *self.left.get_mut();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a disk with a reserve of 4,096 bytes, and its free bytes.
    fn disk(free_bytes: u64) -> (Arc<Space>, Arc<Mutex<u64>>) {
        let free = Arc::new(Mutex::new(free_bytes));
        let measured = free.clone();
        (Space::new(move || Some(FreeSpace { free_bytes: *measured.lock(), reserve_bytes: 4_096 })), free)
    }

    #[test]
    fn replacement_may_use_half_of_the_reserve() {
        let (space, _) = disk(4_100);
        assert_eq!([2_052, 2_053].map(|bytes| space.reserve_replacement(bytes).is_ok()), [true, false]);
    }

    #[test]
    fn reservation_is_refused_if_it_fits_only_without_the_reserve_or_another_reservation() {
        let (space, _) = disk(10_000);
        assert!(space.reserve(5_000, 0).is_err(), "its margin would reach into the reserve");
        let first = space.reserve(4_000, 0).expect("it fits");
        assert!(space.reserve(1_000, 0).is_err() && !space.has_room());
        drop(first);
        assert!(space.reserve(1_000, 0).is_ok() && space.has_room());
        assert_eq!(space.reserved_bytes(), 0);
    }

    #[test]
    fn reserved_work_stops_when_clients_have_used_its_space() {
        let (space, free) = disk(10_000);
        let reservation = space.reserve(4_000, 0).expect("it fits");
        reservation.consume(1_000).expect("the space is free");
        *free.lock() = 4_200;
        assert!(matches!(reservation.consume(1_000), Err(DiskError::Full { .. })));
    }

    #[test]
    fn work_of_an_unknown_size_stops_before_the_reserve() {
        let (space, free) = disk(10_000);
        let reservation = space.reserve_as_written();
        while reservation.consume(100).is_ok() {
            *free.lock() -= 100;
        }
        assert_eq!(*free.lock(), 5_200);
    }

    #[test]
    fn replacement_of_the_same_size_may_use_half_of_the_reserve() {
        let (space, free) = disk(4_000);
        assert!(space.reserve(1_000, 500).is_err());
        let reservation = space.reserve(1_000, 1_000).expect("the data does not grow");
        reservation.consume(500).expect("more than half of the reserve is free");
        *free.lock() = 2_000;
        assert!(reservation.consume(100).is_err());
    }
}
