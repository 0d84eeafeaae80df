//! Tests of three nodes that share a fake cluster, on paused time. The clocks start on 2027-01-15.

use super::{store::DAY_MS, *};
use futures::future::join_all;
use stator_api_gateway_model::{
    state::{ApiChange, Quota, QuotaPeriod, RouteSettings, Transaction, Write},
    v1::generated::GetUsageRequest,
};
use stator_catalog::{Catalog, Change, TableDescription, testing};
use stator_cluster::{Deadline, Tables};
use stator_commands::{Refusal, Reply};
use stator_environment::Environment;
use stator_testkit::{SeededRandom, TestClock, TestTasks, environment, simulate};
use stator_testkit_cluster::{FakeCluster, Fault, MemoryPartitions, PartitionRequest, Partitions};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::time::{Instant, sleep};

const ALL: &[usize] = &[0, 1, 2];
const TODAY: &str = "2027-01-15";

/// Partitions whose replies take 1 ms, so that the updates of different nodes conflict.
#[derive(Default)]
struct SlowPartitions {
    memory: MemoryPartitions,
    commands: AtomicU64,
    loses_write_replies: AtomicBool,
}

impl Partitions for SlowPartitions {
    async fn answer(&self, request: PartitionRequest) -> Result<Reply, Refusal> {
        self.commands.fetch_add(1, Relaxed);
        let is_lost = request.command.is_write() && self.loses_write_replies.load(Relaxed);
        let reply = self.memory.answer(request).await;
        sleep(Duration::from_millis(1)).await;
        if is_lost { Err(Refusal::DeadlinePassed) } else { reply }
    }

    fn describe_table(&self, catalog: &Catalog, table: &TableDescription) {
        self.memory.describe_table(catalog, table);
    }
}

struct TestNode {
    limits: Arc<Limits>,
    clock: Arc<TestClock>,
    tasks: Arc<TestTasks>,
}

struct Cluster {
    fake: Arc<FakeCluster<SlowPartitions>>,
    nodes: Vec<TestNode>,
    stage: Stage,
    route: Route,
}

fn key() -> ApiKey {
    ApiKey { id: "k".into(), value: "secret".into(), enabled: true, plans: ["p".into()].into(), ..ApiKey::default() }
}

fn plan() -> UsagePlan {
    let stage = PlanStage { api_id: "a".into(), stage: "s".into(), ..PlanStage::default() };
    UsagePlan { id: "p".into(), stages: vec![stage], ..UsagePlan::default() }
}

fn with_throttle(rate: f64, burst: u64) -> UsagePlan {
    UsagePlan { throttle: Some(Throttle { rate, burst }), ..plan() }
}

fn with_quota(limit: u64) -> UsagePlan {
    UsagePlan { quota: Some(Quota { limit, period: QuotaPeriod::Month }), ..plan() }
}

/// Returns a limit that does not refill during a test.
fn burst_only(burst: u64) -> RouteSettings {
    RouteSettings { rate_limit: Some(0.001), burst_limit: Some(burst), ..RouteSettings::default() }
}

#[track_caller]
fn assert_near(actual: usize, expected: usize) {
    assert!(actual.abs_diff(expected) <= expected / 10, "{actual} is not within 10% of {expected}");
}

fn run(plan: UsagePlan, test: impl AsyncFnOnce(Cluster)) {
    stator_api_gateway_model::state::register();
    simulate(1, async {
        let fake = FakeCluster::with_partitions(Arc::<SlowPartitions>::default());
        for number in 2..=3 {
            let node = testing::node(number, 1);
            fake.step_at(Change::AddNode { node, token: None }, 1_000).unwrap();
        }
        let route =
            Route { method: "ANY".into(), path: "/{proxy+}".into(), api_key_required: true, ..Route::default() };
        let mut cluster = Cluster { fake, nodes: Vec::new(), stage: Stage::default(), route };
        cluster.nodes = (0..3).map(|seed| cluster.start_node(seed)).collect();
        assert_eq!(cluster.nodes[0].limits.store.node_count(), 3);
        cluster.set(key(), plan);
        test(cluster).await;
    });
}

impl Cluster {
    fn items(&self) -> SystemItems {
        SystemItems { partition_client: self.fake.clone(), tables: self.fake.clone() }
    }

