//! The conditions that the types of the settings do not express.

use crate::settings::{Cache, Cluster, Consistency, Fault, FaultKind, KEY_VALUE, Mix, Settings, System, Table};
use std::{fmt::Display, ops::RangeInclusive, time::Duration};

const REGIONS_MAX: usize = 5;
const NODES_MAX: usize = 7;
const CLIENTS_MAX: usize = 1_000;
const FAULTS_MAX: usize = 200;
/// A longer round trip would exceed the clients' timeout, and a larger clock error that of request signatures.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(4);
const OFFSET_SECONDS_MAX: f64 = 240.0;
/// The workloads that need nothing that a global table may lack, such as transactions or local indexes.
const GLOBAL_WORKLOADS: [&str; 7] = [KEY_VALUE, "register", "counter", "append", "unique", "set", "eventual"];
/// The flags that the harness sets itself.
const RESERVED_FLAGS: [&str; 10] =
    ["data", "listen", "advertise", "peer-listen", "peer-advertise", "join", "archive", "region", "zone", "partitions"];

/// A setting that cannot be used.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Invalid {
    /// The setting's keys, such as `fault.2.region`. Arrays count from 1.
    pub path: String,
    pub message: String,
}

fn require(condition: bool, path: impl Display, message: impl Display) -> Result<(), Invalid> {
    if condition { Ok(()) } else { Err(Invalid { path: path.to_string(), message: message.to_string() }) }
}

fn within<T: PartialOrd + Display>(value: T, range: RangeInclusive<T>, path: &str) -> Result<(), Invalid> {
    require(range.contains(&value), path, format_args!("must be {} to {}", range.start(), range.end()))
}

fn one_of(name: &str, known: &[impl AsRef<str>], path: impl Display) -> Result<(), Invalid> {
    let known: Vec<&str> = known.iter().map(AsRef::as_ref).collect();
    require(known.contains(&name), path, format_args!("{name:?} is not one of: {}", known.join(", ")))
}

fn distinct(names: &[String], path: &str) -> Result<(), Invalid> {
    let repeated = (0..names.len()).find(|at| names[..*at].contains(&names[*at]));
    repeated.map_or(Ok(()), |at| require(false, format_args!("{path}.{}", at + 1), "is listed twice"))
}

pub(crate) fn validate(settings: &Settings) -> Result<(), Invalid> {
    require(settings.duration.0 >= Duration::from_secs(1), "duration", "must be at least 1s")?;
    cluster(&settings.cluster)?;
    if let Some(system) = &settings.system {
        let unused = "applies only to nodes of Stator that the experiment starts; remove it, or remove [system]";
        require(settings.cluster == Cluster::default(), "cluster", unused)?;
        require(settings.table == Table::default(), "table", unused)?;
        system.validate().map_err(|invalid| Invalid { path: format!("system.{}", invalid.path), ..invalid })?;
    }
    let sites: Vec<String> = settings.sites().into_iter().map(|site| site.name).collect();
    network(settings, &sites)?;
    table(settings)?;
    workload(settings, &sites)?;
    require(settings.faults.len() <= FAULTS_MAX, "fault", format_args!("at most {FAULTS_MAX} are allowed"))?;
    for (at, fault) in settings.faults.iter().enumerate() {
        let path = format!("fault.{}", at + 1);
        fault_keys(fault, &path)?;
        fault_target(settings, fault, &path)?;
        fault_time(settings, at, &path)?;
    }
    Ok(())
}

fn cluster(cluster: &Cluster) -> Result<(), Invalid> {
    let Cluster { regions, zones, nodes, flags } = cluster;
    require((1..=REGIONS_MAX).contains(&regions.len()), "cluster.regions", format_args!("give 1 to {REGIONS_MAX}"))?;
    within(*nodes, 1..=NODES_MAX, "cluster.nodes")?;
    require(zones.is_empty() || regions.len() == 1, "cluster.zones", "give several zones or several regions")?;
    require(zones.len() <= *nodes, "cluster.zones", format_args!("each needs a node, but cluster.nodes is {nodes}"))?;
    for (names, path) in [(regions, "cluster.regions"), (zones, "cluster.zones")] {
        distinct(names, path)?;
        for (number, name) in (1..).zip(names) {
            let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            let is_name = (1..=40).contains(&name.len()) && name.bytes().all(is_allowed);
            require(is_name, format_args!("{path}.{number}"), "must be 1 to 40 lowercase letters, digits or hyphens")?;
        }
    }
    for (name, value) in flags {
        let path = format!("cluster.flags.{name}");
        require(!RESERVED_FLAGS.contains(&name.as_str()), &path, "the experiment sets this flag itself")?;
        require(!value.is_array() && !value.is_table(), &path, "must be a string, a number or a Boolean")?;
    }
    Ok(())
}

