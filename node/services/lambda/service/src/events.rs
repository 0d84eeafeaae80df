//! Asynchronous invocation. Events are stored in queues in a system table. Each queue is processed by the node that
//! leads the partition that stores it.

use crate::{
    destinations::{Destinations, FinalOutcome, FinishedEvent},
    functions::Functions,
    invoke::{Event, reference},
    queue::{EventId, QueueEntry, chunk_count},
    slots::Slots,
};
use parking_lot::Mutex;
use stator_cluster::Deadline;
use stator_commands::items::Position;
use stator_functions::Outcome;
use stator_lambda_api::LambdaError;
use stator_lambda_state::{EventInvokeConfig, Function, LATEST};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Default maximum age of an asynchronous event in seconds (Lambda: six hours).
pub(crate) const AGE_S_MAX: u32 = 21_600;
/// Default number of retries after a function fails on an asynchronous event.
const RETRIES_MAX: u32 = 2;
/// Timeout for each step of processing an event, except for the function call itself.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of attempts to store a call's outcome. If all fail, the function is called again.
const STORE_ATTEMPTS: u64 = 8;
/// Timeout for reading one page of an event queue.
const PAGE_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of events read from the head of a queue in each poll.
const HEAD_PAGE: u64 = 32;
/// Number of events read in each step of the scan through the rest of a queue.
const SCAN_PAGE: u64 = 256;
/// If an event's due time exceeds the longest retry delay by more than this, the node that queued it must have had a
/// clock that was ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// Number of poll intervals between scans for events that are dated too far in the future, because the node that queued
/// them had a clock that was ahead.
const FUTURE_SCAN_POLLS: u32 = 50;

/// The update to apply to the queue after one attempt to process an event.
enum QueueUpdate {
    /// Replace the event with this copy, which is due later.
    Postpone(Box<QueueEntry>),
    /// Remove the event from its queue, and enqueue these messages about its outcome, which could not yet be delivered
    /// to the function's destinations.
    Finish(Vec<QueueEntry>),
}

/// Finds due events and starts a task for each.
struct Dispatcher {
    functions: Arc<Functions>,
    slots: Slots,
    /// Events whose tasks have finished. Their concurrency slots are released only between polls, because a queue page
    /// that was read earlier may still list these events, which would then run twice.
    finished: Arc<Mutex<Vec<EventId>>>,
    /// For each event queue, the position from which to read the next page when searching the rest of the queue (beyond
    /// its head) for due events.
    cursors: BTreeMap<u64, Position>,
    /// When to read the next page in the search for due events in the rest of each queue (beyond its head), on the
    /// monotonic clock.
    next_scan: Duration,
    /// The time of the next scan for events dated too far in the future, on the monotonic clock.
    next_future_scan: Duration,
    polls: usize,
}

impl Dispatcher {
    /// Starts due events from the head of each queue that this node processes. The head may hold only events of
    /// functions that are at their concurrency limit, so this also scans the rest of each queue, a page at a time.
    async fn poll(&mut self) {
        let finished = std::mem::take(&mut *self.finished.lock());
        for event in &finished {
            self.slots.release(event);
        }
        let mut queues = self.functions.queue.led_queues();
        // Rotate the order of the event queues for fairness, because the first queue gets any free concurrency slots.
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
        self.next_scan = now + self.functions.settings.event_poll_interval;
        let mut cursors = std::mem::take(&mut self.cursors);
        for (queue, head_end) in head_ends {
            let after = cursors.remove(&queue).unwrap_or(head_end);
            if let Some(end) = self.start_page(queue, Some(after), SCAN_PAGE).await {
                self.cursors.insert(queue, end);
            }
        }
        if now >= self.next_future_scan && !self.start_future_events().await {
            self.next_future_scan = now + self.functions.settings.event_poll_interval * FUTURE_SCAN_POLLS;
        }
    }

    /// Starts events that were written while a clock was ahead. Otherwise they would wait until the corrected clock
    /// catches up, which could take years. Returns whether it found any.
    async fn start_future_events(&mut self) -> bool {
        let (wait, mut has_any) = (self.functions.settings.wait_max() + CLOCK_SKEW_MAX, false);
        for queue in self.functions.queue.led_queues() {
            let deadline = self.functions.deadline(PAGE_READ_TIMEOUT);
            let events = self.functions.queue.due_after(queue, wait, HEAD_PAGE, deadline).await.unwrap_or_default();
            has_any |= !events.is_empty();
            self.start(events);
        }
        has_any
    }

