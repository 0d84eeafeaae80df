//! Derives the proxies' rules from an experiment's links and its active faults.

use crate::cluster::proxy_number;
use stator_experiment::{FaultKind, NodeId, Settings};
use stator_links::{Bandwidth, Endpoint, Rule};
use std::collections::BTreeMap;

/// Returns the rule for each direction between two nodes. `active` has the indexes of the faults that are in effect.
pub fn rules(settings: &Settings, active: &[usize]) -> BTreeMap<(Endpoint, Endpoint), Rule> {
    let nodes = settings.nodes();
    let targets: Vec<_> = active.iter().map(|at| (*at, settings.nodes_of(&settings.faults[*at]))).collect();
    let endpoint = |node: &NodeId| Endpoint::Node(proxy_number(node.region, node.index));
    let (mut rules, mut links) = (BTreeMap::new(), BTreeMap::new());
    for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
        let sites = (settings.site_of(*from), settings.site_of(*to));
        let is_remote = sites.0 != sites.1;
        let (mut round_trip, mut bandwidth) =
            if is_remote { settings.network.between(sites.0, sites.1) } else { Default::default() };
        // Within a site, the two directions of a slow link differ only in whether they leave the fault's nodes.
        let (mut blocked, mut leaves) = (false, false);
        for (at, inside) in &targets {
            let fault = &settings.faults[*at];
            let crosses = inside.contains(from) != inside.contains(to);
            match fault.kind {
                FaultKind::Isolate | FaultKind::Destroy => blocked |= crosses,
                FaultKind::Slow if crosses || is_remote && inside.len() == nodes.len() => {
                    round_trip = fault.round_trip.unwrap_or(round_trip);
                    bandwidth = fault.bandwidth.or(bandwidth);
                    leaves = !is_remote && inside.contains(from);
                }
                _ => {}
            }
        }
        let next = 2 * links.len();
        let link = *links.entry(sites).or_insert(next) + usize::from(leaves);
        let bandwidth = bandwidth.map(|limit| Bandwidth { link, bits_per_second: limit.bits_per_second });
        let rule = Rule { blocked, delay: round_trip.0 / 2, bandwidth, ..Rule::default() };
        rules.insert((endpoint(from), endpoint(to)), rule);
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_experiment::Experiment;

    const FILE: &str = "title = 't'\nduration = '9s'
        cluster = {regions = ['a', 'b', 'c'], nodes = 2}
        network = {round_trip = '80ms', bandwidth = '1Mbit/s'}
        fault = [{at = '1s', kind = 'isolate', region = 'a'}, {at = '1s', kind = 'slow', round_trip = '1s'}]";

    fn rule(active: &[usize], from: (usize, usize), to: (usize, usize)) -> Rule {
        let experiment = Experiment::parse(FILE, |_| Ok(())).expect("valid");
        let endpoint = |(region, index)| Endpoint::Node(proxy_number(region, index));
        rules(&experiment.runs[0].settings, active)[&(endpoint(from), endpoint(to))]
    }

    #[test]
    fn nodes_of_two_regions_share_a_delayed_link_for_each_direction() {
        let first = rule(&[], (0, 0), (2, 0));
        assert_eq!((first.delay.as_millis(), first.blocked), (40, false));
        assert_eq!(first, rule(&[], (0, 1), (2, 1)));
        assert_ne!(first.bandwidth, rule(&[], (2, 0), (0, 0)).bandwidth);
        assert_ne!(first.bandwidth, rule(&[], (0, 0), (1, 0)).bandwidth);
    }

    #[test]
    fn overlapping_faults_both_apply_and_spare_the_traffic_within_a_region() {
        assert!(rule(&[0, 1], (0, 1), (1, 0)).blocked && rule(&[0, 1], (2, 0), (0, 0)).blocked);
        let others = rule(&[0, 1], (1, 0), (2, 1));
        assert_eq!((others.delay.as_millis(), others.blocked), (500, false));
        assert_eq!(rule(&[0, 1], (0, 0), (0, 1)), Rule::default());
    }
}
