use super::*;
use crate::{Difference, Report, Verification};

/// Returns a fixture whose two tables have the same items.
fn equal_tables(items: u64) -> Fixture {
    let fixture = Fixture::new(items);
    fixture.target.create_table();
    fixture.target.state().items = fixture.source.state().items.clone();
    fixture
}

async fn verify(fixture: &Fixture) -> Result<Report, Error> {
    let (source, target) = fixture.tables();
    Verification::open(source, target, &fixture.options).await?.run().await
}

#[tokio::test(start_paused = true)]
async fn verify_of_equal_tables_reads_the_source_once_and_ignores_notation() {
    let fixture = equal_tables(100);
    fixture.source.state().items.get_mut(&1).unwrap()["set"] = json!({ "NS": ["1.50", "2"] });
    fixture.target.state().items.get_mut(&1).unwrap()["set"] = json!({ "NS": ["2", "1.5"] });
    fixture.target.state().batch_limit = Some(3);
    let report = verify(&fixture).await.unwrap();
    assert_eq!((report.source_items, report.target_items, report.differences.len()), (100, 100, 0));
    assert!(fixture.source.requests("BatchGetItem").is_empty());
}

#[tokio::test(start_paused = true)]
async fn verify_names_missing_extra_and_changed_items_although_the_counts_are_equal() {
    let fixture = equal_tables(100);
    fixture.target.delete(1);
    fixture.target.put(2, 9);
    fixture.target.put(300, 0);
    let key = |id: u64| format!(r#"{{"id":{{"N":"{id}"}}}}"#);
    let expected =
        [(key(1), Difference::OnlyInSource), (key(2), Difference::Attributes), (key(300), Difference::OnlyInTarget)];
    assert_eq!(Vec::from_iter(verify(&fixture).await.unwrap().differences), expected);
}

#[tokio::test(start_paused = true)]
async fn verify_ignores_a_change_that_reaches_the_target_a_little_later() {
    let fixture = equal_tables(10);
    fixture.source.put(1, 1);
    let replicate = async {
        sleep(Duration::from_secs(2)).await;
        fixture.target.put(1, 1);
    };
    assert!(tokio::join!(verify(&fixture), replicate).0.unwrap().differences.is_empty());
}

#[tokio::test(start_paused = true)]
async fn verify_counts_all_differences_but_keeps_a_bounded_number_of_keys() {
    let fixture = Fixture::new(5_100);
    fixture.target.create_table();
    let report = verify(&fixture).await.unwrap();
    assert_eq!((report.differences.len(), report.unlisted_differences), (5_000, 100));
}

#[tokio::test(start_paused = true)]
async fn verify_refuses_a_missing_target_and_a_comparison_of_a_table_with_itself() {
    let mut fixture = Fixture::new(1);
    assert_contains(&verify(&fixture).await.unwrap_err().to_string(), "the target has no table t");
    fixture.target = fixture.source.clone();
    assert_contains(&verify(&fixture).await.unwrap_err().to_string(), "the same table");
}
