//! Asynchronous invocation: events are accepted, then worked on by the node that leads their queue.

use crate::{
    destinations::{Destinations, EventOutcome, Fate},
    functions::Functions,
    invoke::{Event, reference},
    queue::{EventId, Queued, pieces_for},
    slots::Slots,
};
use parking_lot::Mutex;
use stator_catalog::{EventInvokeConfig, Function, LATEST};
use stator_cluster::Deadline;
use stator_functions::Outcome;
use stator_lambda::LambdaError;
use stator_partition::items::Position;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How old an event may be unless its function says otherwise (Lambda: six hours).
pub(crate) const AGE_S_MAX: u32 = 21_600;
/// How often an event is tried again unless its function says otherwise.
const RETRIES_MAX: u32 = 2;
/// How long one step for an event may take, other than the call of its function.
pub(crate) const STEP_MAX: Duration = Duration::from_secs(10);
/// How often a node tries to store the outcome of a call. After that the function is called again.
const STORE_ATTEMPTS: u64 = 8;
/// How long reading one page of a queue may take.
const LOOK_MAX: Duration = Duration::from_secs(5);
/// Events that are read from the head of a queue.
const HEAD_PAGE: u64 = 32;
/// Events that are read in one step of the scan behind the head.
const SCAN_PAGE: u64 = 256;
/// An event that is due this much later than any retry can be was written by a clock that was ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// Poll intervals between two searches for such events.
const FUTURE_SCAN_POLLS: u32 = 50;

/// The change to the queue after one attempt.
enum Next {
    /// Replace the event by this one, which is due later.
    Postpone(Box<Queued>),
    /// Queue these messages, which their destinations have not taken yet, and remove the event.
    Finish(Vec<Queued>),
}

/// Finds due events and starts a task for each.
struct Dispatcher {
    functions: Arc<Functions>,
    slots: Slots,
    /// Events whose tasks have ended. Their slots are released only between polls, because a page that was read
    /// earlier may still list them, and they would run twice.
    finished: Arc<Mutex<Vec<EventId>>>,
    /// Where the scan of each queue continues.
    cursors: BTreeMap<u64, Position>,
    /// When the scans take their next step, on the elapsed clock.
    next_scan: Duration,
    /// When to search for events from the future, on the elapsed clock.
    next_future_scan: Duration,
    polls: usize,
}

impl Dispatcher {
    /// Starts events from the head of each queue that this node leads. A head may be full of events of functions that
    /// have used up their slots, so a scan also cycles through the rest of each queue.
    async fn poll(&mut self) {
        let finished = std::mem::take(&mut *self.finished.lock());
        for event in &finished {
            self.slots.release(event);
        }
        let mut queues = self.functions.queue.led();
        // The queues take turns, because the first one gets the free slots.
        self.polls = self.polls.wrapping_add(1);
        let first = self.polls % queues.len().max(1);
        queues.rotate_left(first);
        let mut head_ends = Vec::new();
        for queue in queues {
            if self.slots.is_full() {
                return;
            }
            if let Some(end) = self.start_page(queue, None, HEAD_PAGE).await {
                head_ends.push((queue, end));
            }
        }
        let now = self.functions.environment.clock.elapsed();
        if now < self.next_scan {
            return;
        }
        self.next_scan = now + self.functions.settings.events_look_every;
        let mut cursors = std::mem::take(&mut self.cursors);
        for (queue, head_end) in head_ends {
            let after = cursors.remove(&queue).unwrap_or(head_end);
            if let Some(end) = self.start_page(queue, Some(after), SCAN_PAGE).await {
                self.cursors.insert(queue, end);
            }
        }
        if now >= self.next_future_scan && !self.start_future_events().await {
            self.next_future_scan = now + self.functions.settings.events_look_every * FUTURE_SCAN_POLLS;
        }
    }

    /// Starts events that were written while a clock was ahead. They would otherwise wait until the corrected clock
    /// has caught up, which may take years. Returns whether there are any.
    async fn start_future_events(&mut self) -> bool {
        let (wait, mut has_any) = (self.functions.settings.wait_max() + CLOCK_SKEW_MAX, false);
        for queue in self.functions.queue.led() {
            let deadline = self.functions.deadline(LOOK_MAX);
            let events = self.functions.queue.due_after(queue, wait, HEAD_PAGE, deadline).await.unwrap_or_default();
            has_any |= !events.is_empty();
            self.start(events);
        }
        has_any
    }

