//! A trigger goes on where it was, whatever changes: its settings, its leader, its shard, its stream's policy.

use super::{TABLE, called, calling, calls, map, seen, update, write};
use crate::{
    functions::{BROKEN, SLOW, SOUND, UNAVAILABLE},
    schedules::{
        Played,
        asking::{done, make_streamed, unequal},
        consumers::{ALONE, backlog, fill, unrest, unrest_after_hand_overs, with_partitions},
        stage::{AMPLE, HOLDERS, Stage, play, play_on},
    },
};
use serde_json::json;
use stator_api::Operation;
use stator_catalog::{
    Change, FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration, FunctionSpec, LoggingConfig,
    MappingId, MappingSettings, ProcessingResult, ResourcePolicyChange, StartingPosition::TrimHorizon, UploadedCode,
};
use stator_cluster::Consistency;
use stator_item::Token;
use stator_partition::triggers::{TriggerChange, TriggerPosition};
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

pub(in crate::schedules) fn changed_trigger(seed: u64) -> Played {
    play(seed, with_partitions(1), async |stage| {
        let mut played = Played::default();
        let stream = make_streamed(stage, TABLE, "NEW_IMAGE").await["LatestStreamArn"].take();
        // Leaders spread, and a call under way is repeated by the next one.
        sleep(20 * SECOND).await;
        let id = map(stage, 1, TrimHorizon, calling(SLOW)).await;
        write(stage, 0..2).await;
        update(stage, id, calling(SLOW), false).await;
        played.note(unrest(&stage.cluster).await);
        played.note(unequal("disabled during a call, it has brought", seen(stage, SLOW, 0).await, vec![0]));
        played.note(unrest_after_hand_overs(&stage.cluster, stage.table).await);
        sleep(20 * SECOND).await;
        update(stage, id, calling(SLOW), true).await;
        let record = called(stage, SLOW, 2).await[1].event["Records"][0].take();
        played.note(unequal("the record's source", &record["eventSourceARN"], &stream));
        played.note(unequal("its view", &record["dynamodb"]["StreamViewType"], &json!("NEW_IMAGE")));
        write(stage, 2..3).await;
        update(stage, id, calling(SOUND), true).await;
        played.note(unequal("the new function has seen", seen(stage, SOUND, 2).await, vec![2]));
        played.note(unequal("the old function has seen", seen(stage, SLOW, 1).await, vec![0, 1]));

        let filters = vec![json!({"dynamodb": {"NewImage": {"v": {"N": ["4", "6"]}}}}).to_string()];
        update(stage, id, MappingSettings { filters, batching_window_s: 5, ..calling(SOUND) }, true).await;
        write(stage, 3..8).await;
        played.note(unequal("with a filter", seen(stage, SOUND, 6).await, vec![2, 4, 6]));
        played.note(unequal("calls with a batching window", calls(stage, SOUND).len(), 2));
        update(stage, id, calling(SOUND), true).await;
        for (v, to) in (8..).zip(HOLDERS.into_iter().chain(HOLDERS)) {
            played.note(unrest(&stage.cluster).await);
            stage.lead_on(stage.partition_of("a"), to).await;
            write(stage, v..v + 1).await;
        }
        let expected = [2, 4, 6].into_iter().chain(8..14).collect();
        played.note(unequal("under one leader after the other", seen(stage, SOUND, 13).await, expected));

        // A late message of a former leader opens another session. The present one cannot save any more, and has to begin anew.
        let (node, open) =
            (stage.cluster.node(HOLDERS[0]).expect("it runs"), TriggerChange::Open { mapping: id, session: 1 });
        let opened = node.door().ask((stage.table, Token(0)), open, Consistency::Strong, node.deadline(AMPLE)).await;
        played.note(unequal("another session is opened", opened, Ok(())));
        write(stage, 14..15).await;
        played.note(unrest(&stage.cluster).await);
        played
    })
}

