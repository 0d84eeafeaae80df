//! Fuzz targets for messages from other nodes.

use prost::Message;
use stator_catalog_sync::{Changes, Download, Piece};
use stator_format::{decode, encode};
use stator_proto::{join::JoinRequest, link::Batch};

/// Fuzzes messages between nodes: batches of frames, the Raft messages inside them, join requests, and updates of the
/// catalog.
pub fn frame(input: &[u8]) {
    catalog_update(input);
    stator_consensus::fuzz::read_message(input);
    if let Ok(batch) = Batch::decode(input) {
        assert_eq!(
            Batch::decode(&batch.encode_to_vec()[..]),
            Ok(batch.clone()),
            "the batch changed in an encoding round trip"
        );
        batch.frames.iter().for_each(|frame| stator_consensus::fuzz::read_message(&frame.body));
    }
    if let Ok(request) = JoinRequest::decode(input) {
        assert_eq!(JoinRequest::decode(&request.encode_to_vec()[..]), Ok(request.clone()));
    }
}

fn catalog_update(input: &[u8]) {
    if let Ok(changes) = decode::<Changes>(input) {
        assert_eq!(decode(&encode(&changes, 0)).as_ref(), Ok(&changes));
        changes.entries.iter().for_each(|entry| crate::disk::entry(entry));
    }
    if let Ok(piece) = decode::<Piece>(input) {
        assert_eq!(decode(&encode(&piece, 0)).as_ref(), Ok(&piece));
        _ = Download::start(&piece).and_then(Download::finish);
    }
}
