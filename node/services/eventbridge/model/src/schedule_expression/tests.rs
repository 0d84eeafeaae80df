use super::*;
use proptest::prelude::*;

fn ms(utc: &str) -> u64 {
    format!("{utc}Z").parse::<Timestamp>().expect("a time").as_millisecond() as u64
}

/// Checks the runs that follow `after`. All times are in UTC.
#[track_caller]
fn check(text: &str, zone: &str, after: &str, expected: &[&str]) {
    let expression = Expression::parse(text, zone).expect("a valid expression");
    let runs = std::iter::successors(Some(ms(after)), |run_ms| expression.next_after(*run_ms, ms(after))).skip(1);
    let runs: Vec<u64> = runs.take(expected.len().max(1)).collect();
    assert_eq!(runs, Vec::from_iter(expected.iter().map(|time| ms(time))), "{text}");
}

#[test]
fn cron_day_fields_select_the_documented_dates() {
    // 1 January 2027 is a Friday.
    for (fields, dates) in [
        ("? * L *", ["2027-01-02", "2027-01-09", "2027-01-16"]),
        ("31 * ? *", ["2027-01-31", "2027-03-31", "2027-05-31"]),
        ("29 FEB ? *", ["2028-02-29", "2032-02-29", "2036-02-29"]),
        ("? * SUN-MON,fri *", ["2027-01-03", "2027-01-04", "2027-01-08"]),
        ("? * FRI-MON *", ["2027-01-02", "2027-01-03", "2027-01-04"]),
        ("1 NOV-FEB ? *", ["2027-02-01", "2027-11-01", "2027-12-01"]),
        ("L * ? *", ["2027-01-31", "2027-02-28", "2027-03-31"]),
        ("L-2 * ? *", ["2027-01-29", "2027-02-26", "2027-03-29"]),
        ("31W * ? *", ["2027-01-29", "2027-03-31", "2027-05-31"]),
        ("LW * ? *", ["2027-01-29", "2027-02-26", "2027-03-31"]),
        ("1W 5,8 ? *", ["2027-05-03", "2027-08-02", "2028-05-01"]),
        ("? * 6L *", ["2027-01-29", "2027-02-26", "2027-03-26"]),
        ("? * 3#2 *", ["2027-01-12", "2027-02-09", "2027-03-09"]),
        ("1 1 ? 2030/5", ["2030-01-01", "2035-01-01", "2040-01-01"]),
    ] {
        let times = dates.map(|date| format!("{date}T00:00"));
        check(&format!("cron(0 0 {fields})"), "UTC", "2027-01-01T00:00", &times.each_ref().map(String::as_str));
    }
}

#[test]
fn cron_ranges_wrap_around_and_take_steps() {
    let after = "2027-01-01T01:59";
    check("cron(0 22-2 * * ? *)", "UTC", after, &["2027-01-01T02:00", "2027-01-01T22:00", "2027-01-01T23:00"]);
    check("cron(5-20/10 * * * ? *)", "UTC", after, &["2027-01-01T02:05", "2027-01-01T02:15", "2027-01-01T03:05"]);
}

#[test]
fn expression_without_a_later_run_gives_none() {
    for text in ["cron(0 0 30 2 ? *)", "cron(* * * * ? 2026)", "at(2027-01-01T00:00:00)"] {
        check(text, "UTC", "2027-01-01T00:00", &[]);
    }
}

#[test]
fn local_time_in_the_spring_gap_is_skipped() {
    check("cron(30 2 * * ? *)", "Europe/Berlin", "2027-03-27T00:00", &["2027-03-27T01:30", "2027-03-29T00:30"]);
    assert!(Expression::parse("at(2027-03-28T02:30:00)", "Europe/Berlin").is_err());
}

#[test]
fn repeated_local_time_runs_once() {
    let runs = ["2027-10-31T00:00", "2027-10-31T00:30", "2027-10-31T02:00"];
    check("cron(*/30 * * * ? *)", "Europe/Berlin", "2027-10-30T23:45", &runs);
    check("at(2027-10-31T02:30:00)", "Europe/Berlin", "2027-10-30T23:45", &["2027-10-31T00:30"]);
}

#[test]
fn next_run_is_later_than_now_through_the_night_of_a_repeated_hour() {
    let expression = Expression::parse("cron(* * * * ? *)", "Europe/Berlin").expect("a valid expression");
    for now_ms in (ms("2027-10-30T22:00")..ms("2027-10-31T04:00")).step_by(30_000) {
        let next_ms = expression.next_after(now_ms, 0).expect("a run");
        assert!((now_ms + 1..=now_ms + 61 * MINUTE_MS).contains(&next_ms));
    }
}

#[test]
fn rate_counts_from_its_start_and_ignores_the_zone() {
    check("rate(1 days)", "Europe/Berlin", "2027-03-27T12:00", &["2027-03-28T12:00", "2027-03-29T12:00"]);
    let expression = Expression::parse_for_rule("rate(5 minutes)").expect("a valid expression");
    assert_eq!([0, 7, 300_006].map(|ms| expression.next_after(ms, 7)), [Some(7), Some(300_007), Some(300_007)]);
}

#[test]
fn count_gives_the_runs_that_an_outage_skipped() {
    for text in ["rate(5 minutes)", "cron(0/5 * * * ? *)"] {
        let expression = Expression::parse_for_rule(text).expect("a valid expression");
        assert_eq!([0, 4, 5, 61].map(|minutes| expression.count(0, minutes * MINUTE_MS)), [0, 0, 1, 12]);
    }
}

#[test]
fn invalid_expressions_are_rejected() {
    let invalid = "|cron()|cron(* * * * *)|cron(* * * * * *)|cron(* * ? * ? *)|cron(60 * * * ? *)|cron(*/0 * * * ? *)|\
        cron(* * ? * 0 *)|cron(* * ? * 3#6 *)|cron(* * ? * 3#1,6#3 *)|cron(* * 32W * ? *)|cron(* * * * ? 2200)|\
        cron(1,,2 * * * ? *)|rate(0 minutes)|rate(+1 minute)|rate(1 second)|rate(99999999999 days)|\
        at(2027-01-01T00:00:00Z)|at(2027-02-30T00:00:00)|at(2027-01-01)";
    invalid.split('|').for_each(|text| assert!(Expression::parse(text, "UTC").is_err(), "{text}"));
    for text in ["rate(1 minutes)", "rate(2 hour)", "at(2027-01-01T00:00:00)"] {
        assert!(Expression::parse_for_rule(text).is_err() && Expression::parse(text, "UTC").is_ok(), "{text}");
    }
    assert!(Expression::parse("rate(1 day)", "Mars/Olympus").is_err());
}

proptest! {
    #[test]
    fn next_run_of_an_arbitrary_expression_is_later_than_now(
        text in r"cron\(([0-9]|\*|5-2|\*/7) [0-9] (\? \* [1-7L](L|#[1-5])?|(L-)?[1-3]?[0-9L]W? [1-9] \?) \*\)",
        now_ms in prop_oneof![0..8_000_000_000_000_u64, any::<u64>()],
    ) {
        let next_ms = Expression::parse(&text, "Australia/Lord_Howe").ok().and_then(|one| one.next_after(now_ms, 0));
        prop_assert!(next_ms.is_none_or(|next_ms| next_ms > now_ms));
    }
}
