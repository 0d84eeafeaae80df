use super::*;
use crate::archive::{File, FileError, PartitionFiles};
use proptest::{collection::vec, prelude::*};

const HALF: u64 = 1 << 63;
/// Partition 1 splits into 3 and 4. Then 4 and 2 merge into 5.
const RANGES: [(u64, u64, u64); 3] = [(3, 0, 99), (4, 100, HALF - 1), (5, 100, u64::MAX)];

fn range(partition: u64) -> PartitionRange {
    let (_, first_token, last_token) = RANGES[partition as usize - 3];
    PartitionRange { partition, first_token, last_token }
}

fn end(partition: u64, up_to: u64, barrier_ms: u64, successors: &[u64]) -> LogEnd {
    let successors = successors.iter().copied().map(range).collect();
    LogEnd { partition, up_to: SequenceNumber(up_to), barrier_ms, successors }
}

fn manifest() -> Manifest {
    let part = |(partition, token)| PartitionFiles {
        partition,
        token,
        shares_token: false,
        after: SequenceNumber(0),
        copied_at: SequenceNumber(0),
        base_files: Vec::new(),
        segments: Vec::new(),
    };
    Manifest { parts: [(1, 0), (2, HALF)].map(part).into(), ..Manifest::decode(FIRST_VERSION).unwrap() }
}

/// The manifest of a chain in `tests/data/archive-1.tar.xz`.
const FIRST_VERSION: &[u8] = include_bytes!("manifest-1.json");

/// The files of a chain. A segment is (partition, after, up to, resolved timestamp).
struct Files {
    segments: Vec<(u64, u64, u64, u64)>,
    ends: Vec<LogEnd>,
}

impl Files {
    fn new() -> Files {
        let segments = vec![
            (1, 0, 5, 100),
            (1, 5, 8, 100),
            (2, 0, 1, 100),
            (2, 1, 2, 300),
            (2, 2, 20, 300),
            (3, 8, 9, 400),
            (4, 8, 10, 200),
            (5, 20, 21, 400),
        ];
        Files { segments, ends: vec![end(1, 8, 150, &[3, 4]), end(2, 20, 300, &[5]), end(4, 10, 200, &[5])] }
    }

    fn select(&self, at_ms: u64) -> (Coverage, Manifest) {
        let mut listed: BTreeMap<u64, Vec<Segment>> = BTreeMap::new();
        for &(partition, after, up_to, resolved_ms) in &self.segments {
            let (after, up_to) = (SequenceNumber(after), SequenceNumber(up_to));
            let file = File { sha256: "0".repeat(64), bytes: 1 };
            listed.entry(partition).or_default().push(Segment { after, up_to, resolved_ms, file });
        }
        let mut manifest = Manifest { from_ms: 100, ..manifest() };
        (manifest.select_segments(listed, &self.ends, at_ms).unwrap(), manifest)
    }

    /// Returns each selected partition with the number of its selected segments.
    fn selected(&self, at_ms: u64) -> Vec<(u64, usize)> {
        let (coverage, manifest) = self.select(at_ms);
        assert_eq!(coverage, Coverage { reached_ms: at_ms, gap: None });
        manifest.logs().map(|(range, segments)| (range.partition, segments.len())).collect()
    }

    fn latest(&self) -> (u64, Option<u64>) {
        let (Coverage { reached_ms, gap }, _) = self.select(u64::MAX);
        (reached_ms, gap)
    }
}

#[test]
fn time_before_a_split_needs_no_successor() {
    assert_eq!(Files::new().selected(100), [(1, 1), (2, 1)]);
}

#[test]
fn time_after_a_split_needs_the_whole_log_of_the_source() {
    assert_eq!(Files::new().selected(200), [(1, 2), (2, 2), (3, 1), (4, 1)]);
}

#[test]
fn successor_of_a_merge_needs_the_whole_log_of_a_source_that_has_reached_the_time() {
    assert_eq!(Files::new().selected(300), [(1, 2), (2, 3), (3, 1), (4, 1), (5, 1)]);
    assert_eq!(Files::new().latest(), (400, None));
}

#[test]
fn merge_is_not_followed_until_both_sources_have_ended() {
    let mut files = Files::new();
    files.ends.remove(1);
    assert_eq!(files.latest(), (200, None));
}

#[test]
fn successor_without_segments_keeps_the_resolved_timestamp_of_its_source() {
    let mut files = Files::new();
    files.segments.retain(|segment| segment.0 != 5);
    assert_eq!(files.latest(), (200, None));
}

#[test]
fn missing_last_segment_of_a_source_is_a_gap() {
    let mut files = Files::new();
    files.segments.remove(1);
    assert_eq!(files.latest(), (100, Some(1)));
    assert_eq!(files.selected(100), [(1, 1), (2, 1)]);
}

#[test]
fn file_that_contradicts_an_end_marker_is_a_gap() {
    for segment in [(1, 8, 9, 100), (1, 8, 8, 151)] {
        let mut files = Files::new();
        files.segments.push(segment);
        assert_eq!(files.latest(), (100, Some(1)), "{segment:?}");
    }
    let mut files = Files::new();
    files.ends.push(end(1, 8, 151, &[3, 4]));
    assert_eq!(files.latest(), (100, Some(1)));
}

#[test]
fn manifest_has_version_2_only_if_it_lists_successors() {
    assert_eq!(Manifest::decode(FIRST_VERSION).unwrap().successors, []);
    for (at_ms, version, files) in [(100, 1, 2), (400, 2, 8)] {
        let (_, manifest) = Files::new().select(at_ms);
        let encoded = String::from_utf8(manifest.encode()).unwrap();
        assert!(encoded.starts_with(&format!("{{\"version\":{version},")), "{encoded}");
        assert_eq!((encoded.contains("successors"), manifest.files().count()), (version == 2, files));
        assert_eq!(Manifest::decode(encoded.as_bytes()), Ok::<_, FileError>(manifest));
    }
}

#[test]
fn malformed_end_marker_is_ignored() {
    for name in ["", "1-8-150", "1-8-150-3-0", "1-8-150-1-0-9", "1-8-150-3-0-x"] {
        assert_eq!(LogEnd::parse(name), None, "{name}");
    }
}

proptest! {
    #[test]
    fn end_marker_round_trips(own: (u32, u64, u64), successors in vec(any::<(u32, u64, u64)>(), 1..3)) {
        let successors = successors.into_iter().map(|(id, first_token, last_token)| {
            PartitionRange { partition: u64::from(own.0) + 1 + u64::from(id), first_token, last_token }
        });
        let end = LogEnd { successors: successors.collect(), ..end(own.0.into(), own.1, own.2, &[]) };
        prop_assert_eq!(LogEnd::parse(&end.name()), Some(end));
    }
}
