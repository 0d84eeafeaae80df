//! Tests how the runner starts, keeps and replaces provisioned instances.

use crate::fixture::{Fixture, TEST_TIMEOUT};
use serde_json::json;
use stator_functions::{Deployment, ProvisionedCount, ProvisionedTarget, RunError};
use std::time::Duration;

const COUNTS: &str = "import os
count = 0
def handler(event, context):
    global count
    if event == 'exit':
        os._exit(1)
    count += 1
    return [os.environ['AWS_LAMBDA_INITIALIZATION_TYPE'], count]
";

/// Requests `instances` instances repeatedly, until their state satisfies `is_done`.
async fn provision_until(
    fixture: &Fixture,
    deployment: &Deployment,
    instances: u32,
    is_done: impl Fn(&ProvisionedCount) -> bool,
) -> ProvisionedCount {
    let polling = async {
        loop {
            let target = ProvisionedTarget { deployment: deployment.clone(), instances };
            let count = fixture.runner.provision(vec![target]).remove(0);
            if is_done(&count) {
                return count;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, polling).await.expect("the instances should reach the expected state")
}

#[tokio::test]
async fn provisioned_instance_is_warm_survives_eviction_and_is_replaced_after_it_exits() {
    let fixture = Fixture::with(|settings| (settings.instances_max, settings.idle_timeout) = (2, Duration::ZERO));
    let deployment = fixture.python(COUNTS);
    provision_until(&fixture, &deployment, 1, |count| count.ready == 1).await;
    assert_eq!(fixture.invoke(&deployment, "1").await.init, None, "the first invocation must be warm");
    for revision in ["a", "b"] {
        let other = Deployment { revision: revision.to_owned(), ..deployment.clone() };
        assert_eq!(fixture.answer(&other, "1").await, json!(["on-demand", 1]));
    }
    assert_eq!(fixture.answer(&deployment, "1").await, json!(["provisioned-concurrency", 2]));

    fixture.invoke(&deployment, r#""exit""#).await;
    assert_eq!(provision_until(&fixture, &deployment, 1, |_| true).await.ready, 0);
    provision_until(&fixture, &deployment, 1, |count| count.ready == 1).await;
    assert_eq!(fixture.answer(&deployment, "1").await, json!(["provisioned-concurrency", 1]));

    fixture.runner.provision(Vec::new());
    assert_eq!(fixture.answer(&deployment, "1").await, json!(["on-demand", 1]));
    fixture.close().await;
}

#[tokio::test]
async fn provisioned_instances_leave_a_quarter_of_the_memory_to_other_functions() {
    let fixture = Fixture::with(|settings| settings.memory_max_mb = 768);
    let deployment = fixture.python(COUNTS);
    let count = provision_until(&fixture, &deployment, 3, |count| count.ready == 2).await;
    assert!(count.error.is_some_and(|error| error.contains("576 MB")));
    let other = Deployment { revision: "other".to_owned(), ..deployment };
    assert_eq!(fixture.answer(&other, "1").await, json!(["on-demand", 1]));
    let large = Deployment { revision: "large".to_owned(), memory_mb: 512, ..other };
    assert!(matches!(fixture.try_invoke(&large, "1").await, Err(RunError::NoCapacity)));
    fixture.close().await;
}

#[tokio::test]
async fn failed_initialization_of_a_provisioned_instance_is_reported_with_its_error_type() {
    let fixture = Fixture::new();
    let count = provision_until(&fixture, &fixture.python("import absent"), 1, |count| count.error.is_some()).await;
    let error = Some("FUNCTION_ERROR_INIT_FAILURE: Runtime.ImportModuleError".to_owned());
    assert_eq!(count, ProvisionedCount { ready: 0, error });
    fixture.close().await;
}
