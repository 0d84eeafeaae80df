//! Rules for the test network. A call takes one millisecond, unless a test rule drops, delays or answers it.

use super::*;
use crate::{
    catalog::{decode, encode},
    forward::{self, Forwarded},
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_commands::codec;
use stator_environment::{NetworkError, Service};
use stator_testkit::{Links, environment};
use std::{collections::VecDeque, future::pending};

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
    /// A forwarded command that only looks for a leader. Scripts do not apply to it.
    Probe,
    Raft,
}

impl Call {
    pub fn is_watch(&self) -> bool {
        matches!(self.payload, Payload::Catalog(Message::Watch { .. } | Message::WatchChanges { .. }))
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

/// Links that record every call and deliver it as the test's rules decide.
pub(crate) struct ScriptedLinks {
    /// The reference clock, which is never skewed.
    pub clock: Arc<TestClock>,
    rules: Mutex<Vec<Rule>>,
    calls: Mutex<Vec<Call>>,
}

impl ScriptedLinks {
    pub(super) fn new() -> ScriptedLinks {
        ScriptedLinks { clock: TestClock::new(), rules: Mutex::default(), calls: Mutex::default() }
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
        let environment = environment(self.clock.clone());
        let payload = match service {
            Service::Catalog => Payload::Catalog(decode(body).unwrap()),
            Service::Forward => {
                let sent = forward::decode(body, &environment).unwrap();
                let is_brief = sent.request.deadline <= self.clock.elapsed() + ms(200);
                let is_probe = is_brief && matches!(*sent.request.command, Command::GetLatestStartTs(_));
                if is_probe { Payload::Probe } else { Payload::Forward(sent) }
            }
            _ => Payload::Raft,
        };
        let call = Call { from: from.0, to: to.0, at: self.clock.elapsed(), payload };
        let delivery = self.rules.lock().iter_mut().rev().find_map(|rule| rule(&call));
        self.calls.lock().push(call);
        delivery.unwrap_or(Delivery::Late(ms(1)))
    }
}

impl Links for ScriptedLinks {
    async fn transmit(&self, message: stator_testkit::Message) -> Result<Bytes, NetworkError> {
        let to = message.to;
        let (delay, response) = match self.delivery(message.from, to, message.service, &message.body) {
            Delivery::Lost => pending().await,
            Delivery::NotSent => (ms(1), Err(NetworkError::NotSent(to, "connection refused".to_owned()))),
            Delivery::Late(delay) => {
                let down = |_| NetworkError::Unreachable(to, "the node is down".to_owned());
                (delay, message.deliver().await.map_err(down))
            }
            Delivery::Answered(delay, response) => (delay, Ok(response)),
        };
        sleep(delay).await;
        response
    }
}
