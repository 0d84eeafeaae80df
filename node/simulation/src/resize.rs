//! Forces splits, merges and moves of partitions, and checks that they end and leave every row with one owner.

use crate::{
    cluster::Cluster,
    faults::heal,
    replicas::{dump_state, rows_of},
    scenarios::context::{LONG_TIMEOUT, ScenarioContext},
    world::Rng,
};
use stator_catalog::{
    AcceleratorView, Catalog, Change, MembershipProposal, PartitionDescription, ResizeChange, Resizes, Role,
};
use stator_cluster::Node;
use stator_environment::Family;
use stator_item::{IndexNumber, KeyPosition, NodeId, PartitionId, TableId, Token, key::row_key_position};
use stator_replica::{Claim, Claims};
use std::{sync::Arc, time::Duration};

/// The number of partitions at which a table or index is no longer split, because each costs simulation time.
const PARTITIONS_MAX: usize = 5;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after all faults are healed within which every plan must end and every unused retired partition be deleted.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

/// Proposes random splits, merges and moves until the task is aborted. The catalog refuses many of them.
pub(crate) async fn force_resizes(cluster: Arc<Cluster>) {
    let mut rng = Rng::new(cluster.world.with_rng(Rng::next_u64));
    let pause_max = Duration::from_millis(1_000 << rng.below(3));
    loop {
        tokio::time::sleep(rng.between(Duration::from_millis(50), pause_max)).await;
        let nodes: Vec<_> = cluster.nodes().into_iter().filter_map(|id| cluster.node(id)).collect();
        let Some(node) = choose(&mut rng, nodes) else { continue };
        let Some(change) = random_change(&cluster, &node.catalog(), &mut rng) else { continue };
        cluster.world.trace_event(|| format!("forcing {change:?}"));
        propose(node, change);
    }
}

/// Proposes a change and ignores the result. Uses a task of the node, so that the request ends with its process.
pub(crate) fn propose(node: Arc<Node>, change: Change) {
    let environment = node.environment().clone();
    let request = async move { drop(node.change(change, node.deadline(CHANGE_TIMEOUT)).await) };
    environment.tasks.spawn("forced change", Box::pin(request));
}

fn choose<T>(rng: &mut Rng, mut all: Vec<T>) -> Option<T> {
    (!all.is_empty()).then(|| all.swap_remove(rng.below(all.len() as u64) as usize))
}

fn random_change(cluster: &Cluster, catalog: &Catalog, rng: &mut Rng) -> Option<Change> {
    let resizes = Resizes(catalog);
    let partition =
        choose(rng, catalog.partitions().filter(|partition| partition.id != PartitionId::CATALOG).collect())?;
    let has_replica =
        |partition: &PartitionDescription, node: NodeId| partition.members.iter().any(|member| member.node == node);
    let spare =
        AcceleratorView(catalog).storage_nodes().map(|node| node.id).filter(|node| !has_replica(partition, *node));
    if let Some(to) = choose(rng, spare.collect()).filter(|_| rng.chance(300)) {
        return exchange(partition, choose(rng, partition.members.clone())?.node, to);
    }
    let routed: Vec<_> = catalog.routing().partitions(partition.table).collect();
    let at = rng.below(routed.len().max(1) as u64) as usize;
    let left = routed.get(at)?;
    if let Some(right) =
        routed.get(at + 1).filter(|right| resizes.check_merge(left.id, right.id).is_ok() && rng.chance(600))
    {
        let only_in = |one: &PartitionDescription, other| {
            one.members.iter().map(|member| member.node).find(|node| !has_replica(other, *node))
        };
        return match only_in(right, left).zip(only_in(left, right)) {
            Some((from, to)) => exchange(right, from, to),
            None => Some(Change::Resize(ResizeChange::PlanMerge { left: left.id, right: right.id })),
        };
    }
    let (Token(first), Token(last)) = left.span.tokens().into_inner();
    let cut = match cut_at_row(cluster, left, rng).filter(|_| resizes.splits_by_sort_key(left.table)) {
        Some(cut) if rng.chance(500) => cut,
        _ if rng.chance(500) => left.span.middle()?,
        _ => Token(last - rng.next_u64() % (last - first).max(1)).start(),
    };
    (routed.len() < PARTITIONS_MAX).then_some(Change::Resize(ResizeChange::PlanSplit {
        partition: left.id,
        epoch: left.epoch,
        cut,
    }))
}

/// Returns the position of a random row of the partition, or of a prefix of its key.
fn cut_at_row(cluster: &Cluster, partition: &PartitionDescription, rng: &mut Rng) -> Option<KeyPosition> {
    let rows = cluster.rows(partition.members.first()?.node)?;
    let (start, end) = partition.span.bounds(partition.table, IndexNumber::ITEMS);
    let mut keys: Vec<_> = rows_of(&*rows, Family::Items, &[partition.table.0]).into_iter().map(|row| row.1).collect();
    keys.retain(|key| key[..] >= start[..] && end.as_ref().is_none_or(|end| key[..] < end[..]));
    let key = choose(rng, keys)?;
    Some(row_key_position(&key[..key.len().saturating_sub(rng.below(3) as usize)]).ok()?.1)
}

/// Returns the change that moves a replica, or `None` unless the partition has three voters.
fn exchange(partition: &PartitionDescription, from: NodeId, to: NodeId) -> Option<Change> {
    let keep: Vec<_> =
        partition.members.iter().filter(|member| member.node != from && member.role == Role::Voter).copied().collect();
    let proposal =
        MembershipProposal { partition: partition.id, epoch: partition.epoch, keep, add: vec![(to, Role::Voter)] };
    (proposal.keep.len() == 2).then_some(Change::PlanMembers(proposal))
}

