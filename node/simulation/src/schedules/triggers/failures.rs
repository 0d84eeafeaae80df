//! What becomes of records whose calls fail, for each way in which a call or a destination can.

use super::{TABLE, called, calling, calls, changes::result, map, write};
use crate::{
    functions::{BROKEN, LOOPED, SILENT, SOUND, STOPPING, THROTTLED, UNAVAILABLE, arn},
    schedules::{
        Played,
        asking::{attributes, keys, make_streamed, make_table, unequal},
        consumers::{ALONE, DAY_MS, add_index, count, delete_index, fill, unrest, with_partitions},
        stage::{AMPLE, Stage, play_on},
    },
};
use serde_json::{Value as Json, json};
use stator_catalog::{
    Change, Destination, MappingSettings, ProcessingResult, ResourcePolicyChange, StartingPosition::TrimHorizon,
};
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
/// A function may take so long.
const FUNCTION_MAX: Duration = Duration::from_secs(900);

/// Gives up records after the first call that fails.
fn hasty(function: &str, destination: Destination) -> MappingSettings {
    MappingSettings { retries_max: Some(0), on_failure: Some(destination), ..calling(function) }
}

fn destination_of(function: &str) -> String {
    format!("of-{function}-{SOUND}")
}

/// Of each report to a function's destination: why, after how many calls, and of how many records.
fn reports(stage: &Stage, function: &str) -> Json {
    let report = |event: &Json| {
        let context = &event["requestContext"];
        assert_eq!(context["functionArn"], arn(function), "a report names the function that has failed");
        json!([context["condition"], context["approximateInvokeCount"], event["DDBStreamBatchInfo"]["batchSize"]])
    };
    calls(stage, &destination_of(function)).iter().map(|call| report(&call.event)).collect()
}

pub(in crate::schedules) fn failing_calls(seed: u64) -> Played {
    play_on(&ALONE, seed, with_partitions(1), async |stage| {
        let (mut played, mut ids, aging) = (Played::default(), Vec::new(), format!("aging-{UNAVAILABLE}"));
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        write(stage, 0..2).await;
        let (exhausted, problem) = ("RetryAttemptsExhausted", ProcessingResult::Problem);
        // Only a failure of the function halves a batch; a call that was not made is no attempt.
        let cases = [
            (BROKEN, json!([[exhausted, 1, 1], [exhausted, 1, 1]]), problem),
            (THROTTLED, json!([]), problem),
            (LOOPED, json!([["RecursiveInvocation", 0, 2]]), problem),
            (UNAVAILABLE, json!([]), problem),
            (&*aging, json!([]), problem),
            (SILENT, json!([]), ProcessingResult::NoRecords),
            (STOPPING, json!([]), ProcessingResult::NoRecords),
        ];
        for (number, (function, ..)) in (1..).zip(&cases) {
            let settings = hasty(function, Destination::Function(arn(&destination_of(function))));
            let age_max_s = (*function == aging).then_some(120);
            ids.push(map(stage, number, TrimHorizon, MappingSettings { bisects: true, age_max_s, ..settings }).await);
        }
        // Records do not age by that.
        stage.cluster.jump(ALONE[0], 2 * DAY_MS);
        sleep(60 * SECOND).await;
        for ((function, told, last), id) in cases.into_iter().zip(ids) {
            played.note(unequal(function, (reports(stage, function), result(stage, id)), (told, Some(last))));
        }
        let hops = |function: &str| calls(stage, function).first().map(|call| call.hops);
        played.note(unequal(
            "hops of a call and a report",
            [hops(BROKEN), hops(&destination_of(BROKEN))],
            [Some(1); 2],
        ));
        sleep(FUNCTION_MAX).await;
        played.note(unequal("in the end", &reports(stage, &aging)[0][0], &json!("RecordAgeExceeded")));
        let silent = called(stage, SILENT, 2).await;
        played.note((silent[1].at < silent[0].at + FUNCTION_MAX).then(|| "a call is given up too early".to_owned()));
        played.note(unequal("after a call without an answer", reports(stage, SILENT), json!([])));
        played
    })
}

