//! Tests of the operations, from the HTTP request to the JSON response.

use crate::{
    state::{Api, ApiKind, Transaction},
    v1::{Error, Operation, execute, route},
};
use serde_json::{Value, json};
use stator_aws::{
    ErrorResponse,
    rest::{self, HttpRequest},
};

/// An API with the method `GET /pets`, deployed to the stage `prod`. Requests name them `API`, `PETS` and `STAGE`.
struct Fixture {
    transaction: Transaction,
    api: String,
    root: String,
    pets: String,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn patches(operations: &[(&str, &str, &str)]) -> Value {
    let operations = operations.iter().map(|(op, path, value)| json!({"op": op, "path": path, "value": value}));
    json!({"patchOperations": Vec::from_iter(operations)})
}

impl Fixture {
    fn new() -> Fixture {
        let mut fixture =
            Fixture { transaction: Transaction::for_test(), api: "".into(), root: "".into(), pets: "".into() };
        let api = fixture.ok("POST /restapis", json!({"name": "shop"}));
        (fixture.api, fixture.root) = (text(&api["id"]), text(&api["rootResourceId"]));
        fixture.pets = fixture.create(&format!("API/resources/{}", fixture.root), json!({"pathPart": "pets"}));
        fixture.ok("PUT PETS/methods/GET", json!({"authorizationType": "NONE"}));
        fixture.ok("PUT PETS/methods/GET/integration", json!({"type": "MOCK"}));
        fixture.create("API/deployments", json!({"stageName": "prod", "variables": {"a": "1"}}));
        fixture
    }

    fn send(&mut self, line: &str, body: Value) -> Result<Value, Error> {
        let line = line.replace("STAGE", "API/stages/prod").replace("PETS", &format!("API/resources/{}", self.pets));
        let line = line.replace("API", &format!("/restapis/{}", self.api));
        let (method, target) = line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (query, body) = (rest::query(query), body.to_string());
        let found = route(method, path, &query)?;
        let request = HttpRequest { path: &found.members, query: &query, header: &Vec::new(), body: body.as_bytes() };
        let response = execute(found.operation, &request, &mut self.transaction)?;
        Ok(serde_json::from_slice(&response.body).unwrap_or_default())
    }

    #[track_caller]
    fn ok(&mut self, line: &str, body: Value) -> Value {
        self.send(line, body).unwrap()
    }

    #[track_caller]
    fn fails(&mut self, line: &str, body: Value, status: u16, message: &str) {
        let error = ErrorResponse::from(self.send(line, body).unwrap_err());
        assert!(error.status == status && error.message.as_ref().unwrap().contains(message), "{line}: {error:?}");
    }

    fn create(&mut self, path: &str, body: Value) -> String {
        text(&self.ok(&format!("POST {path}"), body)["id"])
    }

    fn get(&mut self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), json!({}))
    }

    fn delete(&mut self, path: &str) {
        self.ok(&format!("DELETE {path}"), json!({}));
    }

    fn replace(&mut self, path: &str, member: &str, value: &str) -> Value {
        self.ok(&format!("PATCH {path}"), patches(&[("replace", member, value)]))
    }

    fn stored(&self) -> Api {
        self.transaction.api(ApiKind::Rest, &self.api).unwrap()
    }

    /// Creates a usage plan for the stage, and returns its path.
    fn create_plan(&mut self) -> String {
        let plan = json!({"name": "plan", "apiStages": [{"apiId": self.api, "stage": "prod"}]});
        format!("/usageplans/{}", self.create("/usageplans", plan))
    }
}

#[test]
fn every_operation_except_get_usage_has_a_handler() {
    for (method, template, operation) in Operation::ROUTES {
        let line = format!("{method} {}", template.replace("/restapis/{restapi_id}", "API"));
        let is_unknown = Fixture::new().send(&line, json!({})) == Err(stator_aws::Error::UnknownOperation.into());
        assert_eq!(is_unknown, *operation == Operation::GetUsage, "{line}");
    }
}

#[test]
fn put_integration_keeps_the_backend_method_apart_from_the_method_in_the_path() {
    let mut fixture = Fixture::new();
    fixture.ok("PUT PETS/methods/GET/integration", json!({"type": "HTTP", "httpMethod": "POST", "uri": "http://a"}));
    fixture.ok("PUT PETS/methods/GET/integration/responses/200", json!({"responseTemplates": {"text/xml": ""}}));
    fixture.replace("PETS/methods/GET/integration", "/requestTemplates/application~1json", "{}");
    let integration = &fixture.get("PETS?embed=methods")["resourceMethods"]["GET"]["methodIntegration"];
    assert_eq!(integration["httpMethod"], "POST");
    assert_eq!(integration["timeoutInMillis"], 29_000);
    assert_eq!(integration["requestTemplates"], json!({"application/json": "{}"}));
    assert_eq!(integration["integrationResponses"]["200"]["responseTemplates"], json!({"text/xml": ""}));
}

