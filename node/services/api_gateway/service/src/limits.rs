//! Enforces API keys, throttles and quotas for all nodes together. See "Limits" in `docs/design/http-apis.md`.
//!
//! Source: API Gateway Developer Guide, "Usage plans and API keys" and "Throttle requests to your REST APIs".

#[cfg(test)]
mod fault_tests;
mod lease;
mod quota;
mod report;
mod store;
#[cfg(test)]
mod tests;
mod throttle;

pub(crate) use report::get_usage;

use futures::{StreamExt, stream};
use lease::Leases;
use prometheus_client::registry::Registry;
use quota::QuotaState;
use stator_api_gateway_model::{
    protocol::GatewayError,
    state::{ApiKey, Apis, PlanStage, Route, Stage, Throttle, UsagePlan},
};
use stator_cluster::{Node, system_tables::SystemItems};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use store::{ItemId, Store};
use throttle::ThrottleState;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
const MAINTENANCE_CONCURRENCY: usize = 8;
/// Short, because the last nodes of a stopping cluster have no quorum and wait this long.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a request that select its limits.
#[derive(Clone, Copy)]
pub struct LimitedRequest<'a> {
    pub api_id: &'a str,
    pub stage_name: &'a str,
    pub stage: &'a Stage,
    pub route: &'a Route,
    /// The client's method, which differs from that of an `ANY` route.
    pub method: &'a str,
    /// The key's value, from `X-API-Key` or the authorizer. It is ignored unless the route requires a key.
    pub api_key: Option<&'a [u8]>,
}

/// One node's part of all throttles and quotas.
pub struct Limits {
    store: Arc<Store>,
    throttles: Leases<ThrottleState>,
    quotas: Leases<QuotaState>,
}

impl Limits {
    /// Starts the maintenance task, which stops when the node closes.
    pub fn start(node: &Arc<Node>, registry: &mut Registry) -> Arc<Limits> {
        let items = SystemItems { partition_client: node.partition_client(), tables: node.clone() };
        let limits = Limits::new(Store::new(node.environment().clone(), items, registry));
        node.run("API limits", limits.clone().maintain());
        limits
    }

    fn new(store: Store) -> Arc<Limits> {
        Arc::new(Limits { store: Arc::new(store), throttles: Leases::default(), quotas: Leases::default() })
    }

    /// Counts a request against its limits, and returns its API key if the route requires one.
    ///
    /// Fails with `InvalidApiKey`, `Throttled`, `QuotaExceeded` or `QuotaUnavailable`. A refused request counts against
    /// no limit. If a lease must be renewed, the call waits at most 1 s for each throttle and 5 s for the quota.
    pub async fn admit(&self, apis: &Apis, request: LimitedRequest<'_>) -> Result<Option<Arc<ApiKey>>, GatewayError> {
        let client = request.route.api_key_required.then(|| request.client(apis).ok_or(GatewayError::InvalidApiKey));
        let client = client.transpose()?;
        let throttles = [
            client.and_then(Client::plan_throttle),
            client.and_then(|client| client.method_throttle(&request)),
            request.stage_throttle("stage"),
        ];
        let mut tokens = Vec::new();
        for (id, limit) in throttles.into_iter().flatten() {
            tokens.push(throttle::acquire(self.throttles.get(id, &self.store)?, limit).await?);
        }
        if let Some(Client { key, plan, .. }) = client {
            let lease = self.quotas.get(quota::item_id(&plan.id, &key.id), &self.store)?;
            quota::acquire(lease, plan.quota.as_ref()).await?;
        }
        tokens.into_iter().for_each(throttle::Token::consume);
        Ok(client.map(|client| client.key.clone()))
    }

    /// Admits an invocation of a route's authorizer. It has the route's rate in a bucket of its own, so that wrong
    /// tokens neither run the function without a limit nor throttle the callers whose results are cached.
    pub async fn admit_authorizer(&self, request: LimitedRequest<'_>) -> Result<(), GatewayError> {
        let Some((id, limit)) = request.stage_throttle("authorizer") else { return Ok(()) };
        throttle::acquire(self.throttles.get(id, &self.store)?, limit).await.map(throttle::Token::consume)
    }

