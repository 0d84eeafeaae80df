//! Tests the lifecycle and the quota of function URLs.

use super::*;

fn create_url(id: &str, alias: Option<&str>) -> Change {
    let (id, alias) = (id.to_owned(), alias.map(str::to_owned));
    UrlChange::Create(FunctionUrl { id, function: "f".into(), alias, is_public: true, ..Default::default() }).into()
}

fn cluster_with_urls() -> Catalog {
    let mut catalog = cluster(1);
    done(&mut catalog, create_with("f", code(1, 10), true));
    for change in [alias("live", Some(1), None), create_url("a", None), create_url("b", Some("live"))] {
        done(&mut catalog, change);
    }
    catalog
}

#[test]
fn deleting_a_function_or_alias_deletes_its_url() {
    let mut catalog = cluster_with_urls();
    done(&mut catalog, change("f", 2, FunctionChangeKind::DeleteAlias { alias: "live".into() }));
    assert_eq!(["a", "b"].map(|id| catalog.function_urls().get(id).is_some()), [true, false]);
    done(&mut catalog, change("f", 3, FunctionChangeKind::Delete { version: None }));
    done(&mut catalog, create_with("f", code(1, 10), true));
    assert_eq!(catalog.function_urls().of("f").count(), 0);
}

#[test]
fn create_url_can_be_repeated_but_refuses_a_second_url_and_a_version() {
    let mut catalog = cluster_with_urls();
    assert_eq!(done(&mut catalog, create_url("a", None)), Outcome::Unchanged);
    assert!(matches!(function_refusal(&mut catalog, create_url("c", None)), FunctionRefusal::Conflict(_)));
    let refusal = function_refusal(&mut catalog, create_url("c", Some("1")));
    assert!(matches!(refusal, FunctionRefusal::NoSuchFunction { .. }));
}

#[test]
fn update_url_keeps_omitted_settings_and_stays_within_the_quota() {
    let mut catalog = cluster_with_urls();
    let update =
        |cors| Change::from(UrlChange::Update { id: "a".into(), is_public: None, is_streamed: Some(true), cors });
    done(&mut catalog, update(None));
    assert!(catalog.function_urls().get("a").is_some_and(|url| url.is_public && url.is_streamed));
    let cors = UrlCors { allow_headers: vec!["h".repeat(2 << 20)], ..Default::default() };
    assert!(matches!(function_refusal(&mut catalog, update(Some(Some(cors)))), FunctionRefusal::Invalid(_)));
}
