//! Injects and heals the faults of an experiment at their times. Unlike those of the nemesis, they may overlap.

use super::topology;
use crate::{
    cluster::{Cluster, Node},
    error::Error,
    faketime::{ClockControl, ClockError},
    fault::{Fault as _, Resize, format_nodes, run_command},
    process::{LOG_TAIL_LINES, has_loaded},
    record::FaultRecord,
    setup::{Stop, unless_stopped},
};
use stator_experiment::{Consistency, Fault, FaultKind, NodeId, Settings};
use stator_launcher::Signal;
use std::{
    collections::BTreeMap,
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    time::{Duration, Instant},
};

pub struct Schedule<'a> {
    settings: &'a Settings,
    clusters: &'a mut [Cluster],
    tables: Vec<String>,
    /// The time from which the history counts.
    started: Instant,
    seed: u64,
    /// The faults that are in effect, by their index in the file.
    active: BTreeMap<usize, Active>,
    healed: Vec<FaultRecord>,
    /// The nodes that have exited by themselves.
    findings: Vec<String>,
}

#[derive(Default)]
struct Active {
    record: FaultRecord,
    resizes: Vec<Resize>,
    held_bytes: u64,
    blocked_connections: u64,
    delayed_chunks: u64,
}

impl<'a> Schedule<'a> {
    pub fn new(
        settings: &'a Settings,
        clusters: &'a mut [Cluster],
        tables: Vec<String>,
        started: Instant,
        seed: u64,
    ) -> Schedule<'a> {
        let (active, healed, findings) = Default::default();
        Schedule { settings, clusters, tables, started, seed, active, healed, findings }
    }

    /// Follows the timeline from the time `from` until its end, or until `stop` is set.
    pub async fn run(&mut self, from: Instant, stop: &Stop) {
        let settings = self.settings;
        let faults = settings.faults.iter().enumerate();
        // Of the steps with the same time, healing comes first.
        let steps = faults.flat_map(|(at, fault)| [(fault.at.0, true, at), (settings.end_of(fault), false, at)]);
        let mut steps: Vec<_> = steps.filter(|(time, ..)| *time < settings.duration.0).collect();
        steps.sort_unstable();
        let wait_until = async |time: Duration| {
            let sleep = async {
                tokio::time::sleep_until((from + time).into()).await;
                Ok(())
            };
            unless_stopped(stop, sleep).await.is_ok()
        };
        for (time, injects, at) in steps {
            if !wait_until(time).await {
                return;
            }
            let (verb, description) = (if injects { "inject" } else { "heal" }, describe(&settings.faults[at]));
            println!("{:>6.1} s  {verb}: {description}", from.elapsed().as_secs_f64());
            if injects { self.inject(at).await } else { self.heal(at).await }
        }
        wait_until(settings.duration.0).await;
    }

    /// Heals the remaining faults, and removes the links' delays so that the final checks are quick. Returns the
    /// records of all faults, and the nodes that have exited by themselves.
    pub async fn finish(mut self) -> (Vec<FaultRecord>, Vec<String>) {
        self.collect_effects();
        let remaining: Vec<usize> = self.active.keys().copied().collect();
        let is_permanent = |at: &usize| self.settings.faults[*at].kind == FaultKind::Destroy;
        let (permanent, others): (Vec<usize>, Vec<usize>) = remaining.into_iter().partition(is_permanent);
        for at in others {
            self.heal(at).await;
        }
        // The last messages of a destroyed region wait in the proxies, and must never arrive.
        let mut rules = topology::rules(self.settings, &permanent);
        rules.retain(|_, rule| rule.blocked);
        self.clusters[0].links.set_rules(rules);
        let now_us = self.now_us();
        let ended = |active: Active| FaultRecord { healing_us: now_us, healed_us: now_us, ..active.record };
        self.healed.extend(self.active.into_values().map(ended));
        self.healed.sort_by_key(|record| record.started_us);
        (self.healed, self.findings)
    }

    async fn inject(&mut self, at: usize) {
        self.collect_effects();
        let fault = &self.settings.faults[at];
        let (name, description, started_us) = (fault.kind.name(), describe(fault), self.now_us());
        let mut active = Active::default();
        self.active.insert(at, Active::default());
        self.set_rules();
        let (evidence, error) = match self.apply(fault, &mut active).await {
            Ok(evidence) => (evidence, None),
            Err(error) => (None, Some(format!("failed to inject the fault: {error}"))),
        };
        let active_us = self.now_us();
        active.record = FaultRecord { name, description, started_us, active_us, evidence, error, ..active.record };
        self.active.insert(at, active);
    }

    /// Injects what the proxies' rules do not cover. Returns the evidence, if the fault has any at once.
    async fn apply(&mut self, fault: &Fault, active: &mut Active) -> Result<Option<String>, Error> {
        let nodes = self.settings.nodes_of(fault);
        let count = nodes.len();
        Ok(match fault.kind {
            FaultKind::Isolate | FaultKind::Slow => None,
            FaultKind::Kill | FaultKind::Destroy => {
                // All die at once, before the wait for the first.
                self.signal(&nodes, Signal::KILL)?;
                for id in nodes {
                    let node = self.node(id);
                    node.process.kill();
                    node.is_member = fault.kind == FaultKind::Kill;
                }
                Some(format!("{count} processes were killed"))
            }
            FaultKind::Pause => {
                self.signal(&nodes, Signal::STOP)?;
                Some(format!("{count} processes were stopped"))
            }
            FaultKind::Clock => {
                let offset_seconds = fault.offset.map_or(0.0, |offset| offset.seconds);
                self.set_clocks(&nodes, ClockError { offset_seconds, ..ClockError::NONE })?;
                let mut pids = nodes.iter().filter_map(|id| self.clusters[id.region].nodes[id.index].process.pid());
                if !pids.all(|pid| has_loaded(pid, "libfaketime")) {
                    return Err(Error::Usage("libfaketime needs a dynamically linked stator".to_owned()));
                }
                Some(format!("libfaketime changed the clocks of {count} nodes"))
            }
            FaultKind::Split | FaultKind::Merge => {
                let has_replica = |cluster: &&Cluster| cluster.plan.region.as_deref() != self.settings.witness();
                let data = self.clusters.iter().filter(has_replica).flat_map(|cluster| &cluster.nodes);
                let data: Vec<_> = data.map(|node| node.data.clone()).collect();
                let subjects: Vec<_> = self.tables.iter().map(|table| (table.clone(), String::new())).collect();
                active.resizes.push(if fault.kind == FaultKind::Split { Resize::split() } else { Resize::merge() });
                if fault.kind == FaultKind::Split && self.settings.table.consistency != Consistency::Eventual {
                    active.resizes.push(Resize::split_shared());
                }
                for resize in &mut active.resizes {
                    resize.start(self.clusters[0].plan.program.clone(), data.clone(), subjects.clone(), self.seed);
                }
                None
            }
            FaultKind::Command => {
                run_command(fault.inject.as_deref().unwrap_or_default(), self.clusters).await?;
                Some("the command succeeded".to_owned())
            }
        })
    }

    async fn heal(&mut self, at: usize) {
        self.collect_effects();
        let Some(active) = self.active.remove(&at) else { return };
        let Active { mut record, resizes, held_bytes, blocked_connections, delayed_chunks } = active;
        let fault = &self.settings.faults[at];
        record.healing_us = self.now_us();
        self.set_rules();
        record.evidence = match fault.kind {
            FaultKind::Isolate => (held_bytes + blocked_connections > 0)
                .then(|| format!("{held_bytes} bytes held back, {blocked_connections} connections blocked")),
            FaultKind::Slow => (delayed_chunks > 0).then(|| format!("{delayed_chunks} chunks delayed")),
            FaultKind::Split | FaultKind::Merge => {
                let each: Option<Vec<String>> = resizes.into_iter().map(|resize| resize.evidence()).collect();
                each.map(|each| each.join("; "))
            }
            _ => record.evidence,
        };
        let error = self.undo(fault).await.err().map(|error| format!("failed to heal the fault: {error}"));
        self.healed.push(FaultRecord { healed_us: self.now_us(), error: record.error.or(error), ..record });
    }

    async fn undo(&mut self, fault: &Fault) -> Result<(), Error> {
        let nodes = self.settings.nodes_of(fault);
        match (fault.kind, &fault.heal) {
            // Waiting until the nodes are ready would delay the next fault.
            (FaultKind::Kill, _) => nodes.iter().try_for_each(|id| self.clusters[id.region].launch(id.index)),
            (FaultKind::Pause, _) => self.signal(&nodes, Signal::CONT),
            (FaultKind::Clock, _) => self.set_clocks(&nodes, ClockError::NONE),
            (FaultKind::Command, Some(command)) => run_command(command, self.clusters).await,
            _ => Ok(()),
        }
    }

    /// Credits the proxies' counts since the last step to the active faults, and notes the nodes that have crashed.
    fn collect_effects(&mut self) {
        let stats = self.clusters[0].links.take_stats();
        for active in self.active.values_mut() {
            active.held_bytes += stats.held_bytes;
            active.blocked_connections += stats.blocked_connections;
            active.delayed_chunks += stats.delayed_chunks;
        }
        // A command of the user may have ended a node on purpose.
        let has_commands = self.settings.faults.iter().any(|fault| fault.kind == FaultKind::Command);
        for id in self.settings.nodes() {
            let process = &mut self.node(id).process;
            let Some(status) = process.exit_status().filter(|status| !has_commands || is_crash(*status)) else {
                continue;
            };
            let log = process.log_tail(LOG_TAIL_LINES);
            let finding = format!("node {} ended by itself with {status}; last log lines:\n{log}", id.index + 1);
            self.findings.push(self.clusters[id.region].with_region(finding));
        }
    }

    fn set_rules(&self) {
        let active: Vec<usize> = self.active.keys().copied().collect();
        self.clusters[0].links.set_rules(topology::rules(self.settings, &active));
    }

    fn signal(&mut self, nodes: &[NodeId], signal: Signal) -> Result<(), Error> {
        nodes.iter().try_for_each(|id| self.node(*id).process.signal(signal)).map_err(Error::io("signal a node"))
    }

    fn set_clocks(&self, nodes: &[NodeId], error: ClockError) -> Result<(), Error> {
        let control = |id: &NodeId| ClockControl::of(self.clusters[id.region].directory.path(), id.index);
        nodes.iter().try_for_each(|id| control(id).set(error, 0.0))
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        &mut self.clusters[id.region].nodes[id.index]
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// Returns whether `kill` with a usual signal cannot explain an exit. A shell reports a signal as 128 plus its number.
fn is_crash(status: ExitStatus) -> bool {
    let signal = status.signal().or_else(|| status.code().map(|code| code - 128));
    let usual = [Signal::HUP, Signal::INT, Signal::KILL, Signal::TERM];
    !status.success() && !usual.iter().any(|usual| signal == Some(usual.as_raw()))
}

/// Describes a fault in a few words, such as `slow eu-west-1 300ms`.
fn describe(fault: &Fault) -> String {
    let indexes = |numbers: &Vec<usize>| numbers.iter().map(|number| number - 1).collect::<Vec<_>>();
    let parts = [
        Some(fault.kind.name()),
        fault.region.clone(),
        fault.zone.clone(),
        fault.nodes.as_ref().map(|numbers| format_nodes(&indexes(numbers))),
        fault.round_trip.map(|time| time.to_string()),
        fault.bandwidth.map(|limit| limit.to_string()),
        fault.offset.map(|offset| format!("{:+} s", offset.seconds)),
        fault.inject.as_ref().map(|command| format!("`{command}`")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
