#!/bin/sh
# With tracing 0.1.45 and tracing-core 0.1.37, a thread's own subscriber misses an event if a thread without a
# subscriber reached the same line first. An unused second dispatcher cures it. Seen:
#
#     dispatchers: 1, events: 0
#     dispatchers: 2, events: 1
#
# So a test of log output can pass under nextest and fail under `cargo test`, which runs tests as threads.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init --quiet --vcs none --name finding
cat >> Cargo.toml <<'END'
tracing = { version = "=0.1.45", default-features = false, features = ["std"] }
tracing-core = "=0.1.37"
END
cat > src/main.rs <<'END'
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use tracing::{Dispatch, Event, Metadata, Subscriber, span::*};

static EVENTS: AtomicU32 = AtomicU32::new(0);
struct Counter;

impl Subscriber for Counter {
    fn enabled(&self, _: &Metadata) -> bool { true }
    fn event(&self, _: &Event) { EVENTS.fetch_add(1, SeqCst); }
    fn new_span(&self, _: &Attributes) -> Id { Id::from_u64(1) }
    fn record(&self, _: &Id, _: &Record) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

fn log() { tracing::warn!("hello") }

fn main() {
    let count: u32 = std::env::args().nth(1).unwrap().parse().unwrap();
    let dispatchers: Vec<_> = (0..count).map(|_| Dispatch::new(Counter)).collect();
    let _guard = tracing::dispatcher::set_default(&dispatchers[0]);
    std::thread::spawn(log).join().unwrap();
    log();
    println!("dispatchers: {count}, events: {}", EVENTS.load(SeqCst));
}
END
for count in 1 2; do cargo run --quiet -- $count; done | tee seen
diff - seen <<'EXPECTED'
dispatchers: 1, events: 0
dispatchers: 2, events: 1
EXPECTED
