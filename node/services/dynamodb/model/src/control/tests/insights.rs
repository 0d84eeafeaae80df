//! Tests of the Contributor Insights operations.

use super::*;

fn describe(catalog: &Catalog, body: Json) -> Result<Json, ApiError> {
    let input = DescribeContributorInsights::parse(body.to_string().as_bytes())?;
    let table = catalog.table(&input.table.name).expect("the table should exist");
    let mut out = Vec::new();
    input.render(table, catalog, &mut out)?;
    Ok(serde_json::from_slice(&out).expect("the response should be valid JSON"))
}

fn describe_insights(catalog: &Catalog, table: &str) -> Json {
    describe(catalog, json!({"TableName": table})).expect("the response should render")
}

fn update_insights(catalog: &mut Catalog, body: Json) -> Json {
    let input = UpdateContributorInsights::parse(body.to_string().as_bytes()).expect("the request should be valid");
    catalog.step(input.change(), &Stamp { now_ms: 2_500 }).expect("the catalog should accept the change");
    let mut out = Vec::new();
    input.render(&mut out);
    serde_json::from_slice(&out).expect("the response should be valid JSON")
}

#[test]
fn contributor_insights_can_be_enabled_described_and_disabled() {
    let sorted = indexed(&["a", "b", "c"], json!([index("idx", &["a", "c"], json!({"ProjectionType": "ALL"}))]));
    let mut catalog = catalog(&[with(plain(), sorted), with(plain(), json!({"TableName": "other"}))]);
    let disabled = json!({"TableName": "music", "ContributorInsightsStatus": "DISABLED"});
    assert_eq!(describe_insights(&catalog, "music"), disabled);
    let enable = json!({"TableName": "music", "ContributorInsightsAction": "ENABLE"});
    assert_eq!(
        update_insights(&mut catalog, enable),
        json!({
            "TableName": "music", "ContributorInsightsStatus": "ENABLING",
            "ContributorInsightsMode": "ACCESSED_AND_THROTTLED_KEYS",
        })
    );
    let rules = ["PKC", "PKT", "SKC", "SKT"].map(|kind| format!("DynamoDBContributorInsights-{kind}-music-2500"));
    assert_eq!(
        describe_insights(&catalog, "music"),
        json!({
            "TableName": "music", "ContributorInsightsStatus": "ENABLED", "LastUpdateDateTime": 2.5,
            "ContributorInsightsMode": "ACCESSED_AND_THROTTLED_KEYS",
            "ContributorInsightsRuleList": rules,
        })
    );
    let throttled = json!({
        "TableName": "other", "ContributorInsightsAction": "ENABLE", "ContributorInsightsMode": "THROTTLED_KEYS",
    });
    update_insights(&mut catalog, throttled);
    let description = describe_insights(&catalog, "other");
    assert_eq!(description["ContributorInsightsRuleList"], json!(["DynamoDBContributorInsights-PKT-other-2500"]));
    update_insights(&mut catalog, json!({"TableName": "music", "ContributorInsightsAction": "DISABLE"}));
    let mut disabled = disabled;
    disabled["LastUpdateDateTime"] = json!(2.5);
    assert_eq!(describe_insights(&catalog, "music"), disabled);
}

#[test]
fn list_contributor_insights_paginates() {
    let bodies: Vec<String> = ["t-1", "t-2", "t-3"].map(|name| with(plain(), json!({"TableName": name}))).into();
    let mut catalog = catalog(&bodies);
    for name in ["t-1", "t-3"] {
        update_insights(&mut catalog, json!({"TableName": name, "ContributorInsightsAction": "ENABLE"}));
    }
    let summary = |name: &str| {
        json!({
            "TableName": name, "ContributorInsightsStatus": "ENABLED",
            "ContributorInsightsMode": "ACCESSED_AND_THROTTLED_KEYS",
        })
    };
    let list = |body: Json| {
        let mut out = Vec::new();
        let input = ListContributorInsights::parse(body.to_string().as_bytes())?;
        input.render(&catalog, &mut out)?;
        Ok::<Json, ApiError>(serde_json::from_slice(&out).expect("the response should be valid JSON"))
    };
    for (body, names, token) in [
        (json!({}), vec!["t-1", "t-3"], None),
        (json!({"MaxResults": 1}), vec!["t-1"], Some("t-1")),
        (json!({"MaxResults": 1, "NextToken": "t-1"}), vec!["t-3"], None),
        (json!({"TableName": "t-3"}), vec!["t-3"], None),
        (json!({"TableName": "t-2"}), vec![], None),
    ] {
        let mut expected = json!({"ContributorInsightsSummaries": names.into_iter().map(summary).collect::<Vec<_>>()});
        if let Some(token) = token {
            expected["NextToken"] = json!(token);
        }
        assert_eq!(list(body.clone()), Ok(expected), "{body}");
    }
    for body in [json!({"MaxResults": 0}), json!({"MaxResults": 101}), json!({"TableName": "missing"})] {
        list(body.clone()).expect_err(&body.to_string());
    }
}