    /// Reads one page of due events from a queue, and starts as many as the concurrency limits allow. Returns the
    /// page's end position if more events may follow.
    async fn start_page(&mut self, queue: u64, after: Option<Position>, events_max: u64) -> Option<Position> {
        let deadline = self.functions.deadline(PAGE_READ_TIMEOUT);
        let page = self.functions.queue.due(queue, after, events_max, deadline).await;
        let (events, end) =
            page.inspect_err(|refusal| tracing::debug!(queue, %refusal, "cannot read an event queue")).ok()?;
        self.start(events);
        end
    }

    /// Spawns a task for each event that gets a concurrency slot.
    fn start(&mut self, events: Vec<QueueEntry>) {
        for queued in events {
            let id = queued.id();
            if !self.slots.take(&id, &queued.function) {
                continue;
            }
            self.functions.metrics.events_in_flight.inc();
            let (functions, finished) = (self.functions.clone(), self.finished.clone());
            let work = async move {
                EventProcessor { functions: &functions }.process(queued).await;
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
        let queued = QueueEntry::new(function, qualifier, event, self.environment.clock.wall_ms());
        self.enqueue(queued, deadline).await?;
        self.metrics.events_accepted.inc();
        self.wake.notify_one();
        Ok(())
    }

    /// Stores an event. After an error, a background task deletes the payload's chunks, so a retry must use a new
    /// request id.
    async fn enqueue(&self, queued: QueueEntry, deadline: Deadline) -> Result<(), LambdaError> {
        let (request_id, chunks) = (queued.event.request_id.clone(), chunk_count(queued.event.payload.len()));
        let outcome = self.queue.accept(queued, deadline).await;
        if outcome.is_err()
            && chunks > 0
            && let Some(me) = self.me()
        {
            self.environment.tasks.spawn("event cleanup", Box::pin(me.delete_unused_chunks(request_id, chunks)));
        }
        outcome
    }

    async fn delete_unused_chunks(self: Arc<Functions>, request_id: String, chunks: u64) {
        for failures in 0..STORE_ATTEMPTS {
            // Wait before deleting the payload's chunks, because a write that timed out may still be in flight.
            self.environment.sleep(self.settings.backoff(failures)).await;
            if self.queue.delete_chunks(&request_id, chunks, self.deadline(STEP_TIMEOUT)).await.is_ok() {
                return;
            }
        }
        tracing::warn!(
            request = %request_id,
                "cannot delete the payload of a rejected asynchronous invocation; the payload stays on disk"
        );
    }

    /// Polls the event queues and dispatches due events for as long as the node runs.
    pub(crate) async fn dispatch_events(self: Arc<Functions>) {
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
            let poll_interval = self.settings.event_poll_interval;
            self.environment.timeout(poll_interval, self.wake.notified()).await;
            dispatcher.poll().await;
        }
    }
}

/// Processes queued events: calls their functions and records the outcomes.
struct EventProcessor<'a> {
    functions: &'a Functions,
}

