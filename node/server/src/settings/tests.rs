use super::*;
use std::{fs, path::Path};

fn parse(line: &str) -> Result<Cli, String> {
    read(line.split_whitespace().map(OsString::from)).map_err(|error| error.to_string())
}

fn start(line: &str) -> StartSettings {
    match parse(line).expect("the line is right").command {
        Command::Start(settings) => *settings,
        other => panic!("{other:?}"),
    }
}

fn file(directory: &Path, text: &str) -> String {
    let path = directory.join("stator.toml");
    fs::write(&path, text).expect("the directory is writable");
    path.display().to_string()
}

#[test]
fn the_definition_is_sound() {
    help::definition().debug_assert();
}

/// The texts of `-h` and `--help` of a command and of all below it.
fn helps(command: &mut clap::Command, told: &mut Vec<(String, String, String)>) {
    let name = command.get_bin_name().unwrap_or_default().to_owned();
    told.push((name, command.render_help().to_string(), command.render_long_help().to_string()));
    command.get_subcommands_mut().for_each(|command| helps(command, told));
}

#[test]
fn help_fits_a_terminal() {
    let mut told = Vec::new();
    let mut definition = help::definition();
    definition.build();
    helps(&mut definition, &mut told);
    for (name, short, long) in &told {
        let wide: Vec<&str> = short.lines().chain(long.lines()).filter(|line| line.chars().count() > 80).collect();
        assert!(wide.is_empty(), "{name}: {wide:#?}");
    }
    for name in ["stator dev", "stator start"] {
        let (_, short, long) = told.iter().find(|(of, ..)| of == name).expect("it is a command");
        assert!(short.lines().count() <= 24, "{short}");
        assert!(short.contains("Examples") && !short.contains("--zone") && !short.contains("--memory"), "{short}");
        assert!(long.contains("--memory") && long.contains("--throttling"), "{long}");
    }
}

#[test]
fn each_flag_of_a_node_has_the_variable_that_help_promises() {
    let definition = help::definition();
    for command in ["dev", "start"].map(|name| definition.find_subcommand(name).expect("it is a command")) {
        for argument in command.get_arguments() {
            let flag = argument.get_long().expect("all are flags");
            let variable = format!("STATOR_{}", flag.to_uppercase().replace('-', "_"));
            assert_eq!(argument.get_env().and_then(|name| name.to_str()), Some(&*variable), "{flag}");
        }
    }
}

#[test]
fn a_flag_beats_the_file_and_the_file_beats_the_default() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = file(
        directory.path(),
        "data = '/srv/a'\nlisten = '127.0.0.1:1'\nmemory = '1GiB'\npartitions = 7\ndurability = 'relaxed'\nzone = 'z'\nthrottling = 'enforce'\nttl-changes = 'unlimited'",
    );
    let settings = start(&format!("stator start --config {config} --listen 127.0.0.1:2"));
    assert_eq!(settings.listen.port(), 2);
    assert_eq!(settings.data, Path::new("/srv/a"));
    assert_eq!(settings.memory, Some(Size(1 << 30)));
    assert_eq!((settings.partitions, settings.durability), (Some(7), Durability::Relaxed));
    assert_eq!((settings.zone.as_str(), settings.capacity.throttling), ("z", Throttling::Enforce));
    assert_eq!(settings.expiry.ttl_changes, TtlChanges::Unlimited);
    assert_eq!(settings.peer_listen.port(), 8100, "what nobody says keeps its default");
}

#[test]
fn web_pages_are_listed_by_flags_or_in_one_text() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = file(directory.path(), "data = 'd'\nallow-origin = 'https://a.example,http://b.example:80'");
    let listed = |line: String| start(&line).browsers.allow_origin;
    assert_eq!(listed(format!("stator start --config {config}")), ["https://a.example", "http://b.example:80"]);
    assert_eq!(
        listed("stator start --data d --allow-origin * --allow-origin https://A.example".into()),
        ["*", "https://a.example"]
    );
    assert!(listed("stator start --data d".into()).is_empty());
}

#[test]
fn a_file_can_switch_something_on() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = file(directory.path(), "ephemeral = true");
    let Command::Dev(settings) = parse(&format!("stator dev --config {config}")).expect("right").command else {
        panic!("not dev")
    };
    assert!(settings.ephemeral);
}

#[test]
fn of_a_data_directory_and_none_the_flag_counts() {
    let directory = tempfile::tempdir().expect("a directory");
    for (text, flag, is_ephemeral) in [("ephemeral = true", "--data d", false), ("data = 'd'", "--ephemeral", true)] {
        let cli = parse(&format!("stator dev {flag} --config {}", file(directory.path(), text))).expect("right");
        assert!(matches!(cli.command, Command::Dev(settings) if settings.ephemeral == is_ephemeral), "{flag}");
    }
}

#[test]
fn what_is_wrong_in_a_file_is_named() {
    let directory = tempfile::tempdir().expect("a directory");
    let check = |text: &str, words: &[&str]| {
        let config = file(directory.path(), text);
        let error = parse(&format!("stator start --config {config} --data d")).expect_err(text);
        assert!(error.contains("stator.toml") && words.iter().all(|word| error.contains(word)), "{error}");
    };
    check("lisen = '127.0.0.1:1'", &["`lisen` is no setting", "listen"]);
    check("config = 'x'", &["`config` is no setting"]);
    check("memory = 'much'", &["`memory`", "much"]);
    check("partitions = 0", &["`partitions`"]);
    check("zone = ['a']", &["`zone` must be a text"]);
    check("zone", &[]);
    let missing = parse("stator start --data d --config /nowhere/x.toml").expect_err("missing");
    assert!(missing.contains("/nowhere/x.toml"), "{missing}");
}

#[test]
fn wrong_values_are_refused() {
    for line in [
        "stator start",
        "stator start --data d --memory lots",
        "stator start --data d --stream-quota 0",
        "stator start --data d --listen nonsense",
        "stator start --data d --listen 8010",
        "stator start --data d --listen :8010",
        "stator start --data d --join 8100",
        "stator start --data d --region US",
        "stator start --data d --account-id 12",
        "stator start --data d --partitions 1025",
        "stator start --data d --threads 0",
        "stator start --data d --root-access-key short",
        "stator start --data d --durability none",
        "stator start --data d --throttling perhaps",
        "stator start --data d --ttl-changes daily",
        "stator start --data d --allow-origin app.example",
        "stator start --data d --allow-origin https://app.example/",
        "stator dev --ephemeral --data d",
        "stator keys",
        "stator logs",
        "stator nodes remove x",
        "stator join-secret --uses 0",
        "stator join-secret --expires soon",
        "stator join-secret --expires 0s",
        "stator join-secret revoke",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn functions_run_as_the_operator_says() {
    let said = |line: &str| {
        let mut runner = stator_functions::RunnerSettings::new("d".into());
        start(&format!("stator start --data d {line}")).functions.guarded(vec![]).adjust(&mut runner);
        runner
    };
    let own = said("--functions-sandbox best-effort --functions-memory 3GiB --functions-python /opt/python");
    assert_eq!((own.sandbox, own.memory_max_mb), (stator_functions::SandboxMode::BestEffort, 3 << 10));
    assert_eq!((own.python.as_deref(), own.node), (Some(Path::new("/opt/python")), None));
    let default = stator_functions::RunnerSettings::new("d".into());
    assert_eq!(
        (said("").sandbox, said("").memory_max_mb),
        (stator_functions::SandboxMode::Required, default.memory_max_mb)
    );
}
