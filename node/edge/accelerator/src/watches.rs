//! The keeping end: asks the leaders of partitions for news, and takes them in.
//!
//! There is one conversation with each node that leads a watched partition. A question is answered when there are news, or after
//! [`NEWS_WAIT_MAX`]; the next one confirms them.

use crate::{
    cache::{Cache, partition_key},
    messages::{Answer, Begun, Question, Told},
    metrics::Metrics,
    watch::{WATCH_BYTES, Watch, token_prefix},
};
use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use stator_catalog::PartitionDescription;
use stator_cluster::Node;
use stator_environment::{Network, NetworkError, Service};
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use stator_replica::{Holds, LENT_FOR};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::sync::mpsc;

/// How long a question waits for news. The next one has to be answered in the time that was lent.
pub(crate) const NEWS_WAIT_MAX: Duration = Duration::from_millis(50);
/// How long one question may take.
const QUESTION_MAX: Duration = Duration::from_secs(1);
/// A conversation is given up after so many questions without an answer: another node leads by then.
const UNANSWERED_MAX: u32 = 3;
/// Between a question without an answer and the next, and between two attempts to watch a partition.
const PAUSE: Duration = Duration::from_millis(100);
/// Partitions of which nothing was used for so long are not watched any more.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// The least time between two searches for ended watches, because each visits all watches under the lock.
const PRUNE_INTERVAL: Duration = Duration::from_millis(100);
/// So many partitions can be watched even with a tiny cache.
const WATCHES_MIN: usize = 16;

struct Watched {
    watch: Arc<Watch>,
    leader: NodeId,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The leader is to be asked to begin.
    Wanted,
    Told,
    /// It cannot be watched now, but after this time, maybe on that node.
    Ended(Duration, Option<NodeId>),
}

/// All partitions that this node watches.
pub(crate) struct Watches {
    node: Arc<Node>,
    network: Arc<dyn Network>,
    cache: Arc<Cache>,
    metrics: Arc<Metrics>,
    watched: Mutex<BTreeMap<PartitionId, Watched>>,
    /// Reads of further partitions are not cached.
    watched_max: usize,
    /// When [`make_room`] may search again. Locked only while `watched` is.
    next_prune: Mutex<Duration>,
    /// The nodes with which there is a conversation.
    asked: Mutex<BTreeSet<NodeId>>,
    /// Those with which one is to begin.
    wanted: mpsc::UnboundedSender<NodeId>,
}

impl Watches {
    /// Runs for as long as the node does. The watches take at most `bytes_max`.
    pub fn start(
        node: &Arc<Node>,
        network: &Arc<dyn Network>,
        cache: Arc<Cache>,
        metrics: Arc<Metrics>,
        bytes_max: u64,
    ) -> Arc<Watches> {
        // Bound: each node stands there once.
        let (wanted, mut begin) = mpsc::unbounded_channel();
        let (watched, asked) = (Mutex::default(), Mutex::default());
        let watched_max = (bytes_max as usize / WATCH_BYTES).max(WATCHES_MIN);
        let watches = Arc::new(Watches {
            node: node.clone(),
            network: network.clone(),
            cache,
            metrics,
            watched,
            watched_max,
            next_prune: Mutex::default(),
            asked,
            wanted,
        });
        let kept = watches.clone();
        node.run("cache news", async move {
            let mut conversations = FuturesUnordered::new();
            loop {
                tokio::select! {
                    Some(leader) = begin.recv() => conversations.push(Conversation::new(kept.clone(), leader).run()),
                    Some(()) = conversations.next() => {}
                }
            }
        });
        watches
    }

