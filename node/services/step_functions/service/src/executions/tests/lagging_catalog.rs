//! Tests in which a node's copy of the catalog lags behind the leader's.

use super::*;
use stator_catalog::{Catalog, Outcome};
use stator_cluster::{CatalogPredicate, ChangeError, Tables};
use stator_eventbridge_model::state::{BusChange, DEFAULT_BUS, RuleChange, RuleSettings};
use stator_item::{TableId, Token};
use stator_step_functions_model::state::ResourceName;

/// A node's catalog, except that it is [`World::stale_catalog`] until the next request to the leader.
pub(super) struct LaggingTables(pub Arc<dyn Tables>, pub Arc<World>);

impl Tables for LaggingTables {
    fn catalog(&self) -> Arc<Catalog> {
        self.1.stale_catalog.lock().clone().unwrap_or_else(|| self.0.catalog())
    }

    fn fresh(&self, deadline: Deadline) -> BoxFuture<'_, Option<Arc<Catalog>>> {
        if self.1.has_no_catalog_leader.load(Ordering::Relaxed) {
            return Box::pin(async {
                sleep(SECOND).await;
                None
            });
        }
        self.1.stale_catalog.lock().take();
        self.0.fresh(deadline)
    }

    fn newest(&self, deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>> {
        self.0.newest(deadline)
    }

    fn change(&self, change: Change, deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ChangeError>> {
        self.0.change(change, deadline)
    }

    fn wait_until_catalog<'a>(&'a self, condition: CatalogPredicate<'a>, deadline: Deadline) -> BoxFuture<'a, bool> {
        self.0.wait_until_catalog(condition, deadline)
    }

    fn leads(&self, table: TableId, token: Token) -> bool {
        self.0.leads(table, token)
    }
}

#[test]
fn execution_that_starts_after_the_deletion_of_its_state_machine_is_removed_although_the_catalog_lags() {
    run(1, async |cluster| {
        let machine = cluster.launch(chain([wait(86_400)]), json!({})).await;
        sleep(5 * SECOND).await;
        let before = cluster.any().messages.tables.catalog();
        cluster.change(WorkflowChange::Delete(ResourceName::Machine("m".to_owned()))).await;
        sleep(20 * SECOND).await;
        *cluster.world.stale_catalog.lock() = Some(before);
        cluster.start_on(1, &machine, "late", json!({})).await;
        sleep(20 * SECOND).await;
        assert_eq!(cluster.stored_executions().await, 0);
    });
}

#[test]
fn status_event_is_sent_for_a_rule_that_the_node_s_catalog_lacks() {
    run(1, async |cluster| {
        cluster.launch(chain([wait(20)]), json!({})).await;
        sleep(15 * SECOND).await;
        let before = cluster.any().messages.tables.catalog();
        let settings = RuleSettings {
            pattern: Some(r#"{"source":["aws.states"]}"#.into()),
            is_enabled: true,
            ..Default::default()
        };
        let targets = [("t".to_owned(), Default::default())].into();
        for change in [RuleChange::Put(settings, Default::default()), RuleChange::PutTargets(targets)] {
            cluster.change(BusChange::Rule { bus: DEFAULT_BUS.into(), name: "r".into(), change }).await;
        }
        for _ in 0..1_000 {
            *cluster.world.stale_catalog.lock() = Some(before.clone());
            sleep(SECOND / 100).await;
        }
        assert_eq!(cluster.world.events.lock().len(), 1);
    });
}

#[test]
fn timer_fires_on_time_while_many_listings_wait_for_the_catalog_s_leader() {
    run(1, async |cluster| {
        let machine = cluster.launch(chain([json!({"Type": "Wait", "SecondsPath": "$"})]), json!(0)).await;
        sleep(5 * SECOND).await;
        cluster.world.has_no_catalog_leader.store(true, Ordering::Relaxed);
        for number in 0..600 {
            cluster.start_on(1, &machine, &number.to_string(), json!(86_400)).await;
        }
        cluster.start_on(1, &machine, "short", json!(2)).await;
        let Summary { started_ms, stopped_ms, .. } = cluster.closed(&machine, "short").await.summary;
        assert!(stopped_ms.unwrap() - started_ms < 2_500, "{started_ms} {stopped_ms:?}");
    });
}
