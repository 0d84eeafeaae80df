//! Counts a replica's reads and writes for the balancer and the heat map, and samples the keys that they access.
//!
//! A command costs one atomic addition. Only one in 16 takes a lock, to record its key.

mod distribution;

pub use distribution::{HEAT_MAP_RANGES, LoadByToken};

use distribution::Distribution;
use parking_lot::Mutex;
use stator_capacity::insights::AccessedKey;
use stator_catalog::{CapacityKind, KeySpan};
use stator_commands::{Command, Reply, capacity::Units, strong_tables::Applied};
use stator_item::{Key, KeyPart, KeyPosition, key::row_key_position};
use stator_rows::expiry::item_of;
use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

/// The number of sampled positions that are kept.
const SAMPLES_MAX: usize = 64;
/// 2^64 divided by the golden ratio. Multiplying a counter by it picks commands at irregular distances, so that a
/// client which cycles through its keys is still sampled evenly.
const SCATTER: u64 = 0x9E37_79B9_7F4A_7C15;
/// The write capacity units of 4 KiB, the size that counts as one request.
const WRITE_UNITS_PER_REQUEST: u64 = 4;
/// The load of a write in the heat map, where a read counts 1.
const WRITE_WEIGHT: u64 = 3;

/// The work that a replica has done since it was last asked. A request counts once for each 4 KiB.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CountedLoad {
    pub reads: u64,
    pub writes: u64,
    /// Whether the throughput limit of the partition has throttled a request.
    pub is_throttled: bool,
    /// The positions of recent requests, oldest first. Empty if there were no requests.
    pub samples: Vec<KeyPosition>,
    /// If one partition key has most of the samples, this is very likely that key. Otherwise it is any key, or empty.
    pub frequent_key: Vec<KeyPart>,
}

#[derive(Default)]
pub(crate) struct LoadCounter {
    reads: AtomicU64,
    writes: AtomicU64,
    is_throttled: AtomicBool,
    samples: Mutex<Samples>,
}

#[derive(Default)]
struct Samples {
    positions: VecDeque<KeyPosition>,
    /// The candidate of a majority vote (Boyer and Moore, 1981) among the keys, and its lead.
    frequent_key: Vec<KeyPart>,
    lead: usize,
    /// The counters at the last [`LoadCounter::take`]. They are never reset, because they also select the samples.
    taken: (u64, u64),
    distribution: Distribution,
    /// The weighted sum of the counters at the last [`LoadCounter::take_by_token`].
    taken_by_token: u64,
}

impl Samples {
    fn add(&mut self, position: KeyPosition, key: Vec<KeyPart>) {
        if self.positions.len() == SAMPLES_MAX {
            self.positions.pop_front();
        }
        self.positions.push_back(position);
        if key == self.frequent_key {
            // Limit the lead, so that a key which has cooled down is soon replaced.
            self.lead = (self.lead + 1).min(SAMPLES_MAX / 4);
        } else if self.lead > 0 {
            self.lead -= 1;
        } else {
            (self.frequent_key, self.lead) = (key, 1);
        }
    }
}

impl LoadCounter {
    /// Counts a client's command that consumed `units` of capacity.
    pub fn count(&self, command: &Command, kind: CapacityKind, units: Units) {
        let (counter, amount, weight) = match kind {
            CapacityKind::Read => (&self.reads, units.halves().div_ceil(2), 1),
            CapacityKind::Write => (&self.writes, units.halves().div_ceil(2 * WRITE_UNITS_PER_REQUEST), WRITE_WEIGHT),
        };
        let Some(picked) = add(counter, amount) else { return };
        let load = amount.saturating_mul(weight);
        let mut keys = AccessedKey::of(command);
        if let Some(at) = picked.checked_rem(keys.len()) {
            let AccessedKey { hash: key, range } = keys.swap_remove(at);
            let query_start = command.page().and_then(|page| page.keys().query_start());
            let position = query_start.unwrap_or_else(|| KeyPosition::of(&key, &range));
            let mut samples = self.samples.lock();
            samples.distribution.add(Some(position.token()), load);
            samples.add(position, key);
        } else {
            self.samples.lock().distribution.add(None, load);
        }
    }

    /// Counts the writes of a command that no client has sent, and that therefore consumes no capacity.
    pub fn count_background(&self, command: &Command, reply: &Reply) {
        let sample = |row_key: &[u8]| Some((row_key_position(row_key).ok()?.1, Vec::new()));
        let item = |key: &Key, bytes: usize| self.count_write(bytes, || Some((key.position(), vec![key.hash.clone()])));
        match (command, reply) {
            (Command::Deliver(delivery), _) => {
                delivery.changes.iter().for_each(|row| self.count_write(0, || sample(&row.key)));
            }
            (Command::Merge(merge), Reply::Merged(merged)) => {
                let done = (0..).zip(&merge.items).filter(|(index, _)| merged.busy.binary_search(index).is_err());
                done.for_each(|(_, write)| item(&write.key, write.item.as_ref().map_or(0, |item| item.len())));
            }
            (Command::ApplyChanges(batch), Reply::Applied(applied)) => {
                let count = if let Applied::First(count) = applied { *count as usize } else { usize::MAX };
                let done = batch.changes.iter().take(count);
                done.for_each(|change| item(&change.key, change.item.as_ref().map_or(0, |item| item.len())));
            }
            (Command::ClaimTokens(tokens), _) => {
                tokens.claims.iter().for_each(|claim| self.count_write(0, || Some((claim.position(), Vec::new()))));
            }
            (Command::Repair(repair), _) => repair.items.iter().for_each(|repair| item(&repair.key, 0)),
            (Command::Expire(expire), Reply::Expired(count)) => {
                let due = expire.due.iter().take(usize::try_from(*count).unwrap_or(usize::MAX));
                due.for_each(|due| self.count_write(0, || sample(&item_of(due)?.1)));
            }
            _ => {}
        }
    }

