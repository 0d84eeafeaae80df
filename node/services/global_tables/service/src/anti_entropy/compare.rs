//! Finds items that differ between regions. Comparing digests of a key range yields the keys that may differ
//! (suspects), and a second read after replication has caught up confirms the differences.

use super::{
    PassError,
    answer::READ_BYTES_MAX,
    replicas::{LOCAL, Replicas},
};
use bytes::Bytes;
use futures::future::try_join_all;
use stator_commands::regions::anti_entropy::{Detail, Digest, KeyRange, ReadDigest, StoredVersion, Verdict};
use stator_item::{Key, Token};
use std::collections::BTreeMap;

/// Maximum attempts to find a key range that every region can read within its byte limit.
const ATTEMPTS_MAX: usize = 8;

/// The result of comparing the digests of one key range. The range lies within one partition of the local region.
pub(super) struct Page {
    pub range: KeyRange,
    /// The local region's digest of the range.
    pub own: Digest,
    /// Keys whose items differed between regions, sorted by partition key hash. Most of them differ only because a
    /// write is still being replicated.
    pub suspects: Vec<Key>,
    /// The largest number of row bytes that any one region read for this key range.
    pub bytes_read: u64,
}

/// A key that differs between regions, and that replication will not make equal.
pub(super) struct Difference {
    pub key: Key,
    /// The stored version of the item in each region, by region index.
    pub stored: Vec<Option<StoredVersion>>,
    pub verdict: Verdict,
}

/// Compares about `page_bytes` of rows between all regions, beginning at the key `start`.
pub(super) async fn compare_page(
    replicas: &Replicas<'_>,
    start: Bytes,
    watermark_ms: u64,
    page_bytes: u64,
) -> Result<Page, PassError> {
    let mut range = KeyRange { start, end: None };
    let read = |region, range: &KeyRange, bytes_max| {
        let detail = if region == LOCAL { Detail::SumsAndTombstones } else { Detail::Sums };
        replicas.digest(region, ReadDigest { range: range.clone(), watermark_ms, bytes_max, detail })
    };
    let own = read(LOCAL, &range, page_bytes).await?;
    let mut bytes_read = vec![0; replicas.regions.len()];
    (range.end, bytes_read[LOCAL]) = (own.end.clone(), own.bytes_read);
    let mut digests = BTreeMap::from([(LOCAL, own)]);
    for _ in 0..ATTEMPTS_MAX {
        let covers = |region: &usize| digests.get(region).is_some_and(|digest| digest.end == range.end);
        let missing: Vec<usize> = replicas.all().filter(|region| !covers(region)).collect();
        if missing.is_empty() {
            let own = digests.remove(&LOCAL).unwrap_or_default();
            let buckets = digests.values().fold(0, |buckets, other| buckets | own.differing_buckets(other));
            let suspects = suspects(replicas, &range, watermark_ms, buckets, &mut bytes_read).await?;
            return Ok(Page { range, own, suspects, bytes_read: bytes_read.into_iter().max().unwrap_or(0) });
        }
        // Let the other regions read twice as many bytes as the local one, so that a few extra items there do not
        // shorten the key range being compared.
        let answers = try_join_all(missing.iter().map(|region| read(*region, &range, 2 * page_bytes))).await?;
        for (region, digest) in missing.into_iter().zip(answers) {
            range.shorten(digest.end.clone());
            bytes_read[region] += digest.bytes_read.min(2 * READ_BYTES_MAX);
            digests.insert(region, digest);
        }
    }
    Err(PassError::Contended)
}

