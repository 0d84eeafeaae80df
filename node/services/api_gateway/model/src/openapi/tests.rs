use super::*;
use crate::state::{Api, ApiKind, AuthorizationType, Route};
use serde_json::{Value, json};

/// The output of Chalice 1.34 for an application with an authorizer, an API key, IAM and CORS.
const CHALICE: &str = include_str!("../../../../../../fuzz/corpus/openapi/chalice");
const REST: &str = include_str!("../../../../../../fuzz/corpus/openapi/rest");
const HTTP: &str = include_str!("../../../../../../fuzz/corpus/openapi/http");

fn apply(document: &str, api: &mut Api, options: ImportOptions) -> Result<Vec<String>> {
    let mut count = api.definition.resources.len() * 100;
    import(document.as_bytes(), api, &ImportOptions { execute_api_arn: "arn".into(), ..options }, &mut || {
        count += 1;
        count.to_string()
    })
}

fn create(kind: ApiKind, document: &str) -> Result<Api> {
    let mut api = Api { id: "api".into(), kind, ..Api::default() };
    apply(document, &mut api, ImportOptions { fail_on_warnings: true, ..Default::default() }).map(|_| api)
}

fn route<'a>(api: &'a Api, method: &str, path: &str) -> &'a Route {
    api.definition.routes.values().find(|route| route.method == method && route.path == path).unwrap()
}

