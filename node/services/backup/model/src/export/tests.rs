use crate::{export::*, state::export::*};
use proptest::prelude::*;
use serde_json::{Value as Json, json};
use stator_aws::arn::Owner;
use stator_catalog::{JobId, KeyAttribute, KeySchema};
use stator_item::{Item, KeyType, Number, TableId, Value, json as dynamodb_json, row::item_encoding};
use std::io::Read;

pub(crate) fn export(request: ExportRequest) -> Export {
    Export {
        id: JobId { created_ms: 1_792_884_000_001, number: 0xa },
        request: ExportRequest { table: "music".into(), bucket: "lake".into(), ..request },
        table: TableId(7),
        table_created_ms: 1,
        key: KeySchema { hash: KeyAttribute { name: "pk".into(), key_type: KeyType::String }, range: None },
        time_ms: 1_792_884_000_000,
        chains: Vec::new(),
        partitions: 1,
        state: ExportState::Data(ExportPosition::default()),
        files: Vec::new(),
        items: 0,
        read_bytes: 0,
    }
}

pub(crate) fn item(json: &Json) -> Item {
    let text = json.to_string();
    let parsed = dynamodb_json::Json::parse(text.as_bytes()).unwrap();
    dynamodb_json::item_from_json(parsed.as_object().unwrap()).unwrap()
}

pub(crate) fn entry(old: Option<&Item>, new: Option<&Item>) -> ItemChange {
    let [old, new] = [old, new].map(|item| item.map(|item| item_encoding(item).into()));
    ItemChange { key: "k".into(), at_ms: 1_792_884_188_164, old, new }
}

fn writer(request: ExportRequest, bytes: usize) -> FileWriter {
    FileWriter::new(Box::new(LinesEncoder::new(&export(request)).unwrap()), bytes)
}

fn unzip(body: &[u8]) -> String {
    let mut text = String::new();
    flate2::read::GzDecoder::new(body).read_to_string(&mut text).unwrap();
    text
}

fn lines(request: ExportRequest, entries: impl IntoIterator<Item = ItemChange>) -> Vec<String> {
    let mut writer = writer(request, usize::MAX);
    writer.write_entries(&mut entries.into_iter()).unwrap();
    let encoded = writer.finish().unwrap();
    let lines: Vec<String> = unzip(&encoded.body).split_terminator('\n').map(str::to_owned).collect();
    assert_eq!(lines.len() as u64, encoded.file.items);
    lines
}

fn changes(format: ExportFormat, view: ExportView) -> ExportRequest {
    ExportRequest { format, incremental: Some(Incremental { from_ms: 1_792_883_000_000, view }), ..Default::default() }
}

fn version(number: u8) -> Item {
    item(&json!({"pk": {"S": "a"}, "v": {"N": number.to_string()}}))
}

#[test]
fn ion_export_writes_decimals_quoted_names_and_annotated_sets() {
    let all = item(&json!({
        "null": {"L": [{"NULL": true}, {"BOOL": false}, {"M": {"a'\"b": {"S": "\"\n\u{2028}\u{e9}\u{20ac}"}}}]},
        "b": {"B": "AP4="}, "bs": {"BS": [""]}, "ss": {"SS": ["x"]}, "ns": {"NS": ["-600", "0", "0.05", "1", "1e125"]},
    }));
    let ion = ExportRequest { format: ExportFormat::Ion, ..Default::default() };
    let expected = concat!(
        r#"$ion_1_0 {Item:{'b':{{AP4=}},'bs':$dynamodb_BS::[{{}}],'ns':$dynamodb_NS::[-6d2,0.,0.05,1.,1d125],"#,
        r#"'null':[null,false,{'a\'\"b':"\"\n\u2028é€"}],'ss':$dynamodb_SS::["x"]}}"#
    );
    assert_eq!(lines(ion, [entry(None, Some(&all))]), [expected]);
}

