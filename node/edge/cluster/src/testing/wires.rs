//! The network: a call takes a millisecond, unless a rule of the test gives it another fate.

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
    /// On the elapsed clocks, which all show the same.
    pub at: Duration,
    pub said: Said,
}

pub(crate) enum Said {
    Catalog(Message),
    Forward(Forwarded),
    Raft,
}

impl Call {
    pub fn is_watch(&self) -> bool {
        matches!(self.said, Said::Catalog(Message::Watch { .. }))
    }
}

#[derive(Clone)]
pub(crate) enum Fate {
    Lost,
    /// There is no connection, which the sender notices after a millisecond.
    NotSent,
    /// The receiver does its part, and the answer takes so long.
    Late(Duration),
    /// The test answers instead, after that time.
    Answered(Duration, Bytes),
}

impl Fate {
    pub fn answer(after: Duration, answer: &Answer) -> Fate {
        Fate::Answered(after, encode(answer))
    }

    pub fn outcome(outcome: Result<Reply, Refusal>) -> Fate {
        Fate::Answered(ms(1), codec::encode_outcome(&outcome).into())
    }
}

type Rule = Box<dyn FnMut(&Call) -> Option<Fate> + Send>;
type Endpoint = (Environment, BTreeMap<Service, Arc<dyn Handler>>);

pub(crate) struct Wires {
    /// It is always right.
    pub clock: Arc<TestClock>,
    /// Which node was told which address of which other one.
    pub addresses: Mutex<BTreeMap<(u64, u64), String>>,
    endpoints: Mutex<BTreeMap<NodeId, Endpoint>>,
    rules: Mutex<Vec<Rule>>,
    calls: Mutex<Vec<Call>>,
}

impl Wires {
    pub(super) fn new() -> Arc<Wires> {
        let (addresses, endpoints, rules, calls) = Default::default();
        Arc::new(Wires { clock: TestClock::new(), addresses, endpoints, rules, calls })
    }

    pub(super) fn plug(self: &Arc<Wires>, node: NodeId, environment: Environment) -> Arc<dyn Network> {
        self.endpoints.lock().insert(node, (environment, BTreeMap::new()));
        Arc::new(Plug(self.clone(), node))
    }

    pub(super) fn unplug(&self, node: NodeId) {
        self.endpoints.lock().remove(&node);
    }

    /// Later rules are asked first.
    pub fn rule(&self, rule: impl FnMut(&Call) -> Option<Fate> + Send + 'static) {
        self.rules.lock().push(Box::new(rule));
    }

    /// Ends all rules.
    pub fn mend(&self) {
        self.rules.lock().clear();
    }

    pub fn isolate(&self, id: u64) {
        self.rule(move |call| ((call.from == id) != (call.to == id)).then_some(Fate::Lost));
    }

    /// Answers messages in the place of a node.
    pub fn answer(&self, id: u64, mut answer: impl FnMut(&Message) -> Option<Answer> + Send + 'static) {
        self.rule(move |call| match &call.said {
            Said::Catalog(message) if call.to == id => Some(Fate::answer(ms(2), &answer(message)?)),
            _ => None,
        });
    }

    /// The fate of the node's questions for a newer catalog.
    pub fn watches_of(&self, id: u64, fate: Fate) {
        self.rule(move |call| (call.from == id && call.is_watch()).then(|| fate.clone()));
    }

    /// The fates of the next forwarded commands. Further ones are lost.
    pub fn script(&self, fates: impl IntoIterator<Item = Fate>) {
        let mut fates: VecDeque<Fate> = fates.into_iter().collect();
        self.calls.lock().clear();
        self.rule(move |call| matches!(call.said, Said::Forward(_)).then(|| fates.pop_front().unwrap_or(Fate::Lost)));
    }

    /// Looks at the calls since the last look or script.
    pub fn take<T>(&self, look: impl FnMut(Call) -> Option<T>) -> Vec<T> {
        self.calls.lock().drain(..).filter_map(look).collect()
    }

    fn fate(&self, from: NodeId, to: NodeId, service: Service, body: &[u8]) -> Fate {
        let environment = Environment { clock: self.clock.clone(), ..Environment::system() };
        let said = match service {
            Service::Catalog => Said::Catalog(decode(body).unwrap()),
            Service::Forward => Said::Forward(forward::decode(body, &environment).unwrap()),
            _ => Said::Raft,
        };
        let call = Call { from: from.0, to: to.0, at: self.clock.elapsed(), said };
        let fate = self.rules.lock().iter_mut().rev().find_map(|rule| rule(&call));
        self.calls.lock().push(call);
        fate.unwrap_or(Fate::Late(ms(1)))
    }

    /// Has the receiver answer in a task of its own. `None`: it is down.
    async fn deliver(&self, from: NodeId, to: NodeId, service: Service, body: Bytes) -> Option<Bytes> {
        let (environment, handlers) = self.endpoints.lock().get(&to)?.clone();
        let (answering, (tell, answer)) = (handlers.get(&service)?.handle(from, body), oneshot::channel());
        environment.tasks.spawn("message", Box::pin(async move { _ = tell.send(answering.await) }));
        answer.await.ok()?.ok()
    }
}

struct Plug(Arc<Wires>, NodeId);

impl Network for Plug {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        within: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        let (wires, from) = (self.0.clone(), self.1);
        let call = async move {
            let (delay, answer) = match wires.fate(from, to, service, &body) {
                Fate::Lost => pending().await,
                Fate::NotSent => {
                    sleep(ms(1)).await;
                    return Err(NetworkError::NotSent(to, "connection refused".to_owned()));
                }
                Fate::Late(delay) => (delay, wires.deliver(from, to, service, body).await),
                Fate::Answered(delay, answer) => (delay, Some(answer)),
            };
            sleep(delay).await;
            answer.ok_or_else(|| NetworkError::Unreachable(to, "it is down".to_owned()))
        };
        Box::pin(async move { tokio::time::timeout(within, call).await.unwrap_or(Err(NetworkError::TimedOut(to))) })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        self.0.endpoints.lock().get_mut(&self.1).unwrap().1.insert(service, handler);
    }

    fn introduce(&self, node: NodeId, address: &str) {
        self.0.addresses.lock().insert((self.1.0, node.0), address.to_owned());
    }
}
