//! Handles requests from other nodes (`Service::Catalog`), and builds reports about the local replicas.

use crate::{
    balance,
    catalog::{Answer, CatalogClient, Message, ReplicaReport, Report, decode, encode, updates},
    health, heartbeat,
    host::Host,
    members::{self, change_members, transfer_leadership},
    recovery, resize,
};
use bytes::Bytes;
use stator_consensus::{Activity, Digest, Group, StateMachine};
use stator_environment::{BoxFuture, DiskError, Family, Handler, KeyRange};
use stator_item::{IndexNumber, NodeId, PartitionId, ReplicaId};
use stator_partition::PartitionState;
use stator_replica::CapacityRequest;
use std::{sync::Arc, time::Duration};

/// Timeout for handling a request as the leader. The sender's own timeout is shorter.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct CatalogHandler {
    pub client: Arc<CatalogClient>,
    pub host: Arc<Host>,
}

impl Handler for CatalogHandler {
    fn handle(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (client, host) = (self.client.clone(), self.host.clone());
        Box::pin(async move {
            let message = decode::<Message>(&body).ok_or("cannot decode the catalog service request")?;
            if matches!(message, Message::Heartbeat) {
                host.received_heartbeats.write().insert(from, client.environment.clock.elapsed());
            }
            Ok(encode(&answer(&client, &host, from, message).await))
        })
    }
}

async fn answer(client: &CatalogClient, host: &Host, from: NodeId, message: Message) -> Answer {
    match message {
        Message::Change(_) | Message::Revision => client.answer_as_leader(&message, HANDLER_TIMEOUT).await,
        Message::Watch { newer_than } => updates::answer_with_snapshot(client, newer_than).await,
        Message::WatchChanges { since, with_digest } => updates::answer_with_changes(client, since, with_digest).await,
        Message::CatalogPiece { digest, offset } => updates::answer_with_piece(client, digest, offset),
        Message::SnapshotProgress => crate::snapshot_progress::answer(host),
        Message::GetReadyToResize { source, plan } => resize::get_ready(host, source, plan).await,
        Message::HasReleasedRows { partition } => resize::has_released_rows(host, partition).await,
        Message::Claims => {
            recovery::stored_replicas(host).map_or_else(|error| Answer::Failed(error.to_string()), Answer::Claims)
        }
        Message::Heartbeat => heartbeat::answer(host),
        Message::Inventory => {
            recovery::answer_with_inventory(host).unwrap_or_else(|error| Answer::Failed(error.to_string()))
        }
        Message::RestartAsSoleMember { replica } => match host.deps.groups.group(replica) {
            Some(group) => members::answer(group.restart_alone().await),
            None => Answer::Failed(format!("replica {replica} is not open")),
        },
        Message::Rebuild(node) => Box::pin(crate::disk::rebuild::answer(host, from, node)).await,
        Message::Report => Answer::Report(report(client, host)),
        Message::Health { probe } => Answer::Health(health::own_report(host, probe).await),
        Message::History(request) => Answer::History(crate::history::read_own(host, &request)),
        Message::Insights { table_id } => Answer::Insights(host.insights(table_id)),
        Message::Load(request) => Answer::Load(balance::report(host, request).await),
        Message::BalancerStatus => Answer::BalancerStatus(balance::published(host).as_deref().cloned().map(Box::new)),
        Message::AppliedIndex { partition } => Answer::AppliedIndex(members::applied_index(host, partition)),
        Message::GrantCapacity { table_id, pool, shortfall } => {
            let catalog = client.copy.catalog();
            let now = host.deps.environment.clock.elapsed();
            let grant = |table| {
                host.deps.meters.grant_capacity(table, CapacityRequest { rows: table_id, pool, shortfall }, now)
            };
            Answer::CapacityGranted(catalog.owning_table(table_id).map(|table| grant(table)).unwrap_or_default())
        }
        Message::Consumed => Answer::Consumed(host.deps.meters.consumed()),
        Message::ChangeMembers { partition, members } => match host.group(partition) {
            Some(group) => change_members(host, &group, &members).await,
            None => Answer::NotLeader { leader: None },
        },
        Message::TransferLeadership { partition, to } => match host.group(partition) {
            Some(_) if !may_transfer_leadership(host, partition) => {
                Answer::Failed("event source mappings are finishing their calls; retry later".to_owned())
            }
            Some(group) => transfer_leadership(&group, to, HANDLER_TIMEOUT).await,
            None => Answer::NotLeader { leader: None },
        },
    }
}

