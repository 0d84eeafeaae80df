//! Checks each received message against the guarantees in `docs/design/messages.md`:
//!
//! - Only a message that was sent arrives, and not before its due time.
//! - A queue stores each message once, so each receive count occurs once. Invocation records may repeat.
//! - A message stays hidden for its visibility timeout, and a deleted one never returns.
//! - A FIFO queue returns a message only after, or together with, all earlier ones of its group.
//! - An acknowledged message stays until a receiver deletes it.

use super::routes::{RECEIVES_MAX, Route, is_failing, is_fifo};
use serde_json::{Value as Json, json};
use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

/// Nodes count time in whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// The identity of a message on its route. Its text is a JSON object, because a bus requires one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Body {
    pub sender: u64,
    pub number: u64,
}

impl Body {
    /// Returns a name for the message's schedule or deduplication id.
    pub fn name(self) -> String {
        format!("{}-{}", self.sender, self.number)
    }
}

impl fmt::Display for Body {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        json!({"sender": self.sender, "number": self.number}).fmt(formatter)
    }
}

impl FromStr for Body {
    type Err = String;

    fn from_str(text: &str) -> Result<Body, String> {
        let body: Json = serde_json::from_str(text).unwrap_or_default();
        let parts = body["sender"].as_u64().zip(body["number"].as_u64());
        parts.map(|(sender, number)| Body { sender, number }).ok_or_else(|| format!("{text} was never sent"))
    }
}

/// A message in a response, with its `MessageId` and `ApproximateReceiveCount`.
#[derive(Debug)]
pub(super) struct Received {
    pub body: Body,
    pub id: String,
    pub count: u64,
}

/// The simulated times between which a request took effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub started: Duration,
    pub ended: Duration,
}

/// The history of a message in one queue.
#[derive(Default)]
struct Message {
    due: Duration,
    /// Whether the message is known to be in the queue, or on its way there.
    is_expected: bool,
    /// Whether a receiver has sent a deletion, or the function has processed the message.
    is_consumed: bool,
    /// The receives by message id and receive count.
    receives: BTreeMap<(String, u64), Receive>,
}

struct Receive {
    span: Span,
    /// The earliest end of the visibility timeout.
    hidden_until: Duration,
    /// The time at which a deletion with this receive's handle was acknowledged.
    deleted: Option<Duration>,
}

pub(super) struct Checker {
    /// Whether all clocks are correct. Otherwise timeouts may end early, and deduplication ids may be forgotten.
    is_time_steady: bool,
    queues: BTreeMap<&'static str, BTreeMap<Body, Message>>,
}

impl Checker {
    pub fn new(is_time_steady: bool) -> Checker {
        Checker { is_time_steady, queues: BTreeMap::new() }
    }

    fn message(&mut self, queue: &'static str, body: Body) -> &mut Message {
        self.queues.entry(queue).or_default().entry(body).or_default()
    }

    fn receive(&mut self, queue: &'static str, received: &Received) -> &mut Receive {
        let receives = &mut self.message(queue, received.body).receives;
        receives.get_mut(&(received.id.clone(), received.count)).expect("the receive was recorded")
    }

    pub fn sending(&mut self, queues: impl Iterator<Item = &'static str>, body: Body, due: Duration) {
        queues.for_each(|queue| self.message(queue, body).due = due);
    }

