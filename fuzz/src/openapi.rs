//! The OpenAPI documents that API Gateway imports.

use stator_api_gateway_model::{
    openapi::{ExportOptions, ImportOptions, export, import},
    state::{Api, ApiKind},
};

/// Imports the input as each kind of API. A failed import must change nothing, and an imported API must be exportable.
pub fn document(input: &[u8]) {
    for kind in [ApiKind::Rest, ApiKind::Http] {
        let (mut api, mut count) = (Api { kind, ..Api::default() }, 0);
        let mut new_id = || {
            count += 1;
            format!("{count:010}")
        };
        let options = ImportOptions { base_path: Some("split".into()), ..ImportOptions::default() };
        if import(input, &mut api, &options, &mut new_id).is_err() {
            assert_eq!(api, Api { kind, ..Api::default() });
            continue;
        }
        for (swagger, yaml) in [(false, true), (true, false)] {
            let options = ExportOptions { swagger, yaml, extensions: true, authorizers: true, url: String::new() };
            export(&api, &api.definition, &options).expect("an imported API can be exported");
        }
    }
}
