//! Fuzz targets for on-disk formats: rows, keys, log entries and archive files.

use stator_catalog::{Catalog, decode_change, encode_change};
use stator_changelog::{SequenceNumber, ShardId, decode_record, encode_record};
use stator_commands::codec::{decode_command, decode_outcome, encode_command, encode_outcome};
use stator_item::{
    Key, KeyPart, KeyType, Number, RowError, TableId,
    json::write_row_item_json,
    key::{RowKey, decode_row_key, index_row_key, row_key},
    row::{Damage, decode_item, decode_row, encode_row, get_attribute, item_encoding},
    size::{item_size, item_size_encoded},
};
use stator_messages::KeySpace;
use stator_partition::codec::{decode_entry, encode_entry};
use std::str::FromStr;

/// Fuzzes the row encoding. All row decoders must agree, and only the canonical encoding may be accepted.
pub fn row(input: &[u8]) {
    let stored = decode_row(input);
    if let Ok((header, item)) = &stored {
        assert_eq!(encode_row(header, item), input, "a non-canonical row encoding was accepted");
    }
    drop(get_attribute(input, "a"));
    let decoded = decode_item(input);
    if let Ok(item) = &decoded {
        assert_eq!(item_encoding(item), input, "a non-canonical item encoding was accepted");
        assert_eq!(
            item_size_encoded(input),
            Ok(item_size(item)),
            "the size computed from the encoding differs from the item's size"
        );
    }
    // Skip rows in which a string has the wrong type tag, because the JSON writer trusts these tags without validating
    // them.
    if decoded != Err(RowError::Damaged(Damage::WrongTag)) {
        let written = write_row_item_json(input, &mut Vec::new());
        assert_eq!(
            written.is_ok(),
            decoded.is_ok(),
            "the JSON writer and the decoder disagree on whether the row is valid"
        );
    }
}

/// Fuzzes the encodings of row keys, due entries and numbers. Only canonical encodings may be accepted.
pub fn key(input: &[u8]) {
    const TYPES: [KeyType; 3] = [KeyType::String, KeyType::Number, KeyType::Binary];
    for first in TYPES {
        check_row_key(input, &[first]);
        for second in TYPES {
            check_row_key(input, &[first, second]);
            check_row_key(input, &[first, second, KeyType::Number]);
        }
        let mut rest = input;
        if let Ok(part) = KeyPart::decode(first, &mut rest) {
            let mut encoded = Vec::new();
            part.encode_into(&mut encoded);
            assert!(
                input.strip_suffix(rest) == Some(&encoded[..]),
                "a non-canonical encoding of a key part was accepted"
            );
        }
    }
    check_number(input);
    if let Some((table, _)) = input.split_first_chunk()
        && let Some(entry) = (KeySpace { table: TableId(u64::from_be_bytes(*table)) }).parse_due_key(input)
    {
        assert_eq!(input[10..18], entry.entity.token.0.to_be_bytes(), "a due entry must be under its entity's token");
    }
}

fn check_row_key(input: &[u8], types: &[KeyType]) {
    let Ok(RowKey { table, index, parts, .. }) = decode_row_key(input, types) else { return };
    let encoded = match &parts[..] {
        [hash] => row_key(table, index, &Key { hash: hash.clone(), range: None }),
        [hash, range] => row_key(table, index, &Key { hash: hash.clone(), range: Some(range.clone()) }),
        [hash, index_range, range] => index_row_key(table, index, hash, index_range, range),
        _ => panic!("the decoded key should have one part per key type"),
    };
    assert_eq!(encoded, input, "a non-canonical row key was accepted");
}

fn check_number(input: &[u8]) {
    let mut numbers = Vec::new();
    let mut rest = input;
    if let Some(number) = Number::decode_ordered(&mut rest) {
        let mut encoded = Vec::new();
        number.encode_ordered(&mut encoded);
        assert!(
            input.strip_suffix(rest) == Some(&encoded[..]),
            "a non-canonical ordered encoding of {number:?} was accepted"
        );
        numbers.push(number);
    }
    let mut rest = input;
    if let Some(number) = Number::decode_compact(&mut rest) {
        let mut encoded = Vec::new();
        number.encode_compact(&mut encoded);
        assert!(
            input.strip_suffix(rest) == Some(&encoded[..]),
            "a non-canonical compact encoding of {number:?} was accepted"
        );
        numbers.push(number);
    }
    numbers.extend(std::str::from_utf8(input).ok().and_then(|text| Number::parse(text).ok()));
    for number in numbers {
        let mut text = Vec::new();
        number.write_text(&mut text);
        let text = String::from_utf8(text).expect("digits");
        assert_eq!(Number::parse(&text), Ok(number), "the number changed in a text round trip");
        assert!(number.checked_sub(number).is_ok_and(|zero| zero.is_zero()), "{text} minus itself is not zero");
    }
}

