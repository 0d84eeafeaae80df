//! Tests the Contributor Insights settings of tables and indexes.

use super::*;

fn change(index: Option<&str>, mode: Option<InsightsMode>) -> Change {
    Change::ChangeInsights { table: "t".into(), index: index.map(str::to_owned), mode }
}

#[test]
fn contributor_insights_can_be_toggled_for_a_table_and_are_removed_with_the_table() {
    let mut catalog = cluster(1);
    let id = create_table(&mut catalog, spec("t"));
    assert_eq!(done(&mut catalog, change(None, None)), Outcome::Unchanged);
    assert_eq!(catalog.insights(id), None);
    done(&mut catalog, change(None, Some(InsightsMode::ThrottledKeys)));
    assert_eq!(done(&mut catalog, change(None, Some(InsightsMode::ThrottledKeys))), Outcome::Unchanged);
    done(&mut catalog, change(None, None));
    assert_eq!(catalog.insights(id), Some(&ContributorInsights { mode: None, changed_ms: 1_000 }));
    done(&mut catalog, change(None, Some(InsightsMode::AccessedAndThrottledKeys)));
    let mut copy = Catalog::decode(&catalog.encode()).expect("the encoded catalog can be decoded");
    assert_eq!(copy, catalog);
    done(&mut copy, Change::TableReady { id, version: 1 });
    done(&mut copy, Change::DeleteTable { name: "t".into() });
    assert_eq!(refused(&mut copy, change(None, None)), CatalogRefusal::NoSuchTable("t".into()));
    done(&mut copy, Change::TableDeleted { id });
    assert_eq!(copy.insights(id), None);
}

#[test]
fn contributor_insights_of_an_index_are_independent_of_the_table_and_removed_with_the_index() {
    let (mut catalog, table) = global_indexes::indexed();
    let index = catalog.table("t").expect("the table exists").global_indexes[0].id;
    let enable = change(Some("a"), Some(InsightsMode::ThrottledKeys));
    assert_eq!(refused(&mut catalog, change(Some("z"), None)), CatalogRefusal::NoSuchIndex("z".into()));
    done(&mut catalog, enable.clone());
    assert_eq!(catalog.insights(table), None);
    assert_eq!(catalog.insights_enabled().collect::<Vec<_>>(), [(index, InsightsMode::ThrottledKeys)]);

    let mut without_table = catalog.clone();
    done(&mut without_table, Change::DeleteTable { name: "t".into() });
    done(&mut without_table, Change::TableDeleted { id: table });
    assert_eq!(without_table.insights(index), None);

    done(&mut catalog, global_indexes::drop("a"));
    assert_eq!(refused(&mut catalog, enable), CatalogRefusal::NoSuchIndex("a".into()));
    ready(&mut catalog, table);
    done(&mut catalog, Change::IndexDeleted { table, index });
    assert_eq!(catalog.insights(index), None);
}
