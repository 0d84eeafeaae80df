//! Applies inputs to an execution in memory, and builds the one commit that stores the result.

use super::{
    Error, Executions, Status, Summary, children,
    interpreter::{Cost, Interpreter},
    leases,
    records::{
        IDENTITY_ROW, INPUT_ROW, Notice, PROGRESS_ROW, ROOT_ROW, SETTINGS, StoredInput, StoredOutcome, encode,
        history_row, outcome_row, pushed_id, pushed_message, state_row,
    },
    revisions::OPEN_MS_MAX,
    store::Execution,
};
use bytes::Bytes;
use stator_cluster::Deadline;
use stator_item::Lineage;
use stator_messages::{Commit, DueTime, Header, NewMessage, Priority};
use stator_messaging::retry_delay;
use stator_step_functions_model::language::{
    Context, Disposition, Event, EventType, Input, Json, Outcome, Task, TaskId, encode_events, split_events,
    start_tasks,
};

/// A commit takes no further input once its events have this size, so that one more step still fits.
const EVENT_BYTES_PER_COMMIT: usize = 64 << 10;
const HISTORY_ROW_BYTES_MAX: usize = 256 << 10;
/// The most bytes that the close of an execution may add beyond the quota. An execution holds more from its start.
const EXEMPT_CLOSE_BYTES_MAX: u64 = 1 << 10;
/// The delay before a running execution is listed. One that closes sooner is listed only once.
const FIRST_LISTING_DELAY_MS: u64 = 500;
/// The delay before an execution that is not retained checks whether its notices are delivered.
const DELETION_DELAY_MS: u64 = 1_000;
/// The number of deferrals after which their delay stays at eight seconds.
const DEFERRALS_MAX: u32 = 6;
/// An execution that has passed a Wait state and is this old is not in a runaway loop, and its lineage starts again.
/// So a long-running workflow can continue as a new execution any number of times.
const LINEAGE_RESET_AGE_MS: u64 = 10_000;
/// The largest difference between two clocks that is not treated as a jump.
const CLOCK_SKEW_MS: u64 = 60_000;
/// The group of the status events, which keeps them in order and lets the bus drop repetitions.
const STATUS_EVENTS: Bytes = Bytes::from_static(b"e");

/// The effects of the steps that one commit stores.
#[derive(Default)]
pub(super) struct Steps {
    /// The disposition of each of the first inputs. The others wait for the next commit.
    pub dispositions: Vec<Disposition>,
    pub events: Vec<Event>,
    /// The statuses that the execution has entered, in order.
    pub statuses: Vec<Status>,
    pub now_ms: u64,
    has_changes: bool,
    /// Whether all events are those of a stop, a timeout or a failure of the runner.
    is_interruption: bool,
    outcome_bytes: u64,
    aborted: Vec<Task>,
    rows: Vec<(Bytes, Option<Bytes>)>,
}

impl Steps {
    pub fn has_changes(&self) -> bool {
        self.has_changes
    }
}

/// Applies the first inputs, up to one that opens or closes the execution. Returns `None` if the interpreter panicked.
/// New tasks stay scheduled until [`start`].
pub(super) async fn apply(
    executions: &Executions,
    mut execution: Execution,
    inputs: Vec<Input>,
    by: Deadline,
) -> Result<Option<(Execution, Steps)>, Error> {
    let Execution { head, program, state } = &execution;
    let interpreter = Interpreter::new(executions, head.identity.clone(), &program.revision.configuration.role_arn);
    let cost = Cost::of(program, state, &inputs);
    let job = move |context: Context<'_>| {
        let steps = run_steps(&mut execution, inputs, context);
        (execution, steps)
    };
    interpreter.run(executions, (cost, by), job).await
}

/// Starts the timeouts of the tasks that a runner has taken, so that one commit stores their start and their lease.
/// Returns `None` if the interpreter panicked.
pub(super) fn start(
    executions: &Executions,
    Execution { head, program, state }: &mut Execution,
    steps: &mut Steps,
    tasks: &[TaskId],
) -> Option<()> {
    if tasks.is_empty() {
        return Some(());
    }
    let interpreter = Interpreter::new(executions, head.identity.clone(), &program.revision.configuration.role_arn);
    let now_ms = steps.now_ms;
    let job = |context: Context<'_>| start_tasks(&program.definition, state, tasks, &Context { now_ms, ..context });
    if let Some(events) = interpreter.run_here(job)? {
        steps.has_changes = true;
        steps.events.extend(events);
    }
    Some(())
}