/// Fuzzes the decoding of partition log entries, commands and outcomes sent between nodes, catalog changes and the
/// catalog. Non-canonical encodings are allowed, because these bytes are never used as keys.
pub fn entry(input: &[u8]) {
    stator_assembly::register_catalog_sections();
    if let Ok(entry) = decode_entry(input) {
        check_round_trip(&entry, decode_entry(&encode_entry(&entry)));
    }
    if let Ok(command) = decode_command(input) {
        check_round_trip(&command, decode_command(&encode_command(&command)));
    }
    if let Ok(outcome) = decode_outcome(input) {
        check_round_trip(&outcome, decode_outcome(&encode_outcome(&outcome)));
    }
    if let Ok((change, at)) = decode_change(input) {
        check_round_trip(
            &(&change, at),
            decode_change(&encode_change(&change, &at)).as_ref().map(|(change, at)| (change, *at)),
        );
    }
    if let Ok(catalog) = Catalog::decode(input) {
        check_round_trip(&catalog, Catalog::decode(&catalog.encode()));
    }
}

/// Fuzzes the decoding of change records, and the parsing of sequence numbers and shard IDs.
pub fn record(input: &[u8]) {
    let sequence = SequenceNumber(7);
    if let Ok(record) = decode_record(sequence, input) {
        check_round_trip(&record, decode_record(sequence, &encode_record(&record)));
    }
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(sequence) = SequenceNumber::from_str(text) {
        assert_eq!(sequence.to_string(), text);
    }
    if let Ok(shard) = ShardId::from_str(text) {
        assert_eq!(shard.to_string(), text);
    }
}

/// Fuzzes the reading of a Raft log segment and its records.
pub fn segment(input: &[u8]) {
    stator_storage::fuzz::read_segment(input);
}

fn check_round_trip<T: std::fmt::Debug, E>(value: &T, decoded_again: Result<T, E>) {
    let Ok(decoded_again) = decoded_again else { panic!("the re-encoded value cannot be decoded: {value:?}") };
    // Compare the debug output, because a NaN is not equal to itself.
    assert_eq!(format!("{value:?}"), format!("{decoded_again:?}"), "the value changed in an encoding round trip");
}

/// Fuzzes the decoding of a batch of log events. Re-encoding an accepted batch must reproduce the input.
pub fn batch(input: &[u8]) {
    let Ok(events) = stator_logs_service::api::decode_batch(input) else { return };
    let decoded_again =
        stator_logs_service::api::encode_batch(events.iter().map(|(at_ms, message)| (*at_ms, message.as_str())));
    assert!(decoded_again == input, "re-encoding the log events did not reproduce the input");
}

/// Fuzzes archive formats: manifests, segment names, compression and the records of data files. Accepted manifests and
/// records must survive a round trip.
pub fn archive(bytes: &[u8]) {
    use stator_backup_model::archive::{
        File, Manifest, SealedFile, Segment, decode_changes, decode_rows, encode_changes, encode_rows, expand,
    };
    if let Ok(records) = expand(bytes) {
        assert_eq!(bytes[..4], (records.len() as u32).to_be_bytes());
    }
    let sealed = SealedFile::compressed(|out| out.extend_from_slice(bytes), "", None);
    assert_eq!(File::from(&sealed.file).open(&sealed.bytes, "", None).as_deref(), Ok(bytes));
    if let Ok(manifest) = Manifest::decode(bytes) {
        assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
    }
    if let Some(segment) = Segment::parse(&String::from_utf8_lossy(bytes), 0) {
        assert!(segment.after <= segment.up_to);
    }
    let (records, mut as_rows, mut as_changes) = (bytes::Bytes::copy_from_slice(bytes), Vec::new(), Vec::new());
    if let Ok(rows) = decode_rows(records.clone()) {
        encode_rows(&rows, &mut as_rows);
        assert_eq!(as_rows, bytes);
    }
    if let Ok(changes) = decode_changes(records) {
        encode_changes(&changes, &mut as_changes);
        assert_eq!(as_changes, bytes);
    }
}

/// Fuzzes the names, the files and the JSON of the archive's metadata snapshots.
pub fn metadata(input: &[u8]) {
    use stator_cluster_backup_service::state::{Snapshot, file, layout::SnapshotName, replay, scans::Lines};
    if let Some(name) = SnapshotName::parse(&String::from_utf8_lossy(input)) {
        assert_eq!(name.key().as_bytes(), input);
    }
    let stored = bytes::Bytes::copy_from_slice(input);
    if let Ok((header, _)) = file::open("name", &stored, &stator_backup_model::archive::Keyring::default()) {
        assert_eq!(file::verify(&stored), Ok(header));
    }
    assert!(Lines::decompress("name", input).is_err());
    let lines = Lines::from(input.to_vec());
    let _ = (lines.decode::<stator_scheduler_service::state::Schedule>(), lines.users(), lines.objects());
    if let Ok(snapshot) = Snapshot::decode(input) {
        let _ = snapshot.events.steps(&stator_catalog::Catalog::default(), true, || 1);
        for table in &snapshot.tables {
            assert_eq!(replay::table_spec(table).resource_policy, table.policy);
        }
        assert!(Snapshot::decode(&snapshot.without_secrets().encode()).is_ok());
    }
}