    /// Starts those due events of one page that get a slot. Returns the page's end if more events may follow.
    async fn start_page(&mut self, queue: u64, after: Option<Position>, events_max: u64) -> Option<Position> {
        let deadline = self.functions.deadline(LOOK_MAX);
        let page = self.functions.queue.due(queue, after, events_max, deadline).await;
        let (events, end) = page.inspect_err(|refusal| tracing::debug!(queue, %refusal, "cannot read a queue")).ok()?;
        self.start(events);
        end
    }

    /// Starts those events that get a slot.
    fn start(&mut self, events: Vec<Queued>) {
        for queued in events {
            let id = queued.id();
            if !self.slots.take(&id, &queued.function) {
                continue;
            }
            self.functions.metrics.events_in_flight.inc();
            let (functions, finished) = (self.functions.clone(), self.finished.clone());
            let work = async move {
                functions.work(queued).await;
                finished.lock().push(id);
                functions.metrics.events_in_flight.dec();
                functions.wake.notify_one();
            };
            self.functions.environment.tasks.spawn("function event", Box::pin(work));
        }
    }
}

impl Functions {
    /// Accepts an event for a function. The event is durable when this returns.
    pub(crate) async fn accept(
        &self,
        function: &Function,
        qualifier: Option<&str>,
        event: Event,
        deadline: Deadline,
    ) -> Result<(), LambdaError> {
        let queued = Queued::new(function, qualifier, event, self.environment.clock.wall_ms());
        self.enqueue(queued, deadline).await?;
        self.metrics.events_accepted.inc();
        self.wake.notify_one();
        Ok(())
    }

    /// Stores an event. After an error a task deletes the pieces of its payload, so a retry needs a new request id.
    async fn enqueue(&self, queued: Queued, deadline: Deadline) -> Result<(), LambdaError> {
        let (request_id, pieces) = (queued.event.request_id.clone(), pieces_for(queued.event.payload.len()));
        let outcome = self.queue.accept(queued, deadline).await;
        if outcome.is_err()
            && pieces > 0
            && let Some(me) = self.me()
        {
            self.environment.tasks.spawn("event cleanup", Box::pin(me.delete_unused_pieces(request_id, pieces)));
        }
        outcome
    }

    async fn delete_unused_pieces(self: Arc<Functions>, request_id: String, pieces: u64) {
        for failures in 0..STORE_ATTEMPTS {
            // Wait first, because a write that timed out may still be in flight.
            self.environment.sleep(self.settings.backoff(failures)).await;
            if self.queue.delete_pieces(&request_id, pieces, self.deadline(STEP_MAX)).await.is_ok() {
                return;
            }
        }
        tracing::warn!(request = %request_id, "cannot delete the payload of a refused event; it stays on disk");
    }

    /// Runs for as long as the node does.
    pub(crate) async fn work_on_events(self: Arc<Functions>) {
        let mut dispatcher = Dispatcher {
            functions: self.clone(),
            slots: Slots::new(self.settings.events_max),
            finished: Arc::default(),
            cursors: BTreeMap::new(),
            next_scan: Duration::ZERO,
            next_future_scan: Duration::ZERO,
            polls: 0,
        };
        loop {
            let look_every = self.settings.events_look_every;
            self.environment.timeout(look_every, self.wake.notified()).await;
            dispatcher.poll().await;
        }
    }

    /// Makes one attempt with an event, and then removes it from the queue or postpones it. If that keeps failing, the
    /// event stays in the queue and is found again.
    async fn work(&self, mut queued: Queued) {
        let mut next = self.attempt(&mut queued).await.unwrap_or_else(|error| {
            tracing::debug!(function = %queued.function, %error, "an event is postponed");
            let wait = self.settings.backoff(queued.throttles);
            Next::Postpone(Box::new(queued.after_throttle(self.environment.clock.wall_ms(), wait)))
        });
        for failures in 0..STORE_ATTEMPTS {
            let Err(error) = self.update_queue(&queued, &mut next).await else { return };
            tracing::warn!(function = %queued.function, request = %queued.event.request_id, %error,
                "cannot store the outcome of an event; it may run again");
            self.environment.sleep(self.settings.backoff(failures)).await;
            if !self.queue.leads(queued.queue) {
                return;
            }
        }
    }

