//! Tests of splits and merges of the system table.

use super::{logs::record, *};
use futures::FutureExt;
use stator_catalog::{Change, PartitionDescription, ResizeChange, Resizes};

/// An entity in the partition of `QUEUE`, which the split separates from it.
const NEIGHBOUR: EntityId = entity(3, QUEUE.token.0 + 1);

impl Cluster {
    fn partition(&self, entity: EntityId) -> Arc<PartitionDescription> {
        let catalog = self.nodes.node(1).catalog();
        let table = catalog.system_table(SystemTable::MESSAGES).unwrap().id;
        catalog.routing().partition(table, entity.token.start()).unwrap().clone()
    }

    async fn resize(&self, change: ResizeChange) {
        let (node, before) = (self.nodes.node(1), self.partition(QUEUE).id);
        node.change(Change::Resize(change), node.deadline(TIMEOUT)).await.unwrap();
        let is_finished = || self.partition(QUEUE).id != before && Resizes(&node.catalog()).plans().next().is_none();
        wait_until("the resize", async || is_finished()).await;
    }

    async fn split(&self) {
        let partition = self.partition(QUEUE);
        self.resize(ResizeChange::PlanSplit {
            partition: partition.id,
            epoch: partition.epoch,
            cut: NEIGHBOUR.token.start(),
        })
        .await;
    }
}

#[test]
fn split_and_merge_keep_claims_timers_and_the_size_of_the_messages() {
    run(async |cluster| {
        cluster.append(QUEUE, [pulled("claimed"), pulled(vec![0; 50_000])]).await;
        let timers = [5, 25].map(|seconds| after(seconds * SECOND, event(format!("{seconds}"), "0")));
        cluster.append(NEIGHBOUR, [event("running", "10")].into_iter().chain(timers)).await;
        let claimed = cluster.receive(1, Duration::ZERO).await;
        cluster.split().await;
        assert!(cluster.settle(&claimed[0], Action::Delete).await);
        sleep(15 * SECOND).await;
        for entity in [QUEUE, NEIGHBOUR] {
            let replica = cluster.nodes.node(1).locator().replica(cluster.partition(entity).id).unwrap();
            let counted = replica.applied(stator_partition::messages::stored_bytes).flatten();
            assert_eq!(counted, Some(96 + cluster.bytes(entity).await));
        }
        let (left, right) = (cluster.partition(QUEUE).id, cluster.partition(NEIGHBOUR).id);
        cluster.resize(ResizeChange::PlanMerge { left, right }).await;
        sleep(20 * SECOND).await;
        assert_eq!(cluster.calls(), ["running", "5", "25"]);
        assert_eq!(cluster.receive(9, Duration::ZERO).await.len(), 1);
        assert_eq!(Resizes(&cluster.nodes.node(1).catalog()).all_retired().len(), 0);
    });
}

#[test]
fn long_polls_that_began_before_a_split_see_the_messages_of_the_successors() {
    run(async |cluster| {
        cluster.append(NEIGHBOUR, []).await;
        let send = async {
            sleep(Duration::from_millis(100)).await;
            cluster.split().await;
            cluster.append(QUEUE, [pulled("a")]).await;
            cluster.append(NEIGHBOUR, [record("b")]).await;
            Instant::now()
        };
        let wait_for_log = cluster.client().wait_for_log(NEIGHBOUR, 0, 1, 20 * SECOND);
        let (received, has_record, sent_at) = tokio::join!(cluster.receive(1, 20 * SECOND), wait_for_log, send);
        assert_eq!((bodies(&received), has_record), (vec!["a".into()], Ok(true)));
        assert!(sent_at.elapsed() < Duration::from_millis(100));
    });
}

#[test]
fn receive_returns_its_messages_if_the_partition_retires_between_the_claim_and_the_read() {
    run_with(1, Settings::default(), async |cluster| {
        cluster.append(QUEUE, [pulled("a")]).await;
        sleep(SECOND).await;
        // The receive runs only while it is polled, so it stops between its claim and its read.
        let mut receive = Box::pin(cluster.receive(1, Duration::ZERO));
        while cluster.client().inspect(QUEUE, Mode::Pull, 0, cluster.deadline()).await.unwrap().stats.in_flight == 0 {
            assert!(receive.as_mut().now_or_never().is_none());
            sleep(Duration::from_millis(50)).await;
        }
        cluster.split().await;
        assert_eq!(bodies(&receive.await), ["a"]);
    });
}

#[test]
fn successors_enforce_the_quota_before_the_catalog_has_finished_their_split() {
    run_with(1, Settings { quota_bytes: 1_000_000, ..Settings::default() }, async |cluster| {
        cluster.append(QUEUE, [pulled(vec![0; 2_000_000])]).await;
        let (node, source) = (cluster.nodes.node(1), cluster.partition(QUEUE));
        let split = ResizeChange::PlanSplit { partition: source.id, epoch: source.epoch, cut: NEIGHBOUR.token.start() };
        node.change(Change::Resize(split), node.deadline(TIMEOUT)).await.unwrap();
        // Only the last step of a split needs the catalog's group.
        node.locator().group(stator_item::PartitionId::CATALOG).unwrap().close().await;
        let plan = Resizes(&node.catalog()).plan_of(source.id).unwrap().clone();
        assert!(Box::pin(stator_cluster::resize::execute(node, &plan)).await.is_err());
        assert!(node.locator().replica(plan.id()).is_some());
        sleep(2 * SECOND).await;
        let refused = cluster.client().append(QUEUE, append_of([pulled("a")]), cluster.deadline()).await;
        assert_eq!(refused, Err(Refusal::QuotaExceeded.into()));
    });
}
