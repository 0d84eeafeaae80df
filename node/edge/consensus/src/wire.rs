//! The messages between replicas: a small header, followed by entries in the log's encoding.

use crate::{
    LogPosition,
    encoding::{VoteRecord, damaged, decode_entry, encode, encode_entry},
    raft_types::{Entry, MembershipRecord},
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use stator_format::{FormatError, Record, first_version};
use stator_item::ReplicaId;

first_version!(
    1,
    Request => "message of Raft",
    Response => "answer of Raft",
    SnapshotRequest => "piece of a snapshot",
    SnapshotResponse => "answer to a piece of a snapshot",
);

/// A message to one replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) to: u64,
    pub(crate) vote: VoteRecord,
    pub(crate) body: RequestBody,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum RequestBody {
    /// Entries that follow `previous`; none at all is a heartbeat.
    Append {
        previous: Option<LogPosition>,
        committed: Option<LogPosition>,
        entries_count: u32,
    },
    Vote {
        last: Option<LogPosition>,
        for_transfer: bool,
    },
    PreVote {
        last: Option<LogPosition>,
    },
    /// Asks whether the receiver may campaign and has written the log up to `last`. Sent before a transfer, which cannot be cancelled.
    MayCampaign {
        last: Option<LogPosition>,
    },
    /// `target` has to campaign now; all other voters may vote for it.
    Transfer {
        target: u64,
        last: Option<LogPosition>,
    },
    /// Asks the receiver to be quiescent, without ticks, until the next append.
    Quiesce {
        last: LogPosition,
    },
    /// Asks whether the receiver leads the group, and whether it is quiescent. The asker's log ends at `last`.
    Inquire {
        last: LogPosition,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Appended,
    /// The receiver has no entry at `previous`, or another one.
    Conflict,
    HigherVote(VoteRecord),
    Voted {
        vote: VoteRecord,
        granted: bool,
        last: Option<LogPosition>,
    },
    MayCampaign,
    Transferring,
    /// The receiver's log is not where the leader believes it to be, or it has another vote.
    TransferRefused,
    Quiescent,
    Active,
    /// The receiver has only a part of a snapshot, and needs a whole one.
    NeedsSnapshot,
    NotLeading,
}

/// A step of sending a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotRequest {
    pub(crate) to: u64,
    pub(crate) vote: VoteRecord,
    pub(crate) body: SnapshotBody,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotBody {
    /// Asks whether the receiver needs a snapshot at this position.
    Offer { position: LogPosition },
    /// The piece follows the header.
    Piece { transfer: u64, number: u64, place: Place },
    /// Entries that were written after the snapshot's position. They follow the header, as in an append.
    Entries { transfer: u64, previous: LogPosition, count: u32 },
}

/// The place of a piece in its snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Place {
    First(SnapshotHead),
    Middle,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) position: LogPosition,
    pub(crate) membership: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotResponse {
    /// The receiver waits for the next piece.
    Wanted,
    /// The receiver's state is at this position or a later one.
    Has,
    HigherVote(VoteRecord),
}

/// Whether the head has a valid membership. Checked before the receiver wipes its state.
pub(crate) fn head_is_valid(head: &SnapshotHead) -> bool {
    stator_format::decode::<MembershipRecord>(&head.membership).is_ok_and(|record| record.stored().is_some())
}

pub(crate) fn encode_append(request: &impl Record, entries: &[Entry]) -> Bytes {
    let header = encode(request);
    let encoded: Vec<Bytes> = entries.iter().map(encode_entry).collect();
    let entries_bytes: usize = encoded.iter().map(|entry| 4 + entry.len()).sum();
    let mut message = BytesMut::with_capacity(header.len() + entries_bytes);
    message.put_slice(&header);
    for entry in &encoded {
        // Entries are bounded far below 4 GiB by `entry_bytes_max`.
        message.put_u32_le(entry.len() as u32);
        message.put_slice(entry);
    }
    message.freeze()
}

/// The request, and the bytes after it.
pub(crate) fn decode_request(message: &Bytes) -> Result<(Request, Bytes), FormatError> {
    let (request, rest) = stator_format::take(message)?;
    Ok((request, message.slice_ref(rest)))
}

/// The replica for which a message of [`Service::Raft`](stator_environment::Service) has log entries. `None` for other
/// messages. The simulation uses it to slow down single partitions.
pub fn append_receiver(message: &Bytes) -> Option<ReplicaId> {
    let (request, _) = decode_request(message).ok()?;
    matches!(request.body, RequestBody::Append { entries_count: 1.., .. }).then_some(ReplicaId(request.to))
}

/// Decodes `count` entries after `previous`. Their payloads are slices of the message.
pub(crate) fn decode_entries(
    previous: Option<LogPosition>,
    count: u32,
    mut rest: Bytes,
) -> Result<Vec<Entry>, FormatError> {
    let damaged = || damaged("message of Raft with entries");
    let mut index = match previous {
        Some(previous) => previous.index.checked_add(1).ok_or_else(damaged)?,
        None => 0,
    };
    let mut entries = Vec::new();
    for _ in 0..count {
        let bytes = rest.try_get_u32_le().map_err(|_| damaged())? as usize;
        if bytes > rest.len() {
            return Err(damaged());
        }
        entries.push(decode_entry(index, &rest.split_to(bytes))?);
        index = index.checked_add(1).ok_or_else(damaged)?;
    }
    if rest.is_empty() { Ok(entries) } else { Err(damaged()) }
}

/// A piece: its header, whether it is the last one, and its bytes.
pub(crate) fn encode_piece(request: &SnapshotRequest, last: bool, piece: &[u8]) -> Bytes {
    let header = encode(request);
    let mut message = BytesMut::with_capacity(header.len() + 1 + piece.len());
    message.put_slice(&header);
    message.put_u8(u8::from(last));
    message.put_slice(piece);
    message.freeze()
}

pub(crate) fn decode_snapshot_request(message: &Bytes) -> Result<(SnapshotRequest, Bytes), FormatError> {
    let (request, rest) = stator_format::take(message)?;
    Ok((request, message.slice_ref(rest)))
}

/// Splits the bytes after a piece's header: whether it is the last piece, and its content.
pub(crate) fn split_piece(mut rest: Bytes) -> Result<(bool, Bytes), FormatError> {
    match rest.try_get_u8() {
        Ok(0) => Ok((false, rest)),
        Ok(1) => Ok((true, rest)),
        _ => Err(damaged("piece of a snapshot")),
    }
}

#[cfg(test)]
mod tests;
