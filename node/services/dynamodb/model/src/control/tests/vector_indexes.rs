//! Tests of vector indexes: request parsing, validation and descriptions.

use super::*;
use stator_catalog::{DistanceFunction, IndexUpdate, KeyAttribute};

fn index(name: &str, rest: Json) -> Json {
    let mut index = json!({
        "IndexName": name,
        "VectorAttribute": {"AttributeName": "sound"},
        "Projection": {"ProjectionType": "ALL"},
        "Dimensions": 3,
        "DistanceFunction": "EUCLIDEAN",
    });
    for (name, value) in rest.as_object().expect("the value should be a JSON object") {
        index[name] = value.clone();
    }
    index
}

fn schema(elements: &[(&str, &str)]) -> Json {
    let element = |(name, kind): &(&str, &str)| json!({"AttributeName": name, "SearchSchemaElementType": kind});
    json!({"SearchSchema": elements.iter().map(element).collect::<Json>()})
}

fn indexes(names: &[&str], indexes: Json) -> Json {
    json!({"AttributeDefinitions": definitions(names), "VectorIndexes": indexes})
}

#[test]
fn create_table_parses_vector_indexes() {
    let searched = schema(&[("b", "INLINE_FILTER"), ("c", "HASH"), ("d", "INLINE_FILTER")]);
    let spec = created(indexes(&["a", "b", "c", "d"], json!([index("near", searched), index("all", json!({}))])));
    let [near, all] = &spec.global_indexes[..] else { panic!("expected two indexes: {spec:?}") };
    let vector = near.vector.as_ref().expect("the index should be a vector index");
    let names = |attributes: &[KeyAttribute]| attributes.iter().map(|one| one.name.clone()).collect::<Vec<_>>();
    assert_eq!((names(&near.hash), names(&vector.filters)), (vec!["c".into()], vec!["b".into(), "d".into()]));
    assert_eq!(
        (vector.attribute.as_str(), vector.dimensions, vector.distance),
        ("sound", 3, DistanceFunction::Euclidean)
    );
    assert!(all.hash.is_empty());
}

#[test]
fn create_table_rejects_invalid_vector_indexes() {
    let filters: Vec<String> = (0..19).map(|number| format!("f{number}")).collect();
    let names: Vec<&str> = std::iter::once("a").chain(filters.iter().map(String::as_str)).collect();
    let many: Vec<(&str, &str)> = names[1..].iter().map(|name| (*name, "INLINE_FILTER")).collect();
    for (defined, index, text) in [
        (
            &["a"][..],
            index("near", schema(&[("b", "HASH")])),
            "One element in SearchSchema is not defined in attribute definitions",
        ),
        (
            &["a", "b"],
            index("near", schema(&[("a", "HASH"), ("b", "HASH")])),
            "SearchSchema can have at most 1 HASH element",
        ),
        (
            &["a"],
            index("near", schema(&[("a", "HASH"), ("a", "INLINE_FILTER")])),
            "Duplicate attribute in SearchSchema: a",
        ),
        (&names, index("near", schema(&many)), "SearchSchema can have at most 18 INLINE_FILTER elements"),
        (&["a"], index("near", json!({"Dimensions": 4097})), "Dimensions must be between 1 and 4096"),
        (
            &["a", "b"],
            index("near", json!({})),
            "Some AttributeDefinitions are not used. AttributeDefinitions: [a, b], keys used: [a]",
        ),
    ] {
        create_refused(indexes(defined, json!([index])), &format!("OOMPVWI: {text}"));
    }
    create_refused(indexes(&["a"], json!([])), "OOMPVWI: List of VectorIndexes is empty");
}

#[test]
fn update_table_parses_vector_index_create_and_delete() {
    let changes = |updates: Json| {
        let body = json!({"TableName": "music", "VectorIndexUpdates": updates}).to_string();
        UpdateTable::parse(body.as_bytes()).map(|input| input.update.indexes)
    };
    let added = changes(json!([{"Create": index("near", json!({}))}])).expect("the request should be valid");
    assert!(matches!(&added[..], [IndexUpdate::Create(spec)] if spec.vector.is_some()));
    let dropped = changes(json!([{"Delete": {"IndexName": "near"}}]));
    assert_eq!(dropped, Ok(vec![IndexUpdate::DeleteVector { name: "near".into() }]));
    assert!(changes(json!([])).is_err());
    assert!(changes(json!([{}])).is_err());
}

#[test]
fn describe_table_lists_vector_indexes() {
    let table = crate::api::fuzz::vector_table();
    let description = rendered_table(&table, None, &[]);
    assert_eq!(description.get("GlobalSecondaryIndexes"), None);
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/music/index/near_label";
    let expected = json!({
        "IndexName": "near_label",
        "VectorAttribute": {"AttributeName": "sound"},
        "SearchSchema": [
            {"AttributeName": "label", "SearchSchemaElementType": "HASH"},
            {"AttributeName": "brand", "SearchSchemaElementType": "INLINE_FILTER"},
            {"AttributeName": "price", "SearchSchemaElementType": "INLINE_FILTER"},
        ],
        "Projection": {"ProjectionType": "ALL"},
        "Dimensions": 3,
        "DistanceFunction": "DOT_PRODUCT",
        "IndexStatus": "ACTIVE",
        "IndexSizeBytes": 0,
        "ItemCount": 0,
        "IndexArn": arn,
    });
    assert_eq!(description["VectorIndexes"][1], expected);
    assert_eq!(description["VectorIndexes"][0].get("SearchSchema"), None);
    let defined = description["AttributeDefinitions"].as_array().expect("the member should be a JSON array");
    assert!(defined.contains(&json!({"AttributeName": "brand", "AttributeType": "S"})), "{defined:?}");
}
