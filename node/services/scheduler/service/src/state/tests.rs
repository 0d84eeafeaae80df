use super::*;
use stator_catalog::{Catalog, Outcome, Stamp, section::Section, testing::check_snapshot};

fn create(token: &str) -> GroupChange {
    GroupChange::Create { name: "g".to_owned(), client_token: Some(token.to_owned()), tags: Tags::new() }
}

#[test]
fn group_is_created_once_for_a_client_token_and_gets_a_new_id_after_its_deletion() {
    let mut catalog = Catalog::default();
    let mut apply = |change| Groups::apply(change, &mut catalog, &Stamp { now_ms: 5 }).ok();
    assert_eq!(["a", "a", "b"].map(create).map(&mut apply), [Some(Outcome::Done), Some(Outcome::Unchanged), None]);
    assert_eq!(apply(GroupChange::FinishDeletion(5)), Some(Outcome::Unchanged));
    for change in [GroupChange::Delete("g".to_owned()), GroupChange::FinishDeletion(5), create("b")] {
        assert_eq!(apply(change), Some(Outcome::Done));
    }
    check_snapshot(&catalog, 133, &[1, 1, 1, b'g', 6, 1, 5, 1, 1, b'b', 0, 0, 6]);
}

#[test]
fn first_run_respects_the_start_and_end_dates_unless_the_schedule_is_one_time() {
    for (expression, start_ms, end_ms, expected) in [
        ("rate(1 minute)", None, None, Some(100_000)),
        ("rate(1 minute)", Some(500_007), None, Some(500_007)),
        ("rate(1 minute)", Some(7), None, Some(120_007)),
        ("cron(* * * * ? *)", Some(180_000), Some(180_000), Some(180_000)),
        ("cron(* * * * ? *)", None, Some(119_999), None),
        ("at(1970-01-01T00:00:01)", Some(5_000), Some(6_000), Some(1_000)),
    ] {
        let timing =
            Timing { expression: expression.into(), zone: "UTC".into(), start_ms, end_ms, ..Timing::default() };
        assert_eq!(timing.runs().expect("a valid expression").first(100_000), expected, "{timing:?}");
    }
}
