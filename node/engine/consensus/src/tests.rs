//! Unit tests that run one real replica against scripted mock peers. This lets a test inspect every message and
//! response, including those that a group of real replicas sends only once in a thousand runs. Tests of whole groups
//! are in `tests/groups`, whose harness, log and state machine are reused here.

#[allow(dead_code, reason = "most of this harness is used only by the tests of whole groups")]
#[path = "../tests/groups/harness.rs"]
pub(crate) mod harness;
#[path = "../tests/groups/log.rs"]
mod log;
#[path = "../tests/groups/state.rs"]
mod state;

mod adapter;
mod components;
mod failover;
mod fixture;
mod following;
mod leading;
mod lifecycle;
mod members;
mod purging;
mod quiescence;
mod receiving;
mod replication;
mod searching;
mod stored;

use crate::{
    Activity, ConsensusError, Leadership, LogPosition, ProposeError, Settings,
    adapter::{Entry, Payload, Proposal},
    encoding::{VoteRecord, encode, encode_entry, membership_of},
    wire::{RequestBody, Response},
};
use bytes::Bytes;
use fixture::{ALL, APPENDS, Fixture, Kind, LAST, LEADER, Reaction, respond};
use harness::{DEADLINE, TestCluster, members, node, payload, replica, settings, wait};
use std::{ops::RangeInclusive, time::Duration};
use tokio::time::Instant;

/// Periods of the default settings, in milliseconds.
const NO_VOTE_MS: u64 = 650;
const LEASE_MS: u64 = 325;
const ISOLATION_MS: u64 = 5_000;
/// The no-vote period after a restart or a snapshot message.
const NO_VOTE_MAX_MS: u64 = 1_250;
/// Time in milliseconds within which a ticking follower without leader contact starts an election.
const ELECTION_MS: u64 = 3_500;

fn run<T>(test: impl Future<Output = T>) -> T {
    harness::simulate(1, async {
        tokio::time::timeout(Duration::from_secs(600), test)
            .await
            .expect("the test should finish within 600 simulated seconds")
    })
}

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

async fn pause(count_ms: u64) {
    tokio::time::sleep(ms(count_ms)).await;
}

async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    wait(description, || condition().then_some(())).await;
}

const fn at(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

/// Returns the vote of the replica on node `number` as the elected leader of `term`.
const fn leader(term: u64, number: u64) -> VoteRecord {
    VoteRecord { term, candidate: 100 + number, elected: true }
}

const fn candidate(term: u64, number: u64) -> VoteRecord {
    VoteRecord { elected: false, ..leader(term, number) }
}

/// Returns the leadership that the replica on node 1 reports when node `number` is the leader of `term`.
fn led_by(term: u64, number: u64) -> Leadership {
    Leadership { term, leader: Some((replica(number), node(number))), leads: number == 1 }
}

fn members_entry(position: LogPosition, voters: &[u64], learners: &[u64]) -> Entry {
    let membership = membership_of(&members(voters.to_vec()), &members(learners.to_vec()));
    Entry { log_id: position.into(), payload: Payload::Membership(membership) }
}

fn entry(position: LogPosition, bytes: Bytes) -> Entry {
    Entry { log_id: position.into(), payload: Payload::Normal(Proposal(Some(bytes))) }
}

fn conflict(hint: &[LogPosition]) -> Response {
    Response::Conflict { hint: Some(hint.to_vec()) }
}

/// Returns log entries of `term` for `indexes`. The payload of each entry is its index.
pub(crate) fn entries(term: u64, indexes: RangeInclusive<u64>) -> Vec<Entry> {
    let entry = |index| entry(at(term, index), payload(index));
    indexes.map(entry).collect()
}

fn payloads(indexes: RangeInclusive<u64>) -> Vec<Bytes> {
    indexes.map(payload).collect()
}

fn vote_for(last: LogPosition) -> RequestBody {
    RequestBody::Vote { last: Some(last), for_transfer: false }
}

fn quiescing() -> Settings {
    Settings { quiesce_after_ms: Some(1_000), ..settings() }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: &Result<T, ConsensusError>) {
    assert!(matches!(outcome, Err(ConsensusError::Refused(_))), "{outcome:?}");
}

#[track_caller]
fn assert_redirected_to<T: std::fmt::Debug>(number: u64, outcome: &Result<T, ConsensusError>) {
    let named = Some((replica(number), node(number)));
    assert!(matches!(outcome, Err(ConsensusError::NotLeader { leader }) if *leader == named), "{outcome:?}");
}