/// Lists the keys in the digest buckets that differ between regions, and returns the keys whose items differ.
async fn suspects(
    replicas: &Replicas<'_>,
    range: &KeyRange,
    watermark_ms: u64,
    buckets: u64,
    bytes_read: &mut [u64],
) -> Result<Vec<Key>, PassError> {
    if buckets == 0 {
        return Ok(Vec::new());
    }
    let list =
        ReadDigest { range: range.clone(), watermark_ms, bytes_max: READ_BYTES_MAX, detail: Detail::Keys(buckets) };
    let lists = try_join_all(replicas.all().map(|region| replicas.digest(region, list.clone()))).await?;
    let mut hashes: BTreeMap<(Token, Key), Vec<u64>> = BTreeMap::new();
    for (list, bytes_read) in lists.into_iter().zip(bytes_read) {
        if list.end != range.end {
            return Err(PassError::Contended);
        }
        *bytes_read += list.bytes_read.min(2 * READ_BYTES_MAX);
        list.keys.into_iter().for_each(|(key, hash)| hashes.entry((key.token(), key)).or_default().push(hash));
    }
    hashes.retain(|_, hashes| hashes.len() != replicas.regions.len() || hashes.iter().any(|hash| *hash != hashes[0]));
    Ok(hashes.into_keys().map(|(_, key)| key).collect())
}

/// Returns the keys in which regions differ both before and after all of them have replicated their pending changes.
///
/// It is not enough to wait until all writes up to some timestamp (the watermark) are replicated. A TTL deletion
/// carries the old timestamp of its item, so it can still be in flight below any watermark. But every change that the
/// first read saw is in some region's change log, so waiting for these logs to be delivered is enough.
pub(super) async fn confirm(
    replicas: &Replicas<'_>,
    suspects: Vec<Key>,
    watermark_ms: u64,
) -> Result<Vec<Difference>, PassError> {
    let before = replicas.versions_everywhere(&suspects).await?;
    let differences = suspects.into_iter().zip(before).filter_map(|(key, stored)| {
        let verdict = Verdict::of(&stored, watermark_ms);
        (verdict != Verdict::Equal).then_some(Difference { key, stored, verdict })
    });
    let differences: Vec<Difference> = differences.collect();
    if differences.is_empty() {
        return Ok(differences);
    }
    replicas.await_delivery().await?;
    let keys: Vec<Key> = differences.iter().map(|difference| difference.key.clone()).collect();
    let both = differences.into_iter().zip(replicas.versions_everywhere(&keys).await?);
    Ok(both.filter_map(|(before, stored)| confirmed(before, stored, watermark_ms)).collect())
}

/// Checks a suspected difference between regions against a second read, `stored`. Returns the difference if the item's
/// highest version is unchanged and still has not reached all regions. Older versions may have changed, because a stale
/// region can expire its item at any time.
fn confirmed(before: Difference, stored: Vec<Option<StoredVersion>>, watermark_ms: u64) -> Option<Difference> {
    let verdict = Verdict::of(&stored, watermark_ms);
    let still_differs = verdict == before.verdict || matches!(verdict, Verdict::Repair { .. });
    let version = before.version();
    let after = Difference { key: before.key, stored, verdict };
    (still_differs && after.version() == version).then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_commands::regions::anti_entropy::Content;
    use stator_item::{KeyPart, Timestamp};

    fn tombstone(wall_ms: u64, counter_is_raised: bool) -> Option<StoredVersion> {
        let version = Timestamp { wall_ms, counter: counter_is_raised.into(), node: 1 };
        Some(StoredVersion { version, content: None })
    }

    fn item(wall_ms: u64) -> Option<StoredVersion> {
        let content = Some(Content { hash: wall_ms, bytes: 1, item: None });
        tombstone(wall_ms, false).map(|stored| StoredVersion { content, ..stored })
    }

    #[test]
    fn item_mismatch_is_confirmed_if_a_second_read_still_shows_it_with_no_newer_write() {
        let expired = |wall_ms| tombstone(wall_ms, true);
        for (first, second, is_confirmed) in [
            (vec![item(2), item(1)], vec![item(2), item(1)], true),
            (vec![item(2), item(1)], vec![item(2), expired(1)], true),
            (vec![item(2), item(1), None], vec![item(2), expired(1), None], true),
            (vec![item(2), item(1)], vec![item(2), item(2)], false),
            (vec![item(2), item(1)], vec![expired(2), item(1)], false),
        ] {
            let key = Key { hash: KeyPart::String("k".to_owned()), range: None };
            let before = Difference { key, verdict: Verdict::of(&first, 10), stored: first };
            let found = confirmed(before, second.clone(), 10).map(|difference| difference.stored);
            assert_eq!(found, is_confirmed.then_some(second));
        }
    }
}