#[test]
fn contributor_insights_are_configured_per_global_index() {
    let all = json!({"ProjectionType": "ALL"});
    let indexes = json!([index("by-b", &["b"], all.clone()), index("by-a", &["a", "b"], all)]);
    let indexed = json!({"AttributeDefinitions": definitions(&["a", "b"]), "GlobalSecondaryIndexes": indexes});
    let long = "x".repeat(255);
    let mut named = indexed.clone();
    named["TableName"] = json!(long);
    let mut catalog = catalog(&[with(plain(), indexed), with(plain(), named)]);
    let mut enable = |table: &str, index: Option<&str>, mode: &str| {
        let body = json!({
            "TableName": table, "IndexName": index, "ContributorInsightsAction": "ENABLE",
            "ContributorInsightsMode": mode,
        });
        update_insights(&mut catalog, body)
    };
    assert_eq!(
        enable("music", Some("by-a"), "ACCESSED_AND_THROTTLED_KEYS"),
        json!({
            "TableName": "music", "IndexName": "by-a", "ContributorInsightsStatus": "ENABLING",
            "ContributorInsightsMode": "ACCESSED_AND_THROTTLED_KEYS",
        })
    );
    enable("music", Some("by-b"), "THROTTLED_KEYS");
    enable("music", None, "THROTTLED_KEYS");
    enable(&long, Some("by-b"), "THROTTLED_KEYS");

    let of_index = |table: &str, index: &str| describe(&catalog, json!({"TableName": table, "IndexName": index}));
    let rules = ["PKC", "PKT", "SKC", "SKT"].map(|kind| format!("DynamoDBContributorInsights-{kind}-music-by-a-2500"));
    let description = of_index("music", "by-a").expect("the response should render");
    assert_eq!(
        (&description["IndexName"], &description["ContributorInsightsRuleList"]),
        (&json!("by-a"), &json!(rules))
    );
    let description = of_index("music", "by-b").expect("the response should render");
    assert_eq!(description["ContributorInsightsRuleList"], json!(["DynamoDBContributorInsights-PKT-music-by-b-2500"]));
    let description = of_index(&long, "by-b").expect("the response should render");
    assert_eq!(description["ContributorInsightsRuleList"][0].as_str().map(str::len), Some(128));
    assert_eq!(
        text(of_index("music", "by-c").expect_err("the index should not exist")),
        "ResourceNotFoundException: Requested resource not found"
    );

    let page = |token: Option<&str>| {
        let mut out = Vec::new();
        let body = json!({"TableName": "music", "MaxResults": 1, "NextToken": token}).to_string();
        let input = ListContributorInsights::parse(body.as_bytes()).expect("the request should be valid");
        input.render(&catalog, &mut out).expect("the response should render");
        let page: Json = serde_json::from_slice(&out).expect("the response should be valid JSON");
        let summary = &page["ContributorInsightsSummaries"][0];
        (summary["IndexName"].as_str().map(str::to_owned), page["NextToken"].as_str().map(str::to_owned))
    };
    let mut listed = vec![page(None)];
    while let Some(token) = listed.last().and_then(|(_, token)| token.clone()) {
        listed.push(page(Some(&token)));
    }
    let listed: Vec<Option<String>> = listed.into_iter().map(|(index, _)| index).collect();
    assert_eq!(listed, [None, Some("by-a".to_owned()), Some("by-b".to_owned())]);
}