    /// Counts a write of `bytes`. `sample` returns its position and partition key, and is seldom called.
    fn count_write(&self, bytes: usize, sample: impl FnOnce() -> Option<(KeyPosition, Vec<KeyPart>)>) {
        let amount = (bytes as u64).div_ceil(WRITE_UNITS_PER_REQUEST * 1_024).max(1);
        if let Some((position, key)) = add(&self.writes, amount).and_then(|_| sample()) {
            let mut samples = self.samples.lock();
            samples.distribution.add(Some(position.token()), amount * WRITE_WEIGHT);
            samples.add(position, key);
        }
    }

    pub fn record_throttled(&self) {
        self.is_throttled.store(true, Ordering::Relaxed);
    }

    /// Returns the load since the last call.
    pub fn take(&self) -> CountedLoad {
        let mut samples = self.samples.lock();
        let counted = (self.reads.load(Ordering::Relaxed), self.writes.load(Ordering::Relaxed));
        let before = std::mem::replace(&mut samples.taken, counted);
        let is_throttled = self.is_throttled.swap(false, Ordering::Relaxed);
        if counted == before {
            return CountedLoad { is_throttled, ..CountedLoad::default() };
        }
        CountedLoad {
            reads: counted.0.wrapping_sub(before.0),
            writes: counted.1.wrapping_sub(before.1),
            is_throttled,
            samples: samples.positions.iter().copied().collect(),
            frequent_key: samples.frequent_key.clone(),
        }
    }

    /// Returns the load since the last call, or `None` if there was none. `span` is the partition's. Does not
    /// affect [`LoadCounter::take`].
    pub fn take_by_token(&self, span: KeySpan) -> Option<LoadByToken> {
        let mut samples = self.samples.lock();
        let (reads, writes) = (self.reads.load(Ordering::Relaxed), self.writes.load(Ordering::Relaxed));
        let counted = reads.wrapping_add(writes.wrapping_mul(WRITE_WEIGHT));
        let load = counted.wrapping_sub(std::mem::replace(&mut samples.taken_by_token, counted));
        (load > 0).then(|| samples.distribution.take(load, span))
    }
}

/// Adds to a counter. For one call in 16, returns an arbitrary number with which to choose a key to sample.
fn add(counter: &AtomicU64, amount: u64) -> Option<usize> {
    let scattered = counter.fetch_add(amount, Ordering::Relaxed).wrapping_mul(SCATTER);
    (amount > 0 && scattered >> 60 == 0).then_some((scattered >> 32) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_changelog::ChangedBy;
    use stator_commands::regions::{ItemVersion, Merge, MergeReply};
    use stator_item::{Timestamp, Token};

    #[test]
    fn sampling_is_even_for_a_client_that_cycles_through_its_keys() {
        let counter = AtomicU64::new(0);
        let mut sampled = [0; 16];
        for number in 0..16 * 16 * 20 {
            sampled[number % 16] += add(&counter, 1).map_or(0, |_| 1);
        }
        assert!(sampled.iter().all(|count| (16..=24).contains(count)), "{sampled:?}");
    }

    #[test]
    fn replicated_writes_count_as_load_by_their_size_unless_they_are_busy() {
        let (counter, hash) = (LoadCounter::default(), KeyPart::String("hot".to_owned()));
        let write = |bytes: Option<usize>| ItemVersion {
            key: Key { hash: hash.clone(), range: None },
            version: Timestamp::MIN,
            item: bytes.map(|bytes| vec![0; bytes].into()),
            by: ChangedBy::Client,
        };
        let merge = Merge { items: [None, Some(4_096), Some(4_097), Some(9)].map(write).to_vec() }.into();
        for _ in 0..100 {
            counter.count_background(&merge, &Reply::Merged(MergeReply { busy: vec![3], ..MergeReply::default() }));
        }
        let load = counter.take();
        assert_eq!((load.writes, load.samples[0].token(), load.frequent_key), (400, Token::of(&hash), vec![hash]));
    }

    #[test]
    fn take_and_take_by_token_each_return_the_whole_load_once() {
        let counter = LoadCounter::default();
        let by_token = || counter.take_by_token(KeySpan::ALL).map(|load| load.iter().sum::<f32>());
        add(&counter.reads, 34);
        add(&counter.writes, 10);
        assert_eq!((by_token(), by_token()), (Some(64.0), None));
        add(&counter.reads, 128);
        let load = counter.take();
        assert_eq!((load.reads, load.writes, by_token()), (162, 10, Some(128.0)));
    }

    #[test]
    fn take_returns_the_load_since_the_last_call_with_the_most_frequent_key() {
        let counter = LoadCounter::default();
        let key = |number: u64| vec![KeyPart::String(number.to_string())];
        for number in (0..100).map(|_| 1).chain((0..300).map(|number| if number % 3 == 0 { number } else { 7 })) {
            add(&counter.reads, 2);
            counter.samples.lock().add(Token(number).start(), key(number));
        }
        counter.record_throttled();
        let load = counter.take();
        assert_eq!((load.reads, load.writes, load.is_throttled), (800, 0, true));
        assert_eq!((load.samples.len(), load.frequent_key), (SAMPLES_MAX, key(7)));
        assert_eq!(counter.take(), CountedLoad::default());
    }
}
