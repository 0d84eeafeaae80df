//! Each member of a function is changed alone, and goes with what it belongs to.

use super::*;
use FunctionChangeKind as Kind;
use samples::{numbered_tags, step_at};

/// `f` with the versions 1 and 2, and the alias `a` of the first.
fn published() -> Catalog {
    let mut catalog = cluster(1);
    for change in [create_with("f", code(1, 10), true), update_code(2, 3), publish(4), alias("a", Some(1), None)] {
        done(&mut catalog, change);
    }
    catalog
}

fn permit(qualifier: &str, id: &str) -> Kind {
    Kind::AddPermission { qualifier: qualifier.into(), statement_id: id.into(), statement: format!("of {id}") }
}

fn forbid(qualifier: &str, id: &str) -> Kind {
    Kind::RemovePermission { qualifier: qualifier.into(), statement_id: id.into() }
}

fn put_events(qualifier: &str) -> Kind {
    let update = EventInvokeConfigUpdate { replaces: true, ..Default::default() };
    Kind::PutEventInvokeConfig { qualifier: qualifier.into(), update }
}

#[test]
fn a_new_function_has_what_was_asked_for_and_an_id_that_never_comes_again() {
    let mut catalog = cluster(1);
    done(&mut catalog, create_with("other", code(1, 10), false));
    let (tags, code) = (numbered_tags(0..FUNCTION_TAGS_MAX, "a"), code(1, 10));
    let create = |tags| {
        let spec = Box::new(FunctionSpec { name: "f".into(), configuration: configuration(), is_arm: true, tags });
        change("f", 5, Kind::Create { spec, code, publish: false, code_bytes_max: None })
    };
    assert!(matches!(why(&mut catalog, create(numbered_tags(0..51, ""))), FunctionRefusal::Invalid(_)));
    let latest = FunctionVersion {
        configuration: configuration(),
        code: code.code,
        is_arm: true,
        modified_ms: 2_000,
        revision: 5,
    };
    for id in [2, 3] {
        step_at(&mut catalog, create(tags.clone()), 2_000).expect("made");
        let made = function(&catalog);
        assert_eq!((made.id, &*made.latest, &made.tags, made.versions.len()), (FunctionId(id), &latest, &tags, 0));
        assert_eq!((made.reserved_concurrency, made.allows_recursion), (None, false));
        done(&mut catalog, change("f", 6, Kind::Delete { version: None }));
        assert!(catalog.functions().iter().map(|left| &left.name).eq(["other"]));
    }
}

#[test]
fn each_member_of_the_configuration_is_changed_alone_and_all_but_the_description_make_a_version() {
    fn variables(count: usize) -> Option<Secret<BTreeMap<String, String>>> {
        Some(Secret(numbered_tags(0..count, "")))
    }
    let edits: [fn(&mut FunctionUpdate, &mut FunctionConfiguration); 13] = [
        |asked, then| (asked.environment, then.environment) = (variables(2), variables(2)),
        |asked, then| (asked.dead_letter, then.dead_letter) = (Some("arn".into()), Some("arn".into())),
        |asked, then| (asked.is_traced, then.is_traced) = (Some(true), true),
        |asked, then| (asked.description, then.description) = (Some("d".into()), "d".into()),
        |asked, then| (asked.runtime, then.runtime) = (Some("node".into()), "node".into()),
        |asked, then| (asked.role, then.role) = (Some("role".into()), "role".into()),
        |asked, then| (asked.handler, then.handler) = (Some("handler".into()), "handler".into()),
        |asked, then| (asked.timeout_s, then.timeout_s) = (Some(4), 4),
        |asked, then| (asked.memory_mb, then.memory_mb) = (Some(256), 256),
        |asked, then| (asked.ephemeral_mb, then.ephemeral_mb) = (Some(1_024), 1_024),
        |asked, then| {
            then.logging.is_json = true;
            asked.logging = Some(then.logging.clone());
        },
        |asked, then| (asked.environment, then.environment) = (variables(0), None),
        |asked, then| (asked.dead_letter, then.dead_letter) = (Some(String::new()), None),
    ];
    let mut catalog = published();
    catalog.format = 5;
    let mut expected = FunctionVersion::clone(&function(&catalog).latest);
    for edit in edits {
        let mut asked = FunctionUpdate::default();
        edit(&mut asked, &mut expected.configuration);
        (expected.revision, expected.modified_ms) = (expected.revision + 10, expected.modified_ms + 1);
        let update = change("f", expected.revision, Kind::UpdateConfiguration(Box::new(asked)));
        step_at(&mut catalog, update, expected.modified_ms).expect("changed");
        assert_ne!(done(&mut catalog, publish(1)), Outcome::Unchanged, "{expected:?}");
        assert_eq!(done(&mut catalog, publish(1)), Outcome::Unchanged, "{expected:?}");
        assert_eq!(*function(&catalog).latest, expected);
    }
}

