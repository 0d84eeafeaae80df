//! Tests on a real node, with paused time and a store in memory.

use crate::{collector::Collector, rows::Collection, *};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use stator_catalog::{Change, Secret, clone::NewIdentity};
use stator_environment::BoxFuture;
use stator_item::Lineage;
use stator_objects::MemoryObjects;
use stator_testkit::simulate;
use stator_testkit_nodes::{TIMEOUT, TestNodes};
use std::{collections::BTreeSet, ops::Range};

const BUCKET: BucketId = 7;
const GRACE_PERIOD: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;

struct Fixture {
    nodes: TestNodes<()>,
    objects: Arc<MemoryObjects>,
    store: Arc<ObjectStore>,
    collector: Collector,
}

fn store_on(nodes: &TestNodes<()>, objects: Arc<MemoryObjects>, is_local: bool) -> Arc<ObjectStore> {
    let node = nodes.node(1);
    let items = SystemItems { partition_client: node.partition_client(), tables: node.clone() };
    let settings =
        Settings { is_local, grace_period: GRACE_PERIOD, upload_idle_max: 10 * GRACE_PERIOD, ..Settings::default() };
    ObjectStore::new(items, node.environment().clone(), objects, settings, &mut Registry::default())
}

fn with_fixture(test: impl AsyncFnOnce(&mut Fixture)) {
    simulate(1, async {
        let (nodes, objects) = (TestNodes::start(1, |_, _| ()).await, Arc::new(MemoryObjects::new("objects")));
        let store = store_on(&nodes, objects.clone(), true);
        test(&mut Fixture { nodes, objects, collector: Collector::new(store.clone()), store }).await;
    });
}

fn body(bytes: &[u8]) -> impl Stream<Item = Result<Bytes, StoreError>> + Send + use<> {
    stream::iter(Vec::from_iter(bytes.chunks(100_000).map(|chunk| Ok(Bytes::copy_from_slice(chunk)))))
}

fn pattern(size: usize) -> Vec<u8> {
    Vec::from_iter(0..251).repeat(size / 251 + 1)[..size].to_vec()
}

impl Fixture {
    async fn write(&self, bytes: &[u8]) -> Written {
        self.store.write(BUCKET, bytes.len() as u64, None, body(bytes)).await.unwrap()
    }

    async fn put(&self, key: &str, bytes: &[u8]) -> StoredObject {
        self.put_if(key, bytes, Precondition::None).await.unwrap()
    }

    async fn put_if(&self, key: &str, bytes: &[u8], precondition: Precondition) -> Result<StoredObject, StoreError> {
        self.store.commit(key, self.write(bytes).await, Commit { precondition, ..Commit::default() }).await
    }

    async fn delete(&self, key: &str) {
        self.store.delete(BUCKET, key, Precondition::None, Lineage::NONE).await.unwrap();
    }

    async fn read(&self, object: &StoredObject, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
        Ok(self.store.read(object, range).await?.try_collect::<Vec<_>>().await?.concat())
    }

    async fn create_upload(&self, key: &str, checksum: Option<UploadChecksum>) -> Upload {
        self.store.create_upload(BUCKET, key, Attributes::default(), checksum, String::new()).await.unwrap()
    }

    async fn put_part(&self, upload: &Upload, number: u16, bytes: &[u8]) -> CompletedPart {
        let written = self.store.write_part(upload, bytes.len() as u64, None, body(bytes)).await.unwrap();
        let part = self.store.commit_part(upload, number, written).await.unwrap();
        CompletedPart { number, etag: part.etag(), checksum: part.checksum }
    }

    async fn complete(&self, upload: &Upload, parts: &[&CompletedPart]) -> Result<StoredObject, StoreError> {
        let completion = Completion { parts: parts.iter().copied().cloned().collect(), ..Completion::default() };
        self.store.complete(BUCKET, &upload.key, upload.id, completion).await
    }

    /// Runs passes of the garbage collector, each followed by a grace period.
    async fn collect(&mut self, passes: usize) {
        for _ in 0..passes {
            self.collector.collect().await.unwrap();
            self.store.environment.sleep(GRACE_PERIOD).await;
        }
    }

    fn segments(&self) -> Vec<String> {
        self.objects.contents().into_keys().filter(|key| key.split('/').count() == 4).collect()
    }
}

