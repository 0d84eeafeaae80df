//! Drives the clients. Each client runs steps of one workload at a fixed rate until it is stopped.

use crate::{porcupine, record::WorkloadResult, rng::SharedRng};
use stator_workloads::{
    client::{BoxFuture, Client},
    history::{Event, History},
    workload::{ClientContext, Session, Workload},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tokio::{sync::watch, task::JoinSet};

/// A workload context that uses the real clock and a seeded random number generator.
pub struct RealContext {
    pub started: Instant,
    pub rng: SharedRng,
}

impl ClientContext for RealContext {
    fn random_below(&self, end: u64) -> u64 {
        self.rng.below(end)
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn wall_s(&self) -> i64 {
        // Report 0 if the system clock is before 1970, which only happens if it is misconfigured.
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs().cast_signed())
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

/// A workload of a run, with the prefix of its table names.
pub struct WorkloadInstance {
    pub name: String,
    pub prefix: String,
    pub workload: Arc<dyn Workload>,
}

/// The rate and the total amount of the clients' work.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Workload steps per second, in total across all clients.
    pub steps_per_second: u64,
    /// Maximum total number of steps, so that the history fits in memory.
    pub steps_max: i64,
}

pub struct Driver {
    clients: JoinSet<()>,
    stop: watch::Sender<bool>,
    is_full: Arc<AtomicBool>,
}

/// Creates the workload client (`Session`) with the given number. Also used for the final reads after the faults have
/// ended.
pub fn session(number: u64, client: Arc<dyn Client>, context: &Arc<RealContext>, history: &Arc<History>) -> Session {
    Session { number, client, context: context.clone(), history: history.clone() }
}

impl Driver {
    pub fn start(
        instances: &[WorkloadInstance],
        pace: Pace,
        clients: &[Arc<dyn Client>],
        context: &Arc<RealContext>,
        history: &Arc<History>,
    ) -> Driver {
        let stop = watch::Sender::new(false);
        let is_full = Arc::new(AtomicBool::new(false));
        let steps_left = Arc::new(AtomicI64::new(pace.steps_max));
        let mut tasks = JoinSet::new();
        let all = (clients.len() * instances.len()).max(1);
        let interval = Duration::from_secs_f64(all as f64 / pace.steps_per_second.max(1) as f64);
        for (index, instance) in instances.iter().enumerate() {
            for (number, client) in clients.iter().enumerate() {
                let session = session((index * clients.len() + number) as u64, client.clone(), context, history);
                let client_loop = ClientLoop {
                    workload: instance.workload.clone(),
                    session,
                    interval,
                    steps_left: steps_left.clone(),
                    is_full: is_full.clone(),
                };
                tasks.spawn(client_loop.run(stop.subscribe()));
            }
        }
        Driver { clients: tasks, stop, is_full }
    }

    /// Returns whether the clients have stopped because the history reached its size limit.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Lets no client begin another step.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Stops the clients, and waits until each has finished its current step.
    pub async fn finish(mut self) {
        self.stop();
        while self.clients.join_next().await.is_some() {}
    }
}

struct ClientLoop {
    workload: Arc<dyn Workload>,
    session: Session,
    interval: Duration,
    steps_left: Arc<AtomicI64>,
    is_full: Arc<AtomicBool>,
}

impl ClientLoop {
    async fn run(self, mut stop: watch::Receiver<bool>) {
        // The start and each interval are random, so that the clients do not run in lockstep.
        let jitter =
            || Duration::from_micros(self.session.below(u64::try_from(self.interval.as_micros()).unwrap_or(0)));
        let mut due = Instant::now() + jitter();
        loop {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                () = tokio::time::sleep_until(due.into()) => {}
            }
            due = Instant::now() + self.interval / 2 + jitter();
            self.workload.run_step(&self.session).await;
            if self.steps_left.fetch_sub(1, Ordering::Relaxed) <= 0 {
                self.is_full.store(true, Ordering::Relaxed);
                return;
            }
        }
    }
}

/// Checks the events that belong to one workload, selected by table name prefix. The witnesses (events that demonstrate
/// a violation) are returned as indexes into the full history.
pub fn check_workload(instance: &WorkloadInstance, events: &[Event]) -> WorkloadResult {
    let own: Vec<(usize, Event)> = events
        .iter()
        .enumerate()
        .filter(|(_, event)| event.operation.table().starts_with(&instance.prefix))
        .map(|(index, event)| (index, event.clone()))
        .collect();
    let (indexes, own): (Vec<usize>, Vec<Event>) = own.into_iter().unzip();
    let mut result = stator_workloads::check_history(&*instance.workload, &own);
    for violation in &mut result.violations {
        violation.witnesses = violation.witnesses.iter().filter_map(|index| indexes.get(*index).copied()).collect();
    }
    let visualizations = porcupine::cross_check(&mut result);
    WorkloadResult { workload: instance.name.clone(), result, visualizations }
}
