use super::with_placeholders;
use crate::{Assignment, Condition, Kind, Path, Placeholders, Projection, Update, UpdateError, ValueStep};
use stator_item::{Item, Value};
use std::collections::BTreeMap;

fn condition(text: &str) -> Result<(), String> {
    with_placeholders(|placeholders| {
        Condition::parse(text, Kind::Filter, placeholders).map(drop).map_err(|error| error.to_string())
    })
}

#[test]
fn expression_longer_than_4096_bytes_is_rejected() {
    let exact = format!("a = :a{}", " ".repeat(4096 - 6));
    assert_eq!(condition(&exact), Ok(()));
    assert_eq!(
        condition(&format!("{exact} ")).unwrap_err(),
        "Invalid FilterExpression: Expression size has exceeded the maximum allowed size; expression size: 4097"
    );
    let update = |spaces: usize| {
        with_placeholders(|placeholders| Update::parse(&format!("REMOVE a{}", " ".repeat(spaces)), placeholders))
    };
    assert!(update(4096 - 8).is_ok());
    assert_eq!(
        update(4096 - 7).unwrap_err().to_string(),
        "Invalid UpdateExpression: Expression size has exceeded the maximum allowed size;"
    );
}

#[test]
fn expression_with_more_than_300_operators_is_rejected() {
    // 150 comparisons and 149 `AND`s make 299 operators.
    let tests = vec!["a=:a"; 150].join(" AND ");
    assert_eq!(condition(&tests), Ok(()));
    assert_eq!(condition(&format!("NOT {tests}")), Ok(()));
    assert_eq!(
        condition(&format!("NOT NOT {tests}")).unwrap_err(),
        "Invalid FilterExpression: The expression contains too many operators; operator count: 301"
    );
}

#[test]
fn in_list_with_more_than_100_operands_is_rejected() {
    let list = |count: usize| format!("b IN ({})", vec![":a"; count].join(","));
    assert_eq!(condition(&list(100)), Ok(()));
    assert!(condition(&list(101)).unwrap_err().ends_with("operator or function: IN, number of operands: 101"));
}

#[test]
fn path_with_more_than_32_elements_is_rejected() {
    let path = |elements: usize| vec!["a"; elements].join(".");
    assert_eq!(condition(&format!("{} = :a", path(32))), Ok(()));
    assert_eq!(
        condition(&format!("{} = :a", path(33))).unwrap_err(),
        "Invalid FilterExpression: The document path has too many nesting elements; nesting levels: 33"
    );
}

#[test]
fn deeply_nested_expression_does_not_overflow_the_stack() {
    // Parse the deepest nesting that fits in 4,096 bytes, on a release's stack size. Unoptimised frames are several
    // times larger, so unbounded recursion would overflow it.
    let texts = [
        "(".repeat(4096),
        ")".repeat(4096),
        format!("{}a=:a{}", "(".repeat(2000), ")".repeat(2000)),
        format!("{}a{}=:a", "(".repeat(2000), ")".repeat(2000)),
        "NOT ".repeat(1023),
        "NOT(".repeat(1023),
        "size(".repeat(800),
        "SET a=".to_owned() + &"(".repeat(4000),
        "SET a=".to_owned() + &"(a+".repeat(1300),
        "SET a=".to_owned() + &"a+(".repeat(1300),
        "SET a=".to_owned() + &"list_append(".repeat(340),
        "a".to_owned() + &"[0]".repeat(1300),
        "a.".repeat(2000),
    ];
    let parse_all = move || {
        with_placeholders(|placeholders| {
            for text in &texts {
                assert!(Condition::parse(text, Kind::Condition, placeholders).is_err(), "{text}");
                assert!(Update::parse(text, placeholders).is_err(), "{text}");
                assert!(Projection::parse(text, placeholders).is_err(), "{text}");
            }
        });
    };
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(parse_all).expect("the thread starts");
    thread.join().expect("parsing must not overflow the stack or panic");
}

#[test]
fn update_with_hundreds_of_paths_is_accepted() {
    let paths: Vec<String> = (0..900).map(|number| format!("p{number}")).collect();
    let text = format!("REMOVE {}", paths.join(","));
    let text = text.get(..text.len().min(4096)).expect("ASCII").trim_end_matches(',');
    assert!(with_placeholders(|placeholders| Update::parse(text, placeholders)).is_ok());
}

/// Returns a list value whose size is approximately `bytes`.
fn large_list(bytes: usize) -> Value {
    Value::List(vec![Value::String("x".repeat(bytes))])
}

#[test]
fn repeating_large_placeholder_beyond_size_limit_is_rejected() {
    let names = BTreeMap::from([("#n".to_owned(), "n".repeat(100_000))]);
    let values = BTreeMap::from([(":v".to_owned(), large_list(500_000))]);
    let placeholders = Placeholders::new(&names, &values);
    let error = |text: &str| Condition::parse(text, Kind::Condition, &placeholders).map_err(|error| error.to_string());
    assert!(error(&["a = :v"; 4].join(" OR ")).is_ok());
    for text in [["a = :v"; 5].join(" OR "), ["attribute_exists(#n)"; 21].join(" OR ")] {
        assert!(error(&text).unwrap_err().contains("exceed the maximum size"), "{text}");
    }
}

#[test]
fn copying_large_attribute_beyond_item_size_limit_is_rejected() {
    let old = Item::from([("l".to_owned(), large_list(300_000))]);
    let refused = |text: &str| {
        let update = with_placeholders(|placeholders| Update::parse(text, placeholders)).expect(text);
        assert_eq!(update.apply(&old), Err(UpdateError::ItemTooLarge), "{text}");
    };
    refused("SET l = list_append(l, l)");
    refused("SET a = l, b = l");
    // Build the update without the parser, which rejects `list_append` inside `if_not_exists`.
    let default = [ValueStep::Path(Path::attribute("l")), ValueStep::Path(Path::attribute("l")), ValueStep::ListAppend];
    let value = [&default[..], &[ValueStep::IfNotExists(Path::attribute("b"))]].concat();
    let sets = vec![Assignment { path: Path::attribute("a"), value }];
    let unused = Update { sets, removes: vec![Path::attribute("l")], ..Update::default() };
    assert_eq!(unused.apply(&old), Err(UpdateError::ItemTooLarge));
    let item = Item::from([("b".to_owned(), Value::Null), ("l".to_owned(), large_list(300_000))]);
    assert!(unused.apply(&item).is_ok(), "an unused default must not count toward the size limit");
    let value = vec![ValueStep::Path(Path::attribute("l"))];
    let sets = vec![Assignment { path: Path::attribute("a"), value }];
    assert!(Update { sets, ..Update::default() }.apply(&old).is_ok());
}
