//! Encodes a batch of one log stream's events for storage in one item: a version byte, and then each event's timestamp,
//! length and text.

/// The version of the batch encoding.
const FORMAT: u8 = 1;

/// An error in decoding a stored batch of log events.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BatchError {
    /// The batch has this format version, which a newer release wrote.
    #[error("the stored log events have format version {0}, which this release cannot read")]
    UnknownFormat(u8),
    /// The batch is truncated or is not valid UTF-8.
    #[error("the stored log events are damaged")]
    Damaged,
}

/// Encodes log events, given as (milliseconds since the Unix epoch, message).
pub fn encode_batch<'e>(events: impl IntoIterator<Item = (u64, &'e str)>) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    for (at_ms, message) in events {
        // Log lines are at most 256 KB, so the length fits in 32 bits.
        debug_assert!(u32::try_from(message.len()).is_ok(), "the length of a log event must fit in 32 bits");
        bytes.extend_from_slice(&at_ms.to_be_bytes());
        bytes.extend_from_slice(&(message.len() as u32).to_be_bytes());
        bytes.extend_from_slice(message.as_bytes());
    }
    bytes
}

/// Decodes the output of [`encode_batch`] into (milliseconds since the Unix epoch, message) pairs.
pub fn decode_batch(bytes: &[u8]) -> Result<Vec<(u64, String)>, BatchError> {
    let (format, mut rest) = bytes.split_first().ok_or(BatchError::Damaged)?;
    if *format != FORMAT {
        return Err(BatchError::UnknownFormat(*format));
    }
    let mut events = Vec::new();
    while !rest.is_empty() {
        let (at_ms, tail) = rest.split_first_chunk::<8>().ok_or(BatchError::Damaged)?;
        let (length, tail) = tail.split_first_chunk::<4>().ok_or(BatchError::Damaged)?;
        let length = u32::from_be_bytes(*length) as usize;
        let (text, tail) = tail.split_at_checked(length).ok_or(BatchError::Damaged)?;
        let text = std::str::from_utf8(text).map_err(|_| BatchError::Damaged)?;
        events.push((u64::from_be_bytes(*at_ms), text.to_owned()));
        rest = tail;
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The encoded size of an event in bytes, not counting its text.
    const BATCH_OVERHEAD: usize = 12;

    proptest! {
        #[test]
        fn event_batch_round_trips(events in prop::collection::vec((any::<u64>(), ".{0,40}"), 0..20)) {
            let bytes = encode_batch(events.iter().map(|(at_ms, text)| (*at_ms, text.as_str())));
            let bytes_of = |(_, text): &(u64, String)| text.len() + BATCH_OVERHEAD;
            prop_assert_eq!(bytes.len(), 1 + events.iter().map(bytes_of).sum::<usize>());
            prop_assert_eq!(decode_batch(&bytes), Ok(events));
        }

        #[test]
        fn truncated_batch_is_reported_as_damaged(text in ".{1,40}", cut in 1_usize..13) {
            let bytes = encode_batch([(7, text.as_str())]);
            prop_assert_eq!(decode_batch(&bytes[..bytes.len() - cut.min(text.len())]), Err(BatchError::Damaged));
        }
    }

    #[test]
    fn unknown_batch_format_is_reported_with_its_version() {
        assert_eq!(decode_batch(&[2, 0]), Err(BatchError::UnknownFormat(2)));
        assert_eq!(decode_batch(&[]), Err(BatchError::Damaged));
    }
}
