//! Disk and wire encoding of log entries, votes, and the markers that replace purged entries. The first byte is always
//! the format version.
//!
//! The entry header is encoded by hand so that payloads are never copied. Everything else is a [`Record`].

use crate::{
    LogPosition, Member,
    adapter::{Entry, Membership, Payload, Proposal, StoredMembership},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_format::{FormatError, Record, decode, first_version};
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u8 = 1;

const KIND_BLANK: u8 = 0;
const KIND_PAYLOAD: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;

/// Size of the entry header: version (1 byte), kind (1 byte) and term (8 bytes).
const ENTRY_HEADER_BYTES: usize = 1 + 1 + 8;

first_version!(
    1,
    VoteRecord => "vote",
    PurgeMark => "log purge mark",
    MembershipRecord => "membership record",
);

pub(crate) fn encode<T: Record>(value: &T) -> Bytes {
    stator_format::encode(value, 0).into()
}

pub(crate) fn damaged(record_name: &'static str) -> FormatError {
    FormatError::Damaged { record_name, reason: "the bytes are not a valid encoding".to_owned() }
}

/// A group's membership as stored in the state machine, the log and snapshots.
#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// The position of the entry that established the membership. It is `None` inside that entry.
    pub(crate) position: Option<LogPosition>,
    /// One set of voters, or several during a membership change (joint consensus).
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// Maps the replica ID of each voter and learner to its node ID.
    pub(crate) nodes: BTreeMap<u64, u64>,
}

/// A term and the vote in it. The default is the vote of a replica that has never voted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct VoteRecord {
    pub(crate) term: u64,
    pub(crate) candidate: u64,
    /// Whether a quorum voted for the candidate, which makes it the leader of the term.
    pub(crate) elected: bool,
}

/// The marker that a log stores in place of its purged entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum PurgeMark {
    /// All entries up to this position have been applied to the state machine.
    Applied(LogPosition),
    /// A snapshot is being installed, so the log and the state are unusable until a snapshot is complete. The replica
    /// votes as if its log ended at this position, which is at or after every entry that it has acknowledged.
    Installing(LogPosition),
}

/// Returns an entry's header and body. Its encoding is the two together.
pub(crate) fn entry_parts(entry: &Entry) -> ([u8; ENTRY_HEADER_BYTES], Bytes) {
    let (kind, body) = match &entry.payload {
        Payload::Blank => (KIND_BLANK, Bytes::new()),
        Payload::Normal(Proposal(bytes)) => (KIND_PAYLOAD, bytes.clone().expect("the proposal should be loaded")),
        Payload::Membership(membership) => (KIND_MEMBERSHIP, encode_membership(None, membership)),
    };
    let mut header = [VERSION, kind, 0, 0, 0, 0, 0, 0, 0, 0];
    header[2..].copy_from_slice(&entry.log_id.leader_id.term.to_le_bytes());
    (header, body)
}

pub(crate) fn encode_entry(entry: &Entry) -> Bytes {
    let (header, body) = entry_parts(entry);
    [&header[..], &body].concat().into()
}

/// Decodes a log entry. Its payload is a slice of `bytes`, not a copy.
pub(crate) fn decode_entry(index: u64, bytes: &Bytes) -> Result<Entry, FormatError> {
    let term = entry_term(bytes)?;
    let body = bytes.slice(ENTRY_HEADER_BYTES..);
    let payload = match bytes.get(1) {
        Some(&KIND_BLANK) if body.is_empty() => Payload::Blank,
        Some(&KIND_PAYLOAD) => Payload::Normal(Proposal(Some(body))),
        Some(&KIND_MEMBERSHIP) => Payload::Membership(decode_membership(&body)?.membership().clone()),
        _ => return Err(damaged("log entry")),
    };
    Ok(Entry { log_id: LogPosition { term, index }.into(), payload })
}

pub(crate) fn entry_term(bytes: &[u8]) -> Result<u64, FormatError> {
    match bytes {
        [VERSION, _, t0, t1, t2, t3, t4, t5, t6, t7, ..] => {
            Ok(u64::from_le_bytes([*t0, *t1, *t2, *t3, *t4, *t5, *t6, *t7]))
        }
        [version, ..] if *version > VERSION => {
            Err(FormatError::UnknownVersion { record_name: "log entry", version: *version })
        }
        _ => Err(damaged("log entry")),
    }
}

pub(crate) fn membership_of(voters: &[Member], learners: &[Member]) -> Membership {
    let nodes: BTreeMap<u64, u64> = voters.iter().chain(learners).map(|(id, node)| (id.0, node.0)).collect();
    Membership::new(vec![voters.iter().map(|(id, _)| id.0).collect()], nodes).expect("each voter should have a node")
}

pub(crate) fn encode_membership(position: Option<LogPosition>, membership: &Membership) -> Bytes {
    let nodes = membership.nodes().map(|(id, node)| (*id, *node)).collect();
    encode(&MembershipRecord { position, voters: membership.get_joint_config().clone(), nodes })
}

/// Fails if a voter has no node or a voter set is empty.
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<StoredMembership, FormatError> {
    let MembershipRecord { position, voters, nodes } = decode(bytes)?;
    let has_empty_set = voters.iter().any(BTreeSet::is_empty);
    let membership = Membership::new(voters, nodes).ok().filter(|_| !has_empty_set);
    Ok(StoredMembership::new(position.map(Into::into), membership.ok_or_else(|| damaged(MembershipRecord::NAME))?))
}

/// Decodes the membership stored in the state machine. Empty input means that none has been stored yet.
pub(crate) fn decode_stored_membership(bytes: &[u8]) -> Result<StoredMembership, FormatError> {
    if bytes.is_empty() { Ok(StoredMembership::default()) } else { decode_membership(bytes) }
}
