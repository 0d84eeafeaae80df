//! Fuzzing entry point for the Raft log's decoders.

use super::{
    frame::{FrameHeader, SEGMENT_HEADER_BYTES, SegmentHeader, proves_durable},
    record,
};

/// Decodes `bytes` in four ways: as the start of a segment, as the tail of a segment, as a single entry, and as the
/// records of a frame. Records are decoded directly because a fuzzer cannot guess the frame checksum.
pub fn read_segment(bytes: &[u8]) {
    if let Ok(header) = SegmentHeader::decode(bytes, "a file")
        && let Some(rest) = bytes.get(SEGMENT_HEADER_BYTES..)
        && let Some(frame) = FrameHeader::decode(rest, header.salt)
    {
        frame.body(rest, header.salt);
    }
    proves_durable(bytes, 0, 1);
    record::verify_entry(bytes);
    drop(record::decode(bytes, |_, _| {}));
}