fn set_description(description: &str) -> Change {
    let update = FunctionUpdate { description: Some(description.into()), ..FunctionUpdate::default() };
    change("f", 5, Kind::UpdateConfiguration(Box::new(update)))
}

#[test]
fn publishing_compares_the_description_with_that_of_latest_at_the_last_publication() {
    let mut catalog = published();
    catalog.format = 5;
    // The description of `$LATEST`, the one given to PublishVersion, and the last version afterwards.
    for (latest, own, last_version) in [
        ("", Some("ignored"), 2),
        ("a", Some("release"), 3),
        ("a", Some("release"), 3),
        ("a", None, 3),
        ("release", None, 4),
        ("release", Some("other"), 4),
        ("", Some("last"), 5),
    ] {
        done(&mut catalog, set_description(latest));
        let description = own.map(str::to_owned);
        done(&mut catalog, change("f", 6, Kind::PublishVersion { sha256: None, description, code_bytes_max: None }));
        assert_eq!(function(&catalog).last_version, last_version, "{latest:?}, {own:?}");
        catalog = Catalog::decode(&catalog.encode()).expect("it was just encoded");
    }
    done(&mut catalog, change("f", 7, Kind::Delete { version: None }));
    assert!(catalog.latest_descriptions.is_empty());
}

#[test]
fn publishing_in_format_4_ignores_the_description_as_old_nodes_do() {
    let mut catalog = published();
    catalog.format = 4;
    done(&mut catalog, set_description("a"));
    assert_eq!(done(&mut catalog, publish(6)), Outcome::Unchanged);
    done(&mut catalog, update_code(3, 7));
    let description = Some("own".to_owned());
    done(&mut catalog, change("f", 8, Kind::PublishVersion { sha256: None, description, code_bytes_max: None }));
    assert!(catalog.latest_descriptions.is_empty(), "old nodes cannot read that section");
}

#[test]
fn other_code_or_another_architecture_makes_a_version() {
    let mut catalog = published();
    for (revision, (number, asked, is_arm, last_version)) in (10..).step_by(10).zip([
        (2, None, false, 2),
        (2, Some(true), true, 3),
        (2, None, true, 3),
        (1, None, true, 4),
        (1, Some(false), false, 5),
    ]) {
        let (code, modified_ms) = (code(number, 10), 2_000 + revision as u64);
        let update = Kind::UpdateCode { code, is_arm: asked, publish: true, code_bytes_max: None };
        step_at(&mut catalog, change("f", revision, update), modified_ms).expect("changed");
        let expected =
            FunctionVersion { configuration: configuration(), code: code.code, is_arm, modified_ms, revision };
        let function = function(&catalog);
        assert_eq!((&*function.latest, function.last_version), (&expected, last_version));
        let version = &function.versions[&last_version];
        assert!((version.code, version.is_arm) == (code.code, is_arm) && version.revision != revision);
    }
}

