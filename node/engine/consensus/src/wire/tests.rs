use super::*;
use crate::{
    adapter::{Membership, Payload, Proposal},
    encoding::{MembershipRecord, encode_membership},
};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const VOTE: VoteRecord = VoteRecord { term: 7, candidate: 3, elected: true };

fn append(previous: Option<LogPosition>, entries: &[Entry]) -> Bytes {
    let body = RequestBody::Append {
        previous,
        committed: previous,
        entries_count: entries.len() as u32,
        no_vote_ms: 650,
        is_pipelined: false,
    };
    encode_append(&Request { to: 5, vote: VOTE, body }, entries)
}

fn decode_all(message: &Bytes) -> Result<(Request, Vec<Entry>), FormatError> {
    let (request, rest) = decode_request(message)?;
    match request.body {
        RequestBody::Append { previous, entries_count, .. } => {
            let entries = decode_entries(previous, entries_count, rest)?;
            Ok((request, entries))
        }
        _ => Ok((request, Vec::new())),
    }
}

fn members() -> Membership {
    let nodes = BTreeMap::from([(1, 10), (2, 20), (3, 30)]);
    Membership::new(vec![BTreeSet::from([1, 2])], nodes).expect("each voter should have a node")
}

fn any_entries() -> impl Strategy<Value = Vec<(u64, Option<Vec<u8>>)>> {
    prop::collection::vec((any::<u64>(), prop::option::of(prop::collection::vec(any::<u8>(), 0..40))), 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn append_round_trips_and_truncated_append_is_rejected(start in 0..1_000u64, entries in any_entries()) {
        let previous = start.checked_sub(1).map(|index| LogPosition { term: 1, index });
        let entries: Vec<Entry> = (start..).zip(entries).map(|(index, (term, payload))| Entry {
            log_id: LogPosition { term, index }.into(),
            payload: match payload {
                Some(bytes) if bytes.len() == 7 => Payload::Membership(members()),
                Some(bytes) => Payload::Normal(Proposal(Some(bytes.into()))),
                None => Payload::Blank,
            },
        }).collect();
        let message = append(previous, &entries);
        let (_, decoded) = decode_all(&message).expect("an encoded append should decode");
        prop_assert_eq!(decoded, entries);
        // Decoding any truncated message must return an error, without panicking.
        for end in 0..message.len() {
            prop_assert!(decode_all(&message.slice(..end)).is_err());
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
        let bytes = Bytes::from([vec![1], bytes].concat());
        _ = decode_all(&bytes);
        _ = decode_snapshot_request(&bytes).and_then(|(_, rest)| split_chunk(rest));
        _ = decode_entry(0, &bytes);
        _ = crate::encoding::decode_stored_membership(&bytes);
    }
}

#[test]
fn request_with_unknown_version_is_rejected() {
    let message = append(None, &[]);
    let later = Bytes::from([&[2], &message[1..]].concat());
    assert!(decode_request(&message).is_ok());
    assert_eq!(decode_request(&later), Err(FormatError::UnknownVersion { record_name: "Raft request", version: 2 }));
}

#[test]
fn snapshot_chunk_round_trips() {
    let head =
        SnapshotHead { position: LogPosition { term: 2, index: 9 }, membership: Bytes::from_static(b"m"), bytes: 7 };
    let body = SnapshotBody::Chunk { transfer: 4, number: 0, chunk_kind: ChunkKind::First(head) };
    let request = SnapshotRequest { to: 1, vote: VOTE, body };
    for (last, chunk) in [(true, b"".as_slice()), (false, b"piece")] {
        let message = encode_chunk(&request, last, chunk);
        let (decoded, rest) = decode_snapshot_request(&message).expect("an encoded chunk should decode");
        assert_eq!(decoded, request);
        assert_eq!(split_chunk(rest), Ok((last, Bytes::from_static(chunk))));
    }
}

#[test]
fn snapshot_header_with_voter_without_node_is_invalid() {
    let record =
        MembershipRecord { position: None, voters: vec![BTreeSet::from([1, 2])], nodes: BTreeMap::from([(1, 1)]) };
    let head = |membership| SnapshotHead { position: LogPosition::default(), membership, bytes: 0 };
    assert!(!head_is_valid(&head(encode(&record))));
    assert!(!head_is_valid(&head(Bytes::from_static(b"?"))));
    assert!(head_is_valid(&head(encode_membership(None, &members()))));
}
