//! Splits and merges shards. Sources: Kinesis API Reference, "SplitShard", "MergeShards" and "UpdateShardCount".
//!
//! These functions change a copy of the stream, which the caller drops after an error.

use crate::state::{HashRange, Shard, ShardState, Stream, StreamMode, StreamRefusal, StreamStatus};

impl Stream {
    pub(crate) fn add_shard(&mut self, range: HashRange, parents: Vec<u32>, created_ms: u64) -> u32 {
        // The newest shard is always open, so it has not expired.
        let index = self.shards.last().map_or(0, |newest| newest.index + 1);
        self.shards.push(Shard { index, range, parents, created_ms, state: ShardState::Open });
        index
    }

    /// Allows only one resharding at a time, as AWS does.
    pub(crate) fn check_reshardable(&self) -> Result<(), StreamRefusal> {
        match (self.mode, self.status) {
            (StreamMode::OnDemand, _) => Err(StreamRefusal::OnDemand),
            (_, StreamStatus::Active) => Ok(()),
            _ => Err(StreamRefusal::NotActive),
        }
    }

    fn begin_closing(&mut self, index: u32) -> Result<HashRange, StreamRefusal> {
        let shard = self.shards.iter_mut().rfind(|shard| shard.index == index);
        let shard = shard.ok_or(StreamRefusal::NoSuchShard(index))?;
        if !shard.is_open() {
            return Err(StreamRefusal::ShardClosed(index));
        }
        (shard.state, self.status) = (ShardState::Closing, StreamStatus::Updating);
        Ok(shard.range)
    }

    /// Returns the indexes of the lower and the upper child.
    pub(crate) fn split(&mut self, index: u32, at: u128, now_ms: u64) -> Result<[u32; 2], StreamRefusal> {
        let range = self.begin_closing(index)?;
        if at <= range.first || at > range.last {
            return Err(StreamRefusal::HashKeyOutsideShard(index));
        }
        let halves = [HashRange { last: at - 1, ..range }, HashRange { first: at, ..range }];
        Ok(halves.map(|half| self.add_shard(half, vec![index], now_ms)))
    }

    /// Returns the index of the child.
    pub(crate) fn merge(&mut self, index: u32, adjacent: u32, now_ms: u64) -> Result<u32, StreamRefusal> {
        if index == adjacent {
            return Err(StreamRefusal::NotAdjacent(index, adjacent));
        }
        let mut ranges = [self.begin_closing(index)?, self.begin_closing(adjacent)?];
        ranges.sort_by_key(|range| range.first);
        let [lower, upper] = ranges;
        if lower.last.checked_add(1) != Some(upper.first) {
            return Err(StreamRefusal::NotAdjacent(index, adjacent));
        }
        Ok(self.add_shard(HashRange { first: lower.first, last: upper.last }, vec![index, adjacent], now_ms))
    }

    /// Splits the open shards at the boundaries of `count` equal ranges, and merges the parts of each range. A shard
    /// has at most two parents, so this can create shards that are closed at once and stay empty.
    pub(crate) fn scale_uniformly(&mut self, count: u32, now_ms: u64) -> Result<(), StreamRefusal> {
        // The lowest range is last.
        let mut open: Vec<(HashRange, u32)> = self.open_shards().map(|shard| (shard.range, shard.index)).collect();
        open.sort_by_key(|(range, _)| std::cmp::Reverse(range.first));
        if !(open.len().div_ceil(2)..=open.len() * 2).contains(&(count as usize)) {
            return Err(StreamRefusal::ScalingOutOfRange { open: open.len() as u32 });
        }
        for target in HashRange::uniform(count) {
            let mut merged = None;
            while let Some((range, mut part)) = open.pop_if(|(range, _)| range.first <= target.last) {
                if range.last > target.last {
                    let [lower, upper] = self.split(part, target.last + 1, now_ms)?;
                    open.push((HashRange { first: target.last + 1, ..range }, upper));
                    part = lower;
                }
                merged = Some(match merged {
                    Some(merged) => self.merge(merged, part, now_ms)?,
                    None => part,
                });
            }
        }
        Ok(())
    }

    pub(crate) fn finish_closing(&mut self, indexes: &[u32], now_ms: u64) {
        // Closing times never fall, so that no shard expires before its parents.
        let closed_ms = self.shards.iter().filter_map(Shard::closed_ms).fold(now_ms, u64::max);
        let closing = self.shards.iter_mut().filter(|shard| shard.state == ShardState::Closing);
        closing.filter(|shard| indexes.contains(&shard.index)).for_each(|it| it.state = ShardState::Closed(closed_ms));
        if self.shards.iter().all(|shard| shard.state != ShardState::Closing) {
            self.status = StreamStatus::Active;
        }
    }
}
