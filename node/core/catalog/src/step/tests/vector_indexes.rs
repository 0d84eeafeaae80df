//! What only vector indexes must keep to.

use super::*;
use crate::{BillingMode, DistanceFunction, VECTOR_INDEXES_MAX, VectorSchema};

pub(super) fn index(name: &str, attribute: &str, dimensions: usize) -> GlobalIndexSpec {
    let filters = vec![KeyAttribute { name: "brand".into(), key_type: KeyType::String }];
    let distance = DistanceFunction::Cosine;
    GlobalIndexSpec {
        name: name.into(),
        hash: Vec::new(),
        range: Vec::new(),
        vector: Some(VectorSchema { attribute: attribute.into(), dimensions, distance, filters }),
        projection: IndexProjection::All,
        capacity: CapacityUpdate::default(),
    }
}

fn change(index: IndexUpdate) -> Change {
    update("t", TableUpdate { indexes: vec![index], ..TableUpdate::default() })
}

/// A table with the vector index `v`.
fn searched() -> Catalog {
    let mut catalog = cluster(1);
    let table = make(&mut catalog, TableSpec { global_indexes: vec![index("v", "vector", 3)], ..spec("t") });
    ready(&mut catalog, table);
    catalog
}

fn refusal(catalog: &mut Catalog, change: Change) -> String {
    refused(catalog, change).to_string()
}

#[test]
fn a_vector_index_is_no_global_secondary_index() {
    let mut catalog = searched();
    let table = catalog.table("t").expect("the table is there");
    assert!(table.vector_index("v").is_some() && table.global_index("v").is_none());
    let gone = CatalogRefusal::NoSuchIndex("v".into());
    assert_eq!(refused(&mut catalog, change(IndexUpdate::Delete { name: "v".into() })), gone);
    done(&mut catalog, change(IndexUpdate::DeleteVector { name: "v".into() }));
}

#[test]
fn vectors_under_one_attribute_are_equally_long() {
    let mut catalog = searched();
    let text = refusal(&mut catalog, change(IndexUpdate::Create(index("w", "vector", 4))));
    assert!(text.contains("has 3 dimensions in index v, not 4"), "{text}");
    let text = refusal(&mut catalog, change(IndexUpdate::Create(index("w", "brand", 3))));
    assert!(text.contains("brand is defined in AttributeDefinitions"), "{text}");
    done(&mut catalog, change(IndexUpdate::Create(index("w", "vector", 3))));
}

#[test]
fn a_table_has_only_so_many() {
    let mut catalog = cluster(1);
    let indexes = |count: usize| (0..count).map(|number| index(&format!("v{number}"), "vector", 3)).collect();
    let too_many = TableSpec { global_indexes: indexes(VECTOR_INDEXES_MAX + 1), ..spec("t") };
    let text = refusal(&mut catalog, create(too_many));
    assert!(text.contains("VectorIndex count exceeds the per-table limit of 5"), "{text}");
    make(&mut catalog, TableSpec { global_indexes: indexes(VECTOR_INDEXES_MAX), ..spec("t") });
}

#[test]
fn they_need_an_on_demand_table() {
    let provisioned = BillingSpec::Provisioned { throughput: units(1, 1) };
    let indexed = TableSpec { billing: provisioned, global_indexes: vec![index("v", "vector", 3)], ..spec("p") };
    let mut catalog = searched();
    assert!(refusal(&mut catalog, create(indexed)).contains("PAY_PER_REQUEST"));
    let (billing_mode, throughput) = (Some(BillingMode::Provisioned), Some(units(1, 1)));
    let switch = update("t", TableUpdate { billing_mode, throughput, ..TableUpdate::default() });
    assert!(refusal(&mut catalog, switch).contains("PAY_PER_REQUEST"));
}

#[test]
fn a_vector_is_neither_a_key_nor_its_own_filter() {
    let (mut catalog, _) = cluster_with(spec("t"));
    for attribute in ["id", "brand"] {
        let text = refusal(&mut catalog, change(IndexUpdate::Create(index("v", attribute, 3))));
        assert!(text.contains("is defined in AttributeDefinitions"), "{text}");
    }
}

#[test]
fn they_are_made_and_dropped_one_at_a_time_but_for_one_that_is_filled() {
    let (mut catalog, drop) = (searched(), |name: &str| IndexUpdate::DeleteVector { name: name.into() });
    let stream = Some(StreamUpdate::Enable(StreamView::KeysOnly));
    refused(&mut catalog, update_with(|update| (update.indexes, update.stream) = (vec![drop("v")], stream)));
    done(&mut catalog, change(IndexUpdate::Create(index("w", "other", 4))));
    ready(&mut catalog, TableId(1));
    assert!(refusal(&mut catalog, change(drop("v"))).contains("Only 1 online index"));
    done(&mut catalog, change(drop("w")));
}
