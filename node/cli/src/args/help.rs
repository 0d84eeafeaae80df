//! Help texts (`-h` and `--help`) for `stator` and the commands that run a node. Every line fits in 80 columns.

use super::Cli;
use clap::{Command, CommandFactory};

/// The headings of `stator --help` with their commands. clap can only print commands as one list.
pub(super) const COMMAND_GROUPS: [(&str, &[&str]); 7] = [
    ("Run Stator", &["dev", "demo", "start", "accelerator"]),
    ("Tables and data", &["import", "export", "migrate", "tail", "tables"]),
    ("Applications", &["logs", "runtimes", "apis", "workflows", "buckets", "faults"]),
    ("Monitoring", &["status", "insights", "usage", "bench"]),
    ("Cluster", &["nodes", "join-secret", "regions"]),
    ("Backups and recovery", &["backup", "restore", "archive", "check", "recover", "clone"]),
    ("Security", &["keys", "iam", "audit", "encryption", "ca"]),
];

/// The commands that `stator -h` shows.
const COMMON_COMMANDS: [&str; 8] = ["dev", "demo", "start", "status", "import", "migrate", "backup", "keys"];

/// The lists of commands take the place of `{before-help}`, which has a short and a long form.
const TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{options}{after-help}";

const SHORT_FOOTER: &str = "\
Start with `stator dev`, which prints how to connect DynamoDB clients.
`stator --help` lists all commands.";

const LONG_FOOTER: &str = "`stator COMMAND --help` describes a command and all its flags.";

/// The widths of the two columns in a list of commands.
const NAME_WIDTH: usize = 12;
const SUMMARY_WIDTH: usize = 65;

/// The flags that `-h` shows; `--help` shows all.
const SHORT_HELP_FLAGS: [(&str, &[&str]); 3] = [
    ("dev", &["data", "ephemeral", "listen", "region"]),
    ("start", &["data", "listen", "peer_listen", "join"]),
    ("accelerator", &["data", "join", "join_secret_file", "peer_listen", "accelerator"]),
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
  STATOR_SMTP_PASSWORD    instead of --smtp-password-file
  STATOR_JOIN_SECRET      instead of --join-secret-file
  STATOR_ARCHIVE_KEY      instead of --archive-key-file";

/// Footer of `stator logs --help`, for users who are looking for the node's own log rather than a function's.
pub const LOGS_MORE: &str = "\
The log of a node itself is the standard error output of `stator start` or
`stator dev`; under systemd `journalctl -u stator` shows it.";

/// Returns the clap definition of the command line.
pub fn definition() -> Command {
    let root = Cli::command();
    let common = command_list(&root, "Common commands", &COMMON_COMMANDS);
    let all = COMMAND_GROUPS.map(|(heading, names)| command_list(&root, heading, names)).join("\n\n");
    let root = root.help_template(TEMPLATE).before_help(common).before_long_help(all);
    let root = root.after_help(SHORT_FOOTER).after_long_help(LONG_FOOTER);
    SHORT_HELP_FLAGS.iter().fold(root, |command, (name, first)| {
        command.mut_subcommand(name, |command| {
            command.mut_args(|argument| {
                let is_first = first.contains(&argument.get_id().as_str());
                argument.hide_short_help(!is_first).hide_env(true)
            })
        })
    })
}

/// Formats a heading, and below it the named subcommands of `root` with their summaries.
fn command_list(root: &Command, heading: &str, names: &[&str]) -> String {
    let mut lines = vec![format!("{heading}:")];
    for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        let (mut name, mut summary) = (command.get_name(), String::new());
        for word in about.split_whitespace() {
            if summary.len() + word.len() >= SUMMARY_WIDTH {
                lines.push(format!("  {name:NAME_WIDTH$}{summary}"));
                (name, summary) = ("", String::new());
            }
            summary.extend([" ", word]);
        }
        lines.push(format!("  {name:NAME_WIDTH$}{summary}"));
    }
    lines.join("\n")
}
