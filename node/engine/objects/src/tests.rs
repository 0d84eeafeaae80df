//! Tests every object store against the `Objects` contract, plus the cases that are specific to folder stores.

use crate::*;
use bytes::Bytes;
use stator_environment::{Bucket, Buckets, ObjectError, Objects, objects::LISTED_OBJECTS_MAX};
use std::sync::Arc;

const ALL: std::ops::Range<u64> = 0..u64::MAX;

async fn keys(objects: &dyn Objects, prefix: &str, after: Option<&str>) -> Vec<String> {
    let mut keys: Vec<String> = Vec::new();
    loop {
        let page = objects.list(prefix, keys.last().map(String::as_str).or(after)).await.expect("listed");
        assert!(page.len() <= LISTED_OBJECTS_MAX);
        if page.is_empty() {
            return keys;
        }
        keys.extend(page.into_iter().map(|object| object.key));
    }
}

async fn check_reads_and_writes(objects: &dyn Objects) {
    assert!(matches!(objects.get("x/y", ALL, None).await, Err(ObjectError::NotFound(_))));
    objects.create("x/y", "first".into()).await.expect("free");
    assert!(matches!(objects.create("x/y", "other".into()).await, Err(ObjectError::AlreadyExists(_))));
    let first = objects.list("x/", None).await.expect("listed").remove(0);
    assert_eq!((first.key.as_str(), first.bytes), ("x/y", 5));
    for (range, part) in [(ALL, "first"), (1..3, "ir"), (3..9, "st"), (5..9, ""), (7..u64::MAX, ""), (2..2, "")] {
        assert_eq!(objects.get("x/y", range, Some(&first.etag)).await.expect("read"), part);
    }
    let etag = objects.put("x/y", "again".into()).await.expect("replaced");
    assert_eq!(objects.list("x", None).await.expect("listed")[0].etag, etag);
    assert!(matches!(objects.get("x/y", ALL, Some(&first.etag)).await, Err(ObjectError::Changed(_))));
    assert!(matches!(objects.get("x", ALL, None).await, Err(ObjectError::NotFound(_))));
    objects.put("x/y", Bytes::new()).await.expect("emptied");
    assert_eq!(objects.get("x/y", ALL, None).await.expect("read"), "");
    for key in ["x", "x/y/z", "x/y", "x/y"] {
        objects.delete(key).await.expect("delete should succeed even if the object is missing");
    }
    assert!(keys(objects, "", None).await.is_empty());
}

async fn check_listing(objects: &dyn Objects, more: &[&str]) {
    let mut all =
        vec!["a.b", "a/b", "a/c/d", "a/c-d", "a0", "a-/x", "data/1", "data2/x", "data.bak", "é +%25&<", "z/z/z"];
    all.extend(more);
    all.sort_unstable();
    for key in &all {
        objects.put(key, Bytes::from(key.to_string())).await.expect("written");
        assert_eq!(objects.get(key, ALL, None).await.expect("read"), *key);
    }
    let prefixes = ["", "a", "a/", "a/c", "a/c/", "a/c/d", "a//", "../", "b", "data", "data/", "z/z/z/z", "é +"];
    for prefix in prefixes {
        for after in prefixes.into_iter().map(Some).chain([None]) {
            let expected = all.iter().filter(|key| key.starts_with(prefix) && Some(**key) > after);
            assert_eq!(keys(objects, prefix, after).await, expected.copied().collect::<Vec<_>>(), "{prefix} {after:?}");
        }
    }
    for key in &all {
        objects.delete(key).await.expect("deleted");
    }
}

#[tokio::test]
async fn memory_store_satisfies_object_store_contract() {
    let objects = MemoryObjects::new("test");
    check_reads_and_writes(&objects).await;
    check_listing(&objects, &["a//b", "data/"]).await;
}

