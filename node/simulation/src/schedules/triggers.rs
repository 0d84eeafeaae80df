//! Triggers beyond "every record comes": how few come twice, where those go that a function cannot take, and when none come any more.

mod changes;
mod failures;
mod leadership;

pub(super) use changes::{
    changed_trigger, denied_trigger, mapping_before_stream, result_at_stream_end, saved_positions, trigger_behind,
};
pub(super) use failures::{denied_destination, destinations, failing_calls, many_calls, own_destination};
pub(super) use leadership::{call_delays_handover, call_of_isolated_leader};

use super::{
    Played,
    asking::{becomes, change, done, make_streamed, number, unequal},
    consumers::unrest,
    stage::{AMPLE, HOLDERS, Stage, never_quiescent, play},
};
use crate::functions::{BROKEN, Call, SOUND, arn};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{Change, Destination, MappingChange, MappingId, MappingSettings, MappingState, StartingPosition};
use std::{collections::BTreeSet, ops::Range, time::Duration};
use tokio::time::sleep;

const TABLE: &str = "streamed";
/// Between two writes of a table with little load.
const LULL: Duration = Duration::from_millis(200);

async fn change_mapping(stage: &Stage, of_mapping: MappingChange) {
    let node = HOLDERS.into_iter().find_map(|id| stage.cluster.node(id)).expect("a node is up");
    change(&node, Change::Mapping(Box::new(of_mapping))).await;
}

async fn becomes_state(stage: &Stage, id: MappingId, state: Option<MappingState>) {
    let is_so = |catalog: &stator_catalog::Catalog| {
        catalog.mappings().iter().find(|mapping| mapping.id == id).map(|mapping| mapping.state) == state
    };
    stage.catalog_becomes("the mapping's state", is_so).await;
}

async fn map(stage: &Stage, number: u128, starting: StartingPosition, settings: MappingSettings) -> MappingId {
    let (id, table) = (MappingId::of_random(number), stage.table);
    let catalog = stage.cluster.newest_catalog().expect("a node is up");
    let stream = catalog.table(TABLE).and_then(|table| table.stream()).expect("it has a stream").label;
    change_mapping(
        stage,
        MappingChange::Create { id, table, stream, starting, settings, enabled: true, tags: [].into() },
    )
    .await;
    becomes_state(stage, id, Some(MappingState::Enabled)).await;
    id
}

async fn update(stage: &Stage, id: MappingId, settings: MappingSettings, enabled: bool) {
    change_mapping(stage, MappingChange::Update { id, settings, enabled: Some(enabled) }).await;
    becomes_state(stage, id, Some(if enabled { MappingState::Enabled } else { MappingState::Disabled })).await;
}

fn calling(function: &str) -> MappingSettings {
    MappingSettings::new(arn(function))
}

fn calls(stage: &Stage, function: &str) -> Vec<Call> {
    stage.cluster.world.calls(&arn(function))
}

/// The calls of a function, once so many have begun.
async fn called(stage: &Stage, function: &str, count: usize) -> Vec<Call> {
    let has_come = stage.comes(AMPLE, |stage| calls(stage, function).len() >= count).await;
    assert!(has_come, "{function} is never called {count} times");
    calls(stage, function)
}

/// All to one item, with a lull behind each.
async fn write(stage: &Stage, values: Range<i64>) {
    for v in values {
        done(stage, Operation::PutItem, json!({"TableName": TABLE, "Item": {"pk": {"S": "a"}, "v": number(v)}})).await;
        sleep(LULL).await;
    }
}

/// What a function was called with, once that has this value.
async fn seen(stage: &Stage, function: &str, last: i64) -> Vec<i64> {
    let all =
        |stage: &Stage| stage.cluster.world.deliveries(&arn(function)).iter().map(|one| one.v).collect::<Vec<_>>();
    assert!(stage.comes(AMPLE, |stage| all(stage).contains(&last)).await, "{function} never sees {last}");
    all(stage)
}

pub(super) fn quiet_crash(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let (mut played, mut next) = (Played::default(), 0);
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        map(stage, 1, StartingPosition::TrimHorizon, MappingSettings::new(arn(SOUND))).await;
        // After more and more writes, so that no period of saves can fit each time.
        for count in 3..7 {
            write(stage, next..next + count).await;
            next += count;
            seen(stage, SOUND, next - 1).await;
            sleep(LULL).await;
            let leader = stage.crash_leader("a").await;
            stage.bring_back(leader, &mut played).await;
        }
        write(stage, next..next + 1).await;
        played.note(unequal("the function has seen", seen(stage, SOUND, next).await, (0..=next).collect()));
        played
    })
}