    fn start_node(&self, seed: u64) -> TestNode {
        let (clock, tasks) = (TestClock::new(), Arc::<TestTasks>::default());
        let random = SeededRandom::new(seed);
        let environment = Environment { random, tasks: tasks.clone(), ..environment(clock.clone()) };
        let limits = Limits::new(Store::new(environment.clone(), self.items(), &mut Registry::default()));
        environment.tasks.spawn("maintenance", Box::pin(limits.clone().maintain()));
        TestNode { limits, clock, tasks }
    }

    fn crash_and_restart(&mut self, node: usize) {
        self.nodes[node].tasks.abort_all();
        self.nodes[node] = self.start_node(node as u64);
    }

    fn set(&self, key: ApiKey, plan: UsagePlan) {
        let key = Write::Key { id: key.id.clone(), value: Some(Arc::new(key)) };
        let writes = vec![key, Write::Plan { id: plan.id.clone(), value: Some(plan) }];
        self.fake.step_at(ApiChange { expected_revision: None, uses_reserve: false, writes }.into(), 1_000).unwrap();
    }

    fn request(&self) -> LimitedRequest<'_> {
        let (stage, route, api_key) = (&self.stage, &self.route, Some(&b"secret"[..]));
        LimitedRequest { api_id: "a", stage_name: "s", stage, route, method: "GET", api_key }
    }

    async fn admit(&self, node: usize, request: LimitedRequest<'_>) -> Result<Option<Arc<ApiKey>>, GatewayError> {
        self.nodes[node].limits.admit(self.fake.catalog().section::<Apis>(), request).await
    }

    /// Sends `count` requests to `nodes` in turn, one every `interval_ms`. Returns the number that passed.
    async fn send(&self, nodes: &[usize], count: usize, interval_ms: usize) -> usize {
        let requests = (0..count).map(|index| async move {
            sleep(Duration::from_millis((index * interval_ms) as u64)).await;
            self.admit(nodes[index % nodes.len()], self.request()).await
        });
        join_all(requests).await.iter().flatten().count()
    }

    /// Returns the number of reads and writes since the last call.
    fn take_commands(&self) -> u64 {
        self.fake.partitions.commands.swap(0, Relaxed)
    }

    async fn usage(&self, first: &str, last: &str) -> Option<Vec<Vec<u64>>> {
        let apis = self.fake.catalog().section::<Apis>().clone();
        let transaction = Transaction::new(apis, 0, Transaction::for_test().owner, [0; 32], str::to_owned);
        let (start_date, end_date, usage_plan_id) = (first.into(), last.into(), "p".into());
        let input = GetUsageRequest { start_date, end_date, usage_plan_id, key_id: None, limit: None, position: None };
        get_usage(&self.items(), transaction, input, Deadline(Duration::MAX)).await.ok()?.items?.remove("k")
    }
}

#[test]
fn admit_refuses_a_key_that_is_missing_disabled_or_for_another_stage() {
    run(plan(), async |cluster| {
        let valid = cluster.request();
        assert_eq!(cluster.admit(0, valid).await, Ok(Some(Arc::new(key()))));
        for request in [
            LimitedRequest { api_key: None, ..valid },
            LimitedRequest { api_key: Some(&b"k"[..]), ..valid },
            LimitedRequest { api_id: "other", ..valid },
            LimitedRequest { stage_name: "other", ..valid },
        ] {
            assert_eq!(cluster.admit(0, request).await, Err(GatewayError::InvalidApiKey));
        }
        for key in [ApiKey { enabled: false, ..key() }, ApiKey { plans: [].into(), ..key() }] {
            cluster.set(key, plan());
            assert_eq!(cluster.admit(0, valid).await, Err(GatewayError::InvalidApiKey));
        }
    });
}

#[test]
fn admit_without_limits_creates_no_table() {
    run(with_quota(0), async |mut cluster| {
        cluster.route.api_key_required = false;
        assert_eq!(cluster.send(ALL, 20, 1_000).await, 20);
        assert!(cluster.items().existing_table(store::TABLE).is_none());
    });
}

#[test]
fn admit_with_a_limit_of_zero_refuses_every_request() {
    for plan in [with_throttle(0.0, 10), with_throttle(10.0, 0), with_quota(0)] {
        run(plan, async |cluster| assert_eq!(cluster.send(ALL, 10, 500).await, 0));
    }
}

#[test]
fn throttle_under_a_flood_passes_its_rate_through_one_node_or_three() {
    for (rate, burst) in [(2, 1), (20, 40), (200, 5)] {
        for nodes in [&ALL[..1], ALL] {
            run(with_throttle(rate as f64, burst as u64), async |cluster| {
                assert_near(cluster.send(nodes, 10_000, 1).await, 10 * rate + burst);
                assert!(cluster.take_commands() < 1_500);
            });
        }
    }
}

