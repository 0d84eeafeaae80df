//! Wall clock faults. Only timestamps and ages depend on the wall clock, so leases and deadlines must be unaffected.

use super::{Fault, Target};
use crate::{
    cluster::{Cluster, probe},
    error::Error,
    faketime::{ClockControl, ClockError},
    process::age_seconds,
    rng::SharedRng,
};
use stator_workloads::client::BoxFuture;

/// Clock offsets, chosen to be within the clock skew that request signatures tolerate.
const JUMPS: [ClockError; 2] =
    [ClockError { offset_seconds: 60.0, speed: 1.0 }, ClockError { offset_seconds: -60.0, speed: 1.0 }];
const SPEEDS: [ClockError; 2] =
    [ClockError { offset_seconds: 0.0, speed: 2.0 }, ClockError { offset_seconds: 0.0, speed: 0.5 }];

pub(super) struct Clock {
    choices: &'static [ClockError],
    node_index: usize,
    error: ClockError,
    seen: Option<String>,
}

impl Clock {
    pub fn jump() -> Clock {
        Clock { choices: &JUMPS, node_index: 0, error: ClockError::NONE, seen: None }
    }

    pub fn drift() -> Clock {
        Clock { choices: &SPEEDS, node_index: 0, error: ClockError::NONE, seen: None }
    }
}

/// Returns a node's wall clock time, taken from the `Date` header of an HTTP response.
async fn date(address: &str) -> Option<String> {
    let head = probe(address, "/readyz").await?;
    let line = head.lines().find(|line| line.to_ascii_lowercase().starts_with("date:"))?;
    Some(line.get(5..)?.trim().to_owned())
}

impl Fault for Clock {
    fn describe(&self) -> String {
        let (node, ClockError { offset_seconds, speed }) = (self.node_index + 1, self.error);
        if offset_seconds == 0.0 {
            format!("the wall clock of node {node} runs at {speed} times its speed")
        } else {
            format!("the wall clock of node {node} jumps by {offset_seconds:+} s")
        }
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.node_index = Target::One.choose_one(cluster, rng);
            self.error = rng.pick(self.choices).copied().unwrap_or(ClockError::NONE);
            let age = cluster.nodes[self.node_index].process.pid().and_then(age_seconds).unwrap_or(0.0);
            ClockControl::of(cluster.directory.path(), self.node_index).set(self.error, age)
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let members = cluster.members();
            let other =
                members.into_iter().find(|node_index| *node_index != self.node_index).unwrap_or(self.node_index);
            let (own, correct) =
                tokio::join!(date(&cluster.nodes[self.node_index].listen), date(&cluster.nodes[other].listen));
            let differing = own.zip(correct).filter(|(own, correct)| own != correct);
            self.seen =
                differing.map(|(own, correct)| format!("the node's clock showed {own} when the time was {correct}"));
            ClockControl::of(cluster.directory.path(), self.node_index).correct()
        })
    }

    fn evidence(&self) -> Option<String> {
        self.seen.clone()
    }
}