#[test]
fn put_or_update_of_an_integration_response_with_a_taken_pattern_conflicts() {
    let (mut fixture, path) = (Fixture::new(), "PETS/methods/GET/integration/responses");
    let message = "selection pattern default already exists";
    fixture.ok(&format!("PUT {path}/200"), json!({}));
    fixture.ok(&format!("PUT {path}/200"), json!({}));
    fixture.fails(&format!("PUT {path}/500"), json!({}), 409, message);
    fixture.ok(&format!("PUT {path}/500"), json!({"selectionPattern": "5.."}));
    fixture.fails(&format!("PATCH {path}/500"), patches(&[("replace", "/selectionPattern", "")]), 409, message);
}

#[test]
fn import_and_overwrite_as_chalice_does_change_the_export_only_after_a_deployment() {
    let mut fixture = Fixture::new();
    let method = json!({"get": {"responses": {}, "x-amazon-apigateway-integration": {"type": "mock"}}});
    let document = |path: &str| json!({"swagger": "2.0", "info": {"title": "app"}, "paths": {path: method}});
    fixture.api = fixture.create("/restapis?mode=import&endpointConfigurationTypes=REGIONAL", document("/old"));
    fixture.create("API/deployments", json!({"stageName": "prod", "tracingEnabled": false}));
    let api = fixture.ok("PUT API?mode=overwrite", document("/new"));
    assert_eq!(api["endpointConfiguration"]["types"], json!(["REGIONAL"]));
    assert!(fixture.replace("API", "/minimumCompressionSize", "")["minimumCompressionSize"].is_null());
    fixture.replace("API", "/endpointConfiguration/types/REGIONAL", "EDGE");
    assert!(fixture.get("STAGE/exports/swagger")["paths"]["/old"].is_object());
    fixture.create("API/deployments", json!({"stageName": "prod"}));
    assert!(fixture.get("STAGE/exports/oas30")["paths"]["/new"].is_object());
}

#[test]
fn update_rest_api_returns_the_policy_expanded_and_escaped() {
    let mut fixture = Fixture::new();
    let policy = json!({"Statement": [{"Effect": "Allow", "Resource": "execute-api:/*"}]});
    let escaped = text(&fixture.replace("API", "/policy", &policy.to_string())["policy"]);
    let policy: String = serde_json::from_str(&format!("\"{escaped}\"")).unwrap();
    assert!(policy.contains(&format!("\"{}/*\"", fixture.transaction.execute_api_arn(&fixture.api))));
    assert!(fixture.replace("API", "/policy", "")["policy"].is_null());
}

#[test]
fn update_with_an_invalid_or_unsupported_patch_changes_nothing() {
    let mut fixture = Fixture::new();
    let before = fixture.stored();
    for (resource, path, value, message) in [
        ("API", "/name/x", "a", "Invalid patch path"),
        ("API", "/disableExecuteApiEndpoint", "yes", "true or false"),
        ("API", "/endpointConfiguration/types/0", "SECRET", "EDGE, PRIVATE, REGIONAL"),
        ("API", "/endpointAccessMode", "STRICT", "access modes"),
        ("STAGE", "/*/GET/throttling/rateLimit", "1", "Invalid patch path"),
        ("STAGE", "/*/*/throttling/rateLimit", "NaN", "number"),
        ("STAGE", "/deploymentId", "missing", "deployment"),
        ("STAGE", "/clientCertificateId", "a", "client certificates"),
        ("PETS/methods/GET", "/authorizationType", "COGNITO_USER_POOLS", "authorizer"),
        ("PETS/methods/GET", "/authorizationType", "CUSTOM", "authorizer"),
        ("PETS/methods/GET", "/authorizationScopes", "admin", "scopes"),
        ("PETS/methods/GET/integration", "/integrationTarget", "a", "integrationTarget"),
    ] {
        fixture.fails(&format!("PATCH {resource}"), patches(&[("replace", path, value)]), 400, message);
    }
    assert_eq!(fixture.stored(), before);
}

#[test]
fn route_of_an_unsupported_operation_names_the_feature() {
    Fixture::new().fails("POST /domainnameaccessassociations", json!({}), 400, "private custom domains");
    Fixture::new().fails("POST /apikeys?mode=import", json!({}), 400, "ImportApiKeys");
}