#[test]
fn throttle_below_its_rate_refuses_nothing_and_rarely_uses_the_table() {
    run(with_throttle(600.0, 50), async |cluster| {
        assert_eq!(cluster.send(ALL, 3_000, 2).await, 3_000);
        assert!(cluster.take_commands() < 300);
    });
}

#[test]
fn throttle_keeps_its_rate_after_a_write_with_a_wrong_clock() {
    for ahead_ms in [3_600_000, -3_600_000] {
        run(with_throttle(50.0, 10), async |cluster| {
            cluster.nodes[0].clock.set_ahead(ahead_ms);
            assert_near(cluster.send(ALL, 4_000, 5).await, 1_000);
            assert_near(cluster.send(&[1], 4_000, 5).await, 1_000);
        });
    }
}

#[test]
fn throttle_without_a_quorum_passes_a_share_without_waiting_and_recovers() {
    for fault in [Fault::Wait, Fault::Refuse(Refusal::DeadlinePassed)] {
        run(with_throttle(60.0, 30), async |cluster| {
            cluster.fake.fault.send_replace(fault);
            assert_near(cluster.send(&[0], 2_000, 10).await, 400);
            let start = Instant::now();
            let _ = cluster.admit(0, cluster.request()).await;
            assert_eq!(start.elapsed(), Duration::ZERO);
            cluster.fake.fault.send_replace(Fault::None);
            sleep(2 * MAINTENANCE_INTERVAL).await;
            assert_near(cluster.send(&[0], 2_000, 10).await, 1_200);
        });
    }
}

#[test]
fn changed_limit_invalidates_leased_tokens_and_cached_refusals() {
    run(with_throttle(10_000.0, 5_000), async |cluster| {
        assert_eq!(cluster.send(ALL, 3, 10).await, 3);
        cluster.set(key(), with_throttle(0.001, 4));
        assert_eq!(cluster.send(ALL, 30, 10).await, 4);
    });
    run(with_quota(100_000), async |cluster| {
        assert_eq!(cluster.send(ALL, 30, 10).await, 30);
        for (limit, passed) in [(30, 0), (35, 5)] {
            cluster.set(key(), with_quota(limit));
            assert_eq!(cluster.send(ALL, 30, 10).await, passed);
        }
    });
}

#[test]
fn methods_of_an_any_route_share_a_throttle_unless_they_have_their_own() {
    let mut plan = plan();
    plan.stages[0].throttles.insert("DELETE /{proxy+}".into(), Throttle::default());
    run(plan, async |mut cluster| {
        cluster.stage.default_route_settings = burst_only(1);
        cluster
            .stage
            .route_settings
            .insert("GET /{proxy+}".into(), RouteSettings { rate_limit: None, ..burst_only(3) });
        assert_eq!(cluster.send(ALL, 10, 10).await, 3);
        for (method, passes) in [("DELETE", false), ("POST", true), ("PUT", false)] {
            let result = cluster.admit(0, LimitedRequest { method, ..cluster.request() }).await;
            assert_eq!(result.is_ok(), passes, "{method}");
        }
    });
}

#[test]
fn refused_request_uses_neither_the_quota_nor_a_throttle() {
    run(with_quota(2), async |mut cluster| {
        cluster.stage.default_route_settings = burst_only(5);
        assert_eq!(cluster.send(&[0], 20, 10).await, 2);
        cluster.set(key(), with_quota(10));
        assert_eq!(cluster.send(&[0], 20, 10).await, 3);
        assert_eq!(cluster.usage(TODAY, TODAY).await.unwrap(), [[5, 5]]);
    });
}

#[test]
fn small_quota_is_fully_usable_through_any_nodes_and_then_refuses_locally() {
    for nodes in [&ALL[..1], ALL, &[0, 0, 0, 1, 1, 1, 2, 2, 2, 2]] {
        run(with_quota(10), async |cluster| {
            assert_eq!(cluster.send(nodes, 10, 0).await, 10);
            cluster.take_commands();
            assert_eq!(cluster.send(ALL, 3_000, 1).await, 0);
            assert!(cluster.take_commands() <= 12);
            assert_eq!(cluster.admit(0, cluster.request()).await, Err(GatewayError::QuotaExceeded));
        });
    }
}

