//! Simulates disk corruption by editing the files of a stopped node.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// Returns the path of the newest segment of a node's Raft log.
pub fn newest_segment(data: &Path) -> PathBuf {
    files(&data.join("raft-log"), "log").pop().expect("a node that has served requests has a log segment")
}

/// Returns a node's SST files, sorted by ascending size.
pub fn table_files(data: &Path) -> Vec<PathBuf> {
    let mut found = files(&data.join("rows"), "sst");
    found.sort_by_key(|path| fs::metadata(path).map_or(0, |metadata| metadata.len()));
    found
}

/// Returns the length of the written data in a file, excluding the preallocated zeros at its end.
pub fn data_bytes(file: &Path) -> u64 {
    let bytes = fs::read(file).expect("readable");
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}

/// Zeroes the last `bytes` written bytes and keeps the length, as an interrupted write to a preallocated file does.
pub fn zero_tail(file: &Path, bytes: u64) {
    let end = data_bytes(file).checked_sub(bytes).expect("the file has at least that many written bytes");
    let file = OpenOptions::new().write(true).open(file).expect("the file exists");
    let length = file.metadata().expect("read the file's metadata").len();
    file.set_len(end).and_then(|()| file.set_len(length)).expect("writable");
}

/// Flips one bit of the byte at offset `at`.
pub fn flip_byte(file: &Path, at: u64) {
    let file = OpenOptions::new().read(true).write(true).open(file).expect("the file exists");
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("the offset is within the file");
    file.write_all_at(&[byte[0] ^ 0x40], at).expect("writable");
    file.sync_all().expect("writable");
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the node has created the directory");
    let mut found: Vec<PathBuf> = entries
        .map(|entry| entry.expect("readable").path())
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect();
    found.sort();
    found
}