#[test]
fn read_returns_each_range_of_an_object_with_several_segments_and_detects_damage() {
    with_fixture(async |f| {
        let bytes = pattern(2 * MIB + 70_000);
        let object = f.put("a", &bytes).await;
        assert_eq!(f.store.head(BUCKET, "a").await.unwrap().as_ref(), Some(&object));
        let (size, segment) = (bytes.len(), 2 * MIB);
        for range in [0..size, 0..1, 65_535..65_537, segment - 1..segment + 1, segment..size, size - 1..size, 5..5] {
            let read = f.read(&object, range.start as u64..range.end as u64).await.unwrap();
            assert!(read == bytes[range.clone()], "{range:?}");
        }
        assert!(f.store.has_bytes(&object).await.unwrap());
        let last = f.segments().pop().unwrap();
        f.objects.put(&last, vec![0; 70_032].into()).await.unwrap();
        assert!(matches!(f.read(&object, 0..u64::MAX).await, Err(StoreError::Damaged(_))));
        f.objects.delete(&last).await.unwrap();
        assert!(!f.store.has_bytes(&object).await.unwrap());
        assert_eq!(f.put("empty", b"").await.summary.etag, "d41d8cd98f00b204e9800998ecf8427e");
    });
}

#[test]
fn write_fails_for_a_wrong_length_and_for_an_error_after_the_last_byte() {
    with_fixture(async |f| {
        assert_eq!(f.store.write(BUCKET, 4, None, body(b"abc")).await.unwrap_err(), StoreError::IncompleteBody);
        assert_eq!(f.store.write(BUCKET, 2, None, body(b"abc")).await.unwrap_err(), StoreError::EntityTooLarge);
        let late_error = body(b"abc").chain(stream::iter([Err(StoreError::BadDigest)]));
        assert_eq!(f.store.write(BUCKET, 3, None, late_error).await.unwrap_err(), StoreError::BadDigest);
        assert_eq!(f.store.write_up_to(BUCKET, 100, None, body(b"abc")).await.unwrap().size, 3);
    });
}

#[test]
fn conditional_writes_and_changes_of_tags_apply_only_to_the_expected_object() {
    with_fixture(async |f| {
        assert_eq!(f.put_if("a", b"1", Precondition::Etag("x".into())).await, Err(StoreError::NoSuchKey));
        let first = f.put_if("a", b"1", Precondition::Absent).await.unwrap();
        assert_eq!(f.put_if("a", b"2", Precondition::Absent).await, Err(StoreError::PreconditionFailed));
        f.store.set_tags(&first, [("k".into(), "v".into())].into()).await.unwrap();
        assert_eq!(f.store.head(BUCKET, "a").await.unwrap().unwrap().attributes.tags.len(), 1);
        let same_etag = Precondition::Etag(first.summary.etag.clone());
        f.put_if("a", b"2", same_etag.clone()).await.unwrap();
        assert_eq!(f.store.set_tags(&first, Tags::new()).await, Err(StoreError::PreconditionFailed));
        assert_eq!(f.store.delete(BUCKET, "a", same_etag, Lineage::NONE).await, Err(StoreError::PreconditionFailed));
    });
}

#[test]
fn paged_listing_has_each_key_or_common_prefix_once_and_in_order() {
    with_fixture(async |f| {
        let keys = ["a", "a\0", "a/", "a/1", "a/2", "a/3", "a/b/1", "a0", "b//c", "é/1", "\u{10ffff}", "\u{10ffff}/1"];
        for key in keys {
            f.put(key, b"").await;
        }
        for (prefix, delimiter) in [("", ""), ("", "/"), ("a/", "/"), ("a", "/b"), ("\u{10ffff}", "/"), ("c", "")] {
            let name = |key: &'static str| {
                let at = key.strip_prefix(prefix)?.find(delimiter).filter(|_| !delimiter.is_empty());
                Some(at.map_or(key, |at| &key[..prefix.len() + at + delimiter.len()]))
            };
            let expected = Vec::from_iter(BTreeSet::from_iter(keys.into_iter().filter_map(name)));
            for limit in [1, 2, 1_000] {
                let (mut listed, mut next) = (Vec::new(), Some(String::new()));
                while let Some(after) = next {
                    let page = f.store.list(BUCKET, ListOptions { prefix, delimiter, after: &after, limit }).await;
                    let page = page.unwrap();
                    let mut names =
                        Vec::from_iter(page.entries.into_iter().map(|it| it.key).chain(page.common_prefixes));
                    assert!(names.len() == limit || page.next.is_none());
                    names.sort();
                    listed.extend(names);
                    next = page.next;
                }
                assert_eq!(listed, expected, "{prefix:?} {delimiter:?} {limit}");
            }
        }
    });
}

