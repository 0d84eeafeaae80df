//! Tests Lambda functions and event source mappings by applying changes to the catalog's state machine.

mod functions;
mod kinesis_mappings;
mod mappings;

use crate::state::*;
use stator_catalog::{
    Catalog, CatalogRefusal, Change, MappingId, Outcome, STREAM_RETENTION_MS, Secret, Stamp, StartingPosition,
    StreamLabel, StreamStatus, StreamUpdate, StreamView, SystemTable, TableDescription, TableSpec, TableUpdate,
    testing::*,
};
use stator_item::{TableId, Token};
use std::collections::BTreeMap;

#[test]
fn commands_that_change_functions_and_mappings_have_stable_encodings() {
    let kind = FunctionChangeKind::Delete { version: None };
    let function = FunctionChange { function: "f".into(), kind, revision: 1, expected_revision: None };
    check_change(function.into(), &[37, 100, 6, 1, b'f', 3, 0, 1, 0], true);
    check_change(MappingChange::Delete { id: MappingId(1) }.into(), &[37, 101, 2, 2, 1], true);
    let untag = MappingChange::ChangeTags { id: MappingId(1), set: BTreeMap::new(), remove: vec!["k".into()] };
    check_change(untag.into(), &[37, 101, 6, 5, 1, 0, 1, 1, b'k'], true);
}

#[test]
fn function_exists_error_has_a_stable_encoding() {
    check_encoding(CatalogRefusal::from(FunctionRefusal::FunctionExists("f".into())), &[40, 100, 3, 1, 1, b'f']);
}

#[test]
fn encoding_of_function_descriptions_in_a_catalog_snapshot_is_stable() {
    let mut catalog = Catalog::default();
    catalog.section_mut::<sections::LatestDescriptions>().0.insert(FunctionId(7), "d".into());
    check_snapshot(&catalog, 109, &[1, 1, 7, 1, b'd']);
}

#[test]
fn event_source_mapping_has_a_stable_encoding_in_change_results_and_catalog_snapshots() {
    let mapping = std::sync::Arc::new(Mapping {
        id: MappingId(7),
        source: EventSource::Table(
            TableSource {
                table: TableId(2),
                table_name: "t".into(),
                stream: StreamLabel(3),
                starting: StartingPosition::Latest,
            }
            .into(),
        ),
        settings: MappingSettings::new("f".into()),
        state: MappingState::Enabled,
        enabled: true,
        version: 4,
        modified_ms: 5,
        result: ProcessingResult::Ok,
        tags: BTreeMap::new(),
    });
    let bytes: &[u8] = &[7, 0, 2, 1, b't', 3, 1, 1, b'f', 100, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 1, 4, 5, 1, 0];
    check_encoding(Outcome::of::<Mappings>(mapping.clone()), &[&[7, 101, bytes.len() as u8], bytes].concat());
    let mut catalog = Catalog::default();
    catalog.section_mut::<Mappings>().0.insert(mapping.id, mapping);
    check_snapshot(&catalog, 101, &[&[1, 1, 7], bytes].concat());
}