    /// The partition's watch. Begins one if there is none, and until it has begun nothing can be kept under it.
    pub fn of(&self, partition: &PartitionDescription, holds: Holds) -> Arc<Watch> {
        let now = self.node.environment().clock.elapsed();
        let mut watched = self.watched.lock();
        if let Some(known) = watched.get(&partition.id)
            && known.watch.holds == Some(holds)
            && !matches!(known.stage, Stage::Ended(until, _) if until <= now)
        {
            return known.watch.clone();
        }
        let mut leader = None;
        if let Some(former) = watched.remove(&partition.id) {
            former.watch.end();
            if let Stage::Ended(_, hinted) = former.stage {
                leader = hinted;
            }
        }
        let leader = leader.unwrap_or_else(|| self.node.places().probable_leader(partition));
        let watch = Arc::new(Watch::new(Some(holds), now));
        if !make_room(&mut watched, self.watched_max, &mut self.next_prune.lock(), now) {
            // This watch never begins, so the read is not cached.
            return watch;
        }
        watched.insert(partition.id, Watched { watch: watch.clone(), leader, stage: Stage::Wanted });
        drop(watched);
        if self.asked.lock().insert(leader) {
            // Only a node that stops does not take it.
            let _ = self.wanted.send(leader);
        }
        watch
    }

    /// How many partitions are watched.
    pub fn count(&self) -> usize {
        self.watched.lock().values().filter(|watched| watched.stage == Stage::Told).count()
    }

    /// Of the watch that was lent time longest ago.
    pub fn age(&self) -> Duration {
        let now = self.node.environment().clock.elapsed();
        self.watched.lock().values().filter_map(|watched| watched.watch.age(now)).max().unwrap_or_default()
    }

    /// Removes all that a write of this item makes outdated.
    fn forget(&self, row_key: &[u8], partition: PartitionId) {
        self.cache.remove(row_key);
        if !stator_mutants::is(Mutant::KeepPages) {
            self.cache.remove(token_prefix(row_key));
            self.cache.remove(&partition_key(partition));
        }
    }
}

/// Whether another watch fits among at most `count_max`. Removes watches that have ended if that is necessary,
/// but not before `next_prune`.
fn make_room(
    watched: &mut BTreeMap<PartitionId, Watched>,
    count_max: usize,
    next_prune: &mut Duration,
    now: Duration,
) -> bool {
    if watched.len() >= count_max && now >= *next_prune {
        *next_prune = now + PRUNE_INTERVAL;
        watched.retain(|_, watched| !matches!(watched.stage, Stage::Ended(until, _) if until <= now));
    }
    watched.len() < count_max
}

/// With one leader's node, until it leads nothing that is watched.
struct Conversation {
    watches: Arc<Watches>,
    leader: NodeId,
    session: u128,
    /// The number of the last news that was taken in; `None`: nothing was answered yet.
    taken: Option<u64>,
    unanswered: u32,
}

impl Conversation {
    fn new(watches: Arc<Watches>, leader: NodeId) -> Conversation {
        Conversation { watches, leader, session: 0, taken: None, unanswered: 0 }
    }

    async fn run(mut self) {
        let (environment, network) = (self.watches.node.environment().clone(), self.watches.network.clone());
        loop {
            if self.taken.is_none() && self.unanswered == 0 {
                self.session = environment.random.next_u128();
            }
            let asked_at = environment.clock.elapsed();
            let Some(question) = self.question(asked_at) else { return };
            let question = stator_format::encode(&question, 64).into();
            let reply = network.call(self.leader, Service::Caches, question, QUESTION_MAX).await;
            // A process that ended has forgotten what it lent.
            let is_gone = matches!(reply, Err(NetworkError::Unreachable(..) | NetworkError::NotSent(..)));
            let answer = reply.ok().and_then(|reply| stator_format::decode::<Answer>(&reply).ok());
            let now = environment.clock.elapsed();
            match answer {
                Some(Answer(Some(told))) => {
                    self.unanswered = 0;
                    // Counted from the question, as the leader lends from a later moment on.
                    let lent_from = if stator_mutants::is(Mutant::LentFromAnswer) { now } else { asked_at };
                    self.take(told, lent_from + LENT_FOR, now);
                }
                Some(Answer(None)) => self.begin_anew(now),
                None => {
                    self.unanswered += 1;
                    if is_gone || self.unanswered >= UNANSWERED_MAX {
                        self.begin_anew(now);
                    }
                    environment.sleep(PAUSE).await;
                }
            }
        }
    }

