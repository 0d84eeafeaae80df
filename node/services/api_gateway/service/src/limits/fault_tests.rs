//! Throttles and quotas on real nodes, under random faults.

use super::*;
use crate::faults::{Fault, for_each_seed, heal, random_ms};
use parking_lot::Mutex;
use stator_api_gateway_model::state::{ApiChange, Quota, QuotaPeriod, Write};
use stator_environment::Random;
use stator_testkit_nodes::{TIMEOUT, TestNodes, wait_until};
use tokio::time::{Instant, sleep};

const RATE: f64 = 48.0;
const BURST: u64 = 24;
/// The time for an election, a failed update and the next maintenance.
const RECOVERY_TIME: Duration = Duration::from_secs(15);

/// The results of all nodes' clients.
#[derive(Default)]
struct Results {
    passed: u64,
    has_exceeded_quota: BTreeMap<u64, bool>,
}

struct Cluster {
    nodes: TestNodes<()>,
    results: Arc<Mutex<Results>>,
}

impl Cluster {
    /// Starts three nodes. Each has a client that waits up to `pause_ms_max` between its requests.
    async fn start(plan: UsagePlan, pause_ms_max: u64) -> Cluster {
        let results = Arc::new(Mutex::new(Results::default()));
        let shared = results.clone();
        let nodes = TestNodes::start(3, move |jobs, registry| {
            let (node, limits) = (&jobs.node, Limits::start(&jobs.node, registry));
            node.run("client", send_requests(node.clone(), limits, pause_ms_max, shared.clone()));
        });
        let cluster = Cluster { nodes: nodes.await, results };
        cluster.set_plan(plan).await;
        cluster
    }

    async fn set_plan(&self, plan: UsagePlan) {
        let stages = vec![PlanStage { api_id: "a".into(), stage: "s".into(), ..PlanStage::default() }];
        let plans = ["p".into()].into();
        let key = ApiKey { id: "k".into(), value: "secret".into(), enabled: true, plans, ..ApiKey::default() };
        let writes = vec![
            Write::Key { id: "k".into(), value: Some(Arc::new(key)) },
            Write::Plan { id: "p".into(), value: Some(UsagePlan { id: "p".into(), stages, ..plan }) },
        ];
        let (node, change) = (self.nodes.node(1), ApiChange { expected_revision: None, uses_reserve: false, writes });
        node.change(change.into(), node.deadline(TIMEOUT)).await.unwrap();
    }

    fn passed(&self) -> u64 {
        self.results.lock().passed
    }

    /// Asserts that the requests of the next `duration` pass at a rate within `percent` of [`RATE`].
    async fn check_rate(&self, duration: Duration, percent: std::ops::Range<f64>) {
        let (before, start) = (self.passed(), Instant::now());
        sleep(duration).await;
        let actual = 100.0 * (self.passed() - before) as f64 / start.elapsed().as_secs_f64() / RATE;
        assert!(percent.contains(&actual), "{actual:.0}% of the rate passed, but expected {percent:?}");
    }
}

async fn send_requests(node: Arc<Node>, limits: Arc<Limits>, pause_ms_max: u64, results: Arc<Mutex<Results>>) {
    let route = Route { method: "GET".into(), path: "/".into(), api_key_required: true, ..Route::default() };
    let (stage, api_key) = (Stage::default(), Some(&b"secret"[..]));
    let request = LimitedRequest { api_id: "a", stage_name: "s", stage: &stage, route: &route, method: "GET", api_key };
    loop {
        sleep(random_ms(&*node.environment().random, 1..pause_ms_max)).await;
        let catalog = node.catalog();
        let result = limits.admit(catalog.section::<Apis>(), request).await;
        let mut results = results.lock();
        results.passed += u64::from(result.is_ok());
        results.has_exceeded_quota.insert(node.id().0, result == Err(GatewayError::QuotaExceeded));
    }
}

#[test]
fn quota_under_random_faults_is_never_exceeded_and_mostly_usable() {
    for_each_seed(async |random| {
        let with_quota =
            |limit| UsagePlan { quota: Some(Quota { limit, period: QuotaPeriod::Month }), ..UsagePlan::default() };
        let (mut cluster, mut limit) = (Cluster::start(with_quota(0), 40).await, 0);
        for fault in Fault::shuffled(&*random) {
            // The clients send up to 150 requests a second, so the quota may run out before, in or after the fault.
            limit += 200 + random.next_u64() % 800;
            cluster.set_plan(with_quota(limit)).await;
            sleep(random_ms(&*random, 0..2_000)).await;
            fault.inject(&mut cluster.nodes, &random);
            sleep(random_ms(&*random, 100..12_000)).await;
            heal(&mut cluster.nodes).await;
            cluster.results.lock().has_exceeded_quota.clear();
            let refusing_nodes = || cluster.results.lock().has_exceeded_quota.values().filter(|is| **is).count();
            wait_until("the end of the quota on all nodes", async || refusing_nodes() == 3).await;
            assert!(cluster.passed() <= limit, "{} requests passed a quota of {limit}", cluster.passed());
        }
        assert!(cluster.passed() >= limit * 9 / 10, "only {} requests passed a quota of {limit}", cluster.passed());
    });
}

#[test]
fn throttle_under_random_faults_stays_bounded_and_returns_to_its_rate() {
    for_each_seed(async |random| {
        let plan = UsagePlan { throttle: Some(Throttle { rate: RATE, burst: BURST }), ..UsagePlan::default() };
        let (mut cluster, window) = (Cluster::start(plan, 20).await, Duration::from_secs(10));
        sleep(RECOVERY_TIME).await;
        cluster.check_rate(window, 90.0..110.0).await;
        for fault in Fault::shuffled(&*random) {
            fault.inject(&mut cluster.nodes, &random);
            // A single node may pass only its third. At most, one node passes the whole rate and two their thirds.
            cluster.check_rate(random_ms(&*random, 10_000..15_000), 25.0..180.0).await;
            if matches!(fault, Fault::Kill(_)) {
                cluster.check_rate(window, 90.0..110.0).await;
            }
            heal(&mut cluster.nodes).await;
            cluster.check_rate(RECOVERY_TIME, 25.0..180.0).await;
            cluster.check_rate(window, 90.0..110.0).await;
        }
    });
}
