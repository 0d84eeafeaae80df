#!/bin/sh
# multer 3 copies its input into memory until the stream is pending, however little the caller asks for. So a client
# that sends faster than the server stores makes it buffer the whole file. Version 4 reads on demand. The form below
# has a file of 64 MiB, in chunks of 1 MiB that are always ready. Seen on 2027-01-09 with multer 3.1.0 and 4.0.0-rc.1:
#
#     3.1.0: 64 chunks are read before the file's first byte is asked for
#     4.0.0-rc.1: 0 chunks are read before the file's first byte is asked for
#
# Needs cargo.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

mkdir src
cat > Cargo.toml <<'MANIFEST'
[package]
name = "finding"
edition = "2024"
[dependencies]
futures-util = { version = "0.3", default-features = false }
multer3 = { package = "multer", version = "=3.1.0" }
multer4 = { package = "multer", version = "=4.0.0-rc.1" }
[profile.dev]
debug = false
MANIFEST
cat > src/main.rs <<'PROGRAM'
use futures_util::{FutureExt, stream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

macro_rules! check {
    ($version:literal, $multer:ident) => {
        let read = AtomicUsize::new(0);
        let head = b"--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n".to_vec();
        let file = (0..64).map(|_| vec![0; 1 << 20]).inspect(|_| _ = read.fetch_add(1, Relaxed));
        let body = [head].into_iter().chain(file).chain([b"\r\n--b--\r\n".to_vec()]);
        let mut form = $multer::Multipart::new(stream::iter(body.map(Ok::<_, std::io::Error>)), "b");
        form.next_field().now_or_never().unwrap().unwrap().unwrap();
        println!("{}: {} chunks are read before the file's first byte is asked for", $version, read.load(Relaxed));
    };
}

fn main() {
    check!("3.1.0", multer3);
    check!("4.0.0-rc.1", multer4);
}
PROGRAM
cargo run --quiet --target-dir target | tee seen
diff - seen <<'EXPECTED'
3.1.0: 64 chunks are read before the file's first byte is asked for
4.0.0-rc.1: 0 chunks are read before the file's first byte is asked for
EXPECTED
