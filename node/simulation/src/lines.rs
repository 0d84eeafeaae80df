//! Lines between simulated clusters, each a region: long, lossy, and cut now and then.

use crate::world::World;
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Environment, RegionAddress, RegionError, RegionHandler, Regions};
use stator_item::{NodeId, RegionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// How long a message is under way, one way.
const DELAY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(60));
const LOSS_PER_MILLE: u64 = 10;
/// Messages that arrive twice, the second time later.
const REPEATED_PER_MILLE: u64 = 20;

/// A node that listens to other regions.
struct End {
    environment: Environment,
    handler: Option<Arc<dyn RegionHandler>>,
    /// The regions that its cluster is linked with.
    linked: BTreeSet<RegionId>,
}

/// Sees the sender, the receiver and the body of each message as it is sent. The message is lost if it returns `false`.
type Filter = Box<dyn FnMut(RegionId, RegionId, &Bytes) -> bool + Send>;

/// One direction of a line that carries one message after the other.
struct Bottleneck {
    bytes_per_s: u64,
    busy_until: Instant,
}

/// The lines between all clusters.
pub struct Lines {
    /// Whose dice decide about messages.
    world: Arc<World>,
    ends: Mutex<BTreeMap<(RegionId, NodeId), End>>,
    /// Regions that hear nothing of each other.
    cuts: Mutex<BTreeSet<(RegionId, RegionId)>>,
    /// A region whose messages bear a version that no other one reads yet.
    upgraded: Mutex<Option<RegionId>>,
    bottlenecks: Mutex<BTreeMap<(RegionId, RegionId), Bottleneck>>,
    filter: Mutex<Option<Filter>>,
}

impl Lines {
    pub fn new(world: Arc<World>) -> Arc<Lines> {
        Arc::new(Lines {
            world,
            ends: Mutex::default(),
            cuts: Mutex::default(),
            upgraded: Mutex::default(),
            bottlenecks: Mutex::default(),
            filter: Mutex::default(),
        })
    }

    /// Connects a node in a new life.
    pub fn plug(self: &Arc<Lines>, region: RegionId, node: NodeId, environment: Environment) -> Arc<dyn Regions> {
        self.ends.lock().insert((region, node), End { environment, handler: None, linked: BTreeSet::new() });
        Arc::new(Plug { lines: self.clone(), region, node })
    }

    pub fn unplug(&self, region: RegionId, node: NodeId) {
        self.ends.lock().remove(&(region, node));
    }

    /// Cuts the line between two regions, both ways.
    pub fn cut(&self, one: RegionId, other: RegionId) {
        self.cuts.lock().extend([(one, other), (other, one)]);
    }

    /// Has a region speak as a later release might, until all is mended.
    pub fn upgrade(&self, region: RegionId) {
        *self.upgraded.lock() = Some(region);
    }

    /// Limits the bandwidth for messages from one region to another, until all is mended. Answers are not limited.
    pub fn limit(&self, from: RegionId, to: RegionId, bytes_per_s: u64) {
        self.bottlenecks.lock().insert((from, to), Bottleneck { bytes_per_s, busy_until: Instant::now() });
    }

    /// Shows every message to `filter` from now on.
    pub fn filter(&self, filter: Filter) {
        *self.filter.lock() = Some(filter);
    }

    /// Waits until a message has passed the line's bottleneck. It uses the bandwidth even if its sender gives up, as
    /// bytes in a socket's buffer do.
    async fn transmit(&self, from: RegionId, to: RegionId, bytes: usize) {
        let sent_at = self.bottlenecks.lock().get_mut(&(from, to)).map(|line| {
            let takes = Duration::from_micros(bytes as u64 * 1_000_000 / line.bytes_per_s);
            line.busy_until = line.busy_until.max(Instant::now()) + takes;
            line.busy_until
        });
        if let Some(sent_at) = sent_at {
            tokio::time::sleep_until(sent_at).await;
        }
    }

    pub fn mend_all(&self) {
        self.bottlenecks.lock().clear();
        self.upgraded.lock().take();
        self.cuts.lock().clear();
    }

    /// Carries a message one way; `false`: it never arrives.
    async fn carry(&self, from: RegionId, to: RegionId) -> bool {
        let (delay, is_lost) = self.world.throw(|dice| (dice.between(DELAY.0, DELAY.1), dice.chance(LOSS_PER_MILLE)));
        tokio::time::sleep(delay).await;
        !is_lost && !self.cuts.lock().contains(&(from, to))
    }

    /// Has some node of a region answer, as a task of that node. `None`: no node is there that listens to the sender.
    fn deliver(&self, from: RegionId, to: RegionId, body: Bytes) -> Option<oneshot::Receiver<Result<Bytes, String>>> {
        let ends = self.ends.lock();
        let listens = |end: &End| end.handler.is_some() && end.linked.contains(&from);
        let nodes = ends.range((to, NodeId(0))..=(to, NodeId(u64::MAX))).map(|(_, end)| end);
        let nodes: Vec<&End> = nodes.filter(|end| listens(end)).collect();
        let end = nodes.get(self.world.throw(|dice| dice.below(nodes.len() as u64)) as usize)?;
        let handler = end.handler.clone()?;
        let (answer, answered) = oneshot::channel();
        let answering = async move {
            // The caller may have given up.
            let _ = answer.send(handler.handle(from, body).await);
        };
        end.environment.tasks.spawn("message of a region", Box::pin(answering));
        Some(answered)
    }
}

struct Plug {
    lines: Arc<Lines>,
    region: RegionId,
    node: NodeId,
}

impl Regions for Plug {
    fn call(&self, to: RegionId, body: Bytes, deadline: Duration) -> BoxFuture<'static, Result<Bytes, RegionError>> {
        let (lines, from) = (self.lines.clone(), self.region);
        let body = if *lines.upgraded.lock() == Some(from) { [&[u8::MAX], &body[1..]].concat().into() } else { body };
        Box::pin(async move {
            let attempt = async {
                let passes = lines.filter.lock().as_mut().is_none_or(|filter| filter(from, to, &body));
                lines.transmit(from, to, body.len()).await;
                if !passes || !lines.carry(from, to).await {
                    return std::future::pending().await;
                }
                if lines.world.throw(|dice| dice.chance(REPEATED_PER_MILLE)) {
                    let (late, body) = (lines.clone(), body.clone());
                    tokio::spawn(async move {
                        if late.carry(from, to).await {
                            late.deliver(from, to, body);
                        }
                    });
                }
                let unreachable = |reason: &str| RegionError::Unreachable(to, reason.to_owned());
                let answered = lines.deliver(from, to, body).ok_or_else(|| unreachable("connection refused"))?;
                let answer = answered.await.map_err(|_| unreachable("connection reset"))?;
                if !lines.carry(to, from).await {
                    return std::future::pending().await;
                }
                answer.map_err(|reason| RegionError::Refused(to, reason))
            };
            tokio::time::timeout(deadline, attempt).await.unwrap_or(Err(RegionError::TimedOut(to)))
        })
    }

    fn serve(&self, handler: Arc<dyn RegionHandler>) {
        if let Some(end) = self.lines.ends.lock().get_mut(&(self.region, self.node)) {
            end.handler = Some(handler);
        }
    }

    fn link(&self, regions: Vec<RegionAddress>) {
        if let Some(end) = self.lines.ends.lock().get_mut(&(self.region, self.node)) {
            end.linked = regions.into_iter().map(|region| region.id).collect();
        }
    }
}
