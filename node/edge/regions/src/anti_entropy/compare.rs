//! Finds differences: digests narrow a page down to suspects, and a second look after replication confirms them.

use super::{
    PassError,
    answer::READ_BYTES_MAX,
    replicas::{OWN, Replicas},
};
use bytes::Bytes;
use futures::future::try_join_all;
use stator_item::{Key, Token};
use stator_partition::regions::anti_entropy::{Detail, Digest, KeyRange, ReadDigest, StoredVersion, Verdict};
use std::collections::BTreeMap;

/// Attempts to find a range that every region can read within its byte limit.
const ATTEMPTS_MAX: usize = 8;

/// A range within one partition of this region, after its digests were compared.
pub(super) struct Page {
    pub range: KeyRange,
    /// This region's digest.
    pub own: Digest,
    /// The keys whose items were not the same everywhere, in token order. Most are writes in flight.
    pub suspects: Vec<Key>,
    /// The bytes of rows that the busiest region has read.
    pub bytes_read: u64,
}

/// A key that differs between regions, and that replication will not make equal.
pub(super) struct Difference {
    pub key: Key,
    /// For each region.
    pub stored: Vec<Option<StoredVersion>>,
    pub verdict: Verdict,
}

/// Compares about `page_bytes` of rows from `start` on.
pub(super) async fn compare_page(
    replicas: &Replicas<'_>,
    start: Bytes,
    watermark_ms: u64,
    page_bytes: u64,
) -> Result<Page, PassError> {
    let mut range = KeyRange { start, end: None };
    let read = |region, range: &KeyRange, bytes_max| {
        let detail = if region == OWN { Detail::SumsAndTombstones } else { Detail::Sums };
        replicas.digest(region, ReadDigest { range: range.clone(), watermark_ms, bytes_max, detail })
    };
    let own = read(OWN, &range, page_bytes).await?;
    let mut bytes_read = vec![0; replicas.regions.len()];
    (range.end, bytes_read[OWN]) = (own.end.clone(), own.bytes_read);
    let mut digests = BTreeMap::from([(OWN, own)]);
    for _ in 0..ATTEMPTS_MAX {
        let covers = |region: &usize| digests.get(region).is_some_and(|digest| digest.end == range.end);
        let missing: Vec<usize> = replicas.all().filter(|region| !covers(region)).collect();
        if missing.is_empty() {
            let own = digests.remove(&OWN).unwrap_or_default();
            let buckets = digests.values().fold(0, |buckets, other| buckets | own.differing_buckets(other));
            let suspects = suspects(replicas, &range, watermark_ms, buckets, &mut bytes_read).await?;
            return Ok(Page { range, own, suspects, bytes_read: bytes_read.into_iter().max().unwrap_or(0) });
        }
        // Twice the limit, so that a few more items in another region do not shorten the range.
        let answers = try_join_all(missing.iter().map(|region| read(*region, &range, 2 * page_bytes))).await?;
        for (region, digest) in missing.into_iter().zip(answers) {
            range.shorten(digest.end.clone());
            bytes_read[region] += digest.bytes_read.min(2 * READ_BYTES_MAX);
            digests.insert(region, digest);
        }
    }
    Err(PassError::Contended)
}

/// Lists the keys of the differing buckets in all regions, and returns those that differ.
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

/// Returns the suspects that differ in the same way before and after all regions have delivered their changes.
///
/// The watermark alone is not enough: an expiry bears the version of its item, so it can be in flight below any
/// watermark. But every change that the first look saw is in some region's change log, and is then delivered.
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
    Ok(both.filter(|(before, after)| before.stored == *after).map(|(before, _)| before).collect())
}
