//! Fuzzing entry point: decodes arbitrary bytes as messages from another node and as log entries.

use crate::{
    batch,
    encoding::{decode_entry, decode_stored_membership, encode_entry, encode_membership},
    wire::{
        ChunkKind, RequestBody, SnapshotBody, decode_entries, decode_request, decode_snapshot_request, head_is_valid,
        split_chunk,
    },
};
use bytes::Bytes;

/// Decodes `bytes` as every kind of Raft message, as a log entry and as a membership record.
pub fn read_message(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    drop(batch::split(bytes.clone()));
    if let Ok((request, rest)) = decode_request(&bytes)
        && let RequestBody::Append { previous, entries_count, .. } = request.body
    {
        drop(decode_entries(previous, entries_count, rest));
    }
    if let Ok((request, rest)) = decode_snapshot_request(&bytes) {
        if let SnapshotBody::Chunk { chunk_kind: ChunkKind::First(head), .. } = &request.body {
            head_is_valid(head);
        }
        drop(split_chunk(rest));
    }
    if let Ok(entry) = decode_entry(7, &bytes) {
        assert_eq!(
            decode_entry(7, &encode_entry(&entry)).as_ref(),
            Ok(&entry),
            "the entry changed in an encode/decode round trip"
        );
    }
    if let Ok(stored) = decode_stored_membership(&bytes) {
        let again = decode_stored_membership(&encode_membership(stored.log_id().map(Into::into), stored.membership()));
        assert_eq!(again.as_ref(), Ok(&stored), "the membership changed in an encode/decode round trip");
    }
}
