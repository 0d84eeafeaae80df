//! Records a process's system calls, simulates a power cut after each disk change, and checks the remaining files.

use crate::{
    disk::{Disk, Loss},
    folder::Folder,
    store::{Acknowledge, Outcome, Script, Store},
    trace::{self, Syscall},
};
use fastrand::Rng;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    env, fs,
    hash::{DefaultHasher, Hash, Hasher},
    io::Write,
    path::Path,
    sync::Arc,
};
use tempfile::TempDir;

/// Environment variable that makes a test act as the recorded child process. Holds the seed, the number of calls and
/// the folder.
const RECORDED: &str = "STATOR_POWER_CUTS_RECORDED";
const ROUNDS: &str = "STATOR_POWER_CUTS_ROUNDS";
/// The traced child process prints this prefix and an operation count to stderr, so that the trace shows when the store
/// acknowledged its operations as durable.
const ACKNOWLEDGED: &str = "acknowledged ";
const CALLS_AFTER_CRASH: usize = 3;
/// Number of simulated power cuts per write check. A write check writes to the recovered store and reopens it. It does
/// not run after every cut, because it costs more than all the other checks.
const CUTS_PER_WRITE: usize = 8;

/// Serializes the tests, because a child process of one test would briefly inherit the lock on another test's data
/// directory.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// How much testing is done with one random workload.
#[derive(Clone, Copy)]
pub struct Plan {
    pub calls: usize,
    /// Number of random power cuts simulated after each disk change, in addition to the one that loses all unsynced
    /// changes.
    pub seeded_cuts: usize,
    /// Number of points in the workload at which a restart is also traced and checked: once after a kill, and once
    /// after a power cut.
    pub restarts: usize,
}

/// Counts of the cases that a test run has covered.
#[derive(Default, Debug)]
pub struct Tally {
    pub steps: usize,
    pub cuts: usize,
    pub restarts: usize,
    /// Number of deleted log segments and SST files.
    pub files_removed: usize,
}

/// Runs the power cut test for store `S`. In the recorded child process, runs the workload instead and returns `None`.
/// `test` is the calling test's name, which is needed to start the child.
pub fn explore<S: Store>(test: &str, plan: Plan) -> Option<Tally> {
    if let Ok(spec) = env::var(RECORDED) {
        run_recorded_workload::<S>(&spec).unwrap();
        return None;
    }
    let _guard = ONE_AT_A_TIME.lock();
    let mut tally = Tally::default();
    for round in 0..env::var(ROUNDS).map_or(1, |rounds| rounds.parse().unwrap()) {
        // Prefer tmpfs, because on a real disk the syncs during recovery would dominate the run time.
        let scratch = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
        let mut explorer = Explorer { test, scratch, random: Rng::with_seed(round), tally: &mut tally };
        let start = Start::<S> {
            disk: Disk::from_folder(&Folder::default()),
            allowed: &[S::State::default()],
            history: format!("round {round}"),
        };
        explorer.explore(start, plan);
    }
    println!("{tally:?}");
    Some(tally)
}

fn run_recorded_workload<S: Store>(spec: &str) -> Outcome<()> {
    let [seed, calls, root] = spec.splitn(3, ' ').collect::<Vec<_>>()[..] else { return Err(spec.into()) };
    let acknowledge: Acknowledge =
        Arc::new(|count| std::io::stderr().write_all(format!("{ACKNOWLEDGED}{count}\n").as_bytes()).unwrap());
    let store = S::open(Path::new(root))?;
    // Treat the recovered state as acknowledged, because a node acts on it and it must survive the next crash.
    acknowledge(0);
    store.perform(Script::<S>::new(store.read()?, seed.parse()?, calls.parse()?).calls, &acknowledge)
}

fn acknowledgement(call: &Syscall) -> Option<usize> {
    let Syscall::Write { descriptor: 2, bytes, .. } = call else { return None };
    str::from_utf8(bytes).ok()?.strip_prefix(ACKNOWLEDGED)?.trim_end().parse().ok()
}

/// Returns the indexes of the system calls that change the disk.
fn steps(mut disk: Disk, calls: &[Syscall]) -> impl Iterator<Item = usize> {
    (0..calls.len()).filter(move |number| disk.apply(&calls[*number]))
}

/// The state from which a traced child process starts.
struct Start<'a, S: Store> {
    disk: Disk,
    /// The store states that are valid after a crash that happens before the store has finished opening.
    allowed: &'a [S::State],
    history: String,
}

struct Explorer<'a> {
    test: &'a str,
    scratch: TempDir,
    random: Rng,
    tally: &'a mut Tally,
}

