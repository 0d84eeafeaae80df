//! Tests the resource-based policies of tables and streams.

use super::*;
use std::sync::Arc;

fn put(document: &str, expected: Option<ExpectedPolicy>) -> Change {
    change(None, Some(document), expected)
}

fn change(stream: Option<StreamLabel>, document: Option<&str>, expected: Option<ExpectedPolicy>) -> Change {
    let document = document.map(Arc::from);
    Change::ResourcePolicy(Box::new(ResourcePolicyChange { table: "t".into(), stream, expected, document }))
}

fn revision(outcome: &Outcome) -> u64 {
    match outcome {
        Outcome::ResourcePolicy { revision } => *revision,
        other => panic!("{other:?}"),
    }
}

#[test]
fn policy_change_requires_the_expected_revision() {
    let mut catalog = cluster(1);
    assert_eq!(refused(&mut catalog, put("a", None)), CatalogRefusal::NoSuchTable("t".into()));
    let id = create_table(&mut catalog, spec("t"));
    let other = Some(ExpectedPolicy::Revision(7));
    assert_eq!(refused(&mut catalog, put("a", other)), CatalogRefusal::NoSuchResourcePolicy);
    let first = revision(&done(&mut catalog, put("a", Some(ExpectedPolicy::Nothing))));
    assert_eq!(refused(&mut catalog, put("b", Some(ExpectedPolicy::Nothing))), CatalogRefusal::NoSuchResourcePolicy);
    assert_eq!(revision(&done(&mut catalog, put("a", None))), first, "putting the same document keeps the revision");
    // If two writers expect the same revision, only the first succeeds.
    let expected = Some(ExpectedPolicy::Revision(first));
    let second = revision(&done(&mut catalog, put("b", expected)));
    assert!(second > first, "revisions increase even within one millisecond");
    assert_eq!(refused(&mut catalog, put("c", expected)), CatalogRefusal::NoSuchResourcePolicy);
    assert_eq!(refused(&mut catalog, change(None, None, expected)), CatalogRefusal::NoSuchResourcePolicy);
    assert_eq!(catalog.resource_policies().get(id, None), Some(&ResourcePolicy::with_revision("b".into(), second)));
    assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog.clone()));

    assert_eq!(revision(&done(&mut catalog, change(None, None, None))), second);
    assert_eq!(done(&mut catalog, change(None, None, None)), Outcome::Unchanged);
    assert!(catalog.resource_policies().is_empty());
    assert!(revision(&done(&mut catalog, put("b", None))) > second, "revisions are never reused");
}

#[test]
fn resource_policy_can_be_set_by_create_table_and_is_removed_when_the_table_is_deleted() {
    let mut catalog = cluster(1);
    let id = create_table(&mut catalog, TableSpec { resource_policy: Some("a".into()), ..spec("t") });
    assert_eq!(catalog.resource_policies().get(id, None).map(|policy| &*policy.document), Some("a"));
    ready(&mut catalog, id);
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    assert!(matches!(refused(&mut catalog, put("b", None)), CatalogRefusal::TableBusy { .. }));
    assert!(catalog.resource_policies().get(id, None).is_some(), "the policy applies until the table is removed");
    done(&mut catalog, Change::TableDeleted { id });
    assert!(catalog.resource_policies().is_empty());
}

#[test]
fn stream_policy_is_separate_and_outlives_the_table() {
    let mut catalog = cluster(1);
    let stream = Some(StreamView::KeysOnly);
    let id = create_table(&mut catalog, TableSpec { stream, resource_policy: Some("a".into()), ..spec("t") });
    ready(&mut catalog, id);
    let label = catalog.table("t").expect("the table exists").streams[0].label;
    assert_eq!(refused(&mut catalog, change(Some(StreamLabel(7)), Some("b"), None)), CatalogRefusal::NoSuchStream);
    done(&mut catalog, change(Some(label), Some("b"), None));
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    done(&mut catalog, Change::TableDeleted { id });
    assert_eq!(catalog.resource_policies().get(id, None), None);
    done(&mut catalog, change(Some(label), Some("c"), None));
    assert_eq!(catalog.resource_policies().get(id, Some(label)).map(|policy| &*policy.document), Some("c"));
    done(&mut catalog, Change::ForgetStreams { table: id, now_ms: 1_000 + STREAM_RETENTION_MS });
    assert!(catalog.resource_policies().is_empty());
}