pub(in crate::schedules) fn mapping_before_stream(seed: u64) -> Played {
    play_on(&ALONE, seed, with_partitions(1), async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        let node = stage.cluster.node(ALONE[0]).expect("it runs");
        let stream = node.catalog().table(TABLE).and_then(|table| table.stream()).expect("it has a stream").label;
        // A partition stores this position if the mapping arrives before the stream.
        let position = Box::new(TriggerPosition::at(None, Default::default()));
        let begin = TriggerChange::Begin { mapping: MappingId::of_random(1), stream, position, is_resting: false };
        let begun = node.door().ask((stage.table, Token(0)), begin, Consistency::Strong, node.deadline(AMPLE)).await;
        played.note(unequal("the position is stored", begun, Ok(())));
        write(stage, 0..2).await;
        map(stage, 1, TrimHorizon, calling(SOUND)).await;
        write(stage, 2..4).await;
        played.note(unequal("delivered records", seen(stage, SOUND, 3).await, vec![0, 1, 2, 3]));
        played
    })
}

pub(in crate::schedules) fn saved_positions(seed: u64) -> Played {
    let mut settings = with_partitions(1);
    settings.replica.mailbox_commands_max = 1;
    play(seed, settings, async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        sleep(20 * SECOND).await;
        write(stage, 0..4).await;
        map(stage, 1, TrimHorizon, MappingSettings { batch_size: 1, ..calling(SLOW) }).await;
        called(stage, SLOW, 3).await;
        sleep(SECOND + SECOND / 2).await;
        let leader = stage.crash_leader("a").await;
        stage.bring_back(leader, &mut played).await;
        played.note(unequal("with a crash in the third call", seen(stage, SLOW, 3).await, vec![0, 1, 2, 3]));
        // These take no record, so all save at the same moment. Saves that the queue refuses have to be made again.
        for number in 2..20 {
            let filters = vec![json!({"eventName": ["REMOVE"]}).to_string()];
            map(stage, number, TrimHorizon, MappingSettings { filters, ..calling(&format!("{number}-{SOUND}")) }).await;
        }
        write(stage, 4..5).await;
        played.note(unrest(&stage.cluster).await);
        played
    })
}

pub(in crate::schedules) fn trigger_behind(seed: u64) -> Played {
    /// More than one read has.
    const RECORDS: i64 = 1_100;
    let mut settings = with_partitions(1);
    (settings.consumers.streams_look_every, settings.consumers.shard_open_for) = (SECOND, 10 * SECOND);
    play_on(&ALONE, seed, settings, async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        let id = map(stage, 1, TrimHorizon, calling(UNAVAILABLE)).await;
        fill(stage, TABLE, 0..3, 0).await;
        sleep(SECOND).await;
        let behind = backlog(&stage.cluster, "triggers");
        played.note(unequal(
            "records that wait, and have an age",
            (behind.count, behind.oldest_ms.is_some()),
            (3, true),
        ));
        fill(stage, TABLE, 3..RECORDS, 0).await;
        for v in RECORDS..RECORDS + 3 {
            sleep(15 * SECOND).await;
            write(stage, v..v + 1).await;
        }
        done(stage, Operation::DeleteTable, json!({"TableName": TABLE})).await;
        stage.catalog_becomes("the end of the table", |catalog| catalog.table(TABLE).is_none()).await;
        update(stage, id, MappingSettings { batch_size: 400, parallelization: 3, ..calling(SLOW) }, true).await;
        let mut all = seen(stage, SLOW, RECORDS + 2).await;
        // Only the records of one item have an order, and those of a shard come before those of its child.
        let first = all.len().min(RECORDS as usize);
        all[..first].sort_unstable();
        played.note((all != Vec::from_iter(0..RECORDS + 3)).then(|| format!("the function has seen {all:?}")));
        played.note(unrest(&stage.cluster).await);
        played
    })
}

