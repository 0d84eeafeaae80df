//! Measures the time, in nanoseconds, to parse and plan a PartiQL statement.
//!
//! `cargo bench -p stator-microbenchmarks --bench partiql [-- NAME [TIMES]]`.

use stator_dynamodb_model::partiql::{KeyNames, KeySchema, Statement, extract_key};
use stator_item::{KeyType, Number, Value};
use std::{hint::black_box, time::Instant};

const NAMES: KeyNames<'static> = KeyNames { hash: &["artist"], range: &["track"] };
const SCHEMA: KeySchema<'static> =
    KeySchema { hash: ("artist", KeyType::String), range: Some(("track", KeyType::Number)) };

const STATEMENTS: [(&str, &str, usize); 4] = [
    (
        "select",
        concat!(
            r#"SELECT artist, title, label.name FROM "music" WHERE artist = ? AND track BETWEEN ? AND 9 AND "#,
            r#"size(title) > 3 ORDER BY track DESC"#,
        ),
        2,
    ),
    (
        "insert",
        r#"INSERT INTO "music" VALUE {'artist': ?, 'track': ?, 'title': 'one', 'tags': <<'a', 'b'>>, 'plays': 0}"#,
        2,
    ),
    (
        "update",
        concat!(
            r#"UPDATE "music" SET plays = plays + 1 SET tags = set_add(tags, <<'c'>>) REMOVE old WHERE artist = ? "#,
            r#"AND track = ? AND plays < 100 RETURNING ALL NEW *"#,
        ),
        2,
    ),
    ("delete", r#"DELETE FROM "music" WHERE artist = ? AND track = ?"#, 2),
];

const RUNS: usize = 200;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let times: u32 = arguments.get(1).and_then(|times| times.parse().ok()).unwrap_or(2_000);
    let parameters = [Value::String("artist 1".into()), Value::Number(Number::from_u64(1))];
    for (name, text, count) in STATEMENTS {
        if arguments.first().is_some_and(|selected| selected != name) {
            continue;
        }
        let parameters = parameters.get(..count).unwrap_or_default();
        // Report the fastest run, because other load on the machine can only slow a run down.
        let quickest = (0..RUNS).map(|_| {
            let start = Instant::now();
            for _ in 0..times {
                lower(black_box(text), parameters);
            }
            start.elapsed().as_nanos()
        });
        println!("{name:12} {:>9.0} ns", quickest.min().unwrap_or_default() as f64 / f64::from(times));
    }
}

fn lower(text: &str, parameters: &[Value]) {
    match Statement::parse(text, parameters).expect("the statement should be valid") {
        Statement::Select(select) | Statement::Exists(select) => {
            black_box(select.plan(&SCHEMA).expect("the statement should be valid"));
        }
        Statement::Insert(insert) => {
            black_box(insert);
        }
        Statement::Update(update) => {
            black_box((update.update, extract_key(update.condition, &NAMES).expect("the statement should be valid")));
        }
        Statement::Delete(delete) => {
            black_box(extract_key(delete.condition, &NAMES).expect("the statement should be valid"));
        }
    }
}
