use super::*;
use stator_catalog::{JobId, KeyAttribute, KeySchema, export::ExportRequest};
use stator_export::Lines;
use stator_item::{Item, KeyType, TableId, Value, row::item_encoding};
use stator_objects::MemoryObjects;

/// Items in each partition. A file takes three, so the last partition ends with a full one.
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
        batches.extend(entries.chunks(batch_items).map(|some| Batch { entries: some.to_vec(), next: Next::Batch }));
        let next = if partition == 2 { Next::End } else { Next::Partition };
        batches.push(Batch { entries: Vec::new(), next });
    }
    let owner = Owner { region: "here".into(), account_id: "0".into() };
    let batches = futures::stream::iter(batches).map(Ok).boxed();
    let stretch_bytes = 3 * (2 + entry(0, 0).new.unwrap().len());
    Exporter::new(Environment::system(), bucket.clone(), owner, batches).with_file_bytes(stretch_bytes)
}

async fn step(exporter: &mut Exporter, export: &Arc<Export>) -> Result<ExportProgress, Failure> {
    exporter.step(export, Box::new(Lines::new(export).unwrap())).await
}

#[tokio::test]
async fn each_step_may_be_done_again_by_another_with_other_batches() {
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
        assert!(!Arc::make_mut(&mut export).advance(progress, 8), "a step counts once");
    }
    assert_eq!((export.items, bucket.contents().len()), (10, FILE_ITEMS.len() + 5));
}

#[tokio::test]
async fn a_file_with_other_items_is_not_taken_and_one_that_was_cut_gets_no_manifest() {
    let (bucket, mut export) = (Arc::new(MemoryObjects::new("lake")), export());
    let key = manifest::data_key(&export, 0);
    bucket.put(&key, "other".into()).await.unwrap();
    assert!(matches!(step(&mut exporter(&bucket, &export, 1), &export).await, Err(Failure::Final(_))));

    bucket.delete(&key).await.unwrap();
    let mut exporter = exporter(&bucket, &export, 1);
    for _ in FILE_ITEMS {
        let progress = step(&mut exporter, &export).await.unwrap();
        Arc::make_mut(&mut export).advance(progress, 7);
    }
    bucket.put(&key, "cut".into()).await.unwrap();
    assert!(matches!(step(&mut exporter, &export).await, Err(Failure::Final(_))));
    assert!(!bucket.contents().keys().any(|key| key.contains("manifest")));
}

#[tokio::test]
async fn files_are_listed_over_several_pages_and_each_must_be_there() {
    let (bucket, mut export) = (Arc::new(MemoryObjects::new("lake")), export());
    let mut etags = Vec::new();
    for number in 0..=2 * stator_environment::objects::LISTED_OBJECTS_MAX {
        etags.push(bucket.put(&manifest::data_key(&export, number), "x".into()).await.unwrap());
        Arc::make_mut(&mut export).files.push(DataFile { items: 1, bytes: 1, md5: [0; 16] });
    }
    assert_eq!(exporter(&bucket, &export, 1).list(&export).await, Ok(etags));
    // Another object of the same length takes the last one's place in the listing.
    bucket.delete(&manifest::data_key(&export, export.files.len() - 1)).await.unwrap();
    bucket.put(&manifest::data_key(&export, export.files.len()), "x".into()).await.unwrap();
    assert!(matches!(exporter(&bucket, &export, 1).list(&export).await, Err(Failure::Final(_))));
}

#[tokio::test]
async fn a_step_tells_where_it_has_ended_and_what_it_has_stored() {
    let (bucket, export) = (Arc::new(MemoryObjects::new("lake")), export());
    let Ok(ExportProgress::Step(first)) = step(&mut exporter(&bucket, &export, 2), &export).await else { panic!() };
    let key = manifest::data_key(&export, 0);
    let mut stored = bucket.contents()[&key].to_vec();
    let file = |stored: &[u8]| Some(DataFile { items: 3, bytes: stored.len() as u64, md5: md5(stored) });
    let to = Some(ExportPosition { partition: 0, after: Some(vec![0, 2]) });
    assert_eq!((&first.to, first.file, first.read_bytes > 0), (&to, file(&stored), true));
    // Another release has packed the same items otherwise: the time in the header of gzip differs.
    stored[4] ^= 1;
    bucket.put(&key, stored.clone().into()).await.unwrap();
    let adopted = ExportProgress::Step(ExportStep { file: file(&stored), ..first });
    assert_eq!(step(&mut exporter(&bucket, &export, 2), &export).await, Ok(adopted));
}

#[tokio::test]
async fn items_that_cease_to_come_end_no_export() {
    let (bucket, export) = (Arc::new(MemoryObjects::new("lake")), export());
    let some = Batch { entries: vec![entry(0, 0)], next: Next::Batch };
    let mut exporter = Exporter { batches: futures::stream::iter([Ok(some)]).boxed(), ..exporter(&bucket, &export, 1) };
    assert!(step(&mut exporter, &export).await.is_err_and(|failure| !failure.is_lasting()));
    assert!(bucket.contents().into_keys().eq([manifest::started_key(&export)]));
}
