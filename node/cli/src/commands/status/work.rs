//! Unfinished background work, as `stator status` prints it.

use serde_json::{Value, json};
use stator_cluster::admin::text;
use stator_proto::admin::BackgroundWork;

/// Minimum age of background work shown in the text output. Newer work is omitted, because a busy cluster always has
/// some.
const LISTED_AGE_MS_MIN: u64 = 60_000;

fn state(work: &BackgroundWork) -> String {
    work.state().as_str_name().to_lowercase()
}

pub(super) fn print(all: &[BackgroundWork]) {
    let listed = all.iter().filter(|work| work.age_ms.max(work.idle_ms) >= LISTED_AGE_MS_MIN);
    let rows = listed
        .map(|work| vec![work.name.clone(), state(work), text::duration(work.age_ms), text::duration(work.idle_ms)]);
    super::section(&["BACKGROUND WORK", "STATE", "AGE", "IDLE"], rows.collect());
}

pub(super) fn as_json(work: &BackgroundWork) -> Value {
    json!({
        "kind": work.kind, "name": work.name, "state": state(work), "age_ms": work.age_ms, "idle_ms": work.idle_ms,
    })
}