impl System {
    /// Checks that each node can be reached. The path of an error starts at `node`.
    pub fn validate(&self) -> Result<(), Invalid> {
        require((1..=NODES_MAX).contains(&self.nodes.len()), "node", format_args!("give 1 to {NODES_MAX}"))?;
        for (number, node) in (1..).zip(&self.nodes) {
            let has_port = node.command.iter().any(|word| word.contains("{port}"));
            let is_address = |endpoint: &String| {
                let parts = endpoint.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains('/'));
                parts.is_some_and(|(_, port)| port.parse::<u16>().is_ok())
            };
            let message = "give HOST:PORT, or a command that contains {port}";
            require(node.endpoint.as_ref().map_or(has_port, is_address), format!("node.{number}.endpoint"), message)?;
        }
        Ok(())
    }
}

fn network(settings: &Settings, sites: &[String]) -> Result<(), Invalid> {
    let network = &settings.network;
    let message = "describes the links between regions or zones; give several of either in [cluster]";
    require(sites.len() > 1 || *network == Default::default(), "network", message)?;
    round_trip(Some(network.round_trip.0), "network")?;
    for (at, link) in network.links.iter().enumerate() {
        let path = format!("network.link.{}", at + 1);
        let between = format!("{path}.between");
        require(link.between.len() == 2, &between, "give two regions or zones")?;
        distinct(&link.between, &between)?;
        link.between.iter().try_for_each(|name| one_of(name, sites, &between))?;
        let mut earlier = network.links[..at].iter();
        let is_new = !earlier.any(|other| other.between.iter().all(|name| link.between.contains(name)));
        require(is_new, &between, "an earlier link has the same ends")?;
        require(link.round_trip.is_some() || link.bandwidth.is_some(), &path, "needs round_trip or bandwidth")?;
        round_trip(link.round_trip.map(|time| time.0), &path)?;
    }
    Ok(())
}

fn round_trip(time: Option<Duration>, parent: &str) -> Result<(), Invalid> {
    let message = format!("must be at most {}s", ROUND_TRIP_MAX.as_secs());
    require(time <= Some(ROUND_TRIP_MAX), format_args!("{parent}.round_trip"), message)
}

fn table(settings: &Settings) -> Result<(), Invalid> {
    let Table { consistency, partitions, replicas, cache } = settings.table;
    within(partitions, 1..=64, "table.partitions")?;
    require(matches!(replicas, 3 | 5), "table.replicas", "must be 3 or 5")?;
    require(replicas == 3 || settings.cluster.nodes >= 5, "table.replicas", "five replicas need five cluster.nodes")?;
    if consistency != Consistency::Eventual {
        require(settings.cluster.regions.len() == 3, "table.consistency", "needs exactly three cluster.regions")?;
        require(replicas == 3, "table.replicas", "a strongly consistent global table has one in each region")?;
        require(cache == Cache::Off, "table.cache", "must be off for a strongly consistent global table")?;
    }
    Ok(())
}

fn workload(settings: &Settings, sites: &[String]) -> Result<(), Invalid> {
    let workload = &settings.workload;
    let known = [&[KEY_VALUE], &stator_workloads::NAMES[..]].concat();
    require(!workload.names.is_empty(), "workload.names", "give at least one")?;
    distinct(&workload.names, "workload.names")?;
    for (number, name) in (1..).zip(&workload.names) {
        let path = format!("workload.names.{number}");
        one_of(name, &known, &path)?;
        let is_possible = settings.cluster.regions.len() == 1 || GLOBAL_WORKLOADS.contains(&name.as_str());
        require(is_possible, &path, format_args!("several regions can run only: {}", GLOBAL_WORKLOADS.join(", ")))?;
        let is_possible = name != "cached" || settings.table.cache == Cache::Off;
        require(is_possible, &path, "this workload sets the cache's levels itself; remove table.cache")?;
    }
    within(workload.rate, 1..=100_000, "workload.rate")?;
    within(workload.clients, 0..=CLIENTS_MAX, "workload.clients")?;
    for (site, clients) in &workload.clients_in {
        let path = format!("workload.clients_in.{site}");
        one_of(site, sites, &path)?;
        within(*clients, 0..=CLIENTS_MAX, &path)?;
        require(*clients == 0 || settings.witness() != Some(site.as_str()), &path, "a witness has no clients")?;
    }
    require(settings.sites().iter().any(|site| site.clients > 0), "workload.clients", "no replica has a client")?;
    let mix = workload.key_value;
    let is_used = workload.names.iter().any(|name| name == KEY_VALUE);
    require(is_used || mix == Mix::default(), "workload.key_value", "workload.names does not list key-value")?;
    require(mix.updates > 0 || mix.inserts > 0, "workload.key_value", "updates or inserts must be above 0")?;
    within(mix.keys, 1..=1_000_000, "workload.key_value.keys")?;
    within(mix.item_bytes, 0..=300_000, "workload.key_value.item_bytes")
}

