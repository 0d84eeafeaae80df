//! The encoding of several Raft messages, or of their responses, as one message between two nodes.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Maximum number of messages in one batch.
pub(crate) const MESSAGES_MAX: usize = 1_024;

/// First byte of a batch. A single message starts with its format version instead.
const TAG: u8 = 0x81;

/// Encodes a batch. An empty element stands for a missing response.
pub(crate) fn join(messages: &[Bytes]) -> Bytes {
    let mut joined = BytesMut::with_capacity(1 + messages.iter().map(|message| 4 + message.len()).sum::<usize>());
    joined.put_u8(TAG);
    for message in messages {
        // The cast is safe, because `append_bytes_max` and `entry_bytes_max` keep messages far below 4 GiB.
        joined.put_u32_le(message.len() as u32);
        joined.put_slice(message);
    }
    joined.freeze()
}

/// Decodes a batch into its messages. Returns `None` if the input is a single message or is malformed.
pub(crate) fn split(mut joined: Bytes) -> Option<Vec<Bytes>> {
    if joined.try_get_u8() != Ok(TAG) {
        return None;
    }
    let mut messages = Vec::new();
    while !joined.is_empty() {
        let bytes = joined.try_get_u32_le().ok()? as usize;
        if bytes > joined.len() || messages.len() == MESSAGES_MAX {
            return None;
        }
        messages.push(joined.split_to(bytes));
    }
    Some(messages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_round_trips_and_other_input_is_rejected() {
        let messages = vec![Bytes::from_static(b"one"), Bytes::new(), Bytes::from_static(b"three")];
        let joined = join(&messages);
        assert_eq!(split(joined.clone()), Some(messages));
        assert_eq!(split(joined.slice(..joined.len() - 1)), None);
        assert_eq!(split(Bytes::from_static(b"\x01single")), None);
        assert_eq!(split(Bytes::new()), None);
    }
}
