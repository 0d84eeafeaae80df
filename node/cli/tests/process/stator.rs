//! Test helpers that run `stator` processes on free ports and kill them when the test ends.

use stator_launcher::{Process, Signal};
use std::{
    io::{BufRead, BufReader, Read},
    path::Path,
    process::{ChildStdout, Command, Output, Stdio},
    time::{Duration, Instant},
};

/// Timeout for any condition that a test waits for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds a `stator` command with all inherited `STATOR_` environment variables removed.
pub fn command(arguments: &[&str]) -> Command {
    let mut command = stator_launcher::command([env!("CARGO_BIN_EXE_stator")]);
    command.args(arguments);
    command
}

/// Runs a `stator` command to completion.
pub fn run(arguments: &[&str]) -> Output {
    command(arguments).output().expect("run stator")
}

/// Runs a command, asserts that it succeeds, and returns its stdout.
pub fn run_ok(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is valid UTF-8")
}

/// Runs a command, asserts that it fails with the given exit code, and returns its stderr.
pub fn run_failing(arguments: &[&str], code: i32) -> String {
    let output = run(arguments);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {stderr}");
    assert!(stderr.starts_with("error: ") && !stderr.contains("panicked"), "{stderr}");
    stderr
}

/// A running `stator` node process, which is killed on drop.
pub struct Stator {
    process: Process,
    stdout: BufReader<ChildStdout>,
    /// The node's client address, as HOST:PORT.
    pub endpoint: String,
}

impl Stator {
    pub fn dev(data: &Path) -> Stator {
        Stator::spawn(command(&["dev", "--listen", "127.0.0.1:0", "--data", text(data)]))
    }

    pub fn start(data: &Path, more: &[&str]) -> Stator {
        let ports = ["start", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data", text(data)];
        Stator::spawn(command(&[&ports, more].concat()))
    }

    fn launch(mut command: Command) -> Stator {
        command.stdout(Stdio::piped());
        let mut process = Process::new(command, None);
        process.start().expect("run stator");
        let stdout = BufReader::new(process.take_stdout().expect("the output is piped"));
        Stator { process, stdout, endpoint: String::new() }
    }

    /// Spawns the command and waits until the node prints the address that it serves.
    pub fn spawn(command: Command) -> Stator {
        let mut stator = Stator::launch(command);
        let line = stator.line_with("serves DynamoDB's API");
        let address = line.split_whitespace().find_map(|word| word.split_once("://"));
        stator.endpoint = address.unwrap_or_else(|| panic!("no address in {line:?}")).1.to_owned();
        stator
    }

    /// Spawns the command and waits until the node reports that it is serving in `log`, the file that receives its
    /// stderr.
    pub fn spawn_logging(command: Command, log: &Path) -> Stator {
        let stator = Stator::launch(command);
        eventually("the node has started", || {
            std::fs::read_to_string(log).expect("the read succeeds").contains("serves DynamoDB's API")
        });
        stator
    }

    pub fn id(&self) -> u32 {
        self.process.pid().expect("the node is running")
    }

    /// Reads the node's stdout up to the next line that contains `text`, and returns that line.
    pub fn line_with(&mut self, text: &str) -> String {
        let mut line = String::new();
        while !line.contains(text) {
            line.clear();
            assert!(
                self.stdout.read_line(&mut line).expect("the read succeeds") > 0,
                "the node's stdout closed without printing {text:?}"
            );
        }
        line.trim_end().to_owned()
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("signal the node");
    }

    /// Waits for the process to exit. Returns its exit code and the unread rest of its stdout.
    pub fn wait_for_exit(mut self) -> (Option<i32>, String) {
        let mut status = None;
        eventually("the node has exited", || {
            status = self.process.exit_status();
            status.is_some()
        });
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).expect("the read succeeds");
        (status.and_then(|status| status.code()), rest)
    }

    /// Kills the process with SIGKILL.
    pub fn crash(mut self) {
        self.process.kill();
    }
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("test paths are valid UTF-8")
}

/// Waits until `condition` holds.
pub fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
