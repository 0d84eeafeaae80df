//! Tests of resource-based policies: the catalog changes and the responses.

use super::*;

const TABLE: &str = "arn:aws:dynamodb:us-east-1:000000000000:table/music";
const POLICY: &str = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}}"#;

/// Applies a change to the catalog and returns the resulting policy revision.
fn change(catalog: &mut Catalog, change: Change) -> Result<Option<u64>, ApiError> {
    match catalog.step(change, &Stamp { now_ms: 2_500 })? {
        Outcome::ResourcePolicy { revision } => Ok(Some(revision)),
        _ => Ok(None),
    }
}

fn put(catalog: &mut Catalog, more: Json) -> Result<Option<u64>, ApiError> {
    let body = with(json!({"ResourceArn": TABLE, "Policy": POLICY}), more);
    let input = PutResourcePolicy::parse(body.as_bytes())?;
    change(catalog, input.change("music", None)).map_err(|_| input.mismatch(policy(catalog)))
}

fn delete(catalog: &mut Catalog, more: Json) -> Result<Option<u64>, ApiError> {
    let body = with(json!({"ResourceArn": TABLE}), more);
    let input = DeleteResourcePolicy::parse(body.as_bytes())?;
    change(catalog, input.change("music", None)).map_err(|_| input.mismatch(policy(catalog)))
}

fn policy(catalog: &Catalog) -> Option<&stator_catalog::ResourcePolicy> {
    catalog.resource_policies().get(catalog.table("music").expect("the table should exist").id, None)
}

fn get(catalog: &Catalog) -> Result<Json, ApiError> {
    let mut out = Vec::new();
    GetResourcePolicy::parse(json!({"ResourceArn": TABLE}).to_string().as_bytes())?
        .render(policy(catalog), &mut out)?;
    Ok(serde_json::from_slice(&out).expect("the response should be valid JSON"))
}

#[test]
fn resource_policy_put_get_and_delete_check_the_expected_revision() {
    let mut catalog = catalog(&[with(plain(), json!({}))]);
    assert_eq!(get(&catalog), Err(ApiError::PolicyNotFound(TABLE.into())));
    assert_eq!(put(&mut catalog, json!({"ExpectedRevisionId": "2500"})), Err(ApiError::PolicyNotFound(TABLE.into())));
    assert_eq!(put(&mut catalog, json!({"ExpectedRevisionId": "NO_POLICY"})), Ok(Some(2_500)));
    assert_eq!(get(&catalog), Ok(json!({"Policy": POLICY, "RevisionId": "2500"})));
    // Revision ids are compared as strings, so "02500" does not match "2500".
    for other in ["NO_POLICY", "02500", "+2500", "another"] {
        let wrong = format!(
            "Requested update for policy with revision id {other}, but the policy associated to target table music has \
             revision id 2500."
        );
        let present = "Requested policy update expecting none to be present for table music, but a policy exists with \
                       revision id 2500.";
        let of_put = if other == "NO_POLICY" { present.to_owned() } else { wrong.clone() };
        assert_eq!(put(&mut catalog, json!({"ExpectedRevisionId": other})), Err(ApiError::PolicyNotFound(of_put)));
        assert_eq!(delete(&mut catalog, json!({"ExpectedRevisionId": other})), Err(ApiError::PolicyNotFound(wrong)));
    }
    let longer = format!("{POLICY} ");
    assert_eq!(put(&mut catalog, json!({"ExpectedRevisionId": "2500", "Policy": longer})), Ok(Some(2_501)));
    assert_eq!(delete(&mut catalog, json!({})), Ok(Some(2_501)));
    assert_eq!(delete(&mut catalog, json!({})), Ok(None));
    for (revision, body) in [(Some(7), r#"{"RevisionId":"7"}"#), (None, "{}")] {
        let mut out = Vec::new();
        resource_policy::render_revision(revision, &mut out);
        assert_eq!(String::from_utf8_lossy(&out), body);
    }
}

#[test]
fn resource_policy_accepts_only_table_and_stream_arns() {
    let resource = |arn: &str| {
        let body = json!({"ResourceArn": arn}).to_string();
        GetResourcePolicy::parse(body.as_bytes()).map(|input| input.resource)
    };
    assert!(matches!(resource(TABLE), Ok(PolicyResource::Table(table)) if table.name == "music"));
    let stream = format!("{TABLE}/stream/2015-05-11T21:21:33.291");
    assert!(matches!(resource(&stream), Ok(PolicyResource::Stream(_))));
    for other in ["music".to_owned(), format!("{TABLE}/index/by_title"), format!("{TABLE}/stream/x")] {
        assert!(text(resource(&other).expect_err(&other)).starts_with("ValidationException: One or more parameter"));
    }
}

#[test]
fn create_table_validates_its_resource_policy() {
    let create = |policy: &str| CreateTable::parse(with(plain(), json!({"ResourcePolicy": policy})).as_bytes());
    let request = create(POLICY).expect("the request should be valid");
    assert_eq!((request.spec.resource_policy.as_deref(), request.policy.is_some()), (Some(POLICY), true));
    assert_eq!(
        text(create("{").expect_err("invalid JSON should be rejected")),
        "ValidationException: The policy is not valid JSON"
    );
    let long = text(create(&" ".repeat(20_481)).expect_err("an oversized policy should be rejected"));
    assert!(long.starts_with("ValidationException: The policy has 20481 bytes"), "{long}");
}
