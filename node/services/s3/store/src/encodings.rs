//! Pins what a release has stored. Never edit these bytes: see `docs/design/formats.md`.

use crate::{
    blob::{Blob, Cipher, Content, DataKey},
    rows::{item_of, record_of},
    *,
};
use stator_catalog::{SystemTable, testing::check_encoding};
use stator_item::{Item, Value};

const BLOB: Blob = Blob { writer: [1; 8], id: [2; 16], size: 3, frames_per_segment: 4 };
const ATTRIBUTES: &[u8] = &[1, 1, b'h', 1, b'i', 1, 1, b't', 1, b'u'];
const CHECKSUM: &[u8] = &[1, 4, 1, 8, 1, 9];

fn blob_bytes() -> Vec<u8> {
    [&[1; 8][..], &[2; 16], &[3, 4]].concat()
}

fn attributes() -> Attributes {
    Attributes { headers: [("h".into(), "i".into())].into(), tags: [("t".into(), "u".into())].into() }
}

fn checksum() -> Option<Checksum> {
    Some(Checksum { algorithm: ChecksumAlgorithm::Sha256, digest: vec![8], parts: Some(9) })
}

fn binary(name: &str, parts: &[&[u8]]) -> (String, Value) {
    (name.to_owned(), Value::Binary(parts.concat().into()))
}

fn text(name: &str, value: &str) -> (String, Value) {
    (name.to_owned(), Value::String(value.to_owned()))
}

fn object_row(summary_version: u8, details_version: u8) -> Item {
    let origin = [2, 1, b'p', 1, b'a', 1, b'r'];
    Item::from([
        text(SystemTable::HASH, "0000000000000000000000000000000b"),
        binary("record", &[&[summary_version, 1, b'k', 3, 1, b'e', 5], CHECKSUM, &[6]]),
        binary("details", &[&[details_version], ATTRIBUTES, &origin, &[7; 32], &[1], &blob_bytes()]),
        text("etag", "e"),
        text("version", "00000000000000000000000000000006"),
    ])
}

#[test]
fn row_of_an_object_is_stable() {
    let (principal, address, request_id) = ("p".into(), "a".into(), "r".into());
    let object = StoredObject {
        bucket: 11,
        summary: Summary {
            key: "k".into(),
            size: 3,
            etag: "e".into(),
            modified_ms: 5,
            checksum: checksum(),
            version: 6,
        },
        attributes: attributes(),
        origin: Origin { operation: Operation::Copy, principal, address, request_id },
        content: Content { data_key: DataKey([7; 32]), blobs: vec![BLOB] },
    };
    let mut row = object_row(1, 1);
    assert_eq!(StoredObject::from_item(&row).as_ref(), Some(&object));
    row.remove(SystemTable::HASH);
    assert_eq!(object.to_item(), Ok(row));
    let operations = [Operation::Put, Operation::Post, Operation::Copy, Operation::CompleteMultipartUpload];
    check_encoding(operations, &[0, 1, 2, 3]);
    use ChecksumAlgorithm::*;
    check_encoding([Crc32, Crc32c, Crc64Nvme, Sha1, Sha256], &[0, 1, 2, 3, 4]);
}

#[test]
fn row_of_an_object_from_a_later_release_is_refused() {
    assert_eq!([object_row(2, 1), object_row(1, 2)].each_ref().map(StoredObject::from_item), [None, None]);
}

#[test]
fn rows_of_an_upload_and_a_part_are_stable() {
    let upload = Upload {
        bucket: 11,
        key: "k".into(),
        id: 12,
        created_ms: 5,
        initiator: "p".into(),
        attributes: attributes(),
        checksum: Some(UploadChecksum { algorithm: ChecksumAlgorithm::Crc64Nvme, is_full_object: true }),
        data_key: DataKey([7; 32]),
    };
    let row = Item::from([binary("record", &[&[1, 11, 1, b'k', 12, 5, 1, b'p'], ATTRIBUTES, &[1, 2, 1], &[7; 32]])]);
    assert_eq!((item_of(&upload), record_of(&row)), (row, Ok(upload)));
    let part = Part { number: 10, size: 3, md5: [6; 16], modified_ms: 5, checksum: checksum(), blob: BLOB };
    let row = Item::from([binary("record", &[&[1, 10, 3], &[6; 16], &[5], CHECKSUM, &blob_bytes()])]);
    assert_eq!((item_of(&part), record_of(&row)), (row, Ok(part)));
}

/// The frame was computed with Python's `cryptography`.
#[test]
fn key_and_frames_of_a_segment_are_stable() {
    let key = "0101010101010101/0000000000000000000000000000000b/02/02020202020202020202020202020202-1";
    assert_eq!((BLOB.segment_key(11, 1).as_str(), BLOB.segment_bytes()), (key, 256 << 10));
    let (sixth_frame, start) = (hex::decode("24b7f69c5cf010a438a54baff603d18c1623fbd696").unwrap(), 5 << 16);
    let opened = Cipher::new(&DataKey([7; 32]), &BLOB).open(start..start + 5, sixth_frame);
    assert_eq!(opened.as_deref(), Some(&b"frame"[..]));
}
