//! Compares the records delivered to a trigger's function with the table's stream.

use super::ObservedStream;
use crate::{checking::number, client::Answer, history::Event, workload::CheckResult, writes};
use std::collections::{BTreeMap, BTreeSet};

const ORDER: &str = "the first deliveries of an item's records to a function are in order and without gaps";
const WRITTEN: &str = "a function receives only written values";

/// Checks the most recently fetched list of records that the trigger's function has received, which includes all
/// earlier lists. Records without the attribute `v` are ignored.
pub(super) fn check_deliveries(history: &[Event], observed: &ObservedStream<'_>, result: &mut CheckResult) {
    let last = history.iter().enumerate().rev().find_map(|(at, event)| match event.answer() {
        Some(Answer::Deliveries(deliveries)) => Some((at, deliveries)),
        _ => None,
    });
    let Some((at, deliveries)) = last else { return };
    let effective = history.iter().flat_map(writes::of).filter(|(_, outcome)| outcome.may_have_effect());
    let written: BTreeSet<i64> = effective.filter_map(|(write, _)| writes::sets(&write, "v")).collect();
    let mut first_positions = BTreeMap::new();
    for (position, delivery) in deliveries.iter().enumerate().filter(|(_, delivery)| delivery.v != 0) {
        first_positions.entry(delivery.v).or_insert(position);
        if !written.contains(&delivery.v) {
            result.add_violation(WRITTEN, format!("{delivery:?} was never written"), vec![at]);
        }
    }
    for (keys, records) in observed.by_item() {
        let values: Vec<i64> = records.iter().filter_map(|(record, _)| number(record.new.as_ref()?, "v")).collect();
        // Values that have not been delivered to the trigger's function yet sort last.
        let positions: Vec<usize> =
            values.iter().map(|value| first_positions.get(value).copied().unwrap_or(usize::MAX)).collect();
        if !positions.is_sorted() {
            result.add_violation(
                ORDER,
                format!("{keys:?} had values {values:?}, first delivered at {positions:?}"),
                vec![at],
            );
        }
    }
}