#[test]
fn a_version_has_the_code_that_is_named_and_a_description_of_its_own() {
    let mut catalog = published();
    done(&mut catalog, update_code(3, 5));
    let described = |number| {
        let (sha256, description) = (Some([number; 32]), Some("d".into()));
        change("f", 6, Kind::PublishVersion { sha256, description, code_bytes_max: None })
    };
    assert!(matches!(why(&mut catalog, described(2)), FunctionRefusal::Invalid(_)));
    done(&mut catalog, described(3));
    let description = |version| function(&catalog).version(version).map(|version| &*version.configuration.description);
    assert_eq!([None, Some(2), Some(3), Some(4)].map(description), [Some(""), Some(""), Some("d"), None]);
    done(&mut catalog, change("f", 7, Kind::Delete { version: Some(3) }));
    done(&mut catalog, update_code(2, 8));
    done(&mut catalog, publish(9));
    assert!(function(&catalog).versions.keys().eq(&[1, 2, 4]), "only the version published last stands for `$LATEST`");
}

#[test]
fn a_change_expects_the_revision_of_what_it_changes() {
    let mut catalog = published();
    done(&mut catalog, change("f", 20, permit("a", "one")));
    for (kind, present) in [
        (Kind::UpdateCode { code: code(3, 10), is_arm: None, publish: false, code_bytes_max: None }, 3),
        (Kind::UpdateConfiguration(Box::default()), 3),
        (Kind::PublishVersion { sha256: None, description: None, code_bytes_max: None }, 3),
        (Kind::UpdateAlias { alias: "a".into(), update: AliasUpdate::default() }, 9),
        (permit("a", "two"), 20),
        (forbid("a", "one"), 20),
    ] {
        for expected in [3, 9, 20, 30] {
            let change = FunctionChange {
                function: "f".into(),
                kind: kind.clone(),
                revision: 30,
                expected_revision: Some(expected),
            };
            let refusal = step_at(&mut catalog.clone(), Change::Function(Box::new(change)), 1_000).err();
            assert_eq!(refusal, (expected != present).then_some(FunctionRefusal::OtherRevision.into()), "{kind:?}");
        }
    }
    let first =
        FunctionChange { function: "f".into(), kind: permit("", "one"), revision: 30, expected_revision: Some(3) };
    done(&mut catalog, Change::Function(Box::new(first)));
}

#[test]
fn a_policy_has_its_statements_and_goes_with_the_last() {
    let mut catalog = published();
    let policy = |ids: &[&str], revision| Policy {
        statements: ids.iter().map(|id| ((*id).to_owned(), format!("of {id}"))).collect(),
        revision,
    };
    done(&mut catalog, change("f", 10, permit("", "one")));
    for (revision, (kind, ids)) in (11..).zip([
        (permit("a", "one"), &["one"][..]),
        (permit("a", "two"), &["one", "two"]),
        (forbid("a", "one"), &["two"]),
        (forbid("a", "two"), &[]),
    ]) {
        done(&mut catalog, change("f", revision, kind));
        assert_eq!(function(&catalog).policies.get("a"), (!ids.is_empty()).then_some(&policy(ids, revision)));
        assert!(matches!(why(&mut catalog, change("f", 1, forbid("a", "three"))), FunctionRefusal::NotFound(_)));
    }
    assert_eq!(function(&catalog).policies[""], policy(&["one"], 10));
}

#[test]
fn policies_and_settings_for_events_need_their_version_or_alias_and_go_with_it() {
    let mut catalog = published();
    for qualifier in [LATEST, "1", "2", "a"] {
        done(&mut catalog, change("f", 10, permit(qualifier, "one")));
        done(&mut catalog, change("f", 11, put_events(qualifier)));
    }
    done(&mut catalog, alias("b", Some(1), Some((2, 0.5))));
    let resolved = ["2", "b"].map(|qualifier| function(&catalog).resolve_qualifier(qualifier));
    let (version, alias_b) = (&function(&catalog).versions[&2], &function(&catalog).aliases["b"]);
    assert_eq!(resolved, [Some(ResolvedQualifier::Version(2, version)), Some(ResolvedQualifier::Alias(alias_b))]);
    let delete = || change("f", 12, Kind::Delete { version: Some(2) });
    assert!(matches!(why(&mut catalog, delete()), FunctionRefusal::Conflict(_)), "it has a share of an alias");
    for (alias, left) in [("b", 1), ("b", 1), ("a", 0)] {
        done(&mut catalog, change("f", 13, Kind::DeleteAlias { alias: alias.into() }));
        assert_eq!(function(&catalog).aliases.len(), left);
    }
    done(&mut catalog, delete());
    let left = function(&catalog);
    assert!(left.policies.keys().eq([LATEST, "1"]) && left.event_invoke_configs.keys().eq([LATEST, "1"]));
    let missing =
        |qualifier: &str| FunctionRefusal::NoSuchFunction { name: "f".into(), qualifier: Some(qualifier.into()) };
    for change in [delete(), alias("c", Some(1), Some((2, 0.5)))] {
        assert_eq!(why(&mut catalog, change), missing("2"));
    }
    for qualifier in ["2", "a"] {
        for kind in [permit(qualifier, "two"), forbid(qualifier, "one"), put_events(qualifier)] {
            assert_eq!(why(&mut catalog, change("f", 14, kind)), missing(qualifier));
        }
    }
}

