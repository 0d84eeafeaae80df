//! RedriveExecution.

use super::*;

const DAY_MS: u64 = 86_400_000;

#[test]
fn redrive_reruns_only_the_failed_task_with_new_retries_and_timeout() {
    let retry = json!([{"ErrorEquals": ["Boom"], "MaxAttempts": 1}]);
    let fields = json!({"Parameters": {"v.$": "$v", "e.$": "$$.Execution"}, "Retry": retry});
    let states = json!({"A": task(ECHO, json!({"Assign": {"v": 1}, "Next": "B"})), "B": task(FAIL, fields)});
    let definition = with(machine(states), json!({"TimeoutSeconds": 10}));
    let mut driver = Driver::new(&definition, MachineType::Standard).with_input(json!({}));
    assert_eq!(driver.finish(), Err("Boom".into()));
    driver.now_ms = START_MS + DAY_MS;
    assert!(driver.apply(Input::Redrive) && !driver.apply(Input::Redrive));
    assert!(
        driver
            .trace()
            .ends_with("ExecutionFailed:13 ExecutionRedriven:14 LambdaFunctionScheduled:15 LambdaFunctionStarted:16")
    );
    assert_eq!(driver.state.deadline_ms(), driver.now_ms + 10_000);
    assert_eq!((driver.finish(), driver.starts("A"), driver.starts("B")), (Err("Boom".into()), 1, 4));
    let parameters = driver.started[4].parameters.value();
    assert_eq!((&parameters["v"], &parameters["e"]["RedriveCount"]), (&json!(1), &json!(1)));
    assert_eq!(parameters["e"]["RedriveTime"], "2027-01-16T08:00:00.000Z");
}

#[test]
fn redrive_keeps_successful_iterations_and_continues_the_others_where_they_were() {
    let inner = json!({"B": task(HANG, json!({"Next": "C"})), "C": task(HANG, json!({}))});
    let mut driver = Driver::start(json!({"A": map(inner, json!({"MaxConcurrency": 2}))}), json!([0, 1, 2, 3]));
    driver.succeed(TaskId(1), json!("0b"));
    driver.succeed(driver.task("C"), json!("0c"));
    driver.succeed(TaskId(2), json!("1b"));
    driver.fail(driver.task("B"), "Boom");
    let earlier = driver.started.len();
    assert!(driver.apply(Input::Redrive));
    let mut inputs: Vec<_> = driver.started[earlier..].iter().map(|task| task.parameters.text()).collect();
    inputs.sort_unstable();
    assert_eq!(inputs, ["\"1b\"", "2"]);
    while let Some(task) = driver.state.running_tasks(&driver.definition).pop() {
        driver.succeed(task.id, task.parameters.value().clone());
    }
    assert_eq!(driver.finish(), Ok(json!(["0c", "1b", 2, 3])));
    assert!(state_statuses(&driver.events).values().all(|&status| status == StateStatus::Succeeded));
}

#[test]
fn redrive_after_data_limit_reruns_successful_branches() {
    let branches = ["B", "C"].map(|name| json!({name: task(ECHO, json!({}))}));
    let mut driver = Driver::start(json!({"A": parallel(branches, json!({}))}), "x".repeat(150_000).into());
    assert_eq!(driver.finish(), Err("States.DataLimitExceeded".into()));
    assert!(driver.apply(Input::Redrive));
    driver.succeed(driver.task("B"), json!(1));
    driver.succeed(driver.task("C"), json!(2));
    assert_eq!(driver.finish(), Ok(json!([1, 2])));
}

#[test]
fn redrive_enters_a_fail_or_wait_state_again() {
    let mut driver = Driver::start(json!({"A": {"Type": "Fail", "Error": "Boom"}}), json!({}));
    assert!(driver.apply(Input::Redrive));
    assert!(driver.trace().ends_with("ExecutionRedriven:3 FailStateEntered:4 ExecutionFailed:5"));

    let mut driver = Driver::start(json!({"A": {"Type": "Wait", "Timestamp": "2027-01-15T09:00:00Z"}}), json!(1));
    driver.apply(Input::Stop(Failure::default()));
    driver.now_ms += DAY_MS;
    assert!(driver.apply(Input::Redrive) && driver.state.is_closed());
    assert_eq!(driver.finish(), Ok(json!(1)));
}

#[test]
fn redrive_after_a_failed_start_runs_the_first_state() {
    let mut driver = Driver::new(&machine(json!({"A": task(ECHO, json!({}))})), MachineType::Standard);
    driver.apply(Input::FailStart { input: json!(1).into(), failure: Failure::new("States.Runtime", "panic") });
    assert_eq!(driver.trace(), "ExecutionStarted:0 ExecutionFailed:1");
    assert!(driver.apply(Input::Redrive));
    assert_eq!(driver.finish(), Ok(json!(1)));
}

#[test]
fn redrive_is_refused_with_the_reason_of_aws() {
    let fail = json!({"Type": "Fail"});
    for (state, machine_type, later_ms, expected) in [
        (fail.clone(), MachineType::Standard, 14 * DAY_MS, Ok(())),
        (fail.clone(), MachineType::Standard, 14 * DAY_MS + 1, Err("Execution redrivable period exceeded")),
        (fail, MachineType::Express, 0, Err("Execution is EXPRESS and cannot be redriven")),
        (pass(json!({})), MachineType::Standard, 0, Err("Execution is SUCCEEDED and cannot be redriven")),
        (task(HANG, json!({})), MachineType::Standard, 0, Err("Execution has exceeded the max execution time")),
    ] {
        let mut driver = Driver::new(&machine(json!({"A": state})), machine_type).with_input(json!({}));
        _ = driver.finish();
        let context = context(driver.now_ms + later_ms);
        let disposition = step(&driver.definition, &mut driver.state, Input::Redrive, &context).disposition;
        assert_eq!(disposition, expected.map_or_else(Disposition::Refused, |()| Disposition::Applied));
    }
}