fn run_steps(execution: &mut Execution, inputs: Vec<Input>, mut context: Context<'_>) -> Steps {
    let Execution { head, program, state } = execution;
    let (identity, progress) = (&head.identity, &mut head.progress);
    // The first event has the start date. No later one precedes it, although the nodes' clocks differ slightly.
    if head.version == 0 || identity.started_ms.checked_sub(context.now_ms).is_some_and(|ms| ms <= CLOCK_SKEW_MS) {
        context.now_ms = identity.started_ms;
    }
    context.defers_starts = true;
    let (mut steps, mut bytes) = (Steps { now_ms: context.now_ms, ..Steps::default() }, 0);
    for input in inputs {
        let is_opening = matches!(input, Input::Start { .. } | Input::FailStart { .. } | Input::Redrive);
        let (is_forced, is_timer) = (matches!(input, Input::Stop(_) | Input::Fail(_)), matches!(input, Input::Timer));
        let step = program.step(state, input, &context);
        context.seed = context.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        if is_opening && matches!(step.disposition, Disposition::Applied) {
            (progress.closed, progress.redrive_count) = (None, state.redrive_count());
            steps.statuses.push(Status::Running);
        }
        if let Some(outcome) = step.outcome {
            progress.closed = Some((Status::of(&outcome), context.now_ms));
            steps.statuses.push(Status::of(&outcome));
            steps.is_interruption = steps.events.is_empty() && (is_forced || is_timer && outcome == Outcome::TimedOut);
            let row = identity.stores_data().then(|| encode(&StoredOutcome(outcome)));
            steps.outcome_bytes = row.as_ref().map_or(0, |row| row.len() as u64);
            steps.rows.extend(row.map(|row| (outcome_row(progress.redrive_count), Some(row))));
        }
        bytes += step.bytes;
        steps.dispositions.push(step.disposition);
        steps.events.extend(step.events);
        steps.aborted.extend(step.aborted);
        if bytes > EVENT_BYTES_PER_COMMIT || !steps.statuses.is_empty() {
            break;
        }
    }
    steps.has_changes = steps.dispositions.iter().any(|disposition| matches!(disposition, Disposition::Applied));
    steps
}

fn encode_rows(Execution { head, state, .. }: &mut Execution, steps: &mut Steps) {
    let (changes, progress) = (state.take_changes(), &mut head.progress);
    steps.rows.push((ROOT_ROW, Some(changes.root.into())));
    steps.rows.extend(changes.written.into_iter().map(|(id, row)| (state_row(id), Some(row.into()))));
    steps.rows.extend(changes.deleted.into_iter().map(|id| (state_row(id), None)));
    progress.state_bytes = state.size_bytes() as u64;
    if steps.now_ms >= head.identity.started_ms + LINEAGE_RESET_AGE_MS
        && steps.events.iter().any(|event| event.event_type == EventType::WaitStateExited)
    {
        progress.lineage = Lineage::NONE;
    }
    if head.identity.is_express || steps.events.is_empty() {
        return;
    }
    for events in split_events(&steps.events, HISTORY_ROW_BYTES_MAX) {
        let (row, history) = (encode_events(events), &mut progress.history);
        history.row_bytes_max = history.row_bytes_max.max(row.len() as u64);
        history.bytes += row.len() as u64;
        steps.rows.push((history_row(history.rows), Some(row.into())));
        history.rows += 1;
    }
}

/// The circumstances of a commit.
#[derive(Clone, Copy, Default)]
pub(super) struct Options {
    /// Whether the timer has fired, and must be set again even if its time is unchanged.
    pub has_timer_fired: bool,
    /// Whether a running task has no runner.
    pub has_deferred_tasks: bool,
    pub is_machine_deleted: bool,
    /// Whether a rule may match the events of the new statuses.
    pub sends_status_events: bool,
}

/// Returns the commit for `steps`, and updates the execution's progress to match. The leases must be assigned.
pub(super) fn build(executions: &Executions, execution: &mut Execution, steps: &mut Steps, options: Options) -> Commit {
    let size = |Execution { head, .. }: &Execution| head.progress.state_bytes + head.progress.history.bytes;
    let old_size = size(execution);
    if steps.has_changes {
        encode_rows(execution, steps);
    }
    // An interruption's events grow with the number of branches, and any execution must be able to end.
    let growth = steps.outcome_bytes + if steps.is_interruption { 0 } else { size(execution).saturating_sub(old_size) };
    let is_retained = !execution.head.identity.is_express && !options.is_machine_deleted;
    let progress = &mut execution.head.progress;
    let is_closing = progress.closed.is_some() && !steps.statuses.is_empty();
    if is_closing {
        progress.expiry_ms = if is_retained { steps.now_ms.saturating_add(executions.retention_ms) } else { 0 };
    }
    progress.deferrals = match options.has_deferred_tasks {
        true => (progress.deferrals + u32::from(options.has_timer_fired)).clamp(1, DEFERRALS_MAX),
        false => 0,
    };
    let (timer_ms, messages) = (timer_ms(execution, steps.now_ms), notices(execution, steps, is_retained, options));
    let (state_version, progress) = (execution.head.version, &mut execution.head.progress);
    let is_moved = std::mem::replace(&mut progress.timer_ms, timer_ms) != timer_ms || options.has_timer_fired;
    let first_listing = progress.first_listing.take_if(|_| is_closing);
    // A redrive is new work, even if it closes at once.
    let is_exempt = is_closing && !steps.statuses.contains(&Status::Running) && growth <= EXEMPT_CLOSE_BYTES_MAX;
    let mut states = std::mem::take(&mut steps.rows);
    states.push((PROGRESS_ROW, Some(encode(progress))));
    Commit {
        state_version,
        states,
        cancellations: Vec::from_iter(first_listing.map(pushed_id)),
        reschedules: Vec::from_iter(is_moved.then(|| (pushed_id(progress.timer), DueTime::At(timer_ms)))),
        delete: is_closing && execution.head.identity.is_express && messages.is_empty(),
        messages,
        priority: if is_exempt { Priority::Exempt } else { Priority::Client },
        ..Commit::default()
    }
}

