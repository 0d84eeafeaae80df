//! The encoded replies that are kept with a cached item or page.

use bytes::Bytes;
use stator_cluster::{ReplyFormat, ReplyKey};

/// Maximum number of replies for one item or page. Further replies are encoded for each request, because replacing a
/// kept one costs more than that.
const COUNT_MAX: usize = 4;
/// Maximum size of a kept request. The size of the item or page limits that of its reply.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Size of the reference count that `Bytes` allocates.
const SHARED_BYTES: usize = 32;

/// The replies to different requests for one item or page.
#[derive(Clone, Default)]
pub(crate) struct Replies(Box<[EncodedReply]>);

#[derive(Clone)]
struct EncodedReply {
    format: ReplyFormat,
    request_length: usize,
    /// The request followed by the reply, in one allocation because a hit reads both.
    bytes: Bytes,
}

impl Replies {
    pub fn get(&self, key: ReplyKey<'_>) -> Option<Bytes> {
        let length = key.request.len();
        let is_match = |kept: &&EncodedReply| {
            kept.format == key.format && kept.request_length == length && kept.bytes.starts_with(key.request)
        };
        self.0.iter().find(is_match).map(|kept| kept.bytes.slice(length..))
    }

    /// Returns a copy with `reply` added, or `None` if that would exceed a limit.
    pub fn with(&self, key: ReplyKey<'_>, reply: &[u8]) -> Option<Replies> {
        if self.0.len() >= COUNT_MAX || key.request.len() > REQUEST_BYTES_MAX {
            return None;
        }
        let bytes = [key.request, reply].concat().into();
        let added = EncodedReply { format: key.format, request_length: key.request.len(), bytes };
        Some(Replies(self.0.iter().cloned().chain([added]).collect()))
    }

    /// Returns the memory of the replies in bytes. The allocator has four size classes per power of two.
    pub fn bytes(&self) -> usize {
        let allocated = |length: usize| length.next_multiple_of((length.next_power_of_two() / 8).max(1));
        self.0.iter().map(|kept| size_of::<EncodedReply>() + SHARED_BYTES + allocated(kept.bytes.len())).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_item::TableId;

    #[test]
    fn reply_is_found_only_by_its_own_format_and_request() {
        let keys = [
            ReplyKey { format: ReplyFormat::Json, request: b"ab" },
            ReplyKey { format: ReplyFormat::Json, request: b"a" },
            ReplyKey { format: ReplyFormat::Dax(Some(TableId(1))), request: b"a" },
            ReplyKey { format: ReplyFormat::Dax(Some(TableId(2))), request: b"a" },
        ];
        let mut replies = Replies::default();
        for (number, key) in (0_u8..).zip(keys) {
            assert_eq!(replies.get(key), None);
            replies = replies.with(key, &[number]).expect("the reply should fit");
        }
        for (number, key) in (0_u8..).zip(keys) {
            assert_eq!(replies.get(key), Some(Bytes::from(vec![number])));
        }
    }

    #[test]
    fn replies_beyond_the_limits_on_count_and_size_are_not_kept() {
        let key = ReplyKey { format: ReplyFormat::Json, request: b"a" };
        let long = ReplyKey { request: &vec![b' '; REQUEST_BYTES_MAX + 1], ..key };
        assert!(Replies::default().with(long, b"reply").is_none());
        let filled = |count| (0..count).try_fold(Replies::default(), |replies, _| replies.with(key, b"reply"));
        assert!(filled(COUNT_MAX).is_some() && filled(COUNT_MAX + 1).is_none());
    }
}
