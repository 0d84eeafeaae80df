//! Answers the requests of a pass from this region's partitions.

use super::{
    protocol::{Delivery, Question, Request, Response},
    replicas::active_replicas,
};
use crate::messages::Answer;
use stator_catalog::{anti_entropy::PassChange, global_table};
use stator_cluster::{Consistency, Deadline, Node};
use stator_item::{Key, RegionId, TableId, Token};
use stator_partition::{
    Ask, Refusal,
    regions::{
        RegionFeedStatus, ShowRegionFeeds,
        anti_entropy::{
            Detail, Digest, KEYS_MAX, RaiseFloor, ReadDigest, ReadVersions, Repair, Repaired, StoredVersion,
            digest_scheme,
        },
    },
};
use std::{sync::Arc, time::Duration};

const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Most bytes of rows that one request reads or returns. The response then fits in a message between regions.
pub(super) const READ_BYTES_MAX: u64 = 3 << 20;
/// Most partitions in one digest. They are read in turn.
const PARTITIONS_MAX: usize = 64;
/// Coordinators of other releases recognize the refusal by this text, so it must not change.
pub(super) const UNKNOWN_TABLE: &str = "it has no replica of the table";

pub(crate) async fn answer_region(node: &Arc<Node>, from: RegionId, request: Request) -> Answer {
    let answered = async {
        let (table, regions) = admit(node, from, &request)?;
        answer(node, table, &regions, request.question).await.map_err(|refusal| refusal.to_string())
    };
    answered.await.map_or_else(Answer::Refused, |response| Answer::AntiEntropy(Box::new(response)))
}

/// Returns the table and the regions of its replicas, this one first.
fn admit(node: &Node, from: RegionId, request: &Request) -> Result<(TableId, Vec<RegionId>), String> {
    if request.scheme != digest_scheme() {
        return Err("its release computes tokens or digests differently: run the same release in all regions".into());
    }
    let catalog = node.catalog();
    let (table, global) = global_table::table_of(&catalog, request.group).ok_or(UNKNOWN_TABLE)?;
    let regions: Vec<RegionId> = active_replicas(&catalog, table)?.into_iter().map(|(region, _)| region).collect();
    if global.version() != request.replicas_version || !regions.contains(&from) {
        return Err("it does not know of the same replicas yet".to_owned());
    }
    Ok((table, regions))
}

/// `regions`: those of all replicas, this one first.
pub(super) async fn answer(
    node: &Arc<Node>,
    table: TableId,
    regions: &[RegionId],
    question: Question,
) -> Result<Response, Refusal> {
    let partitions = Partitions { node, table, deadline: node.deadline(ANSWER_MAX) };
    Ok(match question {
        Question::RaiseFloor => Response::Floor(partitions.ask_all(RaiseFloor).await?.into_iter().min().unwrap_or(0)),
        Question::Deliveries => {
            let (feeds, others) = (partitions.ask_all(ShowRegionFeeds).await?, regions.get(1..).unwrap_or_default());
            Response::Deliveries(feeds.iter().map(|feeds| delivery(feeds, others)).collect::<Result<_, _>>()?)
        }
        Question::Digest(read) => Response::Digest(partitions.digest(read).await?),
        Question::Versions(read) => Response::Versions(partitions.versions(read).await?),
        Question::Repair(repair) => Response::Repaired(partitions.repair(repair).await?),
        Question::Forget(ids) => {
            check_count(ids.len())?;
            let changed = node.change(PassChange::Forget { ids }.of(table), partitions.deadline).await;
            changed.map(|_| Response::Done).map_err(|error| Refusal::Unavailable(error.to_string()))?
        }
    })
}

fn delivery(feeds: &[RegionFeedStatus], others: &[RegionId]) -> Result<Delivery, Refusal> {
    let unknown = || Refusal::Unavailable("a partition does not know of other regions yet".to_owned());
    let last_change = feeds.first().ok_or_else(unknown)?.last_change;
    // A partition that still sends to a region that has left has not begun the copy that replaces its writes.
    let is_current = feeds.len() == others.len() && feeds.iter().all(|feed| others.contains(&feed.region));
    let cursors = feeds.iter().map(|feed| (is_current && feed.is_filled).then_some(feed.cursor));
    Ok(Delivery { last_change, delivered: cursors.min().flatten() })
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count > KEYS_MAX { Err(Refusal::Invalid(format!("a question has at most {KEYS_MAX} keys"))) } else { Ok(()) }
}

