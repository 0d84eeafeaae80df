//! The test network. A call takes one millisecond, unless a test rule drops, delays or answers it.

use super::*;
use crate::{
    catalog::{decode, encode},
    forward::{self, Forwarded},
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Environment, Handler, Network, NetworkError, Service};
use stator_partition::codec;
use std::{collections::VecDeque, future::pending};
use tokio::sync::oneshot;

pub(crate) struct Call {
    pub from: u64,
    pub to: u64,
    /// The time of the call on the monotonic clock, which is the same on all test nodes.
    pub at: Duration,
    pub payload: Payload,
}

pub(crate) enum Payload {
    Catalog(Message),
    Forward(Forwarded),
    Raft,
}

impl Call {
    pub fn is_watch(&self) -> bool {
        matches!(self.payload, Payload::Catalog(Message::Watch { .. }))
    }
}

#[derive(Clone)]
pub(crate) enum Delivery {
    Lost,
    /// The call fails after one millisecond because there is no connection.
    NotSent,
    /// The receiver handles the call, and the response is delayed by this duration.
    Late(Duration),
    /// The call is not delivered. The sender gets these bytes as the response after the given delay.
    Answered(Duration, Bytes),
}

impl Delivery {
    pub fn answer(after: Duration, answer: &Answer) -> Delivery {
        Delivery::Answered(after, encode(answer))
    }

    pub fn outcome(outcome: Result<Reply, Refusal>) -> Delivery {
        Delivery::Answered(ms(1), codec::encode_outcome(&outcome).into())
    }
}

type Rule = Box<dyn FnMut(&Call) -> Option<Delivery> + Send>;
type Endpoint = (Environment, BTreeMap<Service, Arc<dyn Handler>>);

pub(crate) struct TestNetwork {
    /// The reference clock, which is never skewed.
    pub clock: Arc<TestClock>,
    /// The peer addresses that each node passed to the network, keyed by (node, peer).
    pub addresses: Mutex<BTreeMap<(u64, u64), String>>,
    endpoints: Mutex<BTreeMap<NodeId, Endpoint>>,
    rules: Mutex<Vec<Rule>>,
    calls: Mutex<Vec<Call>>,
}

impl TestNetwork {
    pub(super) fn new() -> Arc<TestNetwork> {
        let (addresses, endpoints, rules, calls) = Default::default();
        Arc::new(TestNetwork { clock: TestClock::new(), addresses, endpoints, rules, calls })
    }

    pub(super) fn connect(self: &Arc<TestNetwork>, node: NodeId, environment: Environment) -> Arc<dyn Network> {
        self.endpoints.lock().insert(node, (environment, BTreeMap::new()));
        Arc::new(NodeNetwork(self.clone(), node))
    }

    pub(super) fn disconnect(&self, node: NodeId) {
        self.endpoints.lock().remove(&node);
    }

    /// Adds a rule that decides how calls are delivered. Later rules take precedence.
    pub fn rule(&self, rule: impl FnMut(&Call) -> Option<Delivery> + Send + 'static) {
        self.rules.lock().push(Box::new(rule));
    }

    /// Removes all rules, so that calls are delivered normally again.
    pub fn heal(&self) {
        self.rules.lock().clear();
    }

    pub fn isolate(&self, id: u64) {
        self.rule(move |call| ((call.from == id) != (call.to == id)).then_some(Delivery::Lost));
    }

    /// Adds a rule that responds to catalog service requests on behalf of the node `id`.
    pub fn answer(&self, id: u64, mut answer: impl FnMut(&Message) -> Option<Answer> + Send + 'static) {
        self.rule(move |call| match &call.payload {
            Payload::Catalog(message) if call.to == id => Some(Delivery::answer(ms(2), &answer(message)?)),
            _ => None,
        });
    }

    /// Sets how the catalog long polls sent by the node `id` are delivered.
    pub fn set_watch_delivery(&self, id: u64, delivery: Delivery) {
        self.rule(move |call| (call.from == id && call.is_watch()).then(|| delivery.clone()));
    }

    /// Scripts the delivery of the next forwarded commands, and clears the recorded calls. Commands beyond the script
    /// are lost.
    pub fn script(&self, deliveries: impl IntoIterator<Item = Delivery>) {
        let mut deliveries: VecDeque<Delivery> = deliveries.into_iter().collect();
        self.calls.lock().clear();
        self.rule(move |call| {
            matches!(call.payload, Payload::Forward(_)).then(|| deliveries.pop_front().unwrap_or(Delivery::Lost))
        });
    }

    /// Drains the recorded calls, and returns the values that the closure extracts from them.
    pub fn take<T>(&self, extract: impl FnMut(Call) -> Option<T>) -> Vec<T> {
        self.calls.lock().drain(..).filter_map(extract).collect()
    }

    fn delivery(&self, from: NodeId, to: NodeId, service: Service, body: &[u8]) -> Delivery {
        let environment = Environment { clock: self.clock.clone(), ..Environment::system() };
        let payload = match service {
            Service::Catalog => Payload::Catalog(decode(body).unwrap()),
            Service::Forward => Payload::Forward(forward::decode(body, &environment).unwrap()),
            _ => Payload::Raft,
        };
        let call = Call { from: from.0, to: to.0, at: self.clock.elapsed(), payload };
        let delivery = self.rules.lock().iter_mut().rev().find_map(|rule| rule(&call));
        self.calls.lock().push(call);
        delivery.unwrap_or(Delivery::Late(ms(1)))
    }

    /// Runs the receiver's handler in its own task and returns the response, or `None` if the receiver is down.
    async fn deliver(&self, from: NodeId, to: NodeId, service: Service, body: Bytes) -> Option<Bytes> {
        let (environment, handlers) = self.endpoints.lock().get(&to)?.clone();
        let (answering, (sender, answer)) = (handlers.get(&service)?.handle(from, body), oneshot::channel());
        environment.tasks.spawn("message", Box::pin(async move { _ = sender.send(answering.await) }));
        answer.await.ok()?.ok()
    }
}

struct NodeNetwork(Arc<TestNetwork>, NodeId);

impl Network for NodeNetwork {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        within: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        let (network, from) = (self.0.clone(), self.1);
        let call = async move {
            let (delay, answer) = match network.delivery(from, to, service, &body) {
                Delivery::Lost => pending().await,
                Delivery::NotSent => {
                    sleep(ms(1)).await;
                    return Err(NetworkError::NotSent(to, "connection refused".to_owned()));
                }
                Delivery::Late(delay) => (delay, network.deliver(from, to, service, body).await),
                Delivery::Answered(delay, answer) => (delay, Some(answer)),
            };
            sleep(delay).await;
            answer.ok_or_else(|| NetworkError::Unreachable(to, "the node is down".to_owned()))
        };
        Box::pin(async move { tokio::time::timeout(within, call).await.unwrap_or(Err(NetworkError::TimedOut(to))) })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        self.0.endpoints.lock().get_mut(&self.1).unwrap().1.insert(service, handler);
    }

    fn register_peer(&self, node: NodeId, address: &str) {
        self.0.addresses.lock().insert((self.1.0, node.0), address.to_owned());
    }
}
