use super::*;
use stator_catalog::{CapacityKind, KeySpan};
use stator_commands::{
    capacity::{Limit, Throttled},
    items::{Count, Get, GlobalWrite, ItemsAs, Page, PageRange, Put, WriteOptions},
    transactions::{ItemLocation, Prepare, PrepareResult, TransactOneResult, TransactionId, TransactionWrite},
};
use stator_item::{IndexNumber, Timestamp, Token};

fn text(value: &str) -> KeyPart {
    KeyPart::String(value.to_owned())
}

fn key(hash: &str, range: Option<&str>) -> AccessedKey {
    AccessedKey { hash: vec![text(hash)], range: range.map(text).into_iter().collect() }
}

fn item_key(hash: &str, range: Option<&str>) -> Key {
    Key { hash: text(hash), range: range.map(text) }
}

fn page(range: PageRange) -> Command {
    Command::Page(Page {
        index: IndexNumber::ITEMS,
        range,
        after: None,
        from: None,
        backward: false,
        items_max: None,
        bytes_max: 1,
        filter: None,
        projection: None,
        fetch_items: false,
        items_as: ItemsAs::Encoded,
    })
}

fn throttled() -> Throttled {
    Throttled {
        table: "t".into(),
        index: Some("i".into()),
        kind: CapacityKind::Write,
        limit: Limit::Partition,
        is_on_demand: false,
        entry: Some(Bytes::from_static(b"hot")),
    }
}

fn top_two(contributors: Vec<Contributor>) -> Vec<(List, AccessedKey, u64)> {
    top(contributors, 2).into_iter().map(|it| (it.list, it.key, it.counted.requests)).collect()
}

#[test]
fn contributor_insights_extracts_the_keys_that_a_get_query_or_transaction_accesses() {
    let get = Command::Get(Get { key: item_key("a", Some("1")), projection: None });
    assert_eq!(AccessedKey::of(&get), [key("a", Some("1"))]);
    let of_query = page(PageRange::Hash { hash: text("a"), range: None });
    assert_eq!(AccessedKey::of(&of_query), [key("a", None)]);
    let compound = vec![text("a"), text("b")];
    let of_index = page(PageRange::Compound { hash: compound.clone(), equal: vec![text("c")], range: None });
    assert_eq!(AccessedKey::of(&of_index), [AccessedKey { hash: compound, range: Vec::new() }]);
    let put = |hash| {
        let (key, item, options) = (item_key(hash, None), Bytes::new(), WriteOptions::default());
        TransactionWrite::Put(Put { key, item, options })
    };
    let home = ItemLocation { table: TableId(1), position: Token(0).start() };
    let transaction = TransactionId { start_ts: Timestamp::MIN, number: 1 };
    let prepare = Prepare { transaction, home, writes: vec![put("a"), put("b")], request: None };
    assert_eq!(AccessedKey::of(&Command::Prepare(Box::new(prepare))), [key("a", None), key("b", None)]);
    assert_eq!(AccessedKey::of(&page(PageRange::Span(KeySpan::ALL.into()))), []);
    assert_eq!(AccessedKey::of(&Command::Count(Count)), []);
}

#[test]
fn contributor_insights_gets_the_index_keys_of_successful_and_throttled_writes() {
    let row_keys = |outcome: &Result<Reply, Refusal>| entries(outcome).cloned().collect::<Vec<Bytes>>();
    let write = |row_key| GlobalWrite { row_key: Bytes::from_static(row_key), ..GlobalWrite::default() };
    let written = WriteReply { global_writes: vec![write(b"old"), write(b"new")], ..WriteReply::default() };
    assert_eq!(row_keys(&Ok(Reply::Written(written))), ["old", "new"]);
    assert_eq!(row_keys(&Err(Refusal::Throttled(Box::new(throttled())))), ["hot"]);
    assert_eq!(row_keys(&Ok(Reply::Done)), [""; 0]);
}

