#!/bin/sh
# openraft publishes no metrics while `save_vote` runs. So a leader that has received the append of its successor still
# answers `is_leader()` with true and names itself in `current_leader()`, for as long as its disk takes. Requests that
# are routed by these calls go to the node with the slow disk. Seen on 2027-01-02 with openraft 0.10.2:
#
#     saving the vote of term 2
#     after 5 s: is_leader true, current_leader Some(1)
#     after 15 s: is_leader false, current_leader Some(2)
#
# Needs cargo.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

mkdir src
cat > Cargo.toml <<'MANIFEST'
[package]
name = "finding"
edition = "2024"
[dependencies]
openraft = { version = "=0.10.2", default-features = false, features = ["tokio-rt", "type-alias"] }
futures-util = "0.3"
tokio = { version = "1", features = ["macros", "test-util"] }
[profile.dev]
debug = false
MANIFEST
cat > src/main.rs <<'PROGRAM'
use futures_util::{Stream, StreamExt};
use openraft::{alias::*, errors::*, network::*, raft::*, storage::*, Config, EmptyNode, RaftNetworkV2, Vote};
use std::{collections::BTreeSet, io, ops::RangeBounds, sync::{Arc, Mutex}, time::Duration};

openraft::declare_raft_types!(C: D = u8, R = (), Node = EmptyNode);

async fn sleep(seconds: u64) { tokio::time::sleep(Duration::from_secs(seconds)).await }

/// A log whose vote of term 2 takes ten seconds, a state machine without data, and peers that agree to everything.
#[derive(Clone, Default)]
struct Mock(Arc<Mutex<Vec<EntryOf<C>>>>);

impl RaftLogReader<C> for Mock {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(&mut self, range: R) -> io::Result<Vec<EntryOf<C>>> {
        Ok(self.0.lock().unwrap().iter().filter(|entry| range.contains(&entry.log_id.index)).cloned().collect())
    }
    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> { Ok(None) }
}

impl RaftLogStorage<C> for Mock {
    type LogReader = Mock;
    async fn get_log_state(&mut self) -> io::Result<LogState<C>> { Ok(LogState::default()) }
    async fn get_log_reader(&mut self) -> Mock { self.clone() }
    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        if vote.leader_id.term == 2 {
            println!("saving the vote of term 2");
            sleep(10).await;
        }
        Ok(())
    }
    async fn append<I: IntoIterator<Item = EntryOf<C>>>(&mut self, new: I, done: IOFlushed<C>) -> io::Result<()> {
        self.0.lock().unwrap().extend(new);
        Ok(done.io_completed(Ok(())))
    }
    async fn truncate_after(&mut self, _: Option<LogIdOf<C>>) -> io::Result<()> { unreachable!() }
    async fn purge(&mut self, _: LogIdOf<C>) -> io::Result<()> { unreachable!() }
}

impl RaftStateMachine<C> for Mock {
    type SnapshotData = ();
    type SnapshotBuilder = Mock;
    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        Ok(Default::default())
    }
    async fn apply<S: Stream<Item = io::Result<EntryResponder<C>>> + Send>(&mut self, entries: S) -> io::Result<()> {
        entries.count().await;
        Ok(())
    }
    async fn get_snapshot_builder(&mut self) -> Mock { unreachable!() }
    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<C>, _: ()) -> io::Result<()> { unreachable!() }
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, ()>>> { Ok(None) }
}

impl RaftSnapshotBuilder<C> for Mock {
    type SnapshotData = ();
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<C, ()>> { unreachable!() }
}

impl RaftNetworkFactory<C> for Mock {
    type Network = Mock;
    async fn new_client(&mut self, _: u64, _: &EmptyNode) -> Mock { self.clone() }
}

type Rpc<T> = Result<T, RPCError<C>>;

impl RaftNetworkV2<C> for Mock {
    type SnapshotData = ();
    async fn append_entries(&mut self, request: AppendEntriesRequest<C>, _: RPCOption) -> Rpc<AppendResult<C>> {
        Ok(Ok(request.last_log_id()))
    }
    async fn vote(&mut self, request: VoteRequest<C>, _: RPCOption) -> Rpc<VoteResponse<C>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }
    async fn full_snapshot(
        &mut self, _: VoteOf<C>, _: SnapshotOf<C, ()>, _: impl Future<Output = ReplicationClosed>, _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> { unreachable!() }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() {
    let (config, mock) = (Arc::new(Config { enable_elect: false, ..Config::default() }), Mock::default());
    let raft = Raft::<C, Mock>::new(1, config, mock.clone(), mock.clone(), mock).await.unwrap();
    raft.initialize(BTreeSet::from([1, 2, 3])).await.unwrap();
    sleep(1).await;
    let vote = Vote::new_committed(2, 2);
    let append = AppendEntriesRequest { vote, prev_log_id: None, entries: vec![], leader_commit: None };
    let report = async |seconds| {
        sleep(seconds).await;
        println!("after {seconds} s: is_leader {}, current_leader {:?}", raft.is_leader(), raft.current_leader().await);
    };
    _ = tokio::join!(raft.append_entries(append), report(5), report(15));
}
PROGRAM
cargo run --quiet --target-dir target | tee seen
diff - seen <<'EXPECTED'
saving the vote of term 2
after 5 s: is_leader true, current_leader Some(1)
after 15 s: is_leader false, current_leader Some(2)
EXPECTED
