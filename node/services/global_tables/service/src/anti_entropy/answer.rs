//! Serves the requests of an anti-entropy pass from this region's partitions.

use super::{
    protocol::{Delivery, Operation, Request, Response},
    replicas::active_replicas,
};
use crate::messages::Answer;
use stator_catalog::{anti_entropy::PassChange, global_table};
use stator_changelog::SequenceNumber;
use stator_cluster::{Consistency, Deadline, Node, PartitionOutcome};
use stator_commands::{
    Ask, Refusal,
    regions::{
        DescribeRegionFeeds, RegionFeedStatus,
        anti_entropy::{
            AdvanceVersionFloor, Detail, Digest, KEYS_MAX, ReadDigest, ReadVersions, Repair, RepairReply,
            StoredVersion, digest_scheme,
        },
    },
};
use stator_item::{Key, KeyPosition, PartitionId, RegionId, TableId};
use std::{sync::Arc, time::Duration};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum bytes of rows that one request reads or returns, so that the response fits in a message between regions.
pub(super) const READ_BYTES_MAX: u64 = 3 << 20;
/// Maximum number of partitions that one digest covers. The partitions are read sequentially.
const PARTITIONS_MAX: usize = 64;
/// Refusal message for an unknown table. Coordinators on other releases match on this text, so it must not change.
pub(super) const UNKNOWN_TABLE: &str = "it has no replica of the table";

pub(crate) async fn answer_region(node: &Arc<Node>, from: RegionId, request: Request) -> Answer {
    let answered = async {
        let (table, regions) = validate_request(node, from, &request)?;
        answer(node, table, &regions, request.operation).await.map_err(|refusal| refusal.to_string())
    };
    answered.await.map_or_else(Answer::Refused, |response| Answer::AntiEntropy(Box::new(response)))
}

/// Checks that the requesting region and this one compute digests in the same way and agree on the table's replicas.
/// Returns the table and the regions of its replicas, the local region first.
fn validate_request(node: &Node, from: RegionId, request: &Request) -> Result<(TableId, Vec<RegionId>), String> {
    if request.scheme != digest_scheme() {
        return Err(
            "the regions' releases compute tokens or digests differently. Run the same release in all regions".into()
        );
    }
    let catalog = node.catalog();
    let (table, global) = global_table::table_of(&catalog, request.group).ok_or(UNKNOWN_TABLE)?;
    let regions: Vec<RegionId> = active_replicas(&catalog, table)?.into_iter().map(|(region, _)| region).collect();
    if global.version() != request.replicas_version || !regions.contains(&from) {
        return Err("the regions do not agree on the table's replicas yet".to_owned());
    }
    Ok((table, regions))
}

/// Executes one anti-entropy operation on the local table. `regions` lists the regions of all replicas, the local
/// region first.
pub(super) async fn answer(
    node: &Arc<Node>,
    table: TableId,
    regions: &[RegionId],
    operation: Operation,
) -> Result<Response, Refusal> {
    let partitions = TablePartitions { node, table, deadline: node.deadline(REQUEST_TIMEOUT) };
    Ok(match operation {
        Operation::AdvanceVersionFloor => {
            Response::Floor(partitions.ask_all(AdvanceVersionFloor).await?.into_iter().min().unwrap_or(0))
        }
        Operation::Deliveries => {
            Response::Deliveries(partitions.deliveries(regions.get(1..).unwrap_or_default()).await?)
        }
        Operation::Digest(read) => Response::Digest(partitions.digest(read).await?),
        Operation::Versions(read) => Response::Versions(partitions.versions(read).await?),
        Operation::Repair(repair) => Response::Repaired(partitions.repair(repair).await?),
        Operation::Forget(ids) => {
            check_count(ids.len())?;
            let changed = node.change(PassChange::Forget { ids }.of(table), partitions.deadline).await;
            changed.map(|_| Response::Done).map_err(|error| Refusal::Unavailable(error.to_string()))?
        }
    })
}

fn delivery(feeds: &[RegionFeedStatus], others: &[RegionId]) -> Result<Delivery, Refusal> {
    let unknown = || Refusal::Unavailable("a partition has not learned of the table's other regions yet".to_owned());
    let last_change = feeds.first().ok_or_else(unknown)?.last_change;
    // When a region is removed, each partition resends all its items to the remaining regions, to make up for writes
    // that the removed region did not deliver. A partition that still lists the removed region has not started that
    // yet, so its progress is unknown.
    let is_current = feeds.len() == others.len() && feeds.iter().all(|feed| others.contains(&feed.region));
    let cursors = feeds.iter().map(|feed| (is_current && feed.is_backfilled).then_some(feed.cursor));
    Ok(Delivery { last_change, delivered: cursors.min().flatten() })
}

