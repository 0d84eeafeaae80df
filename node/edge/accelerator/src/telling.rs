//! The leaders' end: answers the nodes that keep items of partitions that are led here.

use crate::{
    messages::{Answer, Begun, Question, Told},
    watches::NEWS_WAIT_MAX,
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_cluster::Node;
use stator_environment::{BoxFuture, Handler};
use stator_item::{NodeId, PartitionId};
use stator_replica::{LENT_FOR, Lent, Replica, Watcher};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// A session that did not ask for this long is forgotten. Its node begins anew.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);
/// Partitions that one question may begin with.
const BEGUN_MAX: usize = 4_096;

/// What one node keeps, as far as it is led here.
struct Session {
    watcher: Arc<Watcher>,
    partitions: Mutex<BTreeSet<PartitionId>>,
    /// When it asked last, on the elapsed clock.
    asked_at: Mutex<Duration>,
}

struct Telling {
    node: Arc<Node>,
    sessions: Mutex<BTreeMap<(NodeId, u128), Arc<Session>>>,
}

impl Telling {
    fn session(&self, from: NodeId, question: &Question) -> Option<Arc<Session>> {
        let now = self.node.environment().clock.elapsed();
        let mut sessions = self.sessions.lock();
        let silent = sessions.extract_if(.., |_, session| now > *session.asked_at.lock() + FORGOTTEN_AFTER);
        let silent: Vec<_> = silent.collect();
        if question.is_first {
            let new = || Session { watcher: Arc::default(), partitions: Mutex::default(), asked_at: Mutex::new(now) };
            sessions.entry((from, question.session)).or_insert_with(|| Arc::new(new()));
        }
        let session = sessions.get(&(from, question.session)).cloned();
        drop(sessions);
        for (_, session) in silent {
            let partitions = std::mem::take(&mut *session.partitions.lock());
            partitions
                .iter()
                .filter_map(|partition| self.node.places().replica(*partition))
                .for_each(|r| r.unwatch(&session.watcher));
        }
        let session = session?;
        *session.asked_at.lock() = now;
        Some(session)
    }

    async fn answer(&self, from: NodeId, question: Question) -> Answer {
        let node = &self.node;
        let Some(session) = self.session(from, &question) else { return Answer(None) };
        session.watcher.confirm(question.confirmed);
        for partition in question.end {
            session.partitions.lock().remove(&partition);
            if let Some(replica) = node.places().replica(partition) {
                replica.unwatch(&session.watcher);
            }
        }
        let mut begun = Vec::new();
        for (partition, holds) in question.begin.into_iter().take(BEGUN_MAX) {
            let replica = node.places().replica(partition);
            let from = match &replica {
                Some(replica) => replica.watch(&session.watcher, holds).await,
                None => None,
            };
            begun.push((
                partition,
                holds,
                match from {
                    Some(entry) => {
                        session.partitions.lock().insert(partition);
                        Begun::From(entry)
                    }
                    None => Begun::NotLeader(replica.and_then(|replica| leader_of(&replica))),
                },
            ));
        }
        if begun.is_empty() {
            node.environment().timeout(NEWS_WAIT_MAX, session.watcher.has_news()).await;
        }
        // Time is lent before the news are taken: a write that is not among them waits for the next question, or for the end of that time.
        let (lent, waiting) = session.lend(node);
        let (news, last) = session.watcher.news();
        Answer(Some(Told { begun, news, last, lent, waiting }))
    }
}

impl Session {
    /// Lets the node answer reads of its partitions. Returns those for which it may, and those for which it may not for now.
    fn lend(&self, node: &Node) -> (BTreeSet<PartitionId>, BTreeSet<PartitionId>) {
        let (mut lent, mut waiting) = (BTreeSet::new(), BTreeSet::new());
        self.partitions.lock().retain(|partition| {
            match node.places().replica(*partition).map_or(Lent::Ended, |replica| replica.lend(&self.watcher, LENT_FOR))
            {
                Lent::Yes => lent.insert(*partition),
                Lent::NotNow => waiting.insert(*partition),
                Lent::Ended => false,
            }
        });
        (lent, waiting)
    }
}

fn leader_of(replica: &Replica) -> Option<NodeId> {
    replica.leadership().leader.map(|(_, node)| node)
}

/// Answers questions of other nodes, and of this one.
pub(crate) struct TellingHandler(Arc<Telling>);

impl TellingHandler {
    pub fn new(node: &Arc<Node>) -> TellingHandler {
        TellingHandler(Arc::new(Telling { node: node.clone(), sessions: Mutex::default() }))
    }
}

impl Handler for TellingHandler {
    fn handle(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let telling = self.0.clone();
        Box::pin(async move {
            let question = stator_format::decode(&body).map_err(|error| error.to_string())?;
            Ok(stator_format::encode(&telling.answer(from, question).await, 64).into())
        })
    }
}
