//! The calls of two leaders do not overlap.

use super::{TABLE, called, calling, calls, map, seen, write};
use crate::{
    functions::SLOW,
    schedules::{
        Played,
        asking::{make_streamed, unequal},
        consumers::with_partitions,
        stage::{Stage, play},
    },
};
use stator_catalog::{MappingSettings, StartingPosition::TrimHorizon};
use stator_item::NodeId;
use std::time::Duration;
use tokio::time::sleep;

/// Starts the first of three slow calls, and returns the leader that makes it.
async fn start_slow_calls(stage: &mut Stage) -> NodeId {
    make_streamed(stage, TABLE, "NEW_IMAGE").await;
    // Let the leaders spread first.
    sleep(Duration::from_secs(20)).await;
    write(stage, 0..3).await;
    map(stage, 1, TrimHorizon, MappingSettings { batch_size: 1, ..calling(SLOW) }).await;
    called(stage, SLOW, 1).await;
    // Let all nodes learn that the mapping is enabled.
    sleep(Duration::from_millis(300)).await;
    stage.leadership(stage.partition_of("a")).await.expect("the partition has a leader").leader
}

pub(in crate::schedules) fn call_delays_handover(seed: u64) -> Played {
    play(seed, with_partitions(1), async |stage| {
        let mut played = Played::default();
        let leader = start_slow_calls(stage).await;
        stage.lead_on(stage.partition_of("a"), stage.others(leader)[0]).await;
        played.note(unequal("delivered records", seen(stage, SLOW, 2).await, vec![0, 1, 2]));
        played.note(unequal("calls", calls(stage, SLOW).len(), 3));
        played
    })
}

pub(in crate::schedules) fn call_of_isolated_leader(seed: u64) -> Played {
    play(seed, with_partitions(1), async |stage| {
        let mut played = Played::default();
        let leader = start_slow_calls(stage).await;
        stage.isolate(leader);
        played.note(unequal("delivered records", seen(stage, SLOW, 2).await, vec![0, 1, 2]));
        played
    })
}
