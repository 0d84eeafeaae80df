//! Encodes and decodes the records of a batch. Each record is one change to one replica's log.

use bytes::Bytes;
use stator_environment::DiskError;
use stator_item::ReplicaId;

/// Size of the length and checksum that precede each entry, which allow verifying an entry without reading its frame.
pub(crate) const ENTRY_HEADER_BYTES: usize = 8;

/// A change to one replica's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// Entries with consecutive indexes starting at `first`. This record is also written when entries are moved out of
    /// an old segment, so replaying it never removes later entries.
    Entries {
        first: u64,
        entries: Vec<Bytes>,
    },
    Vote(Bytes),
    /// Removes the entries above this index.
    Truncate(u64),
    /// Removes the entries up to and including this index, and stores the caller's metadata about the purge (the purge
    /// marker).
    Purge(u64, Bytes),
    /// Removes all of the replica's state.
    Remove,
}

const ENTRIES: u8 = 1;
const VOTE: u8 = 2;
const TRUNCATE: u8 = 3;
const PURGE: u8 = 4;
const REMOVE: u8 = 5;

impl Change {
    /// Returns the approximate size of the record in bytes, both in memory and on disk.
    pub fn bytes(&self) -> usize {
        const HEADER_BYTES: usize = 32;
        HEADER_BYTES
            + match self {
                Change::Entries { entries, .. } => entries.iter().map(|entry| ENTRY_HEADER_BYTES + entry.len()).sum(),
                Change::Vote(bytes) | Change::Purge(_, bytes) => bytes.len(),
                Change::Truncate(_) | Change::Remove => 0,
            }
    }

    /// Appends the encoded record to `buffer`, and calls `entry_at` with the buffer offset of each entry.
    pub fn encode(&self, replica: ReplicaId, buffer: &mut Vec<u8>, mut entry_at: impl FnMut(usize)) {
        let kind = match self {
            Change::Entries { .. } => ENTRIES,
            Change::Vote(_) => VOTE,
            Change::Truncate(_) => TRUNCATE,
            Change::Purge(..) => PURGE,
            Change::Remove => REMOVE,
        };
        buffer.push(kind);
        buffer.extend_from_slice(&replica.0.to_le_bytes());
        match self {
            Change::Entries { first, entries } => {
                buffer.extend_from_slice(&first.to_le_bytes());
                put_length(buffer, entries.len());
                for entry in entries {
                    entry_at(buffer.len());
                    put_length(buffer, entry.len());
                    buffer.extend_from_slice(&crc32c::crc32c(entry).to_le_bytes());
                    buffer.extend_from_slice(entry);
                }
            }
            Change::Vote(vote) => put_bytes(buffer, vote),
            Change::Truncate(index) => buffer.extend_from_slice(&index.to_le_bytes()),
            Change::Purge(index, mark) => {
                buffer.extend_from_slice(&index.to_le_bytes());
                put_bytes(buffer, mark);
            }
            Change::Remove => {}
        }
    }
}

/// A record decoded during recovery. Each entry is given as its offset in the frame's body and its length.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum ReplayedRecord {
    Entries { first: u64, spans: Vec<(usize, usize)> },
    Other(Change),
}

/// Decodes the records in a frame's body. The checksum has already been verified, so a decoding error means that
/// invalid data was written.
pub(crate) fn decode(body: &[u8], mut record: impl FnMut(ReplicaId, ReplayedRecord)) -> Result<(), DiskError> {
    let mut reader = Reader { body, at: 0 };
    while reader.at < body.len() {
        let kind = reader.take(1)?[0];
        let replica = ReplicaId(reader.u64()?);
        let replayed = match kind {
            ENTRIES => {
                let first = reader.u64()?;
                let count = reader.length()?;
                let mut spans = Vec::with_capacity(count.min(body.len() / ENTRY_HEADER_BYTES));
                for _ in 0..count {
                    let (at, bytes) = (reader.at, reader.length()?);
                    reader.take(4 + bytes)?;
                    spans.push((at, bytes));
                }
                if first.checked_add(count as u64).is_none() {
                    return Err(DiskError::Damaged(format!(
                        "a Raft log record has {count} entries starting at index {first}, which overflows"
                    )));
                }
                ReplayedRecord::Entries { first, spans }
            }
            VOTE => ReplayedRecord::Other(Change::Vote(reader.bytes()?)),
            TRUNCATE => ReplayedRecord::Other(Change::Truncate(reader.u64()?)),
            PURGE => ReplayedRecord::Other(Change::Purge(reader.u64()?, reader.bytes()?)),
            REMOVE => ReplayedRecord::Other(Change::Remove),
            other => return Err(DiskError::Damaged(format!("the Raft log contains a record of unknown kind {other}"))),
        };
        record(replica, replayed);
    }
    Ok(())
}

/// Returns whether a single entry, given with its header, has the right length and checksum.
pub(crate) fn verify_entry(bytes: &[u8]) -> bool {
    let mut reader = Reader { body: bytes, at: 0 };
    let (Ok(length), Ok(checksum)) = (reader.length(), reader.take(4)) else { return false };
    let entry = &bytes[ENTRY_HEADER_BYTES..];
    entry.len() == length && crc32c::crc32c(entry).to_le_bytes() == checksum
}

fn put_length(buffer: &mut Vec<u8>, length: usize) {
    let length = u32::try_from(length).expect("entries, votes and purge markers should be far smaller than 4 GB");
    buffer.extend_from_slice(&length.to_le_bytes());
}

fn put_bytes(buffer: &mut Vec<u8>, bytes: &[u8]) {
    put_length(buffer, bytes.len());
    buffer.extend_from_slice(bytes);
}

struct Reader<'a> {
    body: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], DiskError> {
        let bytes = self.body.get(self.at..).and_then(|rest| rest.get(..count));
        let bytes = bytes.ok_or_else(|| DiskError::Damaged("a Raft log record is truncated".into()))?;
        self.at += count;
        Ok(bytes)
    }

    fn u64(&mut self) -> Result<u64, DiskError> {
        Ok(u64::from_le_bytes(self.take(8)?.try_into().expect("the slice should be eight bytes long")))
    }

    fn length(&mut self) -> Result<usize, DiskError> {
        Ok(u32::from_le_bytes(self.take(4)?.try_into().expect("the slice should be four bytes long")) as usize)
    }

    fn bytes(&mut self) -> Result<Bytes, DiskError> {
        let length = self.length()?;
        Ok(Bytes::copy_from_slice(self.take(length)?))
    }
}