    /// Returns unused quota and stores the latest usage. Call it after the last request, before the node closes.
    pub async fn close(&self) {
        self.store.environment.timeout(CLOSE_TIMEOUT, self.flush_quotas()).await;
    }

    async fn flush_quotas(&self) {
        stream::iter(self.quotas.all()).for_each_concurrent(MAINTENANCE_CONCURRENCY, quota::flush).await;
    }

    async fn maintain(self: Arc<Limits>) {
        loop {
            self.store.environment.sleep(MAINTENANCE_INTERVAL).await;
            stream::iter(self.throttles.all()).for_each_concurrent(MAINTENANCE_CONCURRENCY, throttle::recover).await;
            self.flush_quotas().await;
            let now = self.store.now();
            self.throttles.evict(|state| state.is_idle(now));
            self.quotas.evict(QuotaState::is_idle);
        }
    }
}

impl LimitedRequest<'_> {
    fn client<'a>(&self, apis: &'a Apis) -> Option<Client<'a>> {
        let key = apis.key_by_value(self.api_key?).filter(|key| key.enabled)?;
        key.plans.iter().find_map(|id| {
            let plan = &apis.plan(id)?.plan;
            let stage = plan.stages.iter().find(|it| it.api_id == self.api_id && it.stage == self.stage_name)?;
            Some(Client { key, plan, stage })
        })
    }

    /// Returns the entries for the request's method and then for the route's method, each with that method.
    fn settings<'a, T>(&'a self, by_route: &'a BTreeMap<String, T>) -> [Option<(&'a str, &'a T)>; 2] {
        let Route { method, path, .. } = self.route;
        let find = |method: &'a str| Some((method, by_route.get(&format!("{method} {path}"))?));
        if by_route.is_empty() || !self.route.has_method() {
            return [None, by_route.get(path).map(|entry| (method.as_str(), entry))];
        }
        [Some(self.method).filter(|own| *own != method.as_str()).and_then(find), find(method.as_str())]
    }

    /// The methods of an `ANY` route share a bucket unless they have their own limits, so that a client gains nothing
    /// by varying the method.
    fn stage_throttle(&self, bucket: &str) -> Option<(ItemId, Throttle)> {
        let defaults = (self.route.method.as_str(), &self.stage.default_route_settings);
        let mut levels = self.settings(&self.stage.route_settings).into_iter().flatten().chain([defaults]);
        let (method, _) = levels.clone().find(|(_, it)| it.rate_limit.is_some() || it.burst_limit.is_some())?;
        let rate = levels.clone().find_map(|(_, it)| it.rate_limit).unwrap_or(Throttle::ACCOUNT.rate);
        let burst = levels.find_map(|(_, it)| it.burst_limit).unwrap_or(Throttle::ACCOUNT.burst);
        Some((ItemId::of(&[bucket, self.api_id, self.stage_name, method, &self.route.path]), Throttle { rate, burst }))
    }
}

/// An enabled API key, with the usage plan that gives it access to the request's stage.
#[derive(Clone, Copy)]
struct Client<'a> {
    key: &'a Arc<ApiKey>,
    plan: &'a UsagePlan,
    stage: &'a PlanStage,
}

impl Client<'_> {
    fn plan_throttle(self) -> Option<(ItemId, Throttle)> {
        self.plan.throttle.clone().map(|limit| (ItemId::of(&["plan", &self.plan.id, &self.key.id]), limit))
    }

    fn method_throttle(self, request: &LimitedRequest<'_>) -> Option<(ItemId, Throttle)> {
        let Client { key, plan, stage } = self;
        let (method, limit) = request.settings(&stage.throttles).into_iter().flatten().next()?;
        let id = ItemId::of(&["method", &plan.id, &key.id, &stage.api_id, &stage.stage, method, &request.route.path]);
        Some((id, limit.clone()))
    }
}
