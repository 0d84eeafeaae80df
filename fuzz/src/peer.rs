//! Fuzz targets for messages from other nodes.

use prost::Message;
use stator_proto::{join::JoinRequest, link::Batch};

/// Fuzzes messages between nodes: batches of frames, the Raft messages inside them, and join requests.
pub fn frame(input: &[u8]) {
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