#[tokio::test]
async fn objects_under_hidden_prefix_are_not_listed_or_accessible() {
    let objects = Arc::new(MemoryObjects::new("test"));
    let hidden = (0..2_500).map(|number| format!("b/c/{number}")).chain(["b/c/é".to_owned(), "b//c/1".to_owned()]);
    for key in hidden.chain(["b/c0", "b/cd/1", "c"].map(str::to_owned)) {
        objects.put(&key, Bytes::new()).await.expect("written");
    }
    let filter = PrefixFilter::new(objects.clone(), "b/c");
    assert_eq!(keys(&filter, "", None).await, ["b/c0", "b/cd/1", "c"]);
    assert!(keys(&filter, "b/c/", None).await.is_empty());
    for key in ["b/c/1", "/b/c/1", "b//c/1", "b/c"] {
        assert!(matches!(filter.get(key, ALL, None).await, Err(ObjectError::Denied(_))), "{key}");
        let version = filter.get_version(key, "1", ALL).await;
        assert!(matches!(version, Err(ObjectError::Denied(why)) if why.contains("backup archive")), "{key}");
        assert!(matches!(filter.put(key, Bytes::new()).await, Err(ObjectError::Denied(_))), "{key}");
        assert!(matches!(filter.create(key, Bytes::new()).await, Err(ObjectError::Denied(_))), "{key}");
        assert!(matches!(filter.delete(key).await, Err(ObjectError::Denied(_))), "{key}");
    }
    assert!(keys(&PrefixFilter::new(objects, ""), "", None).await.is_empty());
}

fn named(name: &str) -> Bucket {
    Bucket { name: name.to_owned(), ..Bucket::default() }
}

#[test]
fn open_rejects_invalid_bucket_names() {
    let buckets = MemoryBuckets::default();
    for name in ["", "ab", "..", "a/b", "a..b", ".ab", "ab-", "a b", "a?b", "x@y.z", "point-s3alias"] {
        buckets.get_or_create(name);
        assert!(matches!(buckets.open(&named(name)), Err(ObjectError::NoSuchBucket(_))), "{name}");
    }
    assert!(buckets.open(&named("my.Bucket-1")).is_err());
    buckets.get_or_create("my.Bucket-1");
    assert!(buckets.open(&named("my.Bucket-1")).is_ok());
}

#[cfg(feature = "system")]
mod system {
    use super::*;
    use std::{
        fs::{self, File},
        os::unix::fs::symlink,
        time::{Duration, SystemTime},
    };

    fn folder() -> (tempfile::TempDir, FolderObjects) {
        let directory = tempfile::tempdir().expect("create a temp directory");
        let objects = FolderObjects::new(directory.path().to_owned());
        (directory, objects)
    }

    #[tokio::test]
    async fn folder_store_satisfies_contract_and_removes_empty_subfolders() {
        let (directory, objects) = folder();
        check_reads_and_writes(&objects).await;
        check_listing(&objects, &[]).await;
        assert_eq!(fs::read_dir(directory.path()).expect("there").count(), 0);
        drop(directory);
        assert!(matches!(objects.put("a", Bytes::new()).await, Err(ObjectError::NoSuchBucket(_))));
        assert!(matches!(objects.list("", None).await, Err(ObjectError::NoSuchBucket(_))));
    }

    #[allow(deprecated, reason = "the whole program uses ring as its crypto provider")]
    fn s3_server(endpoint: &str) -> Arc<S3> {
        let tls = rustls::ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let tls = tls
            .with_safe_default_protocol_versions()
            .expect("ring should support the default TLS versions")
            .with_root_certificates(rustls::RootCertStore::empty());
        S3::new(Some(endpoint), tls.with_no_client_auth()).expect("the S3 settings should be valid")
    }

    /// The HTTP client would remove the segment, and so address another object.
    #[tokio::test]
    async fn s3_key_with_a_dot_segment_is_refused_before_any_request() {
        let objects = s3_server("http://127.0.0.1:1").objects(&"s3://bucket/folder".parse().expect("a valid location"));
        for key in ["../x", "a/./b", "a/..", "."] {
            assert!(matches!(objects.put(key, Bytes::new()).await, Err(ObjectError::Denied(_))), "{key}");
            assert!(matches!(objects.get(key, ALL, None).await, Err(ObjectError::Denied(_))), "{key}");
        }
    }

    /// To run this test against an S3 server, set `STATOR_TEST_S3=http://127.0.0.1:5000` and the AWS environment
    /// variables, and create an empty bucket named `contract`.
    #[tokio::test]
    #[ignore = "requires an S3 server"]
    async fn s3_store_satisfies_object_store_contract() {
        let server = s3_server(&std::env::var("STATOR_TEST_S3").expect("STATOR_TEST_S3 should be set"));
        for location in ["s3://contract", "s3://contract/a folder/"] {
            let objects = server.objects(&location.parse().expect("parse the S3 location"));
            check_reads_and_writes(&objects).await;
            check_listing(&objects, &["a//b", "data/"]).await;
            for key in ["../other/x", "a/./b", ""] {
                assert!(matches!(objects.put(key, Bytes::new()).await, Err(ObjectError::Denied(_))), "{key}");
            }
        }
        let missing = S3Buckets::new(server, None).open(&named("missing")).expect("open should not contact the server");
        assert!(matches!(missing.list("", None).await, Err(ObjectError::NoSuchBucket(_))));
        assert!(matches!(missing.get("a", ALL, None).await, Err(ObjectError::NoSuchBucket(_))));
    }

