//! What the function of a trigger was called with, held against the stream.

use super::Seen;
use crate::{client::Answer, history::Event, judging::number, workload::Judgement, writes};
use std::collections::{BTreeMap, BTreeSet};

const ORDER: &str = "a function sees an item's records for the first time in their order, and leaves none out";
const WRITTEN: &str = "a function sees what was written";

/// Judges the last answer about deliveries, which has all before it. Records without a value are left out.
pub(super) fn check_deliveries(history: &[Event], seen: &Seen<'_>, judgement: &mut Judgement) {
    let last = history.iter().enumerate().rev().find_map(|(at, event)| match event.answer() {
        Some(Answer::Deliveries(deliveries)) => Some((at, deliveries)),
        _ => None,
    });
    let Some((at, deliveries)) = last else { return };
    let effective = history.iter().flat_map(writes::of).filter(|(_, fate)| fate.may_have_effect());
    let written: BTreeSet<i64> = effective.filter_map(|(write, _)| writes::sets(&write, "v")).collect();
    let mut first_places = BTreeMap::new();
    for (place, delivery) in deliveries.iter().enumerate().filter(|(_, delivery)| delivery.v != 0) {
        first_places.entry(delivery.v).or_insert(place);
        if !written.contains(&delivery.v) {
            judgement.violate(WRITTEN, format!("nobody wrote {delivery:?}"), vec![at]);
        }
    }
    for (keys, records) in seen.by_item() {
        let values: Vec<i64> = records.iter().filter_map(|(record, _)| number(record.new.as_ref()?, "v")).collect();
        // What it has not seen yet comes behind all else.
        let places: Vec<usize> =
            values.iter().map(|value| first_places.get(value).copied().unwrap_or(usize::MAX)).collect();
        if !places.is_sorted() {
            judgement.violate(ORDER, format!("{keys:?} was {values:?}, which came as calls {places:?}"), vec![at]);
        }
    }
}
