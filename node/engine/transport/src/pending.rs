//! The calls on one link that are awaiting a response.
//!
//! Every call completes exactly once: when its response arrives, when the caller cancels it, or when the link closes.

use bytes::Bytes;
use parking_lot::Mutex;
use stator_proto::link::{Frame, frame::Kind};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::oneshot;

/// The reason why a call on a link failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// The receiver refused the request.
    Refused(String),
    /// The link closed after its handshake, so the request may have arrived.
    Lost(String),
    /// The link closed before its handshake was complete, so the request was never sent.
    NotSent(String),
}

/// Why and when a link closed.
#[derive(Clone, Debug)]
pub(crate) struct LinkEnd {
    pub reason: String,
    /// The monotonic time at which the link closed.
    pub at: Duration,
    /// How long the link was open after its handshake. `None` if the handshake never completed.
    pub uptime: Option<Duration>,
}

/// The reason why a call could not be registered.
pub(crate) enum RegisterError {
    Full,
    Ended(LinkEnd),
}

type ResponseReceiver = oneshot::Receiver<Result<Bytes, Failure>>;

#[derive(Default)]
pub(crate) struct PendingCalls(Mutex<State>);

#[derive(Default)]
struct State {
    last: u64,
    calls: BTreeMap<u64, oneshot::Sender<Result<Bytes, Failure>>>,
    end: Option<LinkEnd>,
}

impl PendingCalls {
    /// Registers a new call. Returns its id and the receiver for its response.
    pub fn register(&self, calls_max: usize) -> Result<(u64, ResponseReceiver), RegisterError> {
        let mut state = self.0.lock();
        if let Some(end) = &state.end {
            return Err(RegisterError::Ended(end.clone()));
        }
        if state.calls.len() >= calls_max {
            return Err(RegisterError::Full);
        }
        state.last += 1;
        let call = state.last;
        let (sender, answer) = oneshot::channel();
        state.calls.insert(call, sender);
        Ok((call, answer))
    }

    /// Unregisters a call whose caller has stopped waiting.
    pub fn cancel(&self, call: u64) {
        self.0.lock().calls.remove(&call);
    }

    /// Delivers each response to its caller. Responses to cancelled calls are dropped.
    pub fn complete(&self, frames: Vec<Frame>) {
        let mut state = self.0.lock();
        for frame in frames {
            let Some(caller) = state.calls.remove(&frame.call) else { continue };
            let outcome = match frame.kind() {
                Kind::Answer => Ok(frame.body),
                Kind::Refusal => Err(Failure::Refused(String::from_utf8_lossy(&frame.body).into_owned())),
                Kind::Request | Kind::Unspecified => {
                    Err(Failure::Refused("the response frame has an unexpected kind".to_owned()))
                }
            };
            // Sending fails only if the caller has just stopped waiting.
            let _ = caller.send(outcome);
        }
    }

    /// Marks the link as closed, fails all pending calls, and rejects new calls.
    pub fn end(&self, end: LinkEnd) {
        let mut state = self.0.lock();
        let reason = end.reason.clone();
        let failure = if end.uptime.is_some() { Failure::Lost(reason) } else { Failure::NotSent(reason) };
        for caller in std::mem::take(&mut state.calls).into_values() {
            let _ = caller.send(Err(failure.clone()));
        }
        state.end = Some(end);
    }

    /// Returns why and when the link closed, or `None` if it has not closed.
    pub fn ended(&self) -> Option<LinkEnd> {
        self.0.lock().end.clone()
    }
}
