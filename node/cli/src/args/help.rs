//! Help texts (`-h` and `--help`) for the commands that run a node. Every line fits in 80 columns.

use super::Cli;
use clap::{Arg, Command, CommandFactory};

/// The flags that `-h` shows; `--help` shows all.
const SHORT_HELP_FLAGS: [(&str, &[&str]); 3] = [
    ("dev", &["data", "ephemeral", "listen", "enforce_policies", "region", "account_id"]),
    ("start", &["data", "listen", "peer_listen", "join"]),
    ("accelerator", &["data", "join", "join_secret_file", "peer_listen", "accelerator"]),
];

/// The new and old names of renamed environment variables. The old names still work, so that a node keeps its settings
/// after an upgrade.
const RENAMED_VARIABLES: [(&str, &str); 2] = [
    ("STATOR_VERIFY_INTERVAL", "STATOR_VERIFY_EVERY"),
    ("STATOR_FUNCTIONS_RETRY_DELAY", "STATOR_FUNCTIONS_RETRY_WAIT"),
];

pub const DEV_EXAMPLES: &str = "\
Examples:
  stator dev
  stator dev --ephemeral --listen 127.0.0.1:8001";

pub const START_EXAMPLES: &str = "Examples (start a cluster, then add a second node on the same machine):
  stator start --data one
  stator start --data two --listen 127.0.0.1:8001 \\
    --peer-listen 127.0.0.1:8101 --join 127.0.0.1:8100";

pub const ACCELERATOR_EXAMPLES: &str = "Example (run next to an application, with the cluster on another machine):
  stator accelerator --data cache --join db.example:8100 \\
    --join-secret-file secret --peer-listen 0.0.0.0:8100";

/// Footer of `stator dev --help`. It explains environment variables once, instead of next to every flag.
pub const DEV_MORE: &str = "Every flag can also be set by a variable (STATOR_LISTEN for --listen) or in the
--config file. Flags override variables, which override the file.";

pub const START_MORE: &str = "Every flag can also be set by a variable (STATOR_PEER_LISTEN for --peer-listen)
or in the --config file. Flags override variables, and variables override
the file.

Pass secrets in files or variables, because other users can see flags:
  STATOR_ROOT_SECRET_KEY  instead of --root-secret-key-file
  STATOR_JOIN_SECRET      instead of --join-secret-file
  STATOR_ARCHIVE_KEY      instead of --archive-key-file";

/// Footer of `stator logs --help`, for users who are looking for the node's own log rather than a function's.
pub const LOGS_MORE: &str = "\
The log of a node itself is the standard error output of `stator start` or
`stator dev`; under systemd `journalctl -u stator` shows it.";

/// Returns the clap definition of the command line.
pub fn definition() -> Command {
    SHORT_HELP_FLAGS.iter().fold(Cli::command(), |command, (name, first)| {
        command.mut_subcommand(name, |command| {
            command.mut_args(|argument| {
                let is_first = first.contains(&argument.get_id().as_str());
                with_old_variable(argument).hide_short_help(!is_first).hide_env(true)
            })
        })
    })
}

/// Makes `argument` read the old name of its environment variable if only that name is set.
fn with_old_variable(argument: Arg) -> Arg {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    for (new, old) in RENAMED_VARIABLES {
        if argument.get_env().is_some_and(|name| name == new) && !is_set(new) && is_set(old) {
            return argument.env(old);
        }
    }
    argument
}