#[test]
fn settings_for_events_are_replaced_by_put_and_completed_by_update() {
    let mut catalog = published();
    let events = |update| change("f", 10, Kind::PutEventInvokeConfig { qualifier: "a".into(), update });
    let missing = FunctionRefusal::NoEventInvokeConfig { function: "f".into(), qualifier: "a".into() };
    done(&mut catalog, change("f", 10, put_events("1")));
    assert_eq!(why(&mut catalog, events(EventInvokeConfigUpdate::default())), missing);
    let edits: [fn(&mut EventInvokeConfigUpdate, &mut EventInvokeConfig); 9] = [
        |asked, then| (asked.replaces, asked.retries_max, then.retries_max) = (true, Some(1), Some(1)),
        |asked, then| (asked.age_s_max, then.age_s_max) = (Some(60), Some(60)),
        |asked, then| (asked.on_success, then.on_success) = (Some("s".into()), Some("s".into())),
        |asked, then| (asked.on_failure, then.on_failure) = (Some("f".into()), Some("f".into())),
        |asked, then| (asked.retries_max, then.retries_max) = (Some(0), Some(0)),
        |asked, then| (asked.age_s_max, then.age_s_max) = (Some(90), Some(90)),
        |asked, then| (asked.on_success, then.on_success) = (Some(String::new()), None),
        |asked, then| (asked.on_failure, then.on_failure) = (Some("g".into()), Some("g".into())),
        |asked, then| (asked.replaces, *then) = (true, EventInvokeConfig::default()),
    ];
    let mut expected = EventInvokeConfig::default();
    for (now_ms, edit) in (2_000..).zip(edits) {
        let mut asked = EventInvokeConfigUpdate::default();
        edit(&mut asked, &mut expected);
        expected.modified_ms = now_ms;
        step_at(&mut catalog, events(asked), now_ms).expect("changed");
        assert_eq!(function(&catalog).event_invoke_configs["a"], expected);
    }
    let delete = change("f", 11, Kind::DeleteEventInvokeConfig { qualifier: "a".into() });
    done(&mut catalog, delete.clone());
    assert_eq!(why(&mut catalog, delete), missing);
    assert!(function(&catalog).event_invoke_configs.keys().eq(["1"]));
}

#[test]
fn settings_of_the_whole_function_change_nothing_else() {
    let mut catalog = published();
    let mut expected = function(&catalog).clone();
    let mut changed = |kind, expected: &Function| {
        assert_eq!(done(&mut catalog, change("f", 10, kind)), Outcome::Function(expected.clone().into()));
    };
    for is_set in [true, false] {
        expected.allows_recursion = is_set;
        changed(Kind::SetRecursion { allows_recursion: is_set }, &expected);
        expected.reserved_concurrency = is_set.then_some(0);
        changed(Kind::ReserveConcurrency(is_set.then_some(0)), &expected);
    }
    expected.tags = numbered_tags(0..50, "old");
    changed(Kind::ChangeTags { set: expected.tags.clone(), remove: Vec::new() }, &expected);
    expected.tags = numbered_tags(2..49, "old").into_iter().chain(numbered_tags(49..52, "new")).collect();
    changed(Kind::ChangeTags { set: numbered_tags(49..52, "new"), remove: vec!["0".into(), "1".into()] }, &expected);
}
