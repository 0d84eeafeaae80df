//! Tests the limits that apply to all functions together.

use super::*;
use FunctionChangeKind as Kind;

#[test]
fn function_change_is_rejected_if_it_adds_code_beyond_the_code_storage_limit() {
    let mut catalog = cluster(1);
    done(&mut catalog, create_with("g", code(1, 20), true));
    done(&mut catalog, create_with("f", code(1, 30), false));
    let upload =
        |bytes, max| Kind::UpdateCode { code: code(2, bytes), is_arm: None, publish: false, code_bytes_max: Some(max) };
    let publish = |max| Kind::PublishVersion { sha256: None, description: None, code_bytes_max: Some(max) };
    for (kind, refusal) in [
        (upload(31, 71), None),
        (upload(31, 70), Some(70)),
        (upload(30, 1), None),
        (publish(100), None),
        (publish(99), Some(99)),
    ] {
        let outcome = step_at(&mut catalog.clone(), change("f", 2, kind.clone()), 1_000);
        assert_eq!(outcome.err(), refusal.map(|max| FunctionRefusal::CodeStorageFull { max }.into()), "{kind:?}");
    }
    let late = step_at(&mut catalog, update_code(2, 2), 1_001 + UPLOAD_AGE_MS_MAX);
    assert_eq!(late, Err(FunctionRefusal::UploadTooOld.into()));
}

#[test]
fn configuration_size_limit_rejects_growth_but_allows_shrinking() {
    let mut catalog = cluster(1);
    let describe = |name, bytes| {
        let update = FunctionUpdate { description: Some("x".repeat(bytes)), ..FunctionUpdate::default() };
        change(name, 2, Kind::UpdateConfiguration(Box::new(update)))
    };
    for name in ["f", "g"] {
        done(&mut catalog, create_with(name, code(1, 10), false));
    }
    let free_bytes = FUNCTIONS_BYTES_MAX - 2 * crate::state::function_changes::configuration_bytes(function(&catalog));
    done(&mut catalog, describe("g", free_bytes - 10));
    done(&mut catalog, describe("f", 10));
    for more in [describe("f", 11), publish(3), create_with("h", code(1, 10), false)] {
        assert!(matches!(function_refusal(&mut catalog, more), FunctionRefusal::ConfigurationsFull { .. }));
    }
    // Make the function configurations exceed their total size limit.
    let larger = catalog.section_mut::<Functions>().0.get_mut("g").expect("the function exists");
    std::sync::Arc::make_mut(larger).tags = numbered_tags(0..9, "");
    done(&mut catalog, change("f", 4, Kind::SetRecursion { allows_recursion: true }));
    done(&mut catalog, describe("f", 9));
}

#[test]
fn changing_reserved_concurrency_counts_only_the_new_value_against_the_total_limit() {
    let mut catalog = cluster(1);
    let reserve = |name, reserved| change(name, 2, Kind::ReserveConcurrency(Some(reserved)));
    for name in ["f", "g", "h"] {
        done(&mut catalog, create_with(name, code(1, 10), false));
        done(&mut catalog, reserve(name, 299));
    }
    done(&mut catalog, reserve("f", 302));
    assert!(matches!(function_refusal(&mut catalog, reserve("f", 303)), FunctionRefusal::Invalid(_)));
}