/// Checks that the fault has the keys that its kind needs, and no others.
fn fault_keys(fault: &Fault, path: &str) -> Result<(), Invalid> {
    const TARGET: &[&str] = &["region", "zone", "nodes"];
    let (allowed, one_needed): (&[&str], &[&str]) = match fault.kind {
        FaultKind::Kill | FaultKind::Pause | FaultKind::Isolate => (&["for", "region", "zone", "nodes"], TARGET),
        FaultKind::Destroy => (&["region"], &["region"]),
        FaultKind::Slow => {
            (&["for", "region", "zone", "nodes", "round_trip", "bandwidth"], &["round_trip", "bandwidth"])
        }
        FaultKind::Clock => (&["for", "region", "zone", "nodes", "offset"], &["offset"]),
        FaultKind::Split | FaultKind::Merge => (&["for"], &[]),
        FaultKind::Command => (&["for", "inject", "heal"], &["inject"]),
    };
    let keys = [
        ("for", fault.duration.is_some()),
        ("region", fault.region.is_some()),
        ("zone", fault.zone.is_some()),
        ("nodes", fault.nodes.is_some()),
        ("round_trip", fault.round_trip.is_some()),
        ("bandwidth", fault.bandwidth.is_some()),
        ("offset", fault.offset.is_some()),
        ("inject", fault.inject.is_some()),
        ("heal", fault.heal.is_some()),
    ];
    let given: Vec<&str> = keys.into_iter().filter_map(|(key, is_given)| is_given.then_some(key)).collect();
    let kind = fault.kind.name();
    for key in &given {
        let message = format!("the fault {kind} takes only: at, {}", allowed.join(", "));
        require(allowed.contains(key), format_args!("{path}.{key}"), message)?;
    }
    let is_complete = one_needed.is_empty() || one_needed.iter().any(|key| given.contains(key));
    require(is_complete, path, format_args!("the fault {kind} needs {}", one_needed.join(" or ")))?;
    round_trip(fault.round_trip.map(|time| time.0), path)?;
    let is_small = fault.offset.is_none_or(|offset| offset.seconds.abs() <= OFFSET_SECONDS_MAX);
    require(is_small, format_args!("{path}.offset"), "must be at most 4m, or the nodes would refuse signatures")
}

fn fault_target(settings: &Settings, fault: &Fault, path: &str) -> Result<(), Invalid> {
    let Cluster { regions, zones, .. } = &settings.cluster;
    let (nodes, kind_path) = (settings.nodes(), format!("{path}.kind"));
    if let Some(system) = &settings.system {
        let is_process_fault = matches!(fault.kind, FaultKind::Kill | FaultKind::Pause);
        let is_possible = fault.kind == FaultKind::Command || is_process_fault && system.is_managed();
        let message = "[system] allows the fault command, and also kill and pause if each node has a command";
        require(is_possible, &kind_path, message)?;
    }
    if let Some(region) = &fault.region {
        one_of(region, regions, format_args!("{path}.region"))?;
    }
    if let Some(zone) = &fault.zone {
        require(!zones.is_empty(), format_args!("{path}.zone"), "[cluster] has no zones")?;
        one_of(zone, zones, format_args!("{path}.zone"))?;
    }
    for number in fault.nodes.iter().flatten() {
        require(fault.region.is_some() || regions.len() == 1, path, "give the region of these nodes")?;
        within(*number, 1..=nodes.len() / regions.len(), &format!("{path}.nodes"))?;
    }
    let affected = settings.nodes_of(fault).len();
    require(affected > 0, path, "no node matches")?;
    match fault.kind {
        FaultKind::Isolate => require(affected < nodes.len(), path, "no other node is left to be isolated from"),
        FaultKind::Slow => {
            let has_links = affected < nodes.len() || settings.sites().len() > 1;
            require(has_links, path, "give the nodes whose links are slow, or several regions or zones in [cluster]")
        }
        FaultKind::Destroy => {
            let destroyed = settings.faults.iter().filter(|other| other.kind == FaultKind::Destroy).count();
            let has_majority = settings.table.consistency == Consistency::Eventual || destroyed == 1;
            let is_readable = has_majority && !settings.surviving_regions().is_empty();
            require(is_readable, path, "too few regions would be left to read the tables at the end")
        }
        _ => Ok(()),
    }
}

fn fault_time(settings: &Settings, at: usize, path: &str) -> Result<(), Invalid> {
    let (fault, duration) = (&settings.faults[at], settings.duration);
    let end = settings.end_of(fault);
    require(fault.at < duration, format_args!("{path}.at"), format_args!("must be before the end at {duration}"))?;
    require(end > fault.at.0, format_args!("{path}.for"), "must be above 0s")?;
    require(end <= duration.0, format_args!("{path}.for"), format_args!("lasts beyond the end at {duration}"))?;
    // Healing one such fault would also undo the other.
    let stops = |kind| matches!(kind, FaultKind::Kill | FaultKind::Pause | FaultKind::Destroy);
    let nodes = settings.nodes_of(fault);
    for (number, other) in (1..).zip(&settings.faults[..at]) {
        let conflicts = (stops(fault.kind) && stops(other.kind) || [fault.kind, other.kind] == [FaultKind::Clock; 2])
            && fault.at.0 < settings.end_of(other)
            && other.at.0 < end
            && settings.nodes_of(other).iter().any(|node| nodes.contains(node));
        require(!conflicts, format_args!("{path}.at"), format_args!("overlaps fault {number} on the same node"))?;
    }
    Ok(())
}