#[test]
fn multipart_upload_checks_its_parts_and_can_be_completed_twice() {
    with_fixture(async |f| {
        let algorithm = ChecksumAlgorithm::Crc32;
        let upload =
            f.create_upload(&"k".repeat(1_024), Some(UploadChecksum { algorithm, is_full_object: true })).await;
        let bytes = pattern(5 * MIB + 10);
        let (large, small) = bytes.split_at(5 * MIB + 1);
        let parts = [f.put_part(&upload, 1, large).await, f.put_part(&upload, 2, b"x").await];
        let last = f.put_part(&upload, PARTS_MAX, small).await;
        assert_eq!(f.store.list_parts(&upload, 1, 1).await.map(|it| (it.0[0].number, it.1)), Ok((2, true)));
        let all = ListOptions { limit: 10, ..ListOptions::default() };
        assert_eq!(f.store.list_uploads(BUCKET, all, None).await.unwrap().entries, std::slice::from_ref(&upload));
        assert_eq!(f.complete(&upload, &[&last, &parts[0]]).await, Err(StoreError::InvalidPartOrder));
        assert_eq!(f.complete(&upload, &[&parts[1], &last]).await, Err(StoreError::EntityTooSmall(2)));
        let wrong = CompletedPart { number: 1, ..last.clone() };
        assert_eq!(f.complete(&upload, &[&wrong]).await, Err(StoreError::InvalidPart(1)));
        let object = f.complete(&upload, &[&parts[0], &last]).await.unwrap();
        assert_eq!(f.complete(&upload, &[&parts[0], &last]).await.as_ref(), Ok(&object));
        assert_eq!(f.complete(&upload, &[&last]).await, Err(StoreError::NoSuchUpload), "other parts");
        assert_eq!(f.store.upload(BUCKET, &upload.key, upload.id).await, Err(StoreError::NoSuchUpload));
        f.collect(4).await;
        assert_eq!(f.segments().len(), 4, "only the unused part is deleted");
        assert!(f.read(&object, 5 * MIB as u64..u64::MAX).await.unwrap() == bytes[5 * MIB..]);
    });
}

#[test]
fn object_with_the_most_and_largest_parts_fits_into_a_row() {
    with_fixture(async |f| {
        let mut object = f.put("a", b"1").await;
        object.content.blobs = vec![blob::Blob { size: BLOB_BYTES_MAX, ..object.content.blobs[0] }; PARTS_MAX.into()];
        f.store.set_tags(&object, [("k".into(), "v".repeat(50_000))].into()).await.unwrap();
    });
}

#[test]
fn commit_and_deletion_of_its_bucket_never_both_succeed() {
    with_fixture(async |f| {
        for (bucket, delay_ms) in (0..12).map(|round| (u128::from(round), round)) {
            let written = f.store.write(bucket, 0, None, body(b"")).await.unwrap();
            let commit = async {
                f.store.environment.sleep(Duration::from_millis(delay_ms)).await;
                f.store.commit("a", written, Commit::default()).await
            };
            let (committed, closed) = futures::join!(commit, f.store.close_bucket(bucket));
            assert_ne!(committed.is_ok(), closed.is_ok(), "{committed:?} {closed:?}");
            assert_eq!(f.store.head(bucket, "a").await, committed.map(Some));
        }
        assert_eq!((f.store.close_bucket(99).await, f.store.close_bucket(99).await), (Ok(()), Ok(())));
        let written = f.store.write(99, 0, None, body(b"")).await.unwrap();
        assert_eq!(f.store.commit("a", written, Commit::default()).await, Err(StoreError::NoSuchBucket));
    });
}

#[test]
fn operation_on_a_deleted_bucket_fails_instead_of_finding_nothing() {
    with_fixture(async |f| {
        let (store, all) = (&f.store, ListOptions { limit: 10, ..ListOptions::default() });
        store.close_bucket(BUCKET).await.unwrap();
        let mut errors = vec![
            store.head(BUCKET, "a").await.err(),
            store.list(BUCKET, all).await.err(),
            store.list_uploads(BUCKET, all, None).await.err(),
            store.upload(BUCKET, "a", 1).await.err(),
            store.create_upload(BUCKET, "a", Attributes::default(), None, String::new()).await.err(),
        ];
        for precondition in [Precondition::None, Precondition::Exists, Precondition::Etag("x".into())] {
            errors.push(store.delete(BUCKET, "a", precondition, Lineage::NONE).await.err());
        }
        assert_eq!(errors, vec![Some(StoreError::NoSuchBucket); 8]);
    });
}