#[test]
fn ion_export_is_read_back_by_the_import_through_ion_rs() {
    use crate::import::{Compression, Format, ReadStep, Reader, fuzz::read_all};
    let characters = ('\0'..='\u{ff}').chain(['\u{2028}', '\u{feff}', '\u{ffff}', char::MAX]).map(String::from);
    let words = ["$4", "$ion_1_0", "null", "''", "\\U", "{{", "/*", "::"].map(String::from);
    let texts = characters.chain(words).map(|text| (text.clone(), Value::String(text))).collect();
    let nines = "9".repeat(38);
    let types = item(&json!({
        "l": {"L": [{"NULL": true}, {"BOOL": false}, {"M": {}}, {"L": []}, {"S": ""}]},
        "bs": {"BS": ["", "AA==", "//8=", "////"]}, "ss": {"SS": ["", "x"]},
        "ns": {"NS": ["0", "-0.05", "1e-130", nines, format!("-{nines}e88"), format!("{nines}e-167")]},
    }));
    let deepest = (0..30).fold(types, |inner, _| Item::from([("m".to_owned(), Value::Map(inner))]));
    let longest = Item::from([("\n".repeat(65_535), Value::Binary(vec![0xff; 70_000].into()))]);
    let items = [texts, deepest, longest];
    let ion = ExportRequest { format: ExportFormat::Ion, ..Default::default() };
    let text = lines(ion, items.iter().map(|item| entry(None, Some(item)))).join("\n");
    let (entries, end) = read_all(Reader::new(Format::Ion, Compression::None), text.as_bytes(), || usize::MAX);
    assert_eq!(end, ReadStep::Ended);
    assert_eq!(entries.into_iter().map(|entry| entry.record.unwrap().item).collect::<Vec<_>>(), items);
}

