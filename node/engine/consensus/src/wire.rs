//! Wire format of the messages between replicas: a small header, followed by entries in the log's encoding.

use crate::{
    LogPosition,
    adapter::Entry,
    batch,
    encoding::{VoteRecord, damaged, decode_entry, decode_membership, encode, entry_parts},
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use stator_format::{FormatError, Record, first_version};
use stator_item::ReplicaId;

first_version!(
    1,
    Request => "Raft request",
    Response => "Raft response",
    SnapshotRequest => "snapshot request",
    SnapshotResponse => "snapshot response",
);

/// A Raft request addressed to one replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) to: u64,
    pub(crate) vote: VoteRecord,
    pub(crate) body: RequestBody,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum RequestBody {
    /// Appends entries after `previous`. An append without entries is a heartbeat.
    Append {
        previous: Option<LogPosition>,
        committed: Option<LogPosition>,
        entries_count: u32,
        /// The time for which the receiver must vote for no other replica, because the leader's lease relies on it.
        no_vote_ms: u64,
        /// Whether the entries up to `previous` may still be on their way, so that the receiver waits for them.
        is_pipelined: bool,
    },
    Vote {
        last: Option<LogPosition>,
        for_transfer: bool,
    },
    PreVote {
        last: Option<LogPosition>,
    },
    /// Asks whether the receiver may campaign and has written its log up to `last`. Sent before a leadership transfer,
    /// because a transfer cannot be cancelled.
    MayCampaign {
        last: Option<LogPosition>,
    },
    /// Starts a leadership transfer: `target` must campaign now, and all other voters may vote for it.
    Transfer {
        target: u64,
        last: Option<LogPosition>,
    },
    /// Asks the receiver to quiesce, that is, to stop ticking until the next append.
    Quiesce {
        last: LogPosition,
    },
    /// Asks whether the receiver is the leader and whether it is quiescent. `last` is the end of the sender's log.
    Inquire {
        last: LogPosition,
    },
    /// Asks for the receiver's term, to learn that it has not taken part in a later election.
    Term,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Appended,
    /// The receiver's entry at `previous` is missing or has a different term.
    Conflict {
        /// The receiver's last committed entry, and the last entry of each later term. They save the leader a search.
        hint: Option<Vec<LogPosition>>,
    },
    HigherVote(VoteRecord),
    Voted {
        vote: VoteRecord,
        granted: bool,
        last: Option<LogPosition>,
    },
    MayCampaign,
    Transferring,
    /// The receiver cannot take over leadership, because its log or its vote differs from what the leader expects.
    TransferRefused,
    Quiescent,
    Active,
    /// The receiver has an incomplete snapshot and needs a new one.
    NeedsSnapshot,
    NotLeading,
    Term(u64),
}

/// One message of a snapshot transfer.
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
    /// One chunk of the snapshot. The chunk's data follows the message header.
    Chunk { transfer: u64, number: u64, chunk_kind: ChunkKind },
    /// Log entries written after the snapshot's position. They follow the message header, as in an append.
    Entries { transfer: u64, previous: LogPosition, count: u32 },
}

/// Distinguishes the first chunk of a snapshot, which carries the snapshot's metadata, from later chunks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum ChunkKind {
    First(SnapshotHead),
    Middle,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) position: LogPosition,
    pub(crate) membership: Bytes,
    /// The estimated size of the state on disk.
    pub(crate) bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotResponse {
    /// The receiver accepts the snapshot and is waiting for the next chunk.
    Continue,
    /// The receiver's state is already at the snapshot's position or a later one.
    UpToDate,
    HigherVote(VoteRecord),
}

/// Returns whether the snapshot header has a valid membership. The receiver checks this before it wipes its state.
pub(crate) fn head_is_valid(head: &SnapshotHead) -> bool {
    decode_membership(&head.membership).is_ok()
}

/// Encodes a request header, followed by `entries` in the log's encoding.
pub(crate) fn encode_append(request: &impl Record, entries: &[Entry]) -> Bytes {
    let header = encode(request);
    let entries: Vec<_> = entries.iter().map(entry_parts).collect();
    let entries_bytes: usize = entries.iter().map(|(header, body)| 4 + header.len() + body.len()).sum();
    let mut message = BytesMut::with_capacity(header.len() + entries_bytes);
    message.put_slice(&header);
    for (header, body) in entries {
        // The cast is safe, because `entry_bytes_max` keeps entries far below 4 GiB.
        message.put_u32_le((header.len() + body.len()) as u32);
        message.put_slice(&header);
        message.put_slice(&body);
    }
    message.freeze()
}

/// Decodes a request header and returns it with the remaining bytes of the message.
pub(crate) fn decode_request(message: &Bytes) -> Result<(Request, Bytes), FormatError> {
    let (request, rest) = stator_format::take(message)?;
    Ok((request, message.slice_ref(rest)))
}

/// Returns the replicas for which a [`Service::Raft`](stator_environment::Service) message carries log entries. The
/// simulation uses this to slow down individual partitions.
pub fn append_receivers(message: &Bytes) -> impl Iterator<Item = ReplicaId> {
    batch::split(message.clone()).unwrap_or_else(|| vec![message.clone()]).into_iter().filter_map(|message| {
        let (request, _) = decode_request(&message).ok()?;
        matches!(request.body, RequestBody::Append { entries_count: 1.., .. }).then_some(ReplicaId(request.to))
    })
}

/// Decodes `count` entries after `previous`. Their payloads are slices of the message.
pub(crate) fn decode_entries(
    previous: Option<LogPosition>,
    count: u32,
    mut rest: Bytes,
) -> Result<Vec<Entry>, FormatError> {
    let damaged = || damaged("Raft append request");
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

/// Encodes a snapshot chunk message: the header, a flag for the last chunk, and the chunk's data.
pub(crate) fn encode_chunk(request: &SnapshotRequest, last: bool, chunk: &[u8]) -> Bytes {
    let header = encode(request);
    let mut message = BytesMut::with_capacity(header.len() + 1 + chunk.len());
    message.put_slice(&header);
    message.put_u8(u8::from(last));
    message.put_slice(chunk);
    message.freeze()
}

pub(crate) fn decode_snapshot_request(message: &Bytes) -> Result<(SnapshotRequest, Bytes), FormatError> {
    let (request, rest) = stator_format::take(message)?;
    Ok((request, message.slice_ref(rest)))
}

/// Splits the bytes after a chunk's header into the last-chunk flag and the chunk's data.
pub(crate) fn split_chunk(mut rest: Bytes) -> Result<(bool, Bytes), FormatError> {
    match rest.try_get_u8() {
        Ok(0) => Ok((false, rest)),
        Ok(1) => Ok((true, rest)),
        _ => Err(damaged("snapshot chunk")),
    }
}

#[cfg(test)]
mod tests;