#[test]
fn failed_upload_deletes_its_segments_without_a_grace_period() {
    with_fixture(async |f| {
        f.store.start_collector(f.nodes.node(1));
        let (bytes, upload) = (pattern(2 * MIB + 1), f.create_upload("b", None).await);
        f.put("a", b"1").await;
        f.put_part(&upload, 1, b"part").await;
        let kept = f.segments();
        drop(f.write(&bytes).await);
        f.store.write(BUCKET, 3 * MIB as u64, None, body(&bytes)).await.unwrap_err();
        f.store.environment.sleep(Duration::from_secs(1)).await;
        assert_eq!(f.segments(), kept);
    });
}

#[test]
fn collector_deletes_only_unreferenced_blobs_after_two_grace_periods() {
    with_fixture(async |f| {
        let (replaced, kept) = (f.put("a", b"old").await, f.put("a", b"new").await);
        let (open, aborted) = (f.create_upload("b", None).await, f.create_upload("b", None).await);
        let part = f.put_part(&open, 1, b"part").await;
        f.put_part(&aborted, 1, b"part").await;
        f.store.abort(&aborted).await.unwrap();
        let late = f.write(b"late").await;
        f.collect(2).await;
        assert_eq!(f.read(&replaced, 0..3).await.unwrap(), b"old");
        assert_eq!(f.store.commit("c", late, Commit::default()).await, Err(StoreError::RequestTimeout));
        f.collect(2).await;
        assert_eq!(f.segments().len(), 2);
        assert_eq!(f.read(&kept, 0..3).await.unwrap(), b"new");
        assert_eq!(f.read(&f.complete(&open, &[&part]).await.unwrap(), 0..4).await.unwrap(), b"part");
    });
}

#[test]
fn collector_that_has_no_room_for_all_unreferenced_blobs_reports_it_and_catches_up() {
    with_fixture(async |f| {
        f.collector.candidates_max = 1;
        for bytes in [b"1", b"2", b"3"] {
            f.put("a", bytes).await;
        }
        let error = f.collector.collect().await.unwrap_err().to_string();
        assert!(error.starts_with("1 replaced or deleted objects wait behind 1 others"), "{error}");
        for _ in 0..4 {
            f.store.environment.sleep(GRACE_PERIOD).await;
            _ = f.collector.collect().await;
        }
        f.collect(4).await;
        assert_eq!(f.segments().len(), 1);
    });
}

#[test]
fn collector_aborts_an_upload_without_new_parts_but_not_after_a_jump_of_the_clock() {
    with_fixture(async |f| {
        let (idle, active) = (f.create_upload("a", None).await, f.create_upload("b", None).await);
        let empty = f.store.create_upload(BUCKET + 1, "c", Attributes::default(), None, String::new()).await.unwrap();
        let store = f.store.clone();
        let exists = async |upload: &Upload| store.upload(upload.bucket, &upload.key, upload.id).await.is_ok();
        let unused = f.put_part(&idle, 1, b"idle").await;
        f.nodes.set_clocks_ahead(1_000 * 86_400_000);
        f.collect(3).await;
        f.nodes.set_clocks_ahead(0);
        f.collect(8).await;
        assert!(exists(&idle).await && exists(&empty).await, "one pass has found them idle");
        let part = f.put_part(&active, 1, b"active").await;
        f.collect(4).await;
        assert!(!exists(&empty).await);
        assert_eq!(f.complete(&idle, &[&unused]).await, Err(StoreError::NoSuchUpload));
        assert_eq!(f.segments().len(), 1);
        assert_eq!(f.read(&f.complete(&active, &[&part]).await.unwrap(), 0..6).await.unwrap(), b"active");
    });
}

#[test]
fn description_has_the_totals_of_the_last_collection() {
    with_fixture(async |f| {
        f.put("a", b"1").await;
        assert_eq!(f.store.describe(2), format!("the objects of 2 buckets are in {}", f.objects.location()));
        f.collect(1).await;
        assert!(f.store.describe(2).ends_with("; 1 object and 17 B at the last garbage collection"));
    });
}