/// Like [`build`] for the first step. `tombstone` is the header of a deleted entity with the same id.
pub(super) fn build_first(
    executions: &Executions,
    (execution, steps): (&mut Execution, &mut Steps),
    (input, tombstone): (&Json, Option<&Header>),
    options: Options,
) -> Commit {
    // Each message and each delivery takes one number. The timer is the first message, and the listing the second.
    let (first_number, head) = (Commit::first_number_at(tombstone, steps.now_ms), &mut execution.head);
    head.version = tombstone.map_or(0, |header| header.state_version);
    head.progress.timer = first_number + 1;
    let is_listed_as_running = !head.identity.is_express && head.progress.closed.is_none();
    head.progress.first_listing = is_listed_as_running.then_some(first_number + 3);
    let mut commit = build(executions, execution, steps, options);
    let (identity, due) = (&*execution.head.identity, DueTime::At(execution.head.progress.timer_ms));
    commit.messages.insert(0, pushed_message(Bytes::new(), None, due, Lineage::NONE));
    commit.states.push((IDENTITY_ROW, Some(encode(identity))));
    commit.states.extend(identity.stores_data().then(|| (INPUT_ROW, Some(encode(&StoredInput(input.clone()))))));
    let (create, first_number) = (Some(SETTINGS), Some(first_number));
    Commit { create, first_number, reschedules: Vec::new(), priority: Priority::Start, ..commit }
}

fn timer_ms(Execution { head, state, .. }: &Execution, now_ms: u64) -> u64 {
    let progress = &head.progress;
    if progress.closed.is_some() {
        return progress.expiry_ms.max(now_ms + DELETION_DELAY_MS);
    }
    let retry_ms = (progress.deferrals > 0).then(|| now_ms + retry_delay(progress.deferrals).as_millis() as u64);
    let all = [state.next_timer_ms(), leases::first_end_ms(&progress.leases, now_ms), retry_ms];
    all.into_iter().flatten().min().unwrap_or(now_ms)
}

/// Returns the notices for `steps`. The listing comes first.
fn notices(execution: &Execution, steps: &Steps, is_retained: bool, options: Options) -> Vec<NewMessage> {
    let (identity, progress, mut messages) = (&execution.head.identity, &execution.head.progress, Vec::new());
    let mut add = |notice: Notice, group, delay_ms| {
        messages.push(pushed_message(encode(&notice), group, DueTime::After(delay_ms), progress.lineage));
    };
    if !steps.statuses.is_empty() {
        let (summary, is_closed) = (progress.summary(identity), progress.closed.is_some());
        if is_retained {
            let expiry_ms = if is_closed { progress.expiry_ms } else { steps.now_ms + OPEN_MS_MAX };
            let (machine_id, version) = (identity.machine_id, execution.head.version);
            let is_busy = progress.first_listing.is_some() && !progress.leases.is_empty();
            let delay_ms = if is_busy { FIRST_LISTING_DELAY_MS } else { 0 };
            let (machine_name, summary) = (identity.machine_name.clone(), summary.clone());
            add(Notice::List { machine_id, machine_name, summary, version, expiry_ms }, None, delay_ms);
        }
        if options.sends_status_events {
            for &status in &steps.statuses {
                let stopped_ms = summary.stopped_ms.filter(|_| status != Status::Running);
                add(Notice::StatusEvent(Summary { status, stopped_ms, ..summary.clone() }), Some(STATUS_EVENTS), 0);
            }
        }
        if is_closed && identity.parent.is_some() {
            add(Notice::ResultForParent(summary), None, 0);
        }
    }
    let children = Vec::from_iter(steps.aborted.iter().filter_map(|task| children::to_stop(identity, task)));
    if !children.is_empty() {
        add(Notice::StopChildren(children), None, 0);
    }
    messages
}