pub(in crate::schedules) fn destinations(seed: u64) -> Played {
    /// More than are put at once.
    const RECORDS: i64 = 60;
    play_on(&ALONE, seed, with_partitions(1), async |stage| {
        let mut played = Played::default();
        let of_two = attributes(&[("pk", "S"), ("sk", "S")]);
        make_table(
            stage,
            json!({"TableName": "ranges", "KeySchema": keys(&["pk", "sk"]), "AttributeDefinitions": of_two}),
        )
        .await;
        // What it is told has a number there.
        add_index(stage, Stage::TABLE, "hindering", ("approximateInvokeCount", "S")).await;
        make_streamed(stage, TABLE, "KEYS_ONLY").await;
        fill(stage, TABLE, 0..RECORDS, 0).await;
        let tables = [Stage::TABLE, "ranges", "late"].map(|name| Destination::Table(name.to_owned()));
        let functions = [BROKEN, THROTTLED, LOOPED].map(|name| Destination::Function(arn(name)));
        for (number, destination) in (1..).zip(tables.into_iter().chain(functions)) {
            map(stage, number, TrimHorizon, hasty(&format!("{number}-{BROKEN}"), destination)).await;
        }
        sleep(10 * SECOND).await;
        let is_repeated = [BROKEN, THROTTLED, LOOPED].map(|function| calls(stage, function).len() > 1);
        played.note(unequal("reports are repeated, unless they are in a loop", is_repeated, [true, true, false]));
        played.note(unequal("a destination that refuses has", count(stage, Stage::TABLE, None).await, 0));
        delete_index(stage, Stage::TABLE, "hindering").await;
        let of_one = attributes(&[("id", "S")]);
        make_table(stage, json!({"TableName": "late", "KeySchema": keys(&["id"]), "AttributeDefinitions": of_one}))
            .await;
        sleep(60 * SECOND).await;
        for (table, expected) in [(Stage::TABLE, RECORDS as u64), ("late", RECORDS as u64), ("ranges", 0)] {
            played.note(unequal(table, count(stage, table, None).await, expected));
        }
        played
    })
}

pub(in crate::schedules) fn denied_destination(seed: u64) -> Played {
    play_on(&ALONE, seed, with_partitions(1), async |stage| {
        let (mut played, node) = (Played::default(), stage.cluster.node(ALONE[0]).expect("it runs"));
        let until_s = node.environment().clock.wall_ms() / 1_000 + 20;
        let until = json!({"DateLessThan": {"aws:EpochTime": until_s.to_string()}});
        let deny = json!({"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*", "Condition": until});
        let document = Some(json!({"Statement": deny}).to_string().into());
        let policy = ResourcePolicyChange { table: Stage::TABLE.to_owned(), stream: None, expected: None, document };
        node.change(Change::ResourcePolicy(Box::new(policy)), node.deadline(AMPLE)).await.expect("the policy is set");
        make_streamed(stage, TABLE, "KEYS_ONLY").await;
        map(stage, 1, TrimHorizon, hasty(BROKEN, Destination::Table(Stage::TABLE.to_owned()))).await;
        write(stage, 0..1).await;
        sleep(10 * SECOND).await;
        played.note(unequal("items while the policy denies", count(stage, Stage::TABLE, None).await, 0));
        sleep(60 * SECOND).await;
        played.note(unequal("items after the denial has ended", count(stage, Stage::TABLE, None).await, 1));
        played
    })
}

pub(in crate::schedules) fn own_destination(seed: u64) -> Played {
    /// The client's record, and reports of those that up to 16 calls in a row have led to.
    const RECORDS: u8 = 18;
    play_on(&ALONE, seed, with_partitions(1), async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "KEYS_ONLY").await;
        map(stage, 1, TrimHorizon, hasty(BROKEN, Destination::Table(TABLE.to_owned()))).await;
        let without = format!("without-{BROKEN}");
        map(stage, 2, TrimHorizon, MappingSettings { retries_max: Some(0), ..calling(&without) }).await;
        write(stage, 0..1).await;
        sleep(30 * SECOND).await;
        played.note(unrest(&stage.cluster).await);
        let hops: Vec<u8> = calls(stage, BROKEN).iter().map(|call| call.hops).collect();
        played.note(unequal("hops of the calls", hops, (1..=RECORDS).collect()));
        played.note(unequal("items in the end", count(stage, TABLE, None).await, RECORDS.into()));
        played
    })
}

pub(in crate::schedules) fn many_calls(seed: u64) -> Played {
    play_on(&ALONE, seed, with_partitions(4), async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "KEYS_ONLY").await;
        fill(stage, TABLE, 0..200, 0).await;
        let functions = Vec::from_iter((0..8).map(|number| format!("{number}-{SILENT}")));
        for (number, function) in (1..).zip(&functions) {
            map(stage, number, TrimHorizon, MappingSettings { parallelization: 10, ..calling(function) }).await;
        }
        sleep(10 * SECOND).await;
        let at_once: usize = functions.iter().map(|function| calls(stage, function).len()).sum();
        played.note(unequal("shared and reserved calls", at_once, 256 + functions.len()));
        map(stage, 9, TrimHorizon, calling(SOUND)).await;
        sleep(10 * SECOND).await;
        played.note(unequal("records of a healthy function", stage.cluster.world.deliveries(&arn(SOUND)).len(), 200));
        played
    })
}