    #[tokio::test]
    async fn keys_cannot_escape_folder_through_symlinks_or_paths() {
        let ((directory, objects), (outside, _)) = (folder(), folder());
        fs::write(outside.path().join("secret"), "x").expect("written");
        symlink(outside.path(), directory.path().join("link")).expect("linked");
        symlink(outside.path().join("secret"), directory.path().join("file")).expect("linked");
        let traversal = format!("../{}/secret", outside.path().file_name().expect("get the file name").display());
        let absolute = outside.path().join("secret").display().to_string();
        for key in ["link/secret", &traversal, &absolute, "a//b", "a/", "", "a\0"] {
            assert!(matches!(objects.get(key, ALL, None).await, Err(ObjectError::NotFound(_))), "{key}");
            assert!(matches!(objects.put(key, Bytes::new()).await, Err(ObjectError::Denied(_))), "{key}");
            objects.delete(key).await.expect("deleting a missing object should succeed");
            assert!(keys(&objects, key, None).await.is_empty(), "{key}");
        }
        assert!(matches!(objects.get("file", ALL, None).await, Err(ObjectError::NotFound(_))));
        objects.put("file", Bytes::new()).await.expect("put should replace the symlink");
        assert_eq!(fs::read(outside.path().join("secret")).expect("the symlink's target should still exist"), b"x");
    }

    #[tokio::test]
    async fn concurrent_writers_do_not_interfere_and_only_one_can_create_the_same_object() {
        let (_directory, objects) = folder();
        let objects = Arc::new(objects);
        let writer = |number: usize| {
            let objects = objects.clone();
            tokio::spawn(async move {
                for _ in 0..10 {
                    objects.put(&format!("a/b/{number}"), Bytes::new()).await.expect("written");
                    objects.delete(&format!("a/b/{number}")).await.expect("deleted");
                }
                objects.create("one", Bytes::new()).await.is_ok()
            })
        };
        let mut winners = 0;
        for writer in (0..4).map(writer).collect::<Vec<_>>() {
            winners += usize::from(writer.await.expect("the writer task should not panic"));
        }
        assert_eq!(winners, 1);
    }

    #[tokio::test]
    async fn leftover_temp_files_are_not_listed_and_are_removed_when_old() {
        let (directory, objects) = folder();
        let [old, young] = ["old", "young"].map(|name| directory.path().join(format!(".stator+writing-{name}")));
        File::create(&young).expect("made");
        File::create(&old).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH)).expect("made");
        assert!(keys(&objects, "", None).await.is_empty());
        objects.put("a", Bytes::new()).await.expect("written");
        assert!(young.exists() && !old.exists());
    }

    #[tokio::test]
    async fn paginated_listing_of_large_folder_includes_later_writes() {
        let (directory, objects) = folder();
        let mut all: Vec<String> = (0..2_500).map(|number| format!("{number:04}")).collect();
        all.iter().for_each(|name| drop(File::create(directory.path().join(name)).expect("made")));
        let long_ago = SystemTime::now() - Duration::from_secs(60);
        File::open(directory.path()).and_then(|folder| folder.set_modified(long_ago)).expect("settled");
        assert_eq!(keys(&objects, "", None).await, all);
        objects.put("late", Bytes::new()).await.expect("written");
        all.push("late".to_owned());
        assert_eq!(keys(&objects, "", Some("0000")).await, all[1..]);
    }

    #[tokio::test]
    async fn backup_archive_folder_is_hidden_from_all_buckets() {
        let (directory, objects) = folder();
        for key in ["one/kept/inner/file", "one/open"] {
            objects.put(key, Bytes::new()).await.expect("written");
        }
        symlink(directory.path().join("one/kept/inner"), directory.path().join("two")).expect("linked");
        let buckets = FolderBuckets::new(directory.path().to_owned(), Some(directory.path().join("one/kept")));
        let [one, two] = ["one", "two"].map(|name| buckets.open(&named(name)).expect("open the bucket"));
        assert_eq!(keys(&*one, "", None).await, ["open"]);
        assert!(matches!(one.get("kept/inner/file", ALL, None).await, Err(ObjectError::Denied(_))));
        assert!(matches!(two.get("file", ALL, None).await, Err(ObjectError::Denied(_))));
    }
}