#[test]
fn incremental_export_writes_only_the_item_images_selected_by_its_view_type() {
    let (one, two) = (version(1), version(2));
    let pairs =
        [(None, Some(&one)), (Some(&one), Some(&two)), (Some(&two), None), (Some(&one), Some(&one)), (None, None)];
    let entries = pairs.map(|(old, new)| entry(old, new));
    let line = |images: &[(&str, u8)]| {
        let image = |(name, v): &(&str, u8)| format!(r#","{name}Image":{{"pk":{{"S":"a"}},"v":{{"N":"{v}"}}}}"#);
        let images: String = images.iter().map(image).collect();
        format!(
            "{{\"Metadata\":{{\"WriteTimestampMicros\":{{\"N\":\"1792884188164000\"}}}},\
             \"Keys\":{{\"pk\":{{\"S\":\"a\"}}}}{images}}}"
        )
    };
    assert_eq!(
        lines(changes(ExportFormat::Json, ExportView::NewAndOldImages), entries.clone()),
        [line(&[("New", 1)]), line(&[("Old", 1), ("New", 2)]), line(&[("Old", 2)])]
    );
    assert_eq!(
        lines(changes(ExportFormat::Json, ExportView::NewImage), entries.clone()),
        [line(&[("New", 1)]), line(&[("New", 2)]), line(&[])]
    );
    assert_eq!(
        lines(changes(ExportFormat::Ion, ExportView::NewAndOldImages), entries)[1],
        concat!(
            r#"$ion_1_0 {Record:{Keys:{'pk':"a"},Metadata:{WriteTimestampMicros:1792884188164000.},"#,
            r#"OldImage:{'pk':"a",'v':1.},NewImage:{'pk':"a",'v':2.}}}"#
        )
    );
}

#[test]
fn export_filter_is_evaluated_before_projection_and_may_match_the_old_or_new_image() {
    let filter = Some(ExportFilter {
        key_condition: Some("pk = :a".into()),
        condition: Some("#v < :three".into()),
        projection: Some("#v".into()),
        names: [("#v".into(), "v".into())].into(),
        values: item(&json!({":a": {"S": "a"}, ":three": {"N": "3"}})),
    });
    let other = item(&json!({"pk": {"S": "b"}, "v": {"N": "1"}}));
    let items = [version(1), version(3), other].map(|item| entry(None, Some(&item)));
    assert_eq!(
        lines(ExportRequest { filter: filter.clone(), ..Default::default() }, items),
        [r#"{"Item":{"v":{"N":"1"}}}"#]
    );

    let entries = [(1, 3), (3, 4), (4, 2)].map(|(old, new)| entry(Some(&version(old)), Some(&version(new))));
    let found = lines(ExportRequest { filter, ..changes(ExportFormat::Json, ExportView::NewImage) }, entries);
    let ends = |line: &String, v| {
        line.ends_with(&format!(r#""Keys":{{"pk":{{"S":"a"}}}},"NewImage":{{"v":{{"N":"{v}"}}}}}}"#))
    };
    assert!(found.len() == 2 && ends(&found[0], 3) && ends(&found[1], 2), "{found:?}");
}

#[test]
fn empty_file_is_valid_gzip_and_corrupt_item_is_an_error() {
    let empty = writer(ExportRequest::default(), 1).finish().unwrap();
    assert_eq!((empty.file.bytes, unzip(&empty.body).as_str()), (20, ""));
    let damaged = ItemChange { new: Some(vec![9, 9].into()), ..entry(None, None) };
    assert!(matches!(
        writer(ExportRequest::default(), 1).write_entries(&mut [damaged].into_iter()),
        Err(FileError::Item(_))
    ));
}

#[test]
fn data_files_with_the_same_items_compare_equal_despite_different_compression_levels() {
    let zipped = |text: &str, level| {
        let mut body = Vec::new();
        flate2::read::GzEncoder::new(text.as_bytes(), flate2::Compression::new(level)).read_to_end(&mut body).unwrap();
        body
    };
    let (ours, mut stored) = (zipped("aaaaaaaa\n", 9), zipped("aaaaaaaa\n", 0));
    assert!(ours != stored && has_same_items(ExportFormat::Json, &stored, &ours));
    assert!(!has_same_items(ExportFormat::Json, &zipped("aaaaaaab\n", 9), &ours));
    stored[17] ^= 1;
    assert!(!has_same_items(ExportFormat::Json, &stored, &ours));
}

#[test]
fn manifests_contain_prefixed_object_keys_millisecond_times_and_all_fields() {
    let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
    let mut full = export(ExportRequest { prefix: Some("pre/".into()), ..Default::default() });
    (full.files, full.items, full.read_bytes) = (vec![DataFile { items: 8, bytes: 1, md5: md5(b"") }], 8, 99);
    let [files, files_md5, summary, summary_md5] =
        manifest::manifests(&full, &["e-1".into()], &owner, 1_792_884_001_000);
    let folder = "pre/AWSDynamoDB/01792884000001-0000000a";
    let key = manifest::data_key(&full, 0);
    let name = key.strip_prefix(&format!("{folder}/data/")).unwrap().strip_suffix(".json.gz").unwrap();
    assert!(name.len() == 26 && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7')), "{name}");
    let line =
        format!(r#"{{"itemCount":8,"md5Checksum":"1B2M2Y8AsgTpgAmY7PhCfg==","etag":"e-1","dataFileS3Key":"{key}"}}"#);
    assert_eq!(files, (format!("{folder}/manifest-files.json"), format!("{line}\n").into_bytes()));
    assert_eq!((files_md5.0, files_md5.1.len()), (format!("{folder}/manifest-files.md5"), 24));
    assert_eq!([summary.0, summary_md5.0], ["json", "md5"].map(|end| format!("{folder}/manifest-summary.{end}")));
    let table = "arn:aws:dynamodb:us-east-1:000000000000:table/music";
    let expected = json!({
        "version": "2020-06-30", "exportArn": format!("{table}/export/01792884000001-0000000a"),
        "startTime": "2026-10-24T23:20:00.001Z", "endTime": "2026-10-24T23:20:01.000Z",
        "exportTime": "2026-10-24T23:20:00.000Z",
        "tableArn": table, "tableId": owner.table_uuid("music", TableId(7), 1), "s3Bucket": "lake", "s3Prefix": "pre/",
        "s3SseAlgorithm": "AES256", "s3SseKmsKeyId": null, "manifestFilesS3Key": files.0, "billedSizeBytes": 99,
        "itemCount": 8,
        "outputFormat": "DYNAMODB_JSON", "exportType": "FULL_EXPORT",
    });
    assert_eq!(serde_json::from_slice::<Json>(&summary.1).unwrap(), expected);

    let incremental = export(changes(ExportFormat::Ion, ExportView::NewImage));
    let key = manifest::data_key(&incremental, 0);
    assert!(key.starts_with("AWSDynamoDB/data/") && key.ends_with(".ion.gz"), "{key}");
    let summary: Json = serde_json::from_slice(&manifest::manifests(&incremental, &[], &owner, 0)[2].1).unwrap();
    let actual =
        ["version", "exportFromTime", "exportToTime", "outputView"].map(|name| summary[name].as_str().unwrap());
    assert_eq!(actual, ["2023-08-01", "2026-10-24T23:03:20.000Z", "2026-10-24T23:20:00.000Z", "NEW_IMAGE"]);
    assert_eq!((summary.get("exportTime"), summary.get("s3Prefix")), (None, Some(&Json::Null)));
}

fn any_item() -> impl Strategy<Value = Item> {
    let text = || "[a\"\\\\\n\r\u{b}\u{1c}\u{85}\u{a8}\u{2027}\u{2028}\u{2029}\u{e9}\u{1f991}]{1,6}";
    let number =
        (any::<i64>(), -100..100).prop_map(|(digits, power)| Number::parse(&format!("{digits}e{power}")).unwrap());
    let leaf = prop_oneof![
        text().prop_map(Value::String),
        number.prop_map(Value::Number),
        any::<Vec<u8>>().prop_map(|bytes| Value::Binary(bytes.into())),
        prop::collection::btree_set(text(), 1..3).prop_map(Value::StringSet),
    ];
    let value = leaf.prop_recursive(2, 8, 3, move |inner| {
        let list = prop::collection::vec(inner.clone(), 0..3).prop_map(Value::List);
        prop_oneof![list, prop::collection::btree_map(text(), inner, 0..3).prop_map(Value::Map)]
    });
    prop::collection::btree_map(text(), value, 1..4)
}

proptest! {
    #[test]
    fn exported_item_is_a_single_line_and_round_trips(original in any_item()) {
        for format in [ExportFormat::Json, ExportFormat::Ion] {
            let found = lines(ExportRequest { format, ..Default::default() }, [entry(None, Some(&original))]);
            let ends_line = |character: char| character < ' ' || "\u{85}\u{2028}\u{2029}".contains(character);
            prop_assert!(found.len() == 1 && !found[0].contains(ends_line));
            if format == ExportFormat::Json {
                prop_assert_eq!(&item(&serde_json::from_str::<Json>(&found[0]).unwrap()["Item"]), &original);
            }
        }
    }

    #[test]
    fn data_file_content_is_independent_of_batch_size(
        items in prop::collection::vec(any_item(), 0..8),
        batch in 1..4_usize,
        bytes in 0..400_usize,
    ) {
        let entries: Vec<ItemChange> = items.iter().map(|item| entry(None, Some(item))).collect();
        let [one, other] = [batch, 8].map(|batch| {
            let mut writer = writer(ExportRequest::default(), bytes);
            entries.chunks(batch).for_each(|batch| writer.write_entries(&mut batch.iter().cloned()).unwrap());
            writer.finish().unwrap().file
        });
        prop_assert_eq!(one, other);
        prop_assert!(one.items > 0 || items.is_empty());
    }

    #[test]
    fn data_file_keys_sort_in_file_number_order(one in 0..DATA_FILES_MAX, other in 0..DATA_FILES_MAX) {
        let export = export(ExportRequest::default());
        prop_assert_eq!(manifest::data_key(&export, one).cmp(&manifest::data_key(&export, other)), one.cmp(&other));
    }
}