/// The function as the catalog has it, with a role.
fn function(name: &str, now_ms: u64) -> Change {
    let configuration = FunctionConfiguration {
        runtime: "python3.12".into(),
        role: "arn:aws:iam::000000000000:role/reader".into(),
        handler: "app.handle".into(),
        description: String::new(),
        timeout_s: 3,
        memory_mb: 128,
        ephemeral_mb: 512,
        environment: None,
        is_traced: false,
        logging: LoggingConfig { is_json: false, application_level: None, system_level: None, group: None },
        dead_letter: None,
    };
    let spec = Box::new(FunctionSpec { name: name.into(), configuration, is_arm: false, tags: [].into() });
    let code = UploadedCode { code: FunctionCode { sha256: [1; 32], bytes: 9 }, uploaded_ms: now_ms };
    let kind = FunctionChangeKind::Create { spec, code, publish: false, code_bytes_max: None };
    Change::Function(Box::new(FunctionChange { function: name.into(), kind, revision: 1, expected_revision: None }))
}

/// Has the stream's policy deny everything to the function for so long.
async fn deny(stage: &Stage, name: &str, time: Duration) {
    let node = stage.cluster.node(ALONE[0]).expect("it runs");
    let now_ms = node.environment().clock.wall_ms();
    let until = json!({"DateLessThan": {"aws:EpochTime": (now_ms / 1_000 + time.as_secs()).to_string()}});
    let statement = json!({"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*", "Condition": until});
    let policy = ResourcePolicyChange {
        table: TABLE.to_owned(),
        stream: node.catalog().table(TABLE).and_then(|table| table.stream()).map(|stream| stream.label),
        expected: None,
        document: Some(json!({"Statement": statement}).to_string().into()),
    };
    for change in [function(name, now_ms), Change::ResourcePolicy(Box::new(policy))] {
        node.change(change, node.deadline(AMPLE)).await.expect("the change is made");
    }
}

pub(super) fn result(stage: &Stage, id: MappingId) -> Option<ProcessingResult> {
    Some(stage.cluster.newest_catalog()?.mappings().get(id)?.result)
}

pub(in crate::schedules) fn denied_trigger(seed: u64) -> Played {
    let (mut settings, is_enforced) = (with_partitions(1), !seed.is_multiple_of(3));
    settings.consumers.policies_are_enforced = is_enforced;
    play_on(&ALONE, seed, settings, async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        let id = map(stage, 1, TrimHorizon, calling(SOUND)).await;
        played.note(unequal("the result at first", result(stage, id), Some(ProcessingResult::NoRecords)));
        deny(stage, SOUND, 5 * SECOND).await;
        write(stage, 0..1).await;
        sleep(2 * SECOND).await;
        let expected = if is_enforced { (0, Some(ProcessingResult::Denied)) } else { (1, Some(ProcessingResult::Ok)) };
        played.note(unequal(
            "calls and result while it is denied",
            (calls(stage, SOUND).len(), result(stage, id)),
            expected,
        ));
        // Only time passes: for the policy, and until the next result may be told.
        sleep(5 * SECOND).await;
        played.note(unequal(
            "calls and result soon after",
            (calls(stage, SOUND).len(), result(stage, id)),
            (1, expected.1),
        ));
        sleep(5 * SECOND).await;
        played.note(unequal("the result later", result(stage, id), Some(ProcessingResult::Ok)));
        update(stage, id, calling(BROKEN), true).await;
        write(stage, 1..2).await;
        sleep(SECOND).await;
        played.note(unequal("the result of a failure", result(stage, id), Some(ProcessingResult::Problem)));
        played
    })
}

pub(in crate::schedules) fn result_at_stream_end(seed: u64) -> Played {
    play_on(&ALONE, seed, with_partitions(1), async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        let id = map(stage, 1, TrimHorizon, calling(BROKEN)).await;
        write(stage, 0..1).await;
        sleep(SECOND).await;
        played.note(unequal("the result of the failed call", result(stage, id), Some(ProcessingResult::Problem)));
        done(stage, Operation::DeleteTable, json!({"TableName": TABLE})).await;
        stage.catalog_becomes("the end of the table", |catalog| catalog.table(TABLE).is_none()).await;
        update(stage, id, calling(SOUND), true).await;
        played.note(unequal("delivered records", seen(stage, SOUND, 0).await, vec![0]));
        sleep(SECOND).await;
        played.note(unequal("the result of the last call", result(stage, id), Some(ProcessingResult::Ok)));
        played
    })
}