struct Partitions<'a> {
    node: &'a Arc<Node>,
    table: TableId,
    deadline: Deadline,
}

impl Partitions<'_> {
    async fn ask<A: Ask>(&self, token: Token, command: A) -> Result<A::Answer, Refusal> {
        self.node.door().ask((self.table, token), command, Consistency::Strong, self.deadline).await
    }

    async fn ask_all<A: Ask + Clone>(&self, command: A) -> Result<Vec<A::Answer>, Refusal> {
        let catalog = self.node.catalog();
        let answers = self.node.door().ask_all((&catalog, self.table), &command, self.deadline).await;
        if answers.is_empty() { Err(Refusal::NoSuchTable) } else { answers.into_iter().collect() }
    }

    /// Splits a list into runs that belong to one partition each. Lists in token order have few runs.
    fn runs<T: Clone>(&self, all: &[T], key: impl Fn(&T) -> &Key) -> Vec<(Token, Vec<T>)> {
        let catalog = self.node.catalog();
        let partition = |one: &T| catalog.routing().partition(self.table, key(one).token()).map(|found| found.id);
        let runs = all.chunk_by(|one, next| partition(one) == partition(next));
        runs.filter_map(|run| Some((key(run.first()?).token(), run.to_vec()))).collect()
    }

    /// Continues across partitions, because the coordinator's region may have fewer of them.
    async fn digest(&self, mut read: ReadDigest) -> Result<Digest, Refusal> {
        read.bytes_max = read.bytes_max.min(READ_BYTES_MAX);
        // The tombstones of a page are dropped by one partition.
        let partitions = if read.detail == Detail::SumsAndTombstones { 1 } else { PARTITIONS_MAX };
        let mut digest = Digest::default();
        for _ in 0..partitions {
            let part = *self.ask(read.range.first_token(), read.clone()).await?;
            read.bytes_max = read.bytes_max.saturating_sub(part.bytes_read);
            digest.append(part);
            match &digest.end {
                Some(end) if digest.end != read.range.end && read.bytes_max > 0 => read.range.start = end.clone(),
                _ => break,
            }
        }
        Ok(digest)
    }

    async fn versions(&self, read: ReadVersions) -> Result<Vec<Option<StoredVersion>>, Refusal> {
        check_count(read.keys.len())?;
        let (mut versions, mut item_bytes_max) = (Vec::new(), read.item_bytes_max.min(READ_BYTES_MAX));
        for (token, keys) in self.runs(&read.keys, |key| key) {
            let part = self.ask(token, ReadVersions { keys, item_bytes_max }).await?;
            let items = part.iter().flatten().filter_map(|stored| stored.content.as_ref()?.item.as_ref());
            item_bytes_max = item_bytes_max.saturating_sub(items.map(|item| item.len() as u64).sum());
            versions.extend(part);
        }
        Ok(versions)
    }

    async fn repair(&self, repair: Repair) -> Result<Repaired, Refusal> {
        check_count(repair.items.len())?;
        let (mut busy, mut first) = (Vec::new(), 0);
        for (token, items) in self.runs(&repair.items, |item| &item.key) {
            let count = items.len() as u32;
            busy.extend(self.ask(token, Repair { items }).await?.busy.into_iter().map(|index| first + index));
            first += count;
        }
        Ok(Repaired { busy })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_changelog::SequenceNumber;

    #[test]
    fn partition_counts_as_delivered_only_with_complete_copies_to_exactly_the_current_replicas() {
        let feed = |region, is_filled, cursor| RegionFeedStatus {
            region: RegionId(region),
            is_filled,
            cursor: SequenceNumber(cursor),
            last_change: SequenceNumber(9),
            lacks_from_ms: None,
        };
        for (feeds, expected) in [
            (vec![feed(1, true, 7), feed(2, true, 5)], Some(5)),
            (vec![feed(1, true, 7), feed(2, false, 9)], None),
            (vec![feed(1, true, 7)], None),
            (vec![feed(1, true, 7), feed(3, true, 7)], None),
            (vec![feed(1, true, 7), feed(2, true, 7), feed(3, true, 7)], None),
        ] {
            let delivered = delivery(&feeds, &[RegionId(1), RegionId(2)]).map(|delivery| delivery.delivered);
            assert_eq!(delivered, Ok(expected.map(SequenceNumber)), "{feeds:?}");
        }
        assert!(delivery(&[], &[RegionId(1)]).is_err());
    }
}