#[test]
fn collector_on_three_nodes_finds_the_uploads_in_every_partition() {
    simulate(1, async {
        let nodes = TestNodes::start(3, |_, _| ()).await;
        let store = store_on(&nodes, Arc::new(MemoryObjects::new("objects")), false);
        for bucket in 0..16 {
            store.create_upload(bucket, "a", Attributes::default(), None, String::new()).await.unwrap();
        }
        let (mut found, mut next) = store.rows.page_of_all_uploads(None).await.unwrap();
        assert!(next.is_some(), "the table has several partitions");
        while next.is_some() {
            let page = store.rows.page_of_all_uploads(next).await.unwrap();
            found.extend(page.0);
            next = page.1;
        }
        assert_eq!(found.len(), 16);
        Collector::new(store).collect().await.unwrap();
    });
}

struct Retained(Mutex<Result<u128, String>>);

impl Retention for Retained {
    fn remove_retained<'a>(&'a self, blobs: &'a mut BTreeSet<u128>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(std::future::ready(self.0.lock().clone().map(|id| _ = blobs.remove(&id))))
    }
}

#[test]
fn collector_keeps_what_a_backup_names_and_everything_if_backups_are_unreadable() {
    with_fixture(async |f| {
        let id = f.put("a", b"1").await.blob_ids().next().unwrap();
        f.put("a", b"2").await;
        f.delete("a").await;
        let retained = Arc::new(Retained(Mutex::new(Ok(id))));
        f.store.set_retention(retained.clone());
        f.collect(2).await;
        *retained.0.lock() = Err("unreadable".to_owned());
        assert!(f.collector.collect().await.is_err());
        assert_eq!(f.segments().len(), 2);
        *retained.0.lock() = Ok(id);
        f.collect(3).await;
        assert!(matches!(&f.segments()[..], [only] if only.contains(&rows::id_text(id))));
    });
}

#[test]
fn clone_deletes_its_own_bytes_but_not_those_of_the_original() {
    with_fixture(async |f| {
        let original = f.put("a", b"1").await;
        let identity = NewIdentity { cluster_id: 99, authority: Secret(Bytes::new()) };
        f.nodes.node(1).change(Change::ResetIdentity(identity), f.nodes.node(1).deadline(TIMEOUT)).await.unwrap();
        f.put("a", b"2").await;
        f.delete("a").await;
        f.collect(4).await;
        assert_eq!(f.segments().len(), 1);
        assert!(f.store.has_bytes(&original).await.unwrap());
    });
}

#[test]
fn neither_copy_of_a_cluster_deletes_old_bytes_after_one_was_rolled_back() {
    with_fixture(async |f| {
        f.put("a", b"1").await;
        let (rows, registration) = (f.store.rows.clone(), Collection::named("store"));
        let old = rows.get(&registration, "store").await.unwrap().unwrap();
        f.collect(1).await;
        let new = rows.get(&registration, "store").await.unwrap().unwrap();
        f.delete("a").await;
        for copy in [old, new] {
            rows.put(&registration, "store", copy, None).await.unwrap();
            f.collect(4).await;
            assert_eq!(f.segments().len(), 1);
        }
    });
}

#[test]
fn write_to_another_store_fails_and_local_objects_refuse_a_new_node() {
    with_fixture(async |f| {
        assert_eq!((f.store.refusal_of_new_node().await, f.store.warning().await), (Ok(None), None));
        f.put("a", b"1").await;
        assert!(f.store.refusal_of_new_node().await.unwrap().is_some());
        let other = store_on(&f.nodes, Arc::new(MemoryObjects::new("other")), false);
        let error = other.write(BUCKET, 1, None, body(b"1")).await.unwrap_err().to_string();
        assert!(error.contains("is not the store") && other.warning().await.unwrap().contains(&error), "{error}");
    });
}

#[test]
fn stalled_uploads_leave_memory_for_other_buckets() {
    with_fixture(async |f| {
        f.put("a", b"1").await;
        let stall = |_| f.store.write(1, 1 << 30, None, stream::pending::<Result<Bytes, StoreError>>());
        let other = async {
            f.store.environment.sleep(Duration::from_secs(1)).await;
            f.put("b", &pattern(MIB)).await
        };
        let (stalled, _) = futures::join!(futures::future::join_all((0..200).map(stall)), other);
        let refused = stalled.iter().filter(|it| matches!(it, Err(StoreError::SlowDown))).count();
        assert_eq!(refused, 200 - 16 - 128);
    });
}
