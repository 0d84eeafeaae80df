use super::*;
use serde_json::json;

fn table(name: &str) -> String {
    format!("arn:aws:dynamodb:r:1:table/{name}")
}

fn time(second: u64) -> String {
    format!("1970-01-01T00:00:{second:02}Z")
}

fn node_event(second: u64, name: &str, parameters: Value) -> Value {
    let time = time(second);
    json!({ "eventTime": time, "eventType": "AwsServiceEvent", "eventName": name, "requestParameters": parameters })
}

fn start(second: u64, reads: &[&str]) -> Value {
    node_event(second, "StartLogging", json!({ "reads": reads, "writes": ["*"] }))
}

/// A request of `user` with one decision for each table. It is denied on the table `secret`.
fn request(second: u64, user: &str, action: &str, tables: &[&str]) -> Value {
    let name = format!("dynamodb:{action}");
    let decision = |of: &&str| json!({ "action": name, "resource": table(of), "allowed": *of != "secret" });
    json!({
        "eventTime": time(second),
        "eventName": action,
        "userIdentity": { "type": "IAMUser", "userName": user },
        "errorCode": tables.contains(&"secret").then_some("AccessDeniedException"),
        "additionalEventData": { "authorizations": tables.iter().map(decision).collect::<Vec<_>>() },
    })
}

/// Returns the activity of `ada` from second 10 to second 20.
fn activity(events: &[Value], includes_denied: bool) -> Activity {
    let principal = Principal::Name("ada".to_owned());
    let mut activity = Activity::new(Selection { principal, since_ms: 10_500, until_ms: 20_000, includes_denied });
    events.iter().for_each(|event| activity.add_line(event.to_string().as_bytes()));
    activity.end_log();
    activity
}

fn statements(activity: &Activity) -> Value {
    serde_json::from_str::<Value>(&activity.policy().unwrap()).unwrap()["Statement"].take()
}

#[test]
fn policy_groups_resources_with_equal_actions_and_ignores_other_callers_and_times() {
    let events = [
        start(0, &["*"]),
        request(9, "ada", "DeleteTable", &["a"]),
        request(10, "ada", "GetItem", &["a", "b", "c"]),
        request(11, "bob", "Scan", &["a"]),
        request(20, "ada", "PutItem", &["c"]),
        request(21, "ada", "DeleteTable", &["a"]),
    ];
    let activity = activity(&events, false);
    let expected = json!([
        { "Effect": "Allow", "Action": ["dynamodb:GetItem"], "Resource": [table("a"), table("b")] },
        { "Effect": "Allow", "Action": ["dynamodb:GetItem", "dynamodb:PutItem"], "Resource": [table("c")] },
    ]);
    assert_eq!((statements(&activity), activity.warnings()), (expected, Vec::new()));
}

#[test]
fn denied_request_is_covered_only_on_request() {
    let events = [start(0, &["*"]), request(10, "ada", "PutItem", &["a", "secret"])];
    assert!(activity(&events, false).policy().is_err());
    assert!(activity(&events, false).warnings()[0].contains("--include-denied"));
    assert_eq!(statements(&activity(&events, true))[0]["Resource"], json!([table("a"), table("secret")]));
}

#[test]
fn failed_request_without_a_resource_does_not_grant_all_resources() {
    let mut failed = request(10, "ada", "DeleteTable", &["a"]);
    failed["errorCode"] = "ResourceNotFoundException".into();
    assert!(activity(std::slice::from_ref(&failed), false).policy().is_ok());
    failed["additionalEventData"]["authorizations"][0]["resource"] = "*".into();
    assert!(activity(&[failed], false).policy().is_err());
}

#[test]
fn warnings_report_gaps_of_the_log_within_the_range() {
    let warnings = |events: &[Value]| activity(events, false).warnings().join("\n");
    assert_eq!(warnings(&[start(0, &[]), start(5, &["*"]), start(25, &[])]), "");
    assert!(warnings(&[start(0, &["a"]), start(15, &["*"])]).contains("did not audit item reads except on a,"));
    assert!(warnings(&[request(10, "bob", "Scan", &["a"]), start(15, &["*"])]).contains("does not reach back"));
    let mut truncated = request(10, "ada", "Scan", &["a"]);
    truncated["additionalEventData"]["authorizationsTruncated"] = true.into();
    let text = warnings(&[start(0, &["*"]), truncated, node_event(21, "DropEvents", json!({ "count": 7 })), json!(1)]);
    assert!(["dropped: 7", "truncated: 1", "not audit events: 1"].iter().all(|part| text.contains(part)), "{text}");
}

#[test]
fn large_policy_gets_a_warning_and_one_that_cannot_parse_is_an_error() {
    for (count, is_valid) in [(500, true), (GRANTS_MAX + 1, false)] {
        let names: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let activity = activity(&[start(0, &["*"]), request(10, "ada", "Scan", &names)], false);
        assert!(
            activity.warnings()[0].contains("a managed policy may have 6144") && activity.grants.len() <= GRANTS_MAX
        );
        assert_eq!(activity.policy().is_ok(), is_valid);
    }
}

#[test]
fn role_matches_its_sessions_and_a_key_id_only_that_key() {
    let identity = json!({
        "type": "AssumedRole", "arn": "arn:aws:sts::1:assumed-role/app/one", "accessKeyId": "ASIA1",
        "sessionContext": { "sessionIssuer": { "userName": "app" } },
    });
    let matches = |text: &str| is_caller(&text.parse().unwrap(), &identity);
    assert!(["app", "role/app", "assumed-role/app/one", "ASIA1"].into_iter().all(matches));
    assert!(!["user/app", "assumed-role/app/two", "ASIA2", "arn:aws:iam::1:root"].into_iter().any(matches));
}

#[test]
fn roles_and_reused_names_get_warnings() {
    let warnings = |ids: [&str; 2]| {
        let [first, second] = ids.map(|id| {
            let mut event = request(10, "ada", "Scan", &["a"]);
            event["userIdentity"]["principalId"] = id.into();
            event["userIdentity"]["type"] = json!(if id.contains(':') { "AssumedRole" } else { "IAMUser" });
            event
        });
        activity(&[start(0, &["*"]), first, second], false).warnings().join("\n")
    };
    assert_eq!(warnings(["AIDA1", "AIDA1"]), "");
    assert!(warnings(["AIDA1", "AIDA2"]).contains("several principal ids"));
    let text = warnings(["AROA1:one", "AROA1:two"]);
    assert!(text.contains("AWSLambdaDynamoDBExecutionRole") && !text.contains("several principal ids"), "{text}");
}
