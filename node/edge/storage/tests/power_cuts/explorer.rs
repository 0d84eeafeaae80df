//! Records a process, cuts the power after each of its steps, and judges what is left.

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

/// Makes a test the recorded process: its seed, the number of its calls, and its folder.
const RECORDED: &str = "STATOR_POWER_CUTS_RECORDED";
const ROUNDS: &str = "STATOR_POWER_CUTS_ROUNDS";
/// The recorded process writes this and a number of calls, so that the trace shows when they were acknowledged.
const ACKNOWLEDGED: &str = "acknowledged ";
const CALLS_AFTER_CRASH: usize = 3;
/// Writing and opening again costs more than all the rest of a judgement.
const CUTS_PER_WRITE: usize = 8;

/// A process that one test starts would hold the lock of another test's data directory for a moment.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// How much is tried in a round.
#[derive(Clone, Copy)]
pub struct Plan {
    pub calls: usize,
    /// Cuts after each step beside the one that loses everything.
    pub seeded_cuts: usize,
    /// After so many of the steps a second process is recorded and explored: once after a kill, once after a power cut.
    pub restarts: usize,
}

/// What was reached.
#[derive(Default, Debug)]
pub struct Tally {
    pub steps: usize,
    pub cuts: usize,
    pub restarts: usize,
    /// Segments and table files.
    pub files_removed: usize,
}

/// Explores the store, or is the recorded process. `test` is the caller's name, by which it is run again.
pub fn explore<S: Store>(test: &str, plan: Plan) -> Option<Tally> {
    if let Ok(order) = env::var(RECORDED) {
        be_recorded::<S>(&order).unwrap();
        return None;
    }
    let _turn = ONE_AT_A_TIME.lock();
    let mut tally = Tally::default();
    for round in 0..env::var(ROUNDS).map_or(1, |rounds| rounds.parse().unwrap()) {
        // The syncs of the recoveries would take most of the time on a real disk.
        let scratch = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
        let mut explorer = Explorer { test, scratch, random: Rng::with_seed(round), tally: &mut tally };
        let start = Start::<S> {
            disk: Disk::holding(&Folder::default()),
            allowed: &[S::State::default()],
            story: format!("round {round}"),
        };
        explorer.explore(start, plan);
    }
    println!("{tally:?}");
    Some(tally)
}

fn be_recorded<S: Store>(order: &str) -> Outcome<()> {
    let [seed, calls, root] = order.splitn(3, ' ').collect::<Vec<_>>()[..] else { return Err(order.into()) };
    let acknowledge: Acknowledge =
        Arc::new(|count| std::io::stderr().write_all(format!("{ACKNOWLEDGED}{count}\n").as_bytes()).unwrap());
    let store = S::open(Path::new(root))?;
    // A node acts on what it finds at its start, so that must stay, too.
    acknowledge(0);
    store.perform(Script::<S>::new(store.read()?, seed.parse()?, calls.parse()?).calls, &acknowledge)
}

fn acknowledgement(call: &Syscall) -> Option<usize> {
    let Syscall::Write { descriptor: 2, bytes, .. } = call else { return None };
    str::from_utf8(bytes).ok()?.strip_prefix(ACKNOWLEDGED)?.trim_end().parse().ok()
}

/// The numbers of the calls that change the disk.
fn steps(mut disk: Disk, calls: &[Syscall]) -> impl Iterator<Item = usize> {
    (0..calls.len()).filter(move |number| disk.apply(&calls[*number]))
}

/// What a process starts with.
struct Start<'a, S: Store> {
    disk: Disk,
    /// The states that a crash may leave until the store is open.
    allowed: &'a [S::State],
    story: String,
}

struct Explorer<'a> {
    test: &'a str,
    scratch: TempDir,
    random: Rng,
    tally: &'a mut Tally,
}