pub(super) fn discarded_records(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        let destinations = [
            Destination::Table(Stage::TABLE.to_owned()),
            Destination::Function(arn(SOUND)),
            // These take nothing, and must hold nothing up.
            Destination::Function(arn(BROKEN)),
            Destination::Table("missing".to_owned()),
        ];
        for (number, destination) in (1..).zip(destinations) {
            let function = MappingSettings::new(arn(&format!("{number}-{BROKEN}")));
            let settings = MappingSettings { retries_max: Some(1), on_failure: Some(destination), ..function };
            map(stage, number, StartingPosition::TrimHorizon, settings).await;
        }
        write(stage, 0..5).await;
        stage.crash_leader("a").await;
        write(stage, 5..10).await;
        let told = BTreeSet::from_iter(seen(stage, SOUND, 9).await);
        played.note(unequal("the destination was told of", told, (0..10).collect()));
        // An item for each record, also if it is told twice.
        let values = |page: &Json| {
            let records =
                page["Items"].as_array().into_iter().flatten().filter_map(|item| item["payload"]["S"].as_str());
            let records = records.filter_map(|text| serde_json::from_str::<Json>(text).ok());
            records.map(|record| record["dynamodb"]["NewImage"]["v"].clone()).collect::<Vec<_>>()
        };
        let scan = json!({"TableName": Stage::TABLE, "ConsistentRead": true});
        let kept = values(&becomes(stage, Operation::Scan, scan, |page| values(page).contains(&number(9))).await);
        played.note((kept.len() != 10).then(|| format!("the destination has {kept:?}")));
        // Those that are told in vain give up, and come to the next record.
        write(stage, 10..11).await;
        for function in [3, 4].map(|number| format!("{number}-{BROKEN}")) {
            let is_called =
                |stage: &Stage| stage.cluster.world.deliveries(&arn(&function)).iter().any(|one| one.v == 10);
            let has_gone_on = stage.comes(10 * AMPLE, is_called).await;
            played.note((!has_gone_on).then(|| format!("{function} is held up by its destination")));
        }
        played
    })
}

pub(super) fn ends_of_a_trigger(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let (mut played, settings) = (Played::default(), MappingSettings::new(arn(SOUND)));
        make_streamed(stage, TABLE, "NEW_IMAGE").await;
        write(stage, 0..2).await;
        let id = map(stage, 1, StartingPosition::Latest, settings.clone()).await;
        write(stage, 2..4).await;
        update(stage, id, settings.clone(), false).await;
        write(stage, 4..6).await;
        played.note(unequal("a disabled trigger has brought", seen(stage, SOUND, 3).await, vec![2, 3]));
        change_mapping(stage, MappingChange::Update { id, settings: settings.clone(), enabled: Some(true) }).await;
        played.note(unequal("enabled again, it has brought", seen(stage, SOUND, 5).await, vec![2, 3, 4, 5]));
        change_mapping(stage, MappingChange::Delete { id }).await;
        becomes_state(stage, id, None).await;
        write(stage, 6..8).await;
        // The next one begins where it is made, and ends with its stream.
        map(stage, 2, StartingPosition::Latest, settings).await;
        write(stage, 8..9).await;
        done(
            stage,
            Operation::UpdateTable,
            json!({"TableName": TABLE, "StreamSpecification": {"StreamEnabled": false}}),
        )
        .await;
        let is_active = |answer: &Json| answer["Table"]["TableStatus"] == "ACTIVE";
        becomes(stage, Operation::DescribeTable, json!({"TableName": TABLE}), is_active).await;
        write(stage, 9..15).await;
        // The records of the next stream are not its business, and do not wait for it.
        let next = json!({"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"});
        done(stage, Operation::UpdateTable, json!({"TableName": TABLE, "StreamSpecification": next})).await;
        write(stage, 15..20).await;
        played.note(unrest(&stage.cluster).await);
        played.note(unequal("two triggers have brought", seen(stage, SOUND, 8).await, vec![2, 3, 4, 5, 8]));
        played
    })
}