#[track_caller]
fn assert_refused(kind: ApiKind, document: &str, reason: &str) {
    let error = create(kind, document).expect_err(reason).to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn import_of_chalice_document_requires_both_key_and_authorizer() {
    let api = create(ApiKind::Rest, CHALICE).unwrap();
    let get = route(&api, "GET", "/pets/{name}");
    assert_eq!((get.api_key_required, get.authorization), (true, AuthorizationType::Custom));
    let authorizer = &api.definition.authorizers[get.authorizer_id.as_ref().unwrap()];
    assert_eq!(authorizer.identity_sources, ["method.request.header.Authorization"]);
    assert_eq!(route(&api, "OPTIONS", "/pets/{name}").authorization, AuthorizationType::None);
    assert_eq!(route(&api, "GET", "/").authorization, AuthorizationType::Iam);
    assert_eq!(api.definition.resources.len(), 3);
}

#[test]
fn import_with_document_defaults_applies_them_unless_overridden() {
    let api = create(ApiKind::Rest, REST).unwrap();
    let post = route(&api, "POST", "/orders");
    assert!(post.api_key_required && post.validator_id.is_some());
    assert!(post.request_parameters["method.request.querystring.tenant"]);
    assert!(!route(&api, "ANY", "/orders").api_key_required);
    assert!(api.definition.models["Order"].schema.as_ref().unwrap().contains("/restapis/api/models/Order"));
}

#[test]
fn export_in_each_format_imports_as_the_same_api() {
    for (kind, document) in [(ApiKind::Rest, CHALICE), (ApiKind::Rest, REST), (ApiKind::Http, HTTP)] {
        let api = create(kind, document).unwrap();
        for (swagger, yaml) in [(false, false), (false, true), (true, false), (true, true)] {
            let options =
                ExportOptions { swagger, yaml, extensions: true, authorizers: true, url: "https://host/live".into() };
            let exported = String::from_utf8(export(&api, &api.definition, &options).unwrap()).unwrap();
            assert_eq!(create(kind, &exported).unwrap(), api, "{exported}");
        }
    }
}

#[test]
fn export_keeps_a_required_multivalue_parameter() {
    let mut api = create(ApiKind::Rest, REST).unwrap();
    for route in api.definition.routes.values_mut() {
        route.request_parameters.insert("method.request.multivaluequerystring.id".into(), true);
        route.request_parameters.insert("method.request.querystring.id".into(), false);
    }
    let exported = export(&api, &api.definition, &ExportOptions::default()).unwrap();
    let copy = create(ApiKind::Rest, str::from_utf8(&exported).unwrap()).unwrap();
    assert!(route(&copy, "POST", "/orders").request_parameters["method.request.querystring.id"]);
}

#[test]
fn export_of_different_request_models_fails_only_as_swagger() {
    let api = create(ApiKind::Rest, &REST.replace("{content: {", "{content: {text/xml: {schema: {}}, ")).unwrap();
    let succeeds = |swagger| export(&api, &api.definition, &ExportOptions { swagger, ..Default::default() }).is_ok();
    assert_eq!([false, true].map(succeeds), [true, false]);
}

#[test]
fn export_without_extensions_omits_backends() {
    let api = create(ApiKind::Rest, CHALICE).unwrap();
    let exported = export(&api, &api.definition, &ExportOptions::default()).unwrap();
    assert!(!String::from_utf8(exported).unwrap().contains("arn:"));
}

#[test]
fn import_into_existing_api_keeps_root_id_policy_and_key_source() {
    let mut before = create(ApiKind::Rest, REST).unwrap();
    before.definition.api_key_from_authorizer = true;
    for (overwrite, routes) in [(false, 5), (true, 3)] {
        let mut api = before.clone();
        apply(CHALICE, &mut api, ImportOptions { overwrite, ..Default::default() }).unwrap();
        assert_eq!(api.definition.routes.len(), routes);
        assert_eq!(before.definition.resources[route(&api, "GET", "/").resource_id.as_ref().unwrap()], "/");
        assert_eq!(api.definition.policy, before.definition.policy);
        assert!(api.definition.api_key_from_authorizer);
    }
}

#[test]
fn import_with_base_path_mode_prefixes_paths() {
    for (mode, path) in [("ignore", "/orders"), ("prepend", "/a/b/orders"), ("split", "/b/orders")] {
        let mut api = Api::default();
        apply(REST, &mut api, ImportOptions { base_path: Some(mode.into()), ..Default::default() }).unwrap();
        route(&api, "POST", path);
    }
}

#[test]
fn import_of_unenforceable_or_unknown_setting_fails() {
    for (from, to, reason) in [
        ("[key: []]", "[other: []]", "not defined"),
        ("[key: []]", "[key: [admin]]", "scopes"),
        ("[key: []]", "{key: []}", "must be a list"),
        ("name: x-api-key", "name: x-token", "cannot be enforced"),
        ("    parameters:", "    security:", "move 'security'"),
        ("    post:", "    post:\n      Security: []", "'Security'"),
        ("security: [key", "Security: [key", "'Security' of the document"),
        ("components:", "components:\n  security: []", "'security' of 'components'"),
        ("title: ", "security: [], title: ", "'security' of 'info'"),
        ("responses: {200", "responses: {security: [], 200", "move 'security'"),
        ("    post:", "    trace:", "Warnings found"),
        ("validator: all", "validator: none", "not defined"),
        ("-api-key-source", "-api-key-origin", "x-amazon-apigateway-api-key-origin"),
        ("timeoutInMillis", "integrationTarget", "integrationTarget"),
        ("#/components/schemas/Order", "file:///order", "not a schema"),
        ("{name: tenant, in: query, required: true}", "{$ref: '#/components/parameters/tenant'}", "cycle"),
        ("title: ", "title: !Sub ", "!Sub"),
    ] {
        assert_refused(ApiKind::Rest, &REST.replace(from, to), reason);
    }
    assert_refused(ApiKind::Rest, &CHALICE.replace("\"token\"", "\"cognito_user_pools\""), "providerARNs");
    assert_refused(ApiKind::Http, &HTTP.replace("[function: []]", "[function: [], jwt: []]"), "only one authorizer");
    assert_refused(ApiKind::Http, &HTTP.replace("allowOrigins", "allowOrigin"), "allowOrigin in");
    assert_refused(ApiKind::Http, &HTTP.replace("-cors", "-policy"), "x-amazon-apigateway-policy");
}

#[test]
fn import_of_unquoted_scalars_keeps_their_text_except_in_schemas() {
    let template = r#"{"openapi": "3.0.1", "info": {"title": "t"},
        "tags": [{"name": "a", "x-amazon-apigateway-tag-value": VALUE}],
        "components": {"schemas": {"A": {"enum": [1.50, "1.50"]}}}}"#;
    for text in ["2.10", "1234e56", "123456789012345678901", "-0", "7", "True"] {
        // A comment makes the document YAML.
        for start in ["", "# YAML\n"] {
            let api = create(ApiKind::Rest, &(start.to_owned() + &template.replace("VALUE", text))).unwrap();
            assert_eq!(api.settings.tags["a"], text);
            assert_eq!(api.definition.models["A"].schema.as_deref(), Some(r#"{"enum":[1.5,"1.50"]}"#));
        }
    }
}

#[test]
fn import_of_deep_or_expanding_document_fails() {
    assert_refused(ApiKind::Rest, &"- ".repeat(100), "levels deep");
    let wide = format!("- &a {}\n{}", "x".repeat(100_000), "- *a\n".repeat(700));
    let mut deep = String::from("0: &a0 x\n");
    for level in 1..100 {
        deep += &format!("{level}: &a{level} [*a{}]\n", level - 1);
    }
    assert_refused(ApiKind::Rest, &wide, "expands");
    assert_refused(ApiKind::Rest, &deep, "levels deep");
    let paths: Value = (0..1000).map(|index| (format!("/{index}"), json!({ "$ref": "#/item" }))).collect();
    let item = json!({ "summary": "x".repeat(100_000) });
    let document = json!({ "swagger": "2.0", "info": { "title": "t" }, "paths": paths, "item": item });
    assert_refused(ApiKind::Rest, &document.to_string(), "expands");
}

#[test]
fn expand_policy_changes_only_resources() {
    let policy = |resource| json!({ "Statement": { "Sid": "execute-api:/", "NotResource": [resource] } }).to_string();
    assert_eq!(expand_policy(&policy("execute-api:/*"), "arn"), Ok(policy("arn/*")));
    assert!(expand_policy("[]", "arn").is_err());
}

#[test]
fn document_or_policy_with_a_duplicate_json_member_is_refused() {
    assert_refused(
        ApiKind::Rest,
        r#"{"openapi": "3.0.1", "security": [{"a": []}], "security": []}"#,
        "duplicate member",
    );
    assert!(expand_policy(r#"{"Statement": {"Effect": "Deny"}, "Statement": []}"#, "arn").is_err());
}
