//! Tests how a service adds its own state (a section) to the catalog, using a minimal example service.

use super::*;
use crate::{
    ChangeId, SystemTable, TableSpec, TableUpdate,
    change::IndexUpdate,
    decode_change, encode_change,
    testing::{Bookmarks, active, bookmark, cluster, done, plain_index, ready, refused, spec, update},
};

#[test]
fn catalog_change_of_a_service_is_encoded_with_the_service_number_and_payload_length() {
    let (at, bytes) = (Stamp { now_ms: 9 }, [10, 37, 255, 1, 5, 9]);
    assert_eq!(encode_change(&bookmark(5), &at), bytes);
    assert_eq!(decode_change(&bytes), Ok((bookmark(5), at)));
    assert_eq!(bookmark(5).get::<Bookmarks>(), Some(&TableId(5)));
    assert!(decode_change(&[10, 37, 255, 2, 5, 0, 9]).is_err(), "the payload has a trailing byte");
}

#[test]
fn service_state_and_change_results_survive_a_catalog_snapshot() {
    let mut catalog = cluster(1);
    let (before, change) = (catalog.clone(), bookmark(5).once(ChangeId(1)));
    assert_eq!(done(&mut catalog, change.clone()).get::<Bookmarks>(), Some(&1));
    let shared = catalog.clone();
    done(&mut catalog, bookmark(6));
    assert_eq!([&before, &shared, &catalog].map(|catalog| catalog.section::<Bookmarks>().0.len()), [0, 1, 2]);
    let mut decoded = Catalog::decode(&catalog.encode()).expect("just encoded");
    assert_eq!(done(&mut decoded, change), Outcome::of::<Bookmarks>(1), "a retry returns the first outcome");
}

#[test]
fn error_defined_by_a_service_keeps_its_message_and_survives_encoding() {
    let refusal = refused(&mut cluster(1), bookmark(0));
    assert_eq!((refusal.to_string(), refusal.get::<Bookmarks>()), ("no".to_owned(), Some(&"no".to_owned())));
    assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&refusal).unwrap()), Ok(refusal));
}

#[test]
fn deleting_a_table_or_index_removes_the_data_that_services_store_about_it() {
    let mut catalog = cluster(1);
    let table = active(&mut catalog, TableSpec { global_indexes: vec![plain_index("i", None)], ..spec("t") });
    let index = catalog.tables[&table].global_indexes[0].id;
    for id in [table, index] {
        done(&mut catalog, bookmark(id.0));
    }
    let indexes = vec![IndexUpdate::Delete { name: "i".into() }];
    done(&mut catalog, update("t", TableUpdate { indexes, ..TableUpdate::default() }));
    ready(&mut catalog, table);
    done(&mut catalog, Change::IndexDeleted { table, index });
    assert_eq!(catalog.section::<Bookmarks>().0, [table].into());
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    done(&mut catalog, Change::TableDeleted { id: table });
    assert!(catalog.sections.is_empty());
}

#[test]
fn creating_a_system_table_fails_if_its_name_is_not_reserved() {
    const QUEUE: SystemTable = SystemTable::declare("stator:queue", true, true);
    let (mut catalog, create) = (cluster(1), |table| Change::CreateSystemTable { table, avoid: Vec::new() });
    refused(&mut catalog, create(SystemTable::declare("queue", true, true)));
    done(&mut catalog, create(QUEUE));
    let table = catalog.system_table(QUEUE).expect("just created");
    assert_eq!((table.name.as_str(), table.expiry_attribute()), ("stator:queue", Some(SystemTable::EXPIRES)));
    assert!(table.key.range.is_some() && catalog.table("stator:queue").is_none());
}

#[test]
fn decoding_a_catalog_change_fails_if_its_service_is_not_registered() {
    assert!(decode_change(&[10, 37, 254, 1, 5, 9]).is_err());
}