/// Returns the progress of a retired partition. It copies nothing, and has no feed to a region that joined later.
fn retired_delivery(feeds: &[RegionFeedStatus]) -> Delivery {
    let last_change = feeds.first().map_or(SequenceNumber(0), |feed| feed.last_change);
    Delivery { last_change, delivered: feeds.iter().map(|feed| feed.cursor).chain([last_change]).min() }
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count > KEYS_MAX {
        Err(Refusal::Invalid(format!("a request may contain at most {KEYS_MAX} keys")))
    } else {
        Ok(())
    }
}

struct TablePartitions<'a> {
    node: &'a Arc<Node>,
    table: TableId,
    deadline: Deadline,
}

impl TablePartitions<'_> {
    async fn ask<A: Ask>(&self, position: KeyPosition, command: A) -> Result<A::Answer, Refusal> {
        self.node.partition_client().ask((self.table, position), command, Consistency::Strong, self.deadline).await
    }

    async fn ask_partition<A: Ask>(&self, partition: PartitionId, command: A) -> Result<A::Answer, Refusal> {
        self.node.partition_client().ask_partition(partition, command, self.deadline).await
    }

    async fn ask_all<A: Ask + Clone>(&self, command: A) -> Result<Vec<A::Answer>, Refusal> {
        let catalog = self.node.catalog();
        let answers = self.node.partition_client().ask_all((&catalog, self.table), &command, self.deadline).await;
        if answers.is_empty() { Err(Refusal::NoSuchTable) } else { answers.into_iter().collect() }
    }

    async fn deliveries(&self, others: &[RegionId]) -> Result<Vec<Delivery>, Refusal> {
        let (client, catalog) = (self.node.partition_client(), self.node.catalog());
        let outcomes = client.ask_with_retired((&catalog, self.table), &DescribeRegionFeeds, self.deadline).await;
        if outcomes.is_empty() {
            return Err(Refusal::NoSuchTable);
        }
        let mut deliveries = Vec::from(Delivery::fingerprint(outcomes.iter().map(|one| one.partition)));
        for PartitionOutcome { is_retired, outcome, .. } in outcomes {
            deliveries.push(if is_retired { retired_delivery(&outcome?) } else { delivery(&outcome?, others)? });
        }
        Ok(deliveries)
    }

    /// Splits a list into runs of consecutive entries that belong to the same partition. A list that is sorted by
    /// position has few runs. If a partition retires meanwhile, the request fails and the pass repeats it.
    fn runs<T: Clone>(&self, all: &[T], key: impl Fn(&T) -> &Key) -> Result<Vec<(PartitionId, Vec<T>)>, Refusal> {
        let (client, mut runs) = (self.node.partition_client(), Vec::<(PartitionId, Vec<T>)>::new());
        for one in all {
            let partition = client.partition_of(self.table, key(one).position()).ok_or(Refusal::NoSuchTable)?.id;
            match runs.last_mut() {
                Some((last, run)) if *last == partition => run.push(one.clone()),
                _ => runs.push((partition, vec![one.clone()])),
            }
        }
        Ok(runs)
    }

    /// Computes the digest of a key range. The range may span several partitions, because the coordinator's region may
    /// have fewer partitions than this one.
    async fn digest(&self, mut read: ReadDigest) -> Result<Digest, Refusal> {
        read.bytes_max = read.bytes_max.min(READ_BYTES_MAX);
        // A digest that lists tombstones covers only one partition, because the later request to drop these tombstones
        // goes to a single partition.
        let partitions = if read.detail == Detail::SumsAndTombstones { 1 } else { PARTITIONS_MAX };
        let mut digest = Digest::default();
        for _ in 0..partitions {
            let part = *self.ask(read.range.first_position(), read.clone()).await?;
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
        for (partition, keys) in self.runs(&read.keys, |key| key)? {
            let part = self.ask_partition(partition, ReadVersions { keys, item_bytes_max }).await?;
            let items = part.iter().flatten().filter_map(|stored| stored.content.as_ref()?.item.as_ref());
            item_bytes_max = item_bytes_max.saturating_sub(items.map(|item| item.len() as u64).sum());
            versions.extend(part);
        }
        Ok(versions)
    }

    async fn repair(&self, repair: Repair) -> Result<RepairReply, Refusal> {
        check_count(repair.items.len())?;
        let (mut busy, mut first) = (Vec::new(), 0);
        for (partition, items) in self.runs(&repair.items, |item| &item.key)? {
            let count = items.len() as u32;
            let repaired = self.ask_partition(partition, Repair { items }).await?;
            busy.extend(repaired.busy.into_iter().map(|index| first + index));
            first += count;
        }
        Ok(RepairReply { busy })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_progress_is_reported_only_if_exactly_the_expected_regions_are_backfilled() {
        let feed = |region, is_backfilled, cursor| RegionFeedStatus {
            region: RegionId(region),
            is_backfilled,
            cursor: SequenceNumber(cursor),
            last_change: SequenceNumber(9),
            oldest_pending_ms: None,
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