    /// Calls the function, or sends a queued message to its destination. An error is temporary, and does not count as
    /// a failure of the function.
    async fn attempt(&self, queued: &mut Queued) -> Result<Next, LambdaError> {
        if !self.queue.load_payload(queued, self.deadline(STEP_MAX)).await? {
            tracing::debug!(request = %queued.event.request_id, "removing a copy of a finished event");
            return Ok(Next::Finish(Vec::new()));
        }
        let queued = &*queued;
        let destinations = Destinations { functions: self, owner: self.owner()? };
        if queued.delivery.is_some() {
            destinations.deliver(queued).await?;
            return Ok(Next::Finish(Vec::new()));
        }
        let Some(function) = self.function_of(queued).await? else {
            destinations.report_discard(queued, "FunctionDeleted", false);
            return Ok(Next::Finish(Vec::new()));
        };
        let Some(fate) = self.try_event(queued, &function).await? else {
            let wait = self.settings.retry_waits[usize::from(queued.failures > 0)];
            return Ok(Next::Postpone(Box::new(queued.after_failure(self.environment.clock.wall_ms(), wait))));
        };
        Ok(Next::Finish(destinations.notify(EventOutcome { queued, function: &function, fate: &fate }).await))
    }

    /// The function that accepted the event; `None` if it, or the event's version or alias, is deleted.
    async fn function_of(&self, queued: &Queued) -> Result<Option<Arc<Function>>, LambdaError> {
        let Some(reference) = reference(&queued.function, queued.qualifier.as_deref()) else { return Ok(None) };
        let function = match self.known(&reference, self.deadline(STEP_MAX)).await {
            Ok(function) => function,
            Err(LambdaError::Refused(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        match queued.function_id {
            Some(id) if id < function.id => Ok(None),
            // Ids only grow, so this node's catalog is behind.
            Some(id) if id > function.id => Err(LambdaError::internal()),
            _ => Ok(Some(function)),
        }
    }

    /// Calls the function once; `None` if it failed and has retries left.
    async fn try_event(&self, queued: &Queued, function: &Arc<Function>) -> Result<Option<Fate>, LambdaError> {
        let settings = event_settings(function, queued.qualifier.as_deref());
        let age_ms = self.age.now_ms().saturating_sub(queued.accepted_ms);
        if age_ms > u64::from(settings.age_s_max.unwrap_or(AGE_S_MAX)) * 1_000 {
            return Ok(Some(Fate::TooOld));
        }
        let is_last = queued.failures >= u64::from(settings.retries_max.unwrap_or(RETRIES_MAX));
        match self.run(function.clone(), queued.qualifier.clone(), queued.event.clone()).await {
            Ok(ran) if matches!(ran.invoked.outcome, Outcome::Answered { .. }) => Ok(Some(Fate::Answered(ran))),
            Ok(ran) => Ok(is_last.then_some(Fate::Failed(ran))),
            Err(LambdaError::RecursiveInvocation(_)) => Ok(Some(Fate::Looped)),
            Err(error) => Err(error),
        }
    }

    /// Safe to repeat after an error: messages that were stored are taken out of `next`.
    async fn update_queue(&self, queued: &Queued, next: &mut Next) -> Result<(), LambdaError> {
        let deadline = self.deadline(STEP_MAX);
        match next {
            Next::Postpone(later) => self.queue.postpone(queued, later, deadline).await?,
            Next::Finish(messages) => {
                while let Some(mut message) = messages.last().cloned() {
                    message.event.request_id = self.new_request_id();
                    self.enqueue(message, deadline).await?;
                    messages.pop();
                }
                self.queue.finish(queued, deadline).await?;
            }
        }
        Ok(())
    }
}

/// The settings for events of a qualifier.
pub(crate) fn event_settings(function: &Function, qualifier: Option<&str>) -> EventInvokeConfig {
    function.event_invoke_configs.get(qualifier.unwrap_or(LATEST)).cloned().unwrap_or_default()
}