    /// What to ask next; `None`: nothing is watched there any more.
    fn question(&self, now: Duration) -> Option<Question> {
        // Taken first, as whoever wants another partition to be watched looks there last.
        let mut asked = self.watches.asked.lock();
        let mut watched = self.watches.watched.lock();
        let (mut begin, mut end) = (Vec::new(), Vec::new());
        let mut is_needed = false;
        watched.retain(|partition, watched| {
            if let Stage::Ended(until, _) = watched.stage {
                return until + UNUSED_MAX > now;
            }
            if watched.leader != self.leader {
                return true;
            }
            match watched.stage {
                Stage::Wanted => begin.extend(watched.watch.holds.map(|holds| (*partition, holds))),
                Stage::Told if watched.watch.unused_for(now) > UNUSED_MAX => {
                    watched.watch.end();
                    end.push(*partition);
                    return false;
                }
                Stage::Told | Stage::Ended(..) => {}
            }
            is_needed = true;
            true
        });
        if !is_needed && end.is_empty() {
            asked.remove(&self.leader);
            return None;
        }
        let is_first = self.taken.is_none();
        Some(Question { session: self.session, is_first, confirmed: self.taken.unwrap_or(0), begin, end })
    }

    fn take(&mut self, told: Told, lent_until: Duration, now: Duration) {
        let mut watched = self.watches.watched.lock();
        for (partition, holds, begun) in told.begun {
            let is_asked = |watched: &&mut Watched| watched.leader == self.leader && watched.watch.holds == Some(holds);
            let Some(watched) = watched.get_mut(&partition).filter(is_asked) else { continue };
            match begun {
                Begun::From(entry) => {
                    watched.watch.begin(entry);
                    watched.stage = Stage::Told;
                }
                Begun::NotLeader(leader) => watched.stage = Stage::Ended(now + PAUSE, leader),
            }
        }
        // The last ones are new; the others came before, with an answer that this one repeats.
        let new = told.last.saturating_sub(self.taken.unwrap_or(0)) as usize;
        let known = told.news.len().saturating_sub(new);
        for news in told.news.into_iter().skip(known) {
            let Some(watched) = watched.get(&news.partition) else { continue };
            self.watches.metrics.news.inc();
            watched.watch.note(news.row_keys, news.entry, |row_key| self.watches.forget(row_key, news.partition));
        }
        self.taken = Some(told.last);
        for (partition, watched) in watched.iter_mut() {
            if watched.leader != self.leader || watched.stage != Stage::Told {
                continue;
            }
            if told.lent.contains(partition) || stator_mutants::is(Mutant::KeepAfterGap) {
                watched.watch.lend(lent_until);
            } else if !told.waiting.contains(partition) {
                watched.watch.end();
                watched.stage = Stage::Ended(now, None);
            }
        }
    }

    /// The leader's node knows nothing of this conversation, or does not answer: nothing that was kept is of use.
    fn begin_anew(&mut self, now: Duration) {
        (self.taken, self.unanswered) = (None, 0);
        if stator_mutants::is(Mutant::KeepAfterGap) {
            return;
        }
        let mut watched = self.watches.watched.lock();
        for watched in watched.values_mut().filter(|watched| watched.leader == self.leader) {
            watched.watch.end();
            watched.stage = Stage::Ended(now, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_beyond_the_limit_replaces_only_one_that_has_ended() {
        let now = Duration::from_secs(1);
        let watch = |stage| Watched { watch: Arc::new(Watch::new(None, now)), leader: NodeId(1), stage };
        let mut watched =
            BTreeMap::from([(PartitionId(1), watch(Stage::Told)), (PartitionId(2), watch(Stage::Wanted))]);
        let mut next_prune = Duration::ZERO;
        assert!(make_room(&mut watched, 3, &mut next_prune, now));
        assert!(!make_room(&mut watched, 2, &mut next_prune, now));
        watched.insert(PartitionId(2), watch(Stage::Ended(now, None)));
        assert!(!make_room(&mut watched, 2, &mut next_prune, now), "the next miss does not search again");
        assert!(make_room(&mut watched, 2, &mut next_prune, now + PRUNE_INTERVAL));
        assert!(watched.contains_key(&PartitionId(1)));
    }
}
