//! Runs openraft's storage test suite on the adapter and a real log file. Two of its cases cannot apply:
//!
//! - `transfer_snapshot` installs a snapshot through openraft. Ours are installed while it is stopped.
//! - `delete_logs_after_none` removes the first entry. That is the same on all members, so a conflict there is damage.

use super::*;
use crate::{Applied, Committed, Groups, SnapshotSink, SnapshotSource, StateMachine, tests::harness};
use futures::TryStreamExt;
use openraft::{
    RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    testing::log::{StoreBuilder, Suite},
};
use stator_environment::Environment;
use stator_item::PartitionId;
use stator_storage::FileLog;
use tempfile::TempDir;

/// A state machine without data, which accepts the gaps between the suite's entries.
struct NoState;

impl StateMachine for NoState {
    fn applied(&self) -> Result<Applied, DiskError> {
        Ok(Applied::default())
    }

    fn apply(&self, _: Vec<Committed>) -> Result<(), DiskError> {
        Ok(())
    }

    fn durable(&self) -> Result<Option<LogPosition>, DiskError> {
        Ok(None)
    }

    fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, DiskError> {
        unreachable!("openraft's snapshots have no data")
    }

    fn install(&self) -> Result<Box<dyn SnapshotSink>, DiskError> {
        unreachable!("openraft's snapshots have no data")
    }
}

struct Builder;
type Guard = (Arc<Replica>, TempDir);

impl StoreBuilder<Types, Log, State, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, Log, State), openraft::StorageError<Types>> {
        let directory = tempfile::tempdir().expect("the directory should be created");
        let settings = stator_storage::Settings { segment_bytes: 4096, ..Default::default() };
        let file = FileLog::open(directory.path(), &settings, Default::default()).expect("the log should open");
        let (settings, registry) = (harness::settings(), &mut Default::default());
        let network = harness::TestCluster::new(1, settings.clone()).port(1);
        let groups = Groups::new(settings, harness::node(1), Environment::system(), network, Arc::new(file), registry);
        let replica = Replica::new(groups.0.clone(), PartitionId(1), harness::replica(1), Arc::new(NoState));
        let log = Log::new(Context::new(&replica, VoteRecord::default()), replica.log());
        let state = State::new(log.clone(), &Applied::default()).expect("an empty state should be valid");
        Ok(((replica, directory), log, state))
    }
}

macro_rules! suite {
    ($($case:ident)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $case() {
            let (_guard, log, state) = Builder.build().await.expect("the storage should open");
            Suite::<Types, Log, State, Builder, Guard>::$case(log, state).await.expect("the case should pass");
        }
    )*};
}

suite! {
    last_membership_in_log_initial last_membership_in_log last_membership_in_log_multi_step get_membership_initial
    get_membership_from_log_and_empty_sm get_membership_from_empty_log_and_sm get_membership_from_log_le_sm_last_applied
    get_membership_from_log_gt_sm_last_applied_1 get_membership_from_log_gt_sm_last_applied_2
    get_initial_state_without_init get_initial_state_membership_from_empty_log_and_sm
    get_initial_state_membership_from_sm_inlog_is_smaller get_initial_state_membership_from_log_insm_is_smaller
    get_initial_state_with_state get_initial_state_last_log_gt_sm get_initial_state_last_log_lt_sm
    get_initial_state_last_log_lt_sm_past_snapshot get_initial_state_sm_lt_purged get_initial_state_inverted_log_order
    get_initial_state_conflict_at_same_index get_initial_state_log_ids get_initial_state_re_apply_committed save_vote
    get_log_entries limited_get_log_entries leader_bounded_stream entries_stream try_get_log_entry
    log_reader_reads_new_entries initial_logs get_log_state get_log_id last_id_in_log last_applied_state
    purge_logs_upto_0 purge_logs_upto_5 purge_logs_upto_20 delete_logs_after_11 delete_logs_after_5 delete_logs_after_0
    append_to_log snapshot_meta snapshot_meta_optional apply_single apply_multiple
}

#[tokio::test(start_paused = true)]
async fn channels_pass_the_test_suite_for_runtimes() {
    let (_guard, log, _) = Builder.build().await.expect("the storage should open");
    macro_rules! cases {
        ($($case:ident)*) => { async { $(openraft::rt::testing::Suite::<runtime::Runtime>::$case().await;)* } };
    }
    let cases = cases! {
        test_mpsc_recv_empty test_mpsc_recv_channel_closed test_mpsc_weak_sender_wont_prevent_channel_close
        test_mpsc_weak_sender_upgrade test_mpsc_send test_mpsc_send_to_closed_channel test_mpsc_buffer_size_range
        test_mpsc_backpressure test_watch_init_value test_watch_overwrite_init_value test_watch_send_error_no_receiver
        test_watch_send_if_modified test_watch_wait_until_ge test_watch_wait_until test_watch_changed_marks_as_seen
        test_watch_borrow_and_update_marks_seen test_watch_changed_returns_immediately_when_unseen
        test_watch_changed_reports_final_value_before_close test_watch_multiple_borrow_then_changed
        test_watch_wait_loop_pattern test_watch_multiple_receivers test_watch_subscribe test_watch_send_if_different
        test_watch_send_if_greater
    };
    runtime::scope(log.context, cases).await;
}

#[tokio::test]
async fn backlog_is_read_without_its_proposals() {
    let ((replica, _directory), mut log, _) = Builder.build().await.expect("the storage should open");
    replica.log().append_durably(&crate::tests::entries(1, 0..=9)).await.expect("the entries should be written");
    let backlog: Vec<Entry> = log.entries_stream(0..10).await.try_collect().await.expect("the log should be readable");
    assert!(backlog.len() == 10 && backlog.iter().all(|entry| entry.payload == Payload::Normal(Proposal(None))));
}

#[test]
fn entries_are_read_on_a_blocking_thread_only_if_they_are_not_cached() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
    runtime.expect("the runtime should start").block_on(async {
        let ((replica, _directory), mut log, _) = Builder.build().await.expect("the storage should open");
        replica.log().append_durably(&crate::tests::entries(1, 0..=0)).await.expect("the entry should be written");
        let (_release, released) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv());
        for (index, is_cached) in [(0, true), (1, false)] {
            assert_eq!(replica.node.log.is_cached(replica.id, index), is_cached);
            assert_eq!(log.limited_get_log_entries(index, index + 1).now_or_never().is_some(), is_cached);
        }
    });
}

#[tokio::test]
async fn stopped_instance_does_not_write_to_the_log() {
    let ((replica, _directory), mut log, _) = Builder.build().await.expect("the storage should open");
    let (entries, first) = (crate::tests::entries(1, 0..=2), LogPosition { term: 1, index: 0 }.into());
    replica.log().append_durably(&entries[..2]).await.expect("the entries should be written");
    log.context.stop_if(|| true);
    assert!(log.append(entries[2..].to_vec(), IOFlushed::noop()).await.is_err());
    assert!(log.truncate_after(Some(first)).await.is_err() && log.purge(first).await.is_err());
    assert!(log.save_vote(&types::Vote::new(2, 2)).await.is_err());
    assert_eq!(replica.log().read_all(0, 9).expect("the log should be readable"), entries[..2]);
}