#[test]
fn large_quota_is_fully_usable_after_nodes_close_or_become_idle() {
    run(with_quota(2_000), async |mut cluster| {
        assert_eq!(cluster.send(ALL, 300, 1).await, 300);
        cluster.nodes[1].limits.close().await;
        cluster.crash_and_restart(1);
        assert_eq!(cluster.send(&[0], 2_000, 5).await, 1_700);
    });
}

#[test]
fn quota_is_not_exceeded_after_crashes_and_lost_replies() {
    run(with_quota(2_000), async |mut cluster| {
        let mut passed = 0;
        for node in 0..3 {
            passed += cluster.send(ALL, 200, 1).await;
            cluster.crash_and_restart(node);
            cluster.fake.partitions.loses_write_replies.store(true, Relaxed);
            sleep(2 * MAINTENANCE_INTERVAL).await;
            assert_eq!(cluster.send(ALL, 30, 1).await, 0);
            cluster.fake.partitions.loses_write_replies.store(false, Relaxed);
            sleep(MAINTENANCE_INTERVAL).await;
        }
        passed += cluster.send(ALL, 2_000, 5).await;
        // Each of the 3 crashes and 9 lost grants wastes at most one block of 2,000 / 48 tokens.
        assert!((1_500..=2_000).contains(&passed), "{passed}");
    });
}

#[test]
fn cancelled_request_uses_no_quota() {
    run(with_quota(1), async |cluster| {
        assert!(futures::FutureExt::now_or_never(cluster.admit(0, cluster.request())).is_none());
        sleep(2 * MAINTENANCE_INTERVAL).await;
        assert_eq!(cluster.send(&[1], 2, 10).await, 1);
    });
}

#[test]
fn outage_refuses_requests_with_a_quota_and_counts_the_others_afterwards() {
    run(with_quota(10), async |cluster| {
        cluster.fake.fault.send_replace(Fault::Refuse(Refusal::DeadlinePassed));
        assert_eq!(cluster.admit(0, cluster.request()).await, Err(GatewayError::QuotaUnavailable));
        cluster.set(key(), with_throttle(100.0, 100));
        assert_eq!(cluster.send(ALL, 20, 1_000).await, 20);
        cluster.fake.fault.send_replace(Fault::None);
        sleep(Duration::from_secs(600)).await;
        assert_eq!(cluster.usage(TODAY, TODAY).await.unwrap(), [[20, 0]]);
        let limits = &cluster.nodes[0].limits;
        assert!(limits.quotas.all().is_empty() && limits.throttles.all().is_empty());
    });
}

#[test]
fn quota_holds_for_each_period_when_clocks_disagree_on_the_day() {
    run(with_quota(10), async |cluster| {
        cluster.nodes[1].clock.set_ahead(DAY_MS as i64);
        cluster.nodes[2].clock.set_ahead(1_000 * DAY_MS as i64);
        assert_eq!(cluster.send(&[1], 4, 10).await, 4);
        assert_eq!(cluster.send(&[2], 20, 10).await, 10);
        assert_eq!(cluster.send(&[0], 20, 10).await, 6);
        assert_eq!(cluster.usage("2027-01-14", "2027-01-16").await.unwrap(), [[0, 10], [6, 4], [4, 0]]);
    });
}

#[test]
fn get_usage_reports_zero_for_removed_days_and_refuses_invalid_ranges() {
    run(plan(), async |cluster| {
        for day in 0..=store::RETENTION_DAYS {
            cluster.nodes[0].clock.set_ahead((day * DAY_MS) as i64);
            cluster.send(&[0], 1, 0).await;
        }
        cluster.nodes[0].limits.close().await;
        assert_eq!(cluster.usage(TODAY, "2027-01-16").await.unwrap(), [[0, 0], [1, 0]]);
        for last in ["2027-01-14", "2028-01-01", "2027-02-30", "1969-12-31", ""] {
            assert_eq!(cluster.usage(TODAY, last).await, None, "{last}");
        }
    });
}

#[test]
fn period_of_a_leap_day_follows_the_calendar() {
    let day = |text| report::parse_day(text).unwrap();
    for (period, start, end) in [
        (QuotaPeriod::Day, "2028-02-29", "2028-03-01"),
        (QuotaPeriod::Week, "2028-02-27", "2028-03-05"),
        (QuotaPeriod::Month, "2028-02-01", "2028-03-01"),
    ] {
        assert_eq!(quota::period(period, day("2028-02-29")), day(start)..day(end));
    }
}