/// Splits the partition that owns `token` in the middle. Returns `false` if that has not succeeded in time.
pub async fn split(cluster: &Cluster, table: TableId, token: Token) -> bool {
    retire(cluster, table, token.start(), |_, source| {
        Some(ResizeChange::PlanSplit { partition: source.id, epoch: source.epoch, cut: source.span.middle()? })
    })
    .await
}

/// Merges the partition that owns `token` with its right neighbour. Returns `false` if that has not succeeded in time.
pub async fn merge(cluster: &Cluster, table: TableId, token: Token) -> bool {
    merge_at(cluster, table, token.start()).await
}

/// Splits the partition that owns `cut` there. Returns `false` if that has not succeeded in time.
pub async fn split_at(cluster: &Cluster, table: TableId, cut: KeyPosition) -> bool {
    retire(cluster, table, cut, |_, source| {
        Some(ResizeChange::PlanSplit { partition: source.id, epoch: source.epoch, cut })
    })
    .await
}

/// Like [`merge`], for the partition that owns `position`.
pub async fn merge_at(cluster: &Cluster, table: TableId, position: KeyPosition) -> bool {
    retire(cluster, table, position, |catalog, left| {
        let right = catalog.routing().partition(table, left.span.last.next()?)?;
        Some(ResizeChange::PlanMerge { left: left.id, right: right.id })
    })
    .await
}

/// Proposes `plan` until the partition that owns `position` is no longer routed to.
async fn retire(
    cluster: &Cluster,
    table: TableId,
    position: KeyPosition,
    plan: impl Fn(&Catalog, &PartitionDescription) -> Option<ResizeChange>,
) -> bool {
    let (deadline, mut source) = (cluster.world.now() + LONG_TIMEOUT, None);
    while cluster.world.now() < deadline {
        let nodes = cluster.nodes().into_iter().filter_map(|id| cluster.node(id));
        let Some(node) = nodes.max_by_key(|node| (node.catalog().revision(), node.leads_catalog())) else {
            return false;
        };
        let catalog = node.catalog();
        let Some(owner) = catalog.routing().partition(table, position) else { return false };
        if *source.get_or_insert(owner.id) != owner.id {
            return true;
        }
        if Resizes(&catalog).plan_of(owner.id).is_none() {
            let Some(change) = plan(&catalog, owner) else { return false };
            if node.change(Change::Resize(change), node.deadline(CHANGE_TIMEOUT)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    false
}

impl ScenarioContext {
    /// See [`split`].
    pub async fn split(&self, table: TableId, token: Token) -> bool {
        split(&self.cluster, table, token).await
    }

    /// See [`merge`].
    pub async fn merge(&self, table: TableId, token: Token) -> bool {
        merge(&self.cluster, table, token).await
    }
}

/// Waits until no resize is pending. With `is_final`, also waits until only streams keep retired partitions, and until
/// the claims on every node are in order.
pub(crate) async fn await_resizes(cluster: &Arc<Cluster>, is_final: bool) -> Result<(), String> {
    let deadline = cluster.world.now() + SETTLE_TIMEOUT;
    loop {
        let catalog = cluster.newest_catalog().unwrap_or_default();
        let mut problems: Vec<String> = Resizes(&catalog).plans().map(|plan| format!("{plan:?} is pending")).collect();
        if is_final {
            let has_stream = |table| {
                catalog.deleted_tables.contains_key(&table)
                    || catalog.table_by_id(table).is_some_and(|table| !table.streams.is_empty())
            };
            let retired = Resizes(&catalog).all_retired().filter_map(|id| catalog.partition(id));
            problems.extend(
                retired
                    .filter(|retired| !has_stream(retired.table))
                    .map(|retired| format!("partition {} is not deleted", retired.id)),
            );
            problems.extend(cluster.nodes().into_iter().filter_map(|node| claim_problem(cluster, &catalog, node)));
        }
        if problems.is_empty() {
            return Ok(());
        }
        if cluster.world.now() > deadline {
            return Err(format!(
                "splits and merges did not settle: {}\n{}",
                problems.join("; "),
                dump_state(cluster).await
            ));
        }
        heal(cluster);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Describes a claim that overlaps another or should have been released, or an item row outside all claims.
pub(crate) fn claim_problem(cluster: &Cluster, catalog: &Catalog, node: NodeId) -> Option<String> {
    let (rows, claims) = (cluster.rows(node).filter(|_| !cluster.has_failed_disk(node))?, Claims::default());
    claims.load(&*rows).ok()?;
    let claimed: Vec<_> = claims
        .partitions(|claim| claim != Claim::None)
        .into_iter()
        .filter_map(|id| Some((id, claims.of(id).range()?)))
        .collect();
    for (id, range) in &claimed {
        if claims.overlapping(*range) != [*id] || Resizes(catalog).is_retired(*id) {
            return Some(format!("node {node}: partition {id} claims the rows of {:?}", claims.overlapping(*range)));
        }
    }
    let tables: Vec<u64> = catalog.partitions().map(|partition| partition.table.0).collect();
    rows_of(&*rows, Family::Items, &tables).into_iter().find_map(|(_, key, _)| {
        let (table, position) = row_key_position(&key).ok()?;
        let is_claimed = claimed.iter().any(|(_, range)| range.table == table && range.span.contains(position));
        (!is_claimed).then(|| format!("node {node}: no replica claims the row {:02x?}", &key[..]))
    })
}