#[test]
fn expired_stream_loses_its_policy_but_the_table_keeps_its_own() {
    let mut catalog = cluster(1);
    let id = create_table(&mut catalog, TableSpec { stream: Some(StreamView::KeysOnly), ..spec("t") });
    ready(&mut catalog, id);
    let label = catalog.table("t").expect("the table exists").streams[0].label;
    done(&mut catalog, put("a", None));
    done(&mut catalog, change(Some(label), Some("b"), None));
    done(&mut catalog, update("t", TableUpdate { stream: Some(StreamUpdate::Disable), ..TableUpdate::default() }));
    ready(&mut catalog, id);
    done(&mut catalog, Change::ForgetStreams { table: id, now_ms: 1_000 + STREAM_RETENTION_MS });
    assert_eq!(catalog.resource_policies().get(id, Some(label)), None);
    assert!(catalog.resource_policies().get(id, None).is_some());
}

#[test]
fn total_size_of_all_policies_is_limited() {
    let mut catalog = cluster(1);
    let largest = "a".repeat(RESOURCE_POLICIES_BYTES_MAX);
    create_table(&mut catalog, TableSpec { resource_policy: Some(largest.as_str().into()), ..spec("u") });
    create_table(&mut catalog, spec("t"));
    assert!(matches!(refused(&mut catalog, put("a", None)), CatalogRefusal::LimitExceeded(_)));
    let another = create(TableSpec { resource_policy: Some("a".into()), ..spec("v") });
    assert!(matches!(refused(&mut catalog, another), CatalogRefusal::LimitExceeded(_)));
    let smaller = ResourcePolicyChange { table: "u".into(), stream: None, expected: None, document: Some("b".into()) };
    done(&mut catalog, Change::ResourcePolicy(Box::new(smaller)));
}

#[test]
fn replacing_a_policy_counts_only_the_added_bytes_against_the_total_size_limit() {
    let mut catalog = cluster(1);
    let nearly_all = "a".repeat(RESOURCE_POLICIES_BYTES_MAX - 3);
    create_table(&mut catalog, TableSpec { resource_policy: Some(nearly_all.as_str().into()), ..spec("u") });
    create_table(&mut catalog, spec("t"));
    for document in ["aa", "bbb", "ccc"] {
        done(&mut catalog, put(document, None));
    }
    assert!(matches!(refused(&mut catalog, put("dddd", None)), CatalogRefusal::LimitExceeded(_)));
}

#[test]
fn table_policy_and_stream_policy_have_separate_revisions_and_are_deleted_separately() {
    let mut catalog = cluster(1);
    let streamed = |name| TableSpec { stream: Some(StreamView::KeysOnly), ..spec(name) };
    let id = samples::active(&mut catalog, streamed("t"));
    let label = Some(catalog.tables[&id].streams[0].label);
    let mut put_at = |stream, now_ms| {
        let change = change(stream, Some("a"), Some(ExpectedPolicy::Nothing));
        revision(&samples::step_at(&mut catalog, change, now_ms).expect("no policy exists yet"))
    };
    assert_eq!((put_at(None, 5_000), put_at(label, 2_000)), (5_000, 5_001));
    for (deleted, kept) in [(label, None), (None, label)] {
        let mut catalog = catalog.clone();
        done(&mut catalog, change(deleted, None, None));
        assert!(catalog.per_table.resource_policies.0.keys().eq([&(id, kept)]));
    }
    let mut other = TableDescription { id: TableId(99), ..TableDescription::clone(&catalog.tables[&id]) };
    other.streams.clear();
    catalog.per_table.resource_policies.remove_without_stream(&other);
    assert_eq!(
        catalog.per_table.resource_policies.0.len(),
        2,
        "removing another table's streams does not affect these policies"
    );

    done(&mut catalog, update("t", TableUpdate { stream: Some(StreamUpdate::Disable), ..TableUpdate::default() }));
    done(&mut catalog, put("while it is updated", None));
    ready(&mut catalog, id);
    let late = samples::step_at(&mut catalog, change(label, Some("b"), None), 1_000 + STREAM_RETENTION_MS);
    assert_eq!(late, Err(CatalogRefusal::NoSuchStream));
}