/// Asks the partition's event source mappings to pause before a leadership transfer, and returns whether their function
/// invocations have finished.
fn may_transfer_leadership(host: &Host, partition: PartitionId) -> bool {
    let now = host.deps.environment.clock.elapsed();
    host.replica(partition).is_none_or(|replica| replica.transfer_gate.request(replica.leadership().term, now))
}

/// Builds the report about this node and its replicas.
pub(crate) fn report(client: &CatalogClient, host: &Host) -> Report {
    let now_ms = host.deps.environment.clock.wall_ms();
    let replicas = host.replicas.read();
    let tables = replicas.iter().filter_map(|(partition, replica)| {
        let counts = replica.applied(PartitionState::counts).unwrap_or_default();
        let items = counts.iter().find(|count| count.index == IndexNumber::ITEMS).copied().unwrap_or_default();
        let bytes = replica.applied(stator_partition::messages::stored_bytes).flatten().unwrap_or(items.bytes);
        let report = replica_report(*partition, replica.group(), (items.items, bytes))?;
        let report = ReplicaReport { search_mode: replica.search_mode(), ..report };
        if !report.leads {
            return Some(report);
        }
        let backlogs = replica.backlogs.by_consumer();
        let lags_ms = backlogs.into_iter().map(|(consumer, backlog)| (consumer.to_owned(), backlog.age_ms(now_ms)));
        Some(ReplicaReport { lags_ms: lags_ms.collect(), ..report })
    });
    let catalog = client.replica().and_then(|replica| replica_report(PartitionId::CATALOG, &replica.group, (0, 0)));
    let everything = KeyRange { start: Bytes::new(), end: None };
    Report {
        replicas: catalog.into_iter().chain(tables).collect(),
        log_bytes: host.log.size(),
        rows_bytes: [Family::Items, Family::Changes, Family::State]
            .iter()
            .map(|family| host.deps.rows.size(*family, &everything))
            .sum(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

fn replica_report(partition: PartitionId, group: &Group, (items, bytes): (u64, u64)) -> Option<ReplicaReport> {
    let status = group.status().ok()?;
    Some(ReplicaReport {
        partition,
        replica: group.replica(),
        leads: status.leadership.leads,
        term: status.leadership.term,
        quiescent: status.activity != Activity::Active,
        last_index: status.last.unwrap_or(0),
        applied_index: status.applied.map_or(0, |applied| applied.index),
        items,
        bytes,
        lags_ms: Default::default(),
        is_catching_up: !status.leadership.leads && !group.has_caught_up(),
        search_mode: None,
    })
}

/// Computes a digest of each replica on this node. Reads all their rows and blocks on disk I/O.
pub(crate) fn digests(client: &CatalogClient, host: &Host) -> Result<Vec<ReplicaDigest>, DiskError> {
    let replicas = host.all();
    let replica = client.replica();
    let catalog = replica.iter().map(|replica| {
        let digest = Digest::of(&*replica.state_machine.snapshot()?)?;
        Ok(ReplicaDigest { partition: PartitionId::CATALOG, replica: replica.group.replica(), digest })
    });
    let tables = replicas.iter().map(|replica| {
        let group = replica.group();
        Ok(ReplicaDigest { partition: group.partition(), replica: group.replica(), digest: replica.digest()? })
    });
    catalog.chain(tables).collect()
}

/// The digest of a replica's state, to be compared with those of the partition's other replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaDigest {
    pub partition: PartitionId,
    pub replica: ReplicaId,
    pub digest: Digest,
}