    pub fn acknowledged(&mut self, destinations: &[&'static str], body: Body) {
        destinations.iter().for_each(|queue| self.message(queue, body).is_expected = true);
    }

    /// Records that a schedule had computed its next run by `now`. It must not skip a run that was not yet due then.
    pub fn timer_set(&mut self, queue: &'static str, body: Body, due: Duration, now: Duration) {
        if self.is_time_steady && now + ROUNDING < due {
            self.message(queue, body).is_expected = true;
        }
    }

    /// Returns the number of a sender's messages that have been consumed.
    pub fn consumed_count(&self, queue: &str, sender: u64) -> usize {
        let messages = self.queues.get(queue).into_iter().flatten();
        messages.filter(|(body, message)| body.sender == sender && message.is_consumed).count()
    }

    pub fn releasing(&mut self, queue: &'static str, received: &Received) {
        self.receive(queue, received).hidden_until = Duration::ZERO;
    }

    pub fn deleting(&mut self, queue: &'static str, received: &Received) {
        self.message(queue, received.body).is_consumed = true;
    }

    pub fn deleted(&mut self, queue: &'static str, received: &Received, at: Duration) {
        self.receive(queue, received).deleted = Some(at);
    }

    /// Checks and records the messages of one response.
    pub fn received(
        &mut self,
        queue: &'static str,
        batch: &[Received],
        span: Span,
        visibility_timeout: Duration,
    ) -> Result<(), String> {
        for (at, received) in batch.iter().enumerate() {
            let is_in_batch = |body: Body| batch[..at].iter().any(|other| other.body == body);
            self.check_order(queue, received.body, is_in_batch)
                .and_then(|()| self.check_receive(queue, received, span))
                .map_err(|violation| format!("{received:?} in {span:?}: {violation}"))?;
            let message = self.message(queue, received.body);
            message.is_expected |= !is_failing(queue);
            let receive = Receive { span, hidden_until: span.started + visibility_timeout, deleted: None };
            message.receives.insert((received.id.clone(), received.count), receive);
        }
        Ok(())
    }

    /// Checks and records all messages that a function has processed, in order.
    pub fn processed<'a>(&mut self, queue: &'static str, bodies: impl Iterator<Item = &'a str>) -> Result<(), String> {
        for body in bodies {
            let body = body.parse()?;
            self.check_order(queue, body, |_| false).map_err(|violation| format!("{queue}: {body}: {violation}"))?;
            self.message(queue, body).is_consumed = true;
        }
        Ok(())
    }

    /// Describes the first expected message that has not been consumed.
    pub fn missing(&self) -> Option<String> {
        self.queues.iter().find_map(|(queue, messages)| {
            let (body, message) = messages.iter().find(|(_, message)| message.is_expected && !message.is_consumed)?;
            Some(format!("{body} is missing in queue {queue}, after {} receives", message.receives.len()))
        })
    }

    /// Checks that the message was sent, and on a FIFO queue that no earlier one of its group is still waiting.
    fn check_order(&self, queue: &str, body: Body, is_in_batch: impl Fn(Body) -> bool) -> Result<(), String> {
        let messages = self.queues.get(queue).filter(|all| all.contains_key(&body)).ok_or("it was never sent")?;
        let mut earlier = messages.range(Body { number: 0, ..body }..body).filter(|_| is_fifo(queue));
        match earlier.find(|(other, message)| !message.is_consumed && !is_in_batch(**other)) {
            Some((other, _)) => Err(format!("it overtook {other}")),
            None => Ok(()),
        }
    }

    fn check_receive(&self, queue: &str, received: &Received, span: Span) -> Result<(), String> {
        let message = &self.queues[queue][&received.body];
        let is_early = |ended: Duration, due: Duration| self.is_time_steady && ended + ROUNDING < due;
        if is_early(span.ended, message.due) {
            return Err(format!("it is due only at {:?}", message.due));
        }
        if is_failing(queue) && received.count > RECEIVES_MAX {
            return Err("it should have moved to the dead-letter queue".to_owned());
        }
        // Copies of an invocation record can share their message id, so their receives cannot be told apart.
        if Route::Invocation.destinations().contains(&queue) {
            return Ok(());
        }
        for ((id, count), other) in &message.receives {
            let violation = if *id != received.id {
                (self.is_time_steady || !is_fifo(queue)).then_some("is a second copy")
            } else if *count == received.count {
                Some("has the same receive count")
            } else if *count > received.count {
                (other.span.ended < span.started).then_some("was earlier, but has a higher receive count")
            } else if *count + 1 < received.count {
                // A receive in between may have ended the timeout, or invalidated the handle.
                None
            } else if other.deleted.is_some_and(|deleted| deleted < span.started) {
                Some("had deleted it")
            } else {
                is_early(span.ended, other.hidden_until).then_some("still hides it")
            };
            if let Some(violation) = violation {
                return Err(format!("receive {count} of {id} in {:?} {violation}", other.span));
            }
        }
        Ok(())
    }
}
