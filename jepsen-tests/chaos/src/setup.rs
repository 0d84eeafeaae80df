//! Starts the clusters of a run, and handles the signals that end it early.

use crate::{
    cluster::{Cluster, Plan, System},
    error::Error,
    leftovers::{self, RunDirectory},
    regions::link,
    sdk::AccessKey,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stator_links::Links;
use std::time::Duration;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

/// The exit status of a shell command that Ctrl-C has ended.
pub const INTERRUPTED: u8 = 130;

/// Is set when the run must end early.
pub type Stop = watch::Receiver<bool>;

/// The database of a run.
pub struct Setup {
    /// One for each region.
    pub plans: Vec<Plan>,
    pub system: Option<System>,
    /// The key for `system`.
    pub key: AccessKey,
    /// Whether to keep the nodes' files, and the tables in `system`.
    pub keep: bool,
}

impl Setup {
    /// Starts a cluster for each plan behind the proxies of `links`, and links them as regions.
    pub async fn start(&self, links: &Links, notes: &mut Vec<String>) -> Result<Vec<Cluster>, Error> {
        let mut clusters = Vec::new();
        for plan in self.plans.iter().cloned() {
            let (directory, cleaned) = RunDirectory::create()?;
            notes.extend(cleaned);
            if self.keep {
                directory.keep()?;
                notes.push(format!("the nodes' files are kept in {}", directory.path().display()));
            }
            clusters.push(match &self.system {
                Some(system) => Cluster::new(plan, links.clone(), directory, self.key.clone()).attach(system).await?,
                None => Cluster::new(plan, links.clone(), directory, root_key()).form().await?,
            });
        }
        link(&clusters)?;
        Ok(clusters)
    }
}

/// Stator requires a root key in a specific format, so the command line's key is not used.
fn root_key() -> AccessKey {
    AccessKey { id: "AKIACHAOSROOT0000001".to_owned(), secret: "chaos-root-secret-0123456789abcdefghijkl".to_owned() }
}

/// Runs `work` on a new runtime. The first Ctrl-C or SIGTERM sets its flag. The second kills the nodes, removes
/// their files and exits.
pub fn with_signals<T>(work: impl AsyncFnOnce(Stop) -> Result<T, Error>) -> Result<T, Error> {
    // Each client has a connection, and the usual soft limit is 1,024 files. If this fails, fewer clients still work.
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(Error::io("start the runtime"))?;
    let result = runtime.block_on(async { work(stop_on_signal().map_err(Error::io("handle signals"))?).await });
    // Do not wait long for blocked threads, such as one that queries a hung node.
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}

fn stop_on_signal() -> std::io::Result<Stop> {
    let (sender, stop) = watch::channel(false);
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if sender.send_replace(true) {
                leftovers::remove_own();
                std::process::exit(INTERRUPTED.into());
            }
            eprintln!(
                "interrupted: healing the faults and checking the history so far; press Ctrl-C again to exit now"
            );
        }
    });
    Ok(stop)
}

/// Runs `work`, or drops it and returns [`Error::Interrupted`] when `stop` is set.
pub async fn unless_stopped<T>(stop: &Stop, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let mut stop = stop.clone();
    tokio::select! {
        biased;
        Ok(_) = stop.wait_for(|stop| *stop) => Err(Error::Interrupted),
        result = work => result,
    }
}

/// Derives a number from the current time, so that it differs between runs.
pub fn number_from_clock() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(1, |since| since.as_millis() as u64 % 1_000_000_000)
}
