//! A token bucket that may go into debt. It uses integer arithmetic, so that simulation runs are deterministic.
//!
//! A read is charged after it has run, when its size is known. governor 0.10 cannot do that, because it only grants
//! tokens that are available.

use crate::throttle::{COMMAND_UNITS_MAX, TOKENS_COUNT};
use stator_commands::capacity::Units;
use stator_mutants::Mutant;
use std::time::Duration;

/// Nano-units per capacity unit. At one unit per second, a bucket gains exactly one nano-unit per nanosecond.
const NANO_UNITS_PER_UNIT: u64 = 1_000_000_000;
const NANO_UNITS_PER_HALF_UNIT: u64 = NANO_UNITS_PER_UNIT / 2;

/// A refill rate in nano-units per second.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Rate(pub u64);

impl Rate {
    /// Returns the refill rate for a hash range that contains `tokens_count` partition key hashes: its proportional
    /// share of `units` per second.
    pub fn per_second(units: u64, tokens_count: u128) -> Rate {
        debug_assert!(tokens_count <= TOKENS_COUNT, "the token count exceeds the hash space");
        // The product fits in 128 bits: 32 for the capacity units, 30 for the nano-unit factor and 33 for the size of
        // the hash range.
        let units = u128::from(units.min(u64::from(u32::MAX)));
        let nano_units = units * u128::from(NANO_UNITS_PER_UNIT) * (tokens_count >> 32) / (TOKENS_COUNT >> 32);
        // The rate is at least 1, because a bucket that never refills would throttle forever.
        Rate(u64::try_from(nano_units).unwrap_or(u64::MAX).max(1))
    }

    /// Returns this rate multiplied by `tokens_count / previous_count`.
    pub fn scaled(self, tokens_count: u128, previous_count: u128) -> Rate {
        let nano_units = u128::from(self.0) * (tokens_count >> 32) / (previous_count >> 32).max(1);
        Rate(u64::try_from(nano_units).unwrap_or(u64::MAX))
    }
}

/// A token bucket that holds the remaining capacity in nano-units.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Bucket {
    /// The balance in nano-units. Negative if the bucket is in debt.
    level: i64,
    rate: Rate,
    level_max: i64,
    /// The time of the last refill.
    refilled_at: Duration,
}

impl Bucket {
    /// Creates a bucket that holds one second's worth of capacity at `rate`, and no burst capacity.
    pub fn new(rate: Rate, now: Duration) -> Bucket {
        let second = signed(rate.0);
        Bucket { level: second, rate, level_max: second, refilled_at: now }
    }

    /// Refills the bucket up to `now` at the previous rate. Then switches to `rate` and caps the balance at
    /// `burst_seconds` seconds of that rate.
    pub fn refill(&mut self, rate: Rate, burst_seconds: u64, now: Duration) {
        let nanos = now.saturating_sub(self.refilled_at).as_nanos();
        let earned = u128::from(self.rate.0).saturating_mul(nanos) / u128::from(NANO_UNITS_PER_UNIT);
        self.level = self.level.saturating_add(i64::try_from(earned).unwrap_or(i64::MAX)).min(self.level_max);
        self.refilled_at = self.refilled_at.max(now);
        self.rate = rate;
        self.level_max = signed(rate.0.saturating_mul(burst_seconds));
        self.level = self.level.min(self.level_max);
    }

    pub fn rate(&self) -> Rate {
        self.rate
    }

    pub fn is_open(&self) -> bool {
        self.level > 0
    }

    /// Returns the time until the balance is positive again.
    pub fn opens_in(&self) -> Duration {
        if self.is_open() {
            return Duration::ZERO;
        }
        let missing = u128::from(self.debt()) + 1;
        let nanos = (missing * u128::from(NANO_UNITS_PER_UNIT)).div_ceil(u128::from(self.rate.0));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Returns the debt in nano-units, or 0 if the balance is not negative.
    pub fn debt(&self) -> u64 {
        self.level.min(0).unsigned_abs()
    }

    pub fn take(&mut self, units: Units) {
        let nano_units = signed(units.halves().saturating_mul(NANO_UNITS_PER_HALF_UNIT));
        // Cap the bucket's negative balance (debt). Otherwise many concurrent commands could overdraw it so far that
        // requests are throttled for too long.
        let level_min =
            signed(COMMAND_UNITS_MAX.halves() * NANO_UNITS_PER_HALF_UNIT).max(self.level_max).saturating_neg();
        self.level = self.level.saturating_sub(nano_units).max(level_min);
    }

    /// Removes and returns up to `shortfall` nano-units, but leaves one second's worth of capacity in the bucket.
    pub fn grant(&mut self, shortfall: u64) -> u64 {
        let spare = self.level.saturating_sub(signed(self.rate.0)).max(0).unsigned_abs();
        let granted = spare.min(shortfall);
        if !stator_mutants::is(Mutant::GrantAndKeepCapacity) {
            self.level = self.level.saturating_sub(signed(granted));
        }
        granted
    }

    pub fn deposit(&mut self, nano_units: u64) {
        self.level = self.level.saturating_add(signed(nano_units)).min(self.level_max);
    }
}

fn signed(nano_units: u64) -> i64 {
    i64::try_from(nano_units).unwrap_or(i64::MAX)
}