#[test]
fn rename_and_delete_of_a_resource_affect_only_its_subtree() {
    let mut fixture = Fixture::new();
    let child = fixture.create("PETS", json!({"pathPart": "{id}"}));
    let sibling = fixture.create(&format!("API/resources/{}", fixture.root), json!({"pathPart": "petshop"}));
    fixture.fails("PATCH PETS", patches(&[("replace", "/parentId", &child)]), 400, "below itself");
    fixture.fails("PATCH PETS", patches(&[("replace", "/pathPart", "petshop")]), 409, "same parent");
    assert_eq!(fixture.replace("PETS", "/pathPart", "pet")["resourceMethods"], json!({"GET": {}}));
    assert_eq!(fixture.get(&format!("API/resources/{child}"))["path"], "/pet/{id}");
    fixture.delete("PETS");
    let definition = fixture.stored().definition;
    assert_eq!(definition.resources, [(fixture.root, "/".into()), (sibling, "/petshop".into())].into());
    assert!(definition.routes.is_empty() && definition.integrations.is_empty());
}

#[test]
fn create_deployment_without_integrations_or_methods_fails() {
    let mut fixture = Fixture::new();
    fixture.delete("PETS/methods/GET/integration");
    fixture.fails("POST API/deployments", json!({}), 400, "No integration");
    fixture.delete("PETS/methods/GET");
    fixture.fails("POST API/deployments", json!({}), 400, "any methods");
}

#[test]
fn create_deployment_on_an_existing_stage_keeps_its_settings_and_releases_the_old_deployment() {
    let mut fixture = Fixture::new();
    let old = format!("API/deployments/{}", text(&fixture.get("STAGE")["deploymentId"]));
    fixture.fails(&format!("DELETE {old}"), json!({}), 400, "Active stages");
    fixture.delete("STAGE/cache/data");
    fixture.create("API/deployments", json!({"stageName": "prod"}));
    fixture.delete(&old);
    assert_eq!(fixture.get("STAGE")["variables"], json!({"a": "1"}));
    assert_eq!(fixture.stored().stages["prod"].cache_generation, 1);
}

#[test]
fn delete_of_an_authorizer_validator_or_model_in_use_conflicts() {
    let mut fixture = Fixture::new();
    let authorizer = fixture.create("API/authorizers", json!({"name": "a", "type": "TOKEN"}));
    let validator = fixture.create("API/requestvalidators", json!({}));
    let schema = json!({"items": {"$ref": "https://apigateway.amazonaws.com/restapis/a/models/Error"}}).to_string();
    fixture.create("API/models", json!({"name": "List", "contentType": "application/json", "schema": schema}));
    let method = json!({
        "authorizationType": "CUSTOM", "authorizerId": authorizer,
        "requestValidatorId": validator, "requestModels": {"application/json": "List"},
    });
    fixture.ok("PUT PETS/methods/POST", method);
    let paths = [
        &format!("authorizers/{authorizer}"),
        &format!("requestvalidators/{validator}"),
        "models/List",
        "models/Error",
    ];
    paths.iter().for_each(|path| fixture.fails(&format!("DELETE API/{path}"), json!({}), 409, "Cannot delete"));
    fixture.delete("PETS/methods/POST");
    paths.iter().for_each(|path| fixture.delete(&format!("API/{path}")));
}

#[test]
fn update_stage_returns_method_settings_under_the_clients_spelling() {
    let mut fixture = Fixture::new();
    for resource in [fixture.create("PETS", json!({"pathPart": "{id}"})), fixture.root.clone()] {
        fixture.ok(&format!("PUT API/resources/{resource}/methods/ANY"), json!({"authorizationType": "NONE"}));
    }
    for (path, key) in [("pets/{id}/GET", "GET /pets/{id}"), ("~1pets/GET", "GET /pets"), ("~1/PUT", "PUT /")] {
        fixture.replace("STAGE", &format!("/{path}/throttling/rateLimit"), "10.000000");
        let stage = fixture.replace("STAGE", &format!("/{path}/throttling/burstLimit"), "-1");
        assert_eq!(stage["methodSettings"][path]["throttlingBurstLimit"], -1);
        assert_eq!(fixture.stored().stages["prod"].route_settings[key].rate_limit, Some(10.0));
        let stage = fixture.ok("PATCH STAGE", patches(&[("remove", &format!("/{path}"), "")]));
        assert_eq!(stage["methodSettings"], json!({}));
    }
}