#[test]
fn accessed_and_throttled_keys_are_counted_separately() {
    let ok = Ok(Reply::Done);
    let overloaded = Err(Refusal::Overloaded);
    let mut insights = Insights::new(InsightsMode::AccessedAndThrottledKeys, Duration::ZERO);
    for (hash, range, outcome) in [
        ("a", Some("1"), &ok),
        ("a", Some("2"), &ok),
        ("a", Some("2"), &Err(Refusal::ConditionFailed { old_item: None })),
        ("b", None, &ok),
        ("c", Some("1"), &overloaded),
        ("d", Some("1"), &Err(Refusal::NoSuchTable)),
    ] {
        if let Some(access) = AccessOutcome::of(outcome) {
            insights.count(&key(hash, range), access, Duration::ZERO);
        }
    }
    let expected = vec![
        (List::AccessedPartitionKeys, key("a", None), 3),
        (List::AccessedPartitionKeys, key("b", None), 1),
        (List::AccessedItems, key("a", Some("2")), 2),
        (List::AccessedItems, key("a", Some("1")), 1),
        (List::ThrottledPartitionKeys, key("c", None), 1),
        (List::ThrottledItems, key("c", Some("1")), 1),
    ];
    assert_eq!(top_two(insights.report(Duration::ZERO)), expected);

    let mut throttled = Insights::new(InsightsMode::ThrottledKeys, Duration::ZERO);
    throttled.count(&key("a", None), AccessOutcome::Accessed, Duration::ZERO);
    throttled.count(&key("c", None), AccessOutcome::Throttled, Duration::ZERO);
    assert_eq!(top_two(throttled.report(Duration::ZERO)), vec![(List::ThrottledPartitionKeys, key("c", None), 1)]);
}

#[test]
fn counts_expire_after_two_hours() {
    let mut insights = Insights::new(InsightsMode::AccessedAndThrottledKeys, Duration::ZERO);
    let mut at = |hours: f64, hash: &str| {
        let elapsed = WINDOW.mul_f64(hours);
        insights.count(&key(hash, None), AccessOutcome::Accessed, elapsed);
        top_two(insights.report(elapsed)).into_iter().map(|(_, key, count)| (key, count)).collect::<Vec<_>>()
    };
    assert_eq!(at(0.5, "a"), vec![(key("a", None), 1)]);
    assert_eq!(at(1.0, "a"), vec![(key("a", None), 2)]);
    assert_eq!(at(2.0, "b"), vec![(key("a", None), 1), (key("b", None), 1)]);
    assert_eq!(at(4.0, "c"), vec![(key("c", None), 1)]);
}

#[test]
fn contributor_insights_counts_requests_in_consecutive_one_hour_windows() {
    let at = |seconds: u64| Duration::from_secs(50_000 + seconds);
    let mut insights = Insights::new(InsightsMode::ThrottledKeys, at(0));
    // Each case lists the time in seconds at which the request counts are read, whether a request is made first, and
    // the expected counts of the current and the previous one-hour window.
    for (second, has_request, expected) in [
        (1, true, &[1][..]),
        (3_599, true, &[2]),
        (3_600, true, &[1, 2]),
        (3_601, true, &[2, 2]),
        (7_199, true, &[3, 2]),
        (7_200, false, &[3]),
        (7_201, true, &[1, 3]),
        (14_399, false, &[1]),
        (14_400, true, &[1, 1]),
        (21_599, false, &[]),
    ] {
        if has_request {
            insights.count(&key("a", None), AccessOutcome::Throttled, at(second));
        }
        let counts: Vec<u64> =
            insights.report(at(second)).iter().map(|contributor| contributor.counted.requests).collect();
        assert_eq!(counts, expected, "{second}");
    }
}

#[test]
fn top_keys_are_ranked_by_the_sum_of_their_reported_counts() {
    let contributor = |list, (hash, requests, max_error)| Contributor {
        list,
        key: key(hash, None),
        counted: KeyCount { requests, max_error },
    };
    let of_lists = |counts: &[(&'static str, u64, u64)]| -> Vec<Contributor> {
        let lists = [List::AccessedItems, List::ThrottledItems].into_iter();
        lists.flat_map(|list| counts.iter().map(move |count| contributor(list, *count))).collect()
    };
    let all = of_lists(&[("a", 4, 0), ("b", 5, 0), ("c", 3, 1), ("c", 4, 2)]);
    assert_eq!(top(all, 2), of_lists(&[("c", 7, 3), ("b", 5, 0)]));
}

#[test]
fn contributor_insights_count_committed_and_cancelled_transactions_as_accesses() {
    let of_entry = |row_key: &'static str| WriteReply {
        global_writes: vec![GlobalWrite { row_key: row_key.into(), ..GlobalWrite::default() }],
        ..WriteReply::default()
    };
    let (timestamp, written) = (Timestamp::MIN, vec![of_entry("one"), of_entry("other")]);
    let one = Reply::Transacted(TransactOneResult { timestamp, written: written.clone() });
    for reply in [one, Reply::Prepared(PrepareResult { timestamp, written })] {
        assert_eq!(entries(&Ok(reply)).cloned().collect::<Vec<_>>(), ["one", "other"]);
    }
    let cancelled = Err(Refusal::Cancelled(vec![None]));
    let outcomes = [cancelled, Err(Refusal::Throttled(Box::new(throttled()))), Err(Refusal::TooOld)];
    assert_eq!(
        outcomes.each_ref().map(AccessOutcome::of),
        [Some(AccessOutcome::Accessed), Some(AccessOutcome::Throttled), None]
    );
}
