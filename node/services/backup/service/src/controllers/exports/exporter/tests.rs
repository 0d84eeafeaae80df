use super::*;
use stator_backup_model::{export::LinesEncoder, state::export::ExportRequest};
use stator_catalog::{JobId, KeyAttribute, KeySchema};
use stator_item::{Item, KeyType, TableId, Value, row::item_encoding};
use stator_objects::MemoryObjects;

/// The number of items in each partition. A file holds three items, so the last partition ends with a full file.
const PARTITIONS: [u8; 3] = [4, 0, 6];
const FILE_ITEMS: [u64; 5] = [3, 1, 0, 3, 3];

fn export() -> Arc<Export> {
    Arc::new(Export {
        id: JobId::default(),
        request: ExportRequest::default(),
        table: TableId(1),
        table_created_ms: 0,
        key: KeySchema { hash: KeyAttribute { name: "k".into(), key_type: KeyType::Binary }, range: None },
        time_ms: 0,
        chains: Vec::new(),
        partitions: 1,
        state: ExportState::Data(ExportPosition::default()),
        files: Vec::new(),
        items: 0,
        read_bytes: 0,
    })
}

fn entry(partition: u8, number: u8) -> ItemChange {
    let key = Bytes::from(vec![partition, number]);
    let item = item_encoding(&Item::from([("k".to_owned(), Value::Binary(key.clone()))]));
    ItemChange { key, at_ms: 0, old: None, new: Some(item.into()) }
}

fn exporter(bucket: &Arc<MemoryObjects>, export: &Export, batch_items: usize) -> Exporter {
    let from = if let ExportState::Data(from) = &export.state { from.clone() } else { ExportPosition::default() };
    let mut batches = Vec::new();
    for partition in from.partition as u8..3 {
        let entries = (0..PARTITIONS[usize::from(partition)]).map(|number| entry(partition, number));
        let entries: Vec<_> = entries.filter(|entry| Some(entry.key.to_vec()) > from.after).collect();
        batches.extend(
            entries.chunks(batch_items).map(|some| Batch { entries: some.to_vec(), next: Continuation::Batch }),
        );
        let next = if partition == 2 { Continuation::End } else { Continuation::Partition };
        batches.push(Batch { entries: Vec::new(), next });
    }
    let owner = Owner { region: "here".into(), account_id: "0".into() };
    let batches = futures::stream::iter(batches).map(Ok).boxed();
    let file_bytes = 3 * (2 + entry(0, 0).new.unwrap().len());
    Exporter::new(Environment::system(), bucket.clone(), owner, batches).with_file_bytes(file_bytes)
}

async fn step(exporter: &mut Exporter, export: &Arc<Export>) -> Result<ExportProgress, ExportStepError> {
    exporter.step(export, Box::new(LinesEncoder::new(export).unwrap())).await
}

#[tokio::test]
async fn export_step_repeated_with_another_batch_size_gives_the_same_files() {
    let (bucket, mut export) = (Arc::new(MemoryObjects::new("lake")), export());
    let mut first = exporter(&bucket, &export, 3);
    while export.ended_ms().is_none() {
        let progress = step(&mut first, &export).await.unwrap();
        let written = bucket.contents();
        assert_eq!(step(&mut exporter(&bucket, &export, 2), &export).await, Ok(progress.clone()));
        assert_eq!(bucket.contents(), written);
        if progress == ExportProgress::Completed {
            assert!(export.files.iter().map(|file| file.items).eq(FILE_ITEMS));
        }
        assert!(Arc::make_mut(&mut export).advance(progress.clone(), 7));
        assert!(!Arc::make_mut(&mut export).advance(progress, 8), "a repeated step should be ignored");
    }
    assert_eq!((export.items, bucket.contents().len()), (10, FILE_ITEMS.len() + 5));
}

#[tokio::test]
async fn export_fails_if_a_data_file_in_the_bucket_has_wrong_contents_or_was_truncated() {
    let (bucket, mut export) = (Arc::new(MemoryObjects::new("lake")), export());
    let key = manifest::data_key(&export, 0);
    bucket.put(&key, "other".into()).await.unwrap();
    assert!(matches!(step(&mut exporter(&bucket, &export, 1), &export).await, Err(ExportStepError::Permanent(_))));

    bucket.delete(&key).await.unwrap();
    let mut exporter = exporter(&bucket, &export, 1);
    for _ in FILE_ITEMS {
        let progress = step(&mut exporter, &export).await.unwrap();
        Arc::make_mut(&mut export).advance(progress, 7);
    }
    bucket.put(&key, "cut".into()).await.unwrap();
    assert!(matches!(step(&mut exporter, &export).await, Err(ExportStepError::Permanent(_))));
    assert!(!bucket.contents().keys().any(|key| key.contains("manifest")));
}

#[tokio::test]
async fn data_file_listing_is_paginated_and_fails_if_a_file_is_missing() {
    let (bucket, mut export) = (Arc::new(MemoryObjects::new("lake")), export());
    let mut etags = Vec::new();
    for number in 0..=2 * stator_environment::objects::LISTED_OBJECTS_MAX {
        etags.push(bucket.put(&manifest::data_key(&export, number), "x".into()).await.unwrap());
        Arc::make_mut(&mut export).files.push(DataFile { items: 1, bytes: 1, md5: [0; 16] });
    }
    assert_eq!(exporter(&bucket, &export, 1).list(&export).await, Ok(etags));
    // Replace the last data file with an object of the same length under another key.
    bucket.delete(&manifest::data_key(&export, export.files.len() - 1)).await.unwrap();
    bucket.put(&manifest::data_key(&export, export.files.len()), "x".into()).await.unwrap();
    assert!(matches!(exporter(&bucket, &export, 1).list(&export).await, Err(ExportStepError::Permanent(_))));
}

#[tokio::test]
async fn export_step_returns_where_to_resume_and_the_checksum_of_the_file_in_the_bucket() {
    let (bucket, export) = (Arc::new(MemoryObjects::new("lake")), export());
    let Ok(ExportProgress::Step(first)) = step(&mut exporter(&bucket, &export, 2), &export).await else { panic!() };
    let key = manifest::data_key(&export, 0);
    let mut stored = bucket.contents()[&key].to_vec();
    let file = |stored: &[u8]| Some(DataFile { items: 3, bytes: stored.len() as u64, md5: md5(stored) });
    let to = Some(ExportPosition { partition: 0, after: Some(vec![0, 2]) });
    assert_eq!((&first.to, first.file, first.read_bytes > 0), (&to, file(&stored), true));
    // Simulate another release that compressed the same items differently, by changing the time in the gzip header.
    stored[4] ^= 1;
    bucket.put(&key, stored.clone().into()).await.unwrap();
    let adopted = ExportProgress::Step(ExportStep { file: file(&stored), ..first });
    assert_eq!(step(&mut exporter(&bucket, &export, 2), &export).await, Ok(adopted));
}

#[tokio::test]
async fn premature_end_of_item_stream_is_a_retryable_error() {
    let (bucket, export) = (Arc::new(MemoryObjects::new("lake")), export());
    let some = Batch { entries: vec![entry(0, 0)], next: Continuation::Batch };
    let mut exporter = Exporter { batches: futures::stream::iter([Ok(some)]).boxed(), ..exporter(&bucket, &export, 1) };
    assert!(step(&mut exporter, &export).await.is_err_and(|failure| !failure.is_permanent()));
    assert!(bucket.contents().into_keys().eq([manifest::started_key(&export)]));
}