#[test]
fn new_throttle_is_refused_unless_the_api_or_its_deployment_has_the_method() {
    let mut fixture = Fixture::new();
    let (plan, api) = (fixture.create_plan(), fixture.api.clone());
    let throttles = |method: &str| {
        [("STAGE", format!("/{method}/throttling")), (&*plan, format!("/apiStages/{api}:prod/throttle//{method}"))]
            .map(|(path, member)| (format!("PATCH {path}"), patches(&[("replace", &(member + "/rateLimit"), "1")])))
    };
    for (line, body) in ["pet/GET", "pets/PUT"].into_iter().flat_map(throttles) {
        fixture.fails(&line, body, 400, "Create the method first");
    }
    fixture.delete("PETS/methods/GET");
    for (line, body) in throttles("pets/GET") {
        fixture.ok(&line, body);
    }
    // Now the method is not deployed either, and its throttles must not block updates.
    fixture.ok("PUT PETS/methods/POST", json!({"authorizationType": "NONE"}));
    fixture.ok("PUT PETS/methods/POST/integration", json!({"type": "MOCK"}));
    fixture.create("API/deployments", json!({"stageName": "prod"}));
    fixture.replace("STAGE", "/description", "new");
    fixture.replace(&plan, "/description", "new");
}

#[test]
fn a_key_in_two_plans_with_the_same_stage_conflicts() {
    let mut fixture = Fixture::new();
    let (first, second, stage) = (fixture.create_plan(), fixture.create_plan(), format!("{}:prod", fixture.api));
    let key = json!({"keyId": fixture.create("/apikeys", json!({})), "keyType": "API_KEY"});
    fixture.create(&format!("{first}/keys"), key.clone());
    fixture.fails(&format!("POST {second}/keys"), key.clone(), 409, "same API stage");
    fixture.ok(&format!("PATCH {second}"), patches(&[("remove", "/apiStages", &stage)]));
    fixture.create(&format!("{second}/keys"), key);
    fixture.fails(&format!("PATCH {second}"), patches(&[("add", "/apiStages", &stage)]), 409, "same API stage");
    fixture.delete(&second);
    assert!(fixture.transaction.keys().all(|key| key.plans.len() == 1));
}

#[test]
fn plan_with_only_a_rate_or_a_burst_gets_the_default_for_the_other() {
    let mut fixture = Fixture::new();
    let created = fixture.ok("POST /usageplans", json!({"name": "a", "throttle": {"rateLimit": 2}}));
    assert_eq!(created["throttle"]["burstLimit"], 5_000);
    let plan = fixture.create_plan();
    assert_eq!(fixture.replace(&plan, "/throttle/burstLimit", "3")["throttle"]["rateLimit"], 10_000.0);
}

#[test]
fn delete_of_a_stage_or_api_removes_it_from_plans() {
    for deleted in ["STAGE", "API"] {
        let mut fixture = Fixture::new();
        let (plan, limit) =
            (fixture.create_plan(), format!("/apiStages/{}:prod/throttle//pets/GET/burstLimit", fixture.api));
        assert_eq!(fixture.replace(&plan, &limit, "3")["apiStages"][0]["throttle"]["/pets/GET"]["burstLimit"], 3);
        fixture.delete(deleted);
        assert_eq!(fixture.get(&plan)["apiStages"], json!([]));
    }
}

#[test]
fn get_api_keys_paginates_and_omits_values_by_default() {
    let mut fixture = Fixture::new();
    for _ in 0..26 {
        fixture.create("/apikeys", json!({}));
    }
    let first = fixture.get("/apikeys");
    assert!(first["item"][24]["id"].is_string() && first["item"][24]["value"].is_null());
    let second = fixture.get(&format!("/apikeys?includeValues=true&position={}", text(&first["position"])));
    assert!(second["item"][0]["value"].is_string() && second["item"][1].is_null() && second["position"].is_null());
}

#[test]
fn delete_gateway_response_restores_the_default() {
    let (mut fixture, path) = (Fixture::new(), "API/gatewayresponses/THROTTLED");
    assert_eq!(fixture.replace(path, "/statusCode", "503")["defaultResponse"], false);
    fixture.delete(path);
    assert_eq!(fixture.get(path)["statusCode"], "429");
}

#[test]
fn tag_and_untag_of_a_stage_change_its_tags() {
    let mut fixture = Fixture::new();
    let path = format!("/tags/arn:aws:apigateway:{}::STAGE", fixture.transaction.owner.region);
    fixture.ok(&format!("PUT {path}"), json!({"tags": {"a": "1", "b": "2"}}));
    fixture.delete(&format!("{path}?tagKeys=a"));
    assert_eq!(fixture.get(&path)["tags"], json!({"b": "2"}));
    fixture.fails(&format!("PUT {path}"), json!({"tags": {"aws:a": ""}}), 400, "reserved");
}
