use super::*;
use std::{fs, path::Path, time::Duration};

const HEAD: &str = "title = 't'\nduration = '20s'\n";
const THREE_REGIONS: &str = "[cluster]\nregions = ['a', 'b', 'c']\nnodes = 1\n";

fn parse(rest: &str) -> Result<Experiment, Error> {
    Experiment::parse(&format!("{HEAD}{rest}"), |_| Ok(()))
}

/// Asserts that the error is at the `^` in `rest`, and contains `words`.
fn assert_refused(rest: &str, words: &str) {
    let text = format!("{HEAD}{rest}");
    let expected = Error::at(&text, text.find('^').expect("the place is marked")..0, "");
    let error = parse(&rest.replace('^', "")).expect_err(rest);
    assert_eq!((error.line, error.column), (expected.line, expected.column), "{error}");
    assert!(error.message.contains(words), "{error}");
}

#[test]
fn all_shipped_experiments_are_valid() {
    let folder = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/experiments"))
        .expect("the folder exists");
    let mut paths: Vec<_> = folder.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    assert!(paths.len() >= 5);
    for path in paths {
        let parsed = Experiment::parse(&fs::read_to_string(&path).expect("readable"), |_| Ok(()));
        parsed.unwrap_or_else(|error| panic!("{}:{error}", path.display()));
    }
}

#[test]
fn vary_makes_a_run_for_each_value_and_replaces_or_adds_the_setting() {
    let vary = "[vary]\nsetting = 'table.cache'\nvalues = ['off', 'dax']\n";
    for table in ["", "[table]\ncache = 'fresh'\n"] {
        let runs = parse(&format!("{table}{vary}")).expect("valid").runs;
        let found: Vec<_> = runs.iter().map(|run| (run.label.as_str(), run.settings.table.cache)).collect();
        assert_eq!(found, [("off", Cache::Off), ("dax", Cache::Dax)]);
    }
    let fault = "[[fault]]\nkind = 'clock'\nat = '1s'\n[vary]\nsetting = 'fault.1.offset'\nvalues = ['-1500ms']";
    assert_eq!(parse(fault).expect("valid").runs[0].settings.faults[0].offset, Some(Offset { seconds: -1.5 }));
}

#[test]
fn sites_are_zones_or_regions_and_a_witness_has_no_clients() {
    let sites = |rest: &str| {
        let sites = parse(rest).expect("valid").runs[0].settings.sites();
        sites.iter().map(|site| format!("{} {} {}", site.name, site.nodes.len(), site.clients)).collect::<Vec<_>>()
    };
    assert_eq!(sites("[cluster]\nzones = ['x', 'y']\n[workload]\nclients_in.y = 1"), ["x 2 6", "y 1 1"]);
    let witness = format!("{THREE_REGIONS}[table]\nconsistency = 'strong-with-witness'");
    assert_eq!(sites(&witness), ["a 1 6", "b 1 6", "c 1 0"]);
}

#[test]
fn link_overrides_only_its_own_keys_in_both_directions() {
    let network = "[network]\nround_trip = '80ms'\n[[network.link]]\nbetween = ['c', 'a']\nbandwidth = '1.5Mbit/s'";
    let network = parse(&format!("{THREE_REGIONS}{network}")).expect("valid").runs.remove(0).settings.network;
    let time = Time(Duration::from_millis(80));
    assert_eq!(network.between("a", "c"), (time, Some(Bandwidth { bits_per_second: 1_500_000 })));
    assert_eq!(network.between("a", "b"), (time, None));
}

#[test]
fn malformed_file_is_refused_with_the_place_of_the_mistake() {
    let cases = [
        ("^colour = 1", "unknown field `colour`"),
        ("[cluster]\n^node = 3", "unknown field `node`"),
        ("[cluster]\nnodes = ^'three'", "invalid type"),
        ("[cluster]\nnodes = ^8", "cluster.nodes: must be 1 to 7"),
        ("[cluster]\nregions = ['a', ^'a']", "listed twice"),
        ("[cluster.flags]\ndata = ^'/tmp'", "sets this flag itself"),
        ("warm_up = ^'soon'", "not a time"),
        ("^[network]\nround_trip = '1ms'", "several of either"),
        ("[network]\nbandwidth = ^'5MB'", "not a bandwidth"),
        ("[table]\nconsistency = ^'strong'", "exactly three"),
        ("[table]\nreplicas = ^5", "five cluster.nodes"),
        ("[workload]\nnames = ['register', ^'regster']", "is not one of: key-value, register"),
        ("[workload]\nclients = ^0", "no replica has a client"),
        ("[[fault]]\nat = '1s'\nkind = ^'flood'", "unknown variant"),
        ("^[[fault]]\nat = '1s'\nkind = 'kill'", "needs region or zone or nodes"),
        ("[[fault]]\nat = '1s'\nkind = 'split'\noffset = ^'1s'", "takes only: at, for"),
        ("[[fault]]\nat = '1s'\nkind = 'kill'\nnodes = ^[4]", "must be 1 to 3"),
        ("[[fault]]\nat = ^'20s'\nkind = 'split'", "before the end at 20s"),
        ("[[fault]]\nat = '15s'\nfor = ^'6s'\nkind = 'split'", "beyond the end"),
        ("^[[fault]]\nat = '1s'\nkind = 'destroy'\nregion = 'us-east-1'", "too few regions"),
        ("fault = [{at = '1s', kind = 'kill', nodes = [1]}, {at = ^'9s', kind = 'pause', nodes = [1]}]", "overlaps"),
        ("[system]\nname = 'x'\n[[system.node]]\nendpoint = ^'http://a:1'", "give HOST:PORT"),
        (
            "system = {name = 'x', node = [{endpoint = 'a:1'}]}\nfault = [{at = '1s', kind = ^'split'}]",
            "[system] allows",
        ),
        ("[vary]\nsetting = ^'table.colour'\nvalues = [1]", "unknown field `colour`"),
        ("[vary]\nsetting = ^'fault.1.at'\nvalues = ['1s']", "names no setting"),
        ("[vary]\nsetting = 'cluster.nodes'\nvalues = ^[]", "give 1 to 6"),
        ("[vary]\nsetting = 'cluster.nodes'\nvalues = [3, ^3]", "listed twice"),
        ("[vary]\nsetting = 'cluster.nodes'\nvalues = [3, ^9]", "1 to 7 (in the run with cluster.nodes = 9)"),
    ];
    cases.into_iter().for_each(|(rest, words)| assert_refused(rest, words));
    assert_refused(&format!("{THREE_REGIONS}[workload]\nnames = [^'bank']"), "several regions can run only");
    assert_refused(&format!("{THREE_REGIONS}^[[network.link]]\nbetween = ['a', 'b']"), "needs round_trip or bandwidth");
    let witness = "[table]\nconsistency = 'strong-with-witness'\n[workload]\nclients_in.c = ^5";
    assert_refused(&format!("{THREE_REGIONS}{witness}"), "a witness has no clients");
}

#[test]
fn error_of_the_caller_shows_its_line_with_a_mark() {
    let refuse = |_: &Settings| Err(Invalid { path: "duration".to_owned(), message: "too long".to_owned() });
    let error = Experiment::parse(HEAD, refuse).expect_err("the caller refuses it");
    assert_eq!(error.to_string(), "2:12: duration: too long\n  duration = '20s'\n             ^");
}
