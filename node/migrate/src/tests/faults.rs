use super::{fake::skip_ms, *};

#[tokio::test(start_paused = true)]
async fn throttling_and_server_errors_are_retried() {
    let fixture = Fixture::new(50);
    let migration = fixture.open().await.unwrap();
    fixture.source.put(1, 1);
    fixture.source.fail("Scan", "ProvisionedThroughputExceededException", 9);
    fixture.source.fail("GetRecords", "LimitExceededException", 9);
    fixture.target.fail("BatchWriteItem", "InternalServerError", 9);
    run(&migration).await.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn source_that_always_throttles_fails_with_advice_and_resumes() {
    let fixture = Fixture::new(50);
    fixture.source.fail("Scan", "ThrottlingException", u64::MAX);
    let migration = fixture.open().await.unwrap();
    assert_contains(&run(&migration).await.unwrap_err().to_string(), "Lower --read-capacity");
    assert_contains(&migration.status().recent_error.unwrap(), "Scan on the source");
    drop(migration);
    fixture.source.state().faults.clear();
    fixture.run().await.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn checkpoint_does_not_pass_writes_that_stay_unprocessed_or_are_rejected() {
    let fixture = Fixture::new(50);
    fixture.target.state().batch_limit = Some(0);
    assert_contains(&fixture.error().await, "were not processed");
    fixture.target.state().batch_limit = None;
    fixture.run().await.unwrap();
    fixture.assert_equal();

    fixture.source.delete(7);
    fixture.target.fail("BatchWriteItem", "ValidationException", 1);
    assert_contains(&fixture.error().await, "BatchWriteItem failed on the target");
    fixture.run().await.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn trimmed_records_after_the_checkpoint_fail_the_migration() {
    let fixture = Fixture::new(1);
    fixture.source.put(0, 1);
    fixture.run().await.unwrap();
    fixture.source.put(0, 2);
    fixture.source.state().shards[0].trimmed = 2;
    assert!(matches!(fixture.run().await, Err(Error::Trimmed(_))));

    fixture.target.state().table = json!(null);
    fixture.run().await.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn shard_that_was_not_read_for_a_day_is_not_read_from_its_trim_horizon() {
    for is_copied in [false, true] {
        let fixture = Fixture::new(1);
        if is_copied {
            fixture.run().await.unwrap();
        } else {
            drop(fixture.open().await.unwrap());
        }
        fixture.source.put(0, 1);
        fixture.source.state().shards[0].trimmed = 1;
        skip_ms(25 * HOUR_MS);
        assert!(matches!(fixture.run().await, Err(Error::Trimmed(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn shard_that_is_trimmed_before_it_was_listed_fails_the_migration() {
    let fixture = Fixture::new(1);
    fixture.run().await.unwrap();
    fixture.source.roll_over(1);
    fixture.source.put(0, 1);
    fixture.source.roll_over(1);
    fixture.source.state().shards.remove(2);
    assert_contains(&fixture.error().await, "is no longer listed");
}

#[tokio::test(start_paused = true)]
async fn replaced_table_or_stream_fails_a_running_migration() {
    type Fault = fn(&Fixture);
    let faults: [(Fault, Error); 5] = [
        (|fixture| fixture.source.create_table(), Error::SourceReplaced),
        (|fixture| fixture.source.state().table = json!(null), Error::SourceReplaced),
        (|fixture| fixture.source.enable_stream("NEW_IMAGE"), Error::StreamReplaced),
        (|fixture| fixture.source.state().table["StreamSpecification"] = json!(null), Error::StreamReplaced),
        (|fixture| fixture.target.create_table(), Error::TargetReplaced),
    ];
    for (fault, expected) in faults {
        let fixture = Fixture::new(10);
        let migration = fixture.open().await.unwrap();
        let inject = async {
            sleep(Duration::from_secs(1)).await;
            fault(&fixture);
        };
        assert_eq!(tokio::join!(run(&migration), inject).0.unwrap_err().to_string(), expected.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn time_to_live_that_is_enabled_on_the_target_fails_a_running_migration() {
    let fixture = Fixture::new(10);
    let migration = fixture.open().await.unwrap();
    fixture.target.state().has_ttl = true;
    assert_contains(&run(&migration).await.unwrap_err().to_string(), "has time to live");
}

#[tokio::test(start_paused = true)]
async fn copy_of_a_source_that_was_replaced_is_neither_completed_nor_resumed() {
    let mut fixture = Fixture::new(10);
    fixture.options.copy_only = true;
    let migration = fixture.open().await.unwrap();
    fixture.source.create_table();
    assert!(matches!(run(&migration).await, Err(Error::SourceReplaced)));
    drop(migration);
    assert!(matches!(fixture.run().await, Err(Error::SourceReplaced)));
}

#[tokio::test(start_paused = true)]
async fn new_index_of_the_source_fails_the_migration_until_the_target_has_it() {
    let fixture = Fixture::new(10);
    fixture.run().await.unwrap();
    let indexes = json!([{ "IndexName": "by-version", "KeySchema": [{ "AttributeName": "version" }] }]);
    fixture.source.state().table["GlobalSecondaryIndexes"] = indexes.clone();
    assert!(matches!(fixture.run().await, Err(Error::IndexesChanged(names)) if names == "by-version"));
    fixture.target.state().table["GlobalSecondaryIndexes"] = indexes;
    fixture.run().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn unsuitable_target_is_refused_before_anything_is_changed() {
    type Setup = fn(&Fake);
    let cases: [(Setup, &str); 4] = [
        (|target| target.put(1, 1), "already has items"),
        (|target| target.state().has_ttl = true, "has time to live"),
        (|target| target.enable_stream("KEYS_ONLY"), "event source mappings"),
        (|target| target.state().table["AttributeDefinitions"][0]["AttributeType"] = json!("S"), "has the key id:S"),
    ];
    for (setup, expected) in cases {
        let mut fixture = Fixture::new(0);
        fixture.source.create_table();
        fixture.options.enable_stream = true;
        fixture.target.create_table();
        setup(&fixture.target);
        assert_contains(&fixture.error().await, expected);
        assert!(fixture.source.requests("UpdateTable").is_empty());
        assert!(fixture.target.requests("BatchWriteItem").is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn locked_or_damaged_checkpoint_is_refused() {
    let fixture = Fixture::new(1);
    let migration = fixture.open().await.unwrap();
    assert_contains(&fixture.error().await, "another `stator migrate`");
    std::fs::write(migration.checkpoint_path(), "{").unwrap();
    drop(migration);
    assert_contains(&fixture.error().await, "damaged");
}

#[tokio::test(start_paused = true)]
async fn table_above_the_capacity_quota_of_the_target_fails_at_once_and_names_the_flag() {
    let fixture = Fixture::new(1);
    fixture.target.fail("CreateTable", "LimitExceededException", 1);
    fixture.target.state().fault_message =
        "The requested ReadCapacityUnits, 50000, is above the per table maximum for the account in us-east-1";
    assert_contains(&fixture.error().await, "with a higher --table-capacity-max");
}