impl Explorer<'_> {
    fn explore<S: Store>(&mut self, Start { disk, mut allowed, history }: Start<'_, S>, plan: Plan) {
        let home = self.scratch.path().join(if plan.restarts > 0 { "first" } else { "second" });
        let (folder, seed) = (disk.after_power_cut(Loss::Nothing), self.random.u64(..));
        let script = Script::<S>::new(self.check_folder::<S>(&folder, allowed, &history), seed, plan.calls);
        folder.write(&home);
        let spec = format!("{seed} {} {}", plan.calls, home.display());
        let calls = trace::record(self.test, (RECORDED, &spec), &home.with_extension("strace"));
        let mut disk = disk.mounted_at(&home);
        let restarts = self.random.choose_multiple(steps(disk.clone(), &calls), plan.restarts.min(calls.len()));
        let mut acknowledged = None;
        let mut checked = BTreeSet::new();
        for (number, call) in calls.iter().enumerate() {
            let changed = disk.apply(call);
            if let Some(count) = acknowledgement(call) {
                (acknowledged, allowed) = (Some(count), &script.states[count..]);
            } else if !changed {
                continue;
            }
            self.count(call);
            let history =
                format!("{history}, after {} (call {number}, acknowledged: {acknowledged:?})", describe(call));
            let seeded: Vec<Loss> = (0..plan.seeded_cuts).map(|_| Loss::Seeded(self.random.u64(..))).collect();
            for loss in [Loss::Everything].into_iter().chain(seeded) {
                let folder = disk.after_power_cut(loss);
                if checked.insert((fingerprint(&folder), acknowledged)) {
                    self.check_folder::<S>(&folder, allowed, &format!("{history}, then a power cut ({loss:?})"));
                }
            }
            if restarts.contains(&number) {
                self.restart::<S>(&disk, allowed, &history, plan);
            }
        }
        assert!(acknowledged.is_some(), "no test is named {}", self.test);
        assert!(
            disk.after_power_cut(Loss::Nothing) == Folder::read(&home),
            "the real files differ from the model: a system call is not traced or not modeled"
        );
    }

    fn restart<S: Store>(&mut self, disk: &Disk, allowed: &[S::State], history: &str, plan: Plan) {
        let plan = Plan { calls: CALLS_AFTER_CRASH, restarts: 0, ..plan };
        let after_cut = Disk::from_folder(&disk.after_power_cut(Loss::Seeded(self.random.u64(..))));
        for (disk, crash) in [(disk.clone(), "a kill"), (after_cut, "a power cut")] {
            self.tally.restarts += 1;
            self.explore(Start::<S> { disk, allowed, history: format!("{history}, then {crash} and a restart") }, plan);
        }
    }

    fn count(&mut self, step: &Syscall) {
        self.tally.steps += 1;
        if let Syscall::Unlink(path) = step
            && path.extension().is_some_and(|extension| extension == "log" || extension == "sst")
        {
            self.tally.files_removed += 1;
        }
    }

    /// Checks that `folder` recovers to an allowed state, and returns that state. Keeps the files on failure, because
    /// thread scheduling makes a trace impossible to reproduce.
    fn check_folder<S: Store>(&mut self, folder: &Folder, allowed: &[S::State], history: &str) -> S::State {
        self.tally.cuts += 1;
        let root = self.scratch.path().join("checked");
        folder.write(&root);
        let write_seed = self.tally.cuts.is_multiple_of(CUTS_PER_WRITE).then_some(self.tally.cuts as u64);
        check::<S>(&root, allowed, write_seed).unwrap_or_else(|error| {
            folder.write(&root);
            self.scratch.disable_cleanup(true);
            fs::write(root.with_extension("txt"), error.to_string()).unwrap();
            let evidence = self.scratch.path().display();
            panic!("{history}: {:.300}\nThe traces, the folder and the full error are in {evidence}", error.to_string())
        })
    }
}

fn check<S: Store>(root: &Path, allowed: &[S::State], write_seed: Option<u64>) -> Outcome<S::State> {
    let store = S::open(root)?;
    let found = store.read()?;
    if !allowed.contains(&found) {
        let least = &allowed[0];
        return Err(format!(
            "the recovered state matches no allowed prefix of the calls: {found:#?}\nState after the \
            shortest allowed prefix: {least:#?}"
        )
        .into());
    }
    if let Some(seed) = write_seed {
        let Script { calls, states } = Script::<S>::new(found.clone(), seed, CALLS_AFTER_CRASH);
        store.perform(calls, &(Arc::new(|_| ()) as Acknowledge))?;
        drop(store);
        let (again, expected) = (S::open(root)?.read()?, &states[CALLS_AFTER_CRASH]);
        if again != *expected {
            return Err(format!(
                "after more writes and a reopen, the store contains {again:#?}\nExpected: {expected:#?}"
            )
            .into());
        }
    }
    Ok(found)
}

fn describe(call: &Syscall) -> String {
    match call {
        Syscall::Write { descriptor, bytes, .. } => {
            format!("a write of {} bytes to descriptor {descriptor}", bytes.len())
        }
        other => format!("{other:?}"),
    }
}

fn fingerprint(folder: &Folder) -> u64 {
    let mut hasher = DefaultHasher::new();
    folder.hash(&mut hasher);
    hasher.finish()
}
