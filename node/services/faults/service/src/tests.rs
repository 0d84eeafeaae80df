use crate::{Faults, Kind, admin::FaultCalls};
use stator_item::NodeId;
use stator_proto::faults::{
    AddFaultsRequest, ClearFaultsRequest, FaultsReply, ListFaultsRequest, Rule, faults_server::Faults as _,
};
use stator_testkit::simulate;
use stator_testkit_nodes::TestNodes;
use std::{sync::Arc, time::Duration};
use tonic::{Code, Request, Status};

struct Cluster {
    nodes: TestNodes<Arc<Faults>>,
    calls: Vec<FaultCalls>,
}

impl Cluster {
    /// Starts three nodes, of which the first `enabled` allow faults.
    async fn start(enabled: u64) -> Cluster {
        let nodes = TestNodes::start(3, |jobs, registry| Faults::start(&jobs.node, registry)).await;
        let calls = |id| {
            let faults = (id <= enabled).then(|| nodes.services(id).clone());
            FaultCalls::start(nodes.node(id), nodes.network.port(NodeId(id)), faults)
        };
        Cluster { calls: (1..=3).map(calls).collect(), nodes }
    }

    async fn add(&self, rule: Rule) -> Result<FaultsReply, Status> {
        let request = AddFaultsRequest { rules: vec![rule], renewed_ids: Vec::new() };
        Ok(self.calls[0].add_faults(Request::new(request)).await?.into_inner())
    }

    async fn list(&self) -> FaultsReply {
        self.calls[1].list_faults(Request::new(ListFaultsRequest {})).await.unwrap().into_inner()
    }

    /// Returns whether a PutItem on the node is throttled.
    fn put(&self, node: u64) -> bool {
        let faults = self.nodes.services(node);
        faults.choose(Kind::Throttling, &["other", "orders"], "PutItem").map(|it| faults.record(&it, "id")).is_some()
    }
}

fn rule(kind: Kind) -> Rule {
    Rule { kind: kind.name().to_owned(), table: "orders".to_owned(), ..Rule::default() }
}

#[test]
fn rule_applies_on_all_nodes_from_add_until_clear_and_each_node_counts_its_own_requests() {
    simulate(1, async {
        let cluster = Cluster::start(3).await;
        cluster.add(Rule { nth: Some(2), ..rule(Kind::Throttling) }).await.unwrap();
        for node in 1..=3 {
            assert_eq!([(); 3].map(|()| cluster.put(node)), [false, true, false]);
        }
        assert_eq!(cluster.nodes.metric("stator_faults_injected_total"), 3.0);
        let clear = Request::new(ClearFaultsRequest { ids: Vec::new(), all: true });
        let counts = cluster.calls[2].clear_faults(clear).await.unwrap().into_inner().rules.remove(0).counts.unwrap();
        assert_eq!((counts.matched, counts.injected, counts.hits.len()), (9, 3, 3));
        assert!((1..=3).all(|node| !cluster.nodes.services(node).has_rules()));
    });
}

#[test]
fn expired_rule_ends_its_waits_and_keeps_its_counts() {
    simulate(1, async {
        let cluster = Cluster::start(3).await;
        cluster.add(Rule { delay_ms: Some(100_000), lifetime_ms: Some(5_000), ..rule(Kind::Latency) }).await.unwrap();
        let (faults, started) = (cluster.nodes.services(3), tokio::time::Instant::now());
        faults.wait(&faults.choose(Kind::Latency, &["orders"], "Scan").unwrap(), "id").await;
        assert!(started.elapsed() < Duration::from_secs(6) && !faults.has_rules());
        assert!(faults.choose(Kind::Latency, &["orders"], "Scan").is_none());
        let listed = cluster.list().await.rules.remove(0);
        assert_eq!((listed.remaining_ms, listed.counts.unwrap().injected), (0, 1));
    });
}

#[test]
fn renewal_before_or_after_the_expiry_starts_the_lifetime_again_and_keeps_the_counts() {
    simulate(1, async {
        let cluster = Cluster::start(3).await;
        let id = cluster.add(Rule { lifetime_ms: Some(5_000), ..rule(Kind::Throttling) }).await.unwrap().rules[0].id;
        for (seconds, is_active) in [(3, true), (3, true), (6, false), (3, true)] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            assert_eq!(cluster.put(3), is_active);
            let request = AddFaultsRequest { rules: Vec::new(), renewed_ids: vec![id, id + 1] };
            cluster.calls[0].add_faults(Request::new(request)).await.unwrap();
        }
        assert_eq!(cluster.list().await.rules.remove(0).counts.unwrap().injected, 3);
    });
}

#[test]
fn add_is_refused_if_a_node_does_not_allow_faults_but_not_if_one_is_down() {
    simulate(1, async {
        let mut cluster = Cluster::start(2).await;
        let refused = cluster.add(rule(Kind::Throttling)).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().contains("node 3") && cluster.list().await.rules.is_empty());
        cluster.nodes.kill(3);
        assert_eq!(cluster.add(rule(Kind::Throttling)).await.unwrap().unresponsive_nodes, [3]);
        cluster.nodes.restart(3).await;
        stator_testkit_nodes::wait_until("the rule on the restarted node", async || cluster.put(3)).await;
    });
}
