//! Disk and wire encoding of log entries, votes, and the markers that replace purged entries. The first byte is always
//! the format version.
//!
//! The entry header is encoded by hand so that payloads are never copied. Everything else is a [`Record`].

use crate::{LogPosition, raft::MembershipRecord};
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use stator_format::{FormatError, Record, decode, first_version};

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

/// A log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) position: LogPosition,
    pub(crate) payload: Payload,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Payload {
    /// The first entry of a leader's term.
    Blank,
    /// A proposal for the state machine.
    Normal(Bytes),
    Membership(MembershipRecord),
}

/// A term and the vote in it. The default is the vote of a replica that has never voted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct VoteRecord {
    pub(crate) term: u64,
    pub(crate) candidate: u64,
    /// Whether a quorum voted for the candidate, which makes it the leader of the term.
    pub(crate) elected: bool,
}

impl VoteRecord {
    /// Returns whether a replica with the vote `own` may accept this one. Within a term, only the elected leader can
    /// replace a vote for another candidate.
    pub(crate) fn supersedes(self, own: VoteRecord) -> bool {
        self == own || (self.term, self.elected) > (own.term, own.elected)
    }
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

pub(crate) fn encode_entry(entry: &Entry) -> Bytes {
    let membership;
    let (kind, body): (u8, &[u8]) = match &entry.payload {
        Payload::Blank => (KIND_BLANK, &[]),
        Payload::Normal(bytes) => (KIND_PAYLOAD, bytes),
        Payload::Membership(members) => {
            membership = encode(members);
            (KIND_MEMBERSHIP, &membership)
        }
    };
    let mut bytes = BytesMut::with_capacity(ENTRY_HEADER_BYTES + body.len());
    bytes.put_u8(VERSION);
    bytes.put_u8(kind);
    bytes.put_u64_le(entry.position.term);
    bytes.put_slice(body);
    bytes.freeze()
}

/// Decodes a log entry. Its payload is a slice of `bytes`, not a copy.
pub(crate) fn decode_entry(index: u64, bytes: &Bytes) -> Result<Entry, FormatError> {
    let term = entry_term(bytes)?;
    let body = bytes.slice(ENTRY_HEADER_BYTES..);
    let payload = match bytes.get(1) {
        Some(&KIND_BLANK) if body.is_empty() => Payload::Blank,
        Some(&KIND_PAYLOAD) => Payload::Normal(body),
        Some(&KIND_MEMBERSHIP) => Payload::Membership(decode_membership(&body)?),
        _ => return Err(damaged("log entry")),
    };
    Ok(Entry { position: LogPosition { term, index }, payload })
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

pub(crate) fn decode_membership(bytes: &[u8]) -> Result<MembershipRecord, FormatError> {
    Some(decode(bytes)?).filter(MembershipRecord::is_valid).ok_or_else(|| damaged(MembershipRecord::NAME))
}

/// Decodes the membership stored in the state machine. Empty input means that none has been stored yet.
pub(crate) fn decode_stored_membership(bytes: &[u8]) -> Result<MembershipRecord, FormatError> {
    if bytes.is_empty() { Ok(MembershipRecord::default()) } else { decode_membership(bytes) }
}
