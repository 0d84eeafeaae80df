//! Measures the time in nanoseconds to parse and evaluate the condition and update expressions of an UpdateItem.
//!
//! Run with `cargo bench -p stator-microbenchmarks --bench expressions`.

use stator_expression::{Condition, Kind, Placeholders, Update};
use stator_item::{Item, Number, Value};
use std::{collections::BTreeMap, hint::black_box, time::Instant};

const CONDITION: &str = "attribute_exists(pk) AND #v = :old AND size(title) < :most";
const UPDATE: &str = "SET plays = if_not_exists(plays, :zero) + :one, #v = :new, label.#v = :new REMOVE draft";
const RUNS: usize = 200;
const ITERATIONS: u32 = 2_000;

fn main() {
    let number = |number| Value::Number(Number::from_u64(number));
    let text = |text: &str| Value::String(text.into());
    let names = BTreeMap::from([("#v".to_owned(), "version".to_owned())]);
    let values = [("old", 7), ("new", 8), ("zero", 0), ("one", 1), ("most", 100)];
    let values = values.map(|(name, value)| (format!(":{name}"), number(value))).into();
    let label = Item::from([("name".into(), text("blue")), ("version".into(), number(7))]);
    let item = Item::from([
        ("pk".into(), text("artist 1")),
        ("title".into(), text("a title of some length")),
        ("version".into(), number(7)),
        ("draft".into(), Value::Bool(true)),
        ("label".into(), Value::Map(label)),
    ]);
    let (mut parsed, mut both) = (f64::MAX, f64::MAX);
    // Report the fastest of many runs, because other load on the machine can only slow a run down.
    for _ in 0..RUNS {
        let start = Instant::now();
        (0..ITERATIONS).for_each(|_| drop(black_box(plan(&names, &values))));
        parsed = parsed.min(nanos(start));
        let start = Instant::now();
        for _ in 0..ITERATIONS {
            let (condition, update) = plan(&names, &values);
            assert!(condition.evaluate(black_box(&item)), "the condition holds");
            black_box(update.apply(&item).expect("the update applies to the item"));
        }
        both = both.min(nanos(start));
    }
    println!("parsed                 {parsed:>7.0} ns\nparsed and evaluated   {both:>7.0} ns");
}

fn plan(names: &BTreeMap<String, String>, values: &BTreeMap<String, Value>) -> (Condition, Update) {
    let placeholders = Placeholders::new(names, values);
    let condition = Condition::parse(black_box(CONDITION), Kind::Condition, &placeholders)
        .expect("the condition expression is valid");
    let update = Update::parse(black_box(UPDATE), &placeholders).expect("the update expression is valid");
    placeholders.unused().expect("all placeholders are used");
    (condition, update)
}

fn nanos(start: Instant) -> f64 {
    start.elapsed().as_nanos() as f64 / f64::from(ITERATIONS)
}
