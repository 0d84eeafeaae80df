//! Resource-based policies beside the descriptions of tables.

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
fn a_change_is_made_only_to_the_policy_that_is_expected() {
    let mut catalog = cluster(1);
    assert_eq!(refused(&mut catalog, put("a", None)), CatalogRefusal::NoSuchTable("t".into()));
    let id = make(&mut catalog, spec("t"));
    let other = Some(ExpectedPolicy::Revision(7));
    assert_eq!(refused(&mut catalog, put("a", other)), CatalogRefusal::NoSuchResourcePolicy);
    let first = revision(&done(&mut catalog, put("a", Some(ExpectedPolicy::Nothing))));
    assert_eq!(refused(&mut catalog, put("b", Some(ExpectedPolicy::Nothing))), CatalogRefusal::NoSuchResourcePolicy);
    assert_eq!(revision(&done(&mut catalog, put("a", None))), first, "the same document has the same revision");
    // Of two writers that saw the first one, one wins.
    let expected = Some(ExpectedPolicy::Revision(first));
    let second = revision(&done(&mut catalog, put("b", expected)));
    assert!(second > first, "in the same millisecond, too");
    assert_eq!(refused(&mut catalog, put("c", expected)), CatalogRefusal::NoSuchResourcePolicy);
    assert_eq!(refused(&mut catalog, change(None, None, expected)), CatalogRefusal::NoSuchResourcePolicy);
    assert_eq!(
        catalog.resource_policies().get(id, None),
        Some(&ResourcePolicy { document: "b".into(), revision: second })
    );
    assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog.clone()));

    assert_eq!(revision(&done(&mut catalog, change(None, None, None))), second);
    assert_eq!(done(&mut catalog, change(None, None, None)), Outcome::Unchanged);
    assert!(catalog.resource_policies().is_empty());
    assert!(revision(&done(&mut catalog, put("b", None))) > second, "no revision comes twice");
}

#[test]
fn a_table_may_be_made_with_its_policy_which_goes_with_it() {
    let mut catalog = cluster(1);
    let id = make(&mut catalog, TableSpec { resource_policy: Some("a".into()), ..spec("t") });
    assert_eq!(catalog.resource_policies().get(id, None).map(|policy| &*policy.document), Some("a"));
    ready(&mut catalog, id);
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    assert!(matches!(refused(&mut catalog, put("b", None)), CatalogRefusal::TableBusy { .. }));
    assert!(catalog.resource_policies().get(id, None).is_some(), "it holds as long as the table is there");
    done(&mut catalog, Change::TableDeleted { id });
    assert!(catalog.resource_policies().is_empty());
}

#[test]
fn a_streams_policy_is_its_own_and_outlives_the_table() {
    let mut catalog = cluster(1);
    let stream = Some(StreamView::KeysOnly);
    let id = make(&mut catalog, TableSpec { stream, resource_policy: Some("a".into()), ..spec("t") });
    ready(&mut catalog, id);
    let label = catalog.table("t").expect("there").streams[0].label;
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
fn a_stream_that_is_forgotten_beside_its_table_takes_its_policy_along() {
    let mut catalog = cluster(1);
    let id = make(&mut catalog, TableSpec { stream: Some(StreamView::KeysOnly), ..spec("t") });
    ready(&mut catalog, id);
    let label = catalog.table("t").expect("there").streams[0].label;
    done(&mut catalog, put("a", None));
    done(&mut catalog, change(Some(label), Some("b"), None));
    done(&mut catalog, update("t", TableUpdate { stream: Some(StreamUpdate::Disable), ..TableUpdate::default() }));
    ready(&mut catalog, id);
    done(&mut catalog, Change::ForgetStreams { table: id, now_ms: 1_000 + STREAM_RETENTION_MS });
    assert_eq!(catalog.resource_policies().get(id, Some(label)), None);
    assert!(catalog.resource_policies().get(id, None).is_some());
}

#[test]
fn all_policies_together_have_a_bound() {
    let mut catalog = cluster(1);
    let most = "a".repeat(RESOURCE_POLICIES_BYTES_MAX);
    make(&mut catalog, TableSpec { resource_policy: Some(most.as_str().into()), ..spec("u") });
    make(&mut catalog, spec("t"));
    assert!(matches!(refused(&mut catalog, put("a", None)), CatalogRefusal::LimitExceeded(_)));
    let another = create(TableSpec { resource_policy: Some("a".into()), ..spec("v") });
    assert!(matches!(refused(&mut catalog, another), CatalogRefusal::LimitExceeded(_)));
    let smaller = ResourcePolicyChange { table: "u".into(), stream: None, expected: None, document: Some("b".into()) };
    done(&mut catalog, Change::ResourcePolicy(Box::new(smaller)));
}

#[test]
fn a_policy_may_grow_by_what_is_left() {
    let mut catalog = cluster(1);
    let nearly_all = "a".repeat(RESOURCE_POLICIES_BYTES_MAX - 3);
    make(&mut catalog, TableSpec { resource_policy: Some(nearly_all.as_str().into()), ..spec("u") });
    make(&mut catalog, spec("t"));
    for document in ["aa", "bbb", "ccc"] {
        done(&mut catalog, put(document, None));
    }
    assert!(matches!(refused(&mut catalog, put("dddd", None)), CatalogRefusal::LimitExceeded(_)));
}

#[test]
fn a_policy_goes_alone_and_revisions_are_times_that_never_go_back() {
    let mut catalog = cluster(1);
    let streamed = |name| TableSpec { stream: Some(StreamView::KeysOnly), ..spec(name) };
    let id = samples::active(&mut catalog, streamed("t"));
    let label = Some(catalog.tables[&id].streams[0].label);
    let mut put_at = |stream, now_ms| {
        let change = change(stream, Some("a"), Some(ExpectedPolicy::Nothing));
        revision(&samples::step_at(&mut catalog, change, now_ms).expect("it has none"))
    };
    assert_eq!((put_at(None, 5_000), put_at(label, 2_000)), (5_000, 5_001));
    for (gone, stays) in [(label, None), (None, label)] {
        let mut catalog = catalog.clone();
        done(&mut catalog, change(gone, None, None));
        assert!(catalog.resource_policies.0.keys().eq([&(id, stays)]));
    }
    let mut other = TableDescription { id: TableId(99), ..TableDescription::clone(&catalog.tables[&id]) };
    other.streams.clear();
    catalog.resource_policies.remove_without_stream(&other);
    assert_eq!(catalog.resource_policies.0.len(), 2, "what another table forgets is not theirs");

    done(&mut catalog, update("t", TableUpdate { stream: Some(StreamUpdate::Disable), ..TableUpdate::default() }));
    done(&mut catalog, put("while it is updated", None));
    ready(&mut catalog, id);
    let late = samples::step_at(&mut catalog, change(label, Some("b"), None), 1_000 + STREAM_RETENTION_MS);
    assert_eq!(late, Err(CatalogRefusal::NoSuchStream));
}