impl Explorer<'_> {
    fn explore<S: Store>(&mut self, Start { disk, mut allowed, story }: Start<'_, S>, plan: Plan) {
        let home = self.scratch.path().join(if plan.restarts > 0 { "first" } else { "second" });
        let (folder, seed) = (disk.cut(Loss::Nothing), self.random.u64(..));
        let script = Script::<S>::new(self.judge::<S>(&folder, allowed, &story), seed, plan.calls);
        folder.write(&home);
        let order = format!("{seed} {} {}", plan.calls, home.display());
        let calls = trace::record(self.test, (RECORDED, &order), &home.with_extension("strace"));
        let mut disk = disk.mounted_at(&home);
        let restarts = self.random.choose_multiple(steps(disk.clone(), &calls), plan.restarts.min(calls.len()));
        let mut acknowledged = None;
        let mut judged = BTreeSet::new();
        for (number, call) in calls.iter().enumerate() {
            let changed = disk.apply(call);
            if let Some(count) = acknowledgement(call) {
                (acknowledged, allowed) = (Some(count), &script.states[count..]);
            } else if !changed {
                continue;
            }
            self.count(call);
            let story = format!("{story}, after {} (call {number}, acknowledged: {acknowledged:?})", describe(call));
            let seeded: Vec<Loss> = (0..plan.seeded_cuts).map(|_| Loss::Seeded(self.random.u64(..))).collect();
            for loss in [Loss::Everything].into_iter().chain(seeded) {
                let folder = disk.cut(loss);
                if judged.insert((fingerprint(&folder), acknowledged)) {
                    self.judge::<S>(&folder, allowed, &format!("{story} a power cut ({loss:?})"));
                }
            }
            if restarts.contains(&number) {
                self.restart::<S>(&disk, allowed, &story, plan);
            }
        }
        assert!(acknowledged.is_some(), "no test is named {}", self.test);
        assert!(disk.cut(Loss::Nothing) == Folder::read(&home), "files were changed in a way that the model misses");
    }

    fn restart<S: Store>(&mut self, disk: &Disk, allowed: &[S::State], story: &str, plan: Plan) {
        let plan = Plan { calls: CALLS_AFTER_CRASH, restarts: 0, ..plan };
        let after_cut = Disk::holding(&disk.cut(Loss::Seeded(self.random.u64(..))));
        for (disk, crash) in [(disk.clone(), "a kill"), (after_cut, "a power cut")] {
            self.tally.restarts += 1;
            self.explore(Start::<S> { disk, allowed, story: format!("{story} {crash} and a restart") }, plan);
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

    /// Returns what the folder holds. Threads make each record another one, so a failure keeps its evidence.
    fn judge<S: Store>(&mut self, folder: &Folder, allowed: &[S::State], story: &str) -> S::State {
        self.tally.cuts += 1;
        let root = self.scratch.path().join("judged");
        folder.write(&root);
        let write_seed = self.tally.cuts.is_multiple_of(CUTS_PER_WRITE).then_some(self.tally.cuts as u64);
        check::<S>(&root, allowed, write_seed).unwrap_or_else(|error| {
            folder.write(&root);
            self.scratch.disable_cleanup(true);
            fs::write(root.with_extension("txt"), error.to_string()).unwrap();
            let evidence = self.scratch.path().display();
            panic!("{story}: {:.300}\nThe traces, the folder and the whole error are in {evidence}", error.to_string())
        })
    }
}

fn check<S: Store>(root: &Path, allowed: &[S::State], write_seed: Option<u64>) -> Outcome<S::State> {
    let store = S::open(root)?;
    let found = store.read()?;
    if !allowed.contains(&found) {
        let least = &allowed[0];
        return Err(format!("no allowed prefix of the calls: {found:#?}\nThe shortest leaves {least:#?}").into());
    }
    if let Some(seed) = write_seed {
        let Script { calls, states } = Script::<S>::new(found.clone(), seed, CALLS_AFTER_CRASH);
        store.perform(calls, &(Arc::new(|_| ()) as Acknowledge))?;
        drop(store);
        let (again, expected) = (S::open(root)?.read()?, &states[CALLS_AFTER_CRASH]);
        if again != *expected {
            return Err(format!("written to and opened again, it holds {again:#?}\nExpected: {expected:#?}").into());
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
