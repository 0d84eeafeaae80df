//! Tests the validation rules that are specific to vector indexes.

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

/// Returns a catalog with a table that has the vector index `v`.
fn with_vector_index() -> Catalog {
    let mut catalog = cluster(1);
    let table = create_table(&mut catalog, TableSpec { global_indexes: vec![index("v", "vector", 3)], ..spec("t") });
    ready(&mut catalog, table);
    catalog
}

fn refusal(catalog: &mut Catalog, change: Change) -> String {
    refused(catalog, change).to_string()
}

#[test]
fn vector_index_cannot_be_looked_up_or_deleted_as_a_global_secondary_index() {
    let mut catalog = with_vector_index();
    let table = catalog.table("t").expect("the table exists");
    assert!(table.vector_index("v").is_some() && table.global_index("v").is_none());
    let not_found = CatalogRefusal::NoSuchIndex("v".into());
    assert_eq!(refused(&mut catalog, change(IndexUpdate::Delete { name: "v".into() })), not_found);
    done(&mut catalog, change(IndexUpdate::DeleteVector { name: "v".into() }));
}

#[test]
fn vector_indexes_on_the_same_attribute_must_have_equal_dimensions() {
    let mut catalog = with_vector_index();
    let text = refusal(&mut catalog, change(IndexUpdate::Create(index("w", "vector", 4))));
    assert!(text.contains("has 3 dimensions in index v, not 4"), "{text}");
    let text = refusal(&mut catalog, change(IndexUpdate::Create(index("w", "brand", 3))));
    assert!(text.contains("brand is defined in AttributeDefinitions"), "{text}");
    done(&mut catalog, change(IndexUpdate::Create(index("w", "vector", 3))));
}

#[test]
fn number_of_vector_indexes_per_table_is_limited() {
    let mut catalog = cluster(1);
    let indexes = |count: usize| (0..count).map(|number| index(&format!("v{number}"), "vector", 3)).collect();
    let too_many = TableSpec { global_indexes: indexes(VECTOR_INDEXES_MAX + 1), ..spec("t") };
    let text = refusal(&mut catalog, create(too_many));
    assert!(text.contains("VectorIndex count exceeds the per-table limit of 5"), "{text}");
    create_table(&mut catalog, TableSpec { global_indexes: indexes(VECTOR_INDEXES_MAX), ..spec("t") });
}

#[test]
fn vector_index_requires_an_on_demand_table() {
    let provisioned = BillingSpec::Provisioned { throughput: units(1, 1) };
    let indexed = TableSpec { billing: provisioned, global_indexes: vec![index("v", "vector", 3)], ..spec("p") };
    let mut catalog = with_vector_index();
    assert!(refusal(&mut catalog, create(indexed)).contains("PAY_PER_REQUEST"));
    let (billing_mode, throughput) = (Some(BillingMode::Provisioned), Some(units(1, 1)));
    let switch = update("t", TableUpdate { billing_mode, throughput, ..TableUpdate::default() });
    assert!(refusal(&mut catalog, switch).contains("PAY_PER_REQUEST"));
}

#[test]
fn vector_attribute_cannot_be_a_key_or_filter_attribute() {
    let (mut catalog, _) = cluster_with(spec("t"));
    for attribute in ["id", "brand"] {
        let text = refusal(&mut catalog, change(IndexUpdate::Create(index("v", attribute, 3))));
        assert!(text.contains("is defined in AttributeDefinitions"), "{text}");
    }
}

#[test]
fn during_a_vector_index_backfill_only_that_index_can_be_deleted() {
    let (mut catalog, drop) = (with_vector_index(), |name: &str| IndexUpdate::DeleteVector { name: name.into() });
    let stream = Some(StreamUpdate::Enable(StreamView::KeysOnly));
    refused(&mut catalog, update_with(|update| (update.indexes, update.stream) = (vec![drop("v")], stream)));
    done(&mut catalog, change(IndexUpdate::Create(index("w", "other", 4))));
    ready(&mut catalog, TableId(1));
    assert!(refusal(&mut catalog, change(drop("v"))).contains("Only 1 online index"));
    done(&mut catalog, change(drop("w")));
}