impl EventProcessor<'_> {
    /// Makes one attempt to process an event, then removes it from the queue or postpones it. If the queue update keeps
    /// failing, the event stays in the queue and is picked up again.
    async fn process(&self, mut queued: QueueEntry) {
        let mut update = self.attempt(&mut queued).await.unwrap_or_else(|error| {
            tracing::debug!(function = %queued.function, %error, "postponing an event after a temporary error");
            let wait = self.functions.settings.backoff(queued.throttles);
            QueueUpdate::Postpone(Box::new(queued.after_throttle(self.functions.environment.clock.wall_ms(), wait)))
        });
        for failures in 0..STORE_ATTEMPTS {
            let Err(error) = self.update_queue(&queued, &mut update).await else { return };
            tracing::warn!(function = %queued.function, request = %queued.event.request_id, %error,
                "cannot store the result of an asynchronous invocation; the function may be invoked again");
            self.functions.environment.sleep(self.functions.settings.backoff(failures)).await;
            if !self.functions.queue.leads(queued.queue) {
                return;
            }
        }
    }

    /// Calls the function, or sends a queued message to its destination. A returned error is temporary and does not
    /// count as a function failure.
    async fn attempt(&self, queued: &mut QueueEntry) -> Result<QueueUpdate, LambdaError> {
        if !self.functions.queue.load_payload(queued, self.functions.deadline(STEP_TIMEOUT)).await? {
            tracing::debug!(request = %queued.event.request_id, "removing a copy of a finished event");
            return Ok(QueueUpdate::Finish(Vec::new()));
        }
        let queued = &*queued;
        let destinations = Destinations { functions: self.functions, owner: self.functions.owner()? };
        if queued.delivery.is_some() {
            destinations.deliver(queued).await?;
            return Ok(QueueUpdate::Finish(Vec::new()));
        }
        let Some(function) = self.function_of(queued).await? else {
            destinations.report_discard(queued, "FunctionDeleted", false);
            return Ok(QueueUpdate::Finish(Vec::new()));
        };
        let Some(outcome) = self.try_event(queued, &function).await? else {
            let wait = self.functions.settings.retry_delays[usize::from(queued.failures > 0)];
            return Ok(QueueUpdate::Postpone(Box::new(
                queued.after_failure(self.functions.environment.clock.wall_ms(), wait),
            )));
        };
        Ok(QueueUpdate::Finish(
            destinations.notify(FinishedEvent { queued, function: &function, outcome: &outcome }).await,
        ))
    }

    /// Returns the function for which the event was accepted. Returns `None` if that function, version or alias has
    /// been deleted.
    async fn function_of(&self, queued: &QueueEntry) -> Result<Option<Arc<Function>>, LambdaError> {
        let Some(reference) = reference(&queued.function, queued.qualifier.as_deref()) else { return Ok(None) };
        let function = match self.functions.resolve(&reference, self.functions.deadline(STEP_TIMEOUT)).await {
            Ok(function) => function,
            Err(LambdaError::Refused(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        match queued.function_id {
            Some(id) if id < function.id => Ok(None),
            // Function ids only increase, so a higher id in the event means that this node's catalog is stale.
            Some(id) if id > function.id => Err(LambdaError::internal()),
            _ => Ok(Some(function)),
        }
    }

    /// Calls the function once for an event. Returns `None` if the call failed and retries remain.
    async fn try_event(
        &self,
        queued: &QueueEntry,
        function: &Arc<Function>,
    ) -> Result<Option<FinalOutcome>, LambdaError> {
        let settings = event_settings(function, queued.qualifier.as_deref());
        let age_ms = self.functions.age.now_ms().saturating_sub(queued.accepted_ms);
        if age_ms > u64::from(settings.age_s_max.unwrap_or(AGE_S_MAX)) * 1_000 {
            return Ok(Some(FinalOutcome::TooOld));
        }
        let is_last = queued.failures >= u64::from(settings.retries_max.unwrap_or(RETRIES_MAX));
        match self.functions.run(function.clone(), queued.qualifier.clone(), queued.event.clone(), None).await {
            Ok(call) if matches!(call.result.outcome, Outcome::Succeeded { .. }) => {
                Ok(Some(FinalOutcome::Succeeded(call)))
            }
            Ok(call) => Ok(is_last.then_some(FinalOutcome::Failed(call))),
            Err(LambdaError::RecursiveInvocation(_)) => Ok(Some(FinalOutcome::RecursiveLoop)),
            Err(error) => Err(error),
        }
    }

    /// Updates the queue after an attempt to process an event. Safe to retry after an error, because each destination
    /// message is removed from `update` once it has been enqueued.
    async fn update_queue(&self, queued: &QueueEntry, update: &mut QueueUpdate) -> Result<(), LambdaError> {
        let deadline = self.functions.deadline(STEP_TIMEOUT);
        match update {
            QueueUpdate::Postpone(later) => self.functions.queue.postpone(queued, later, deadline).await?,
            QueueUpdate::Finish(messages) => {
                while let Some(mut message) = messages.last().cloned() {
                    message.event.request_id = self.functions.new_request_id();
                    self.functions.enqueue(message, deadline).await?;
                    messages.pop();
                }
                self.functions.queue.finish(queued, deadline).await?;
            }
        }
        Ok(())
    }
}

/// Returns the asynchronous invocation settings of a function version or alias.
pub(crate) fn event_settings(function: &Function, qualifier: Option<&str>) -> EventInvokeConfig {
    function.event_invoke_configs.get(qualifier.unwrap_or(LATEST)).cloned().unwrap_or_default()
}
