//! A `stator` process that a test can stop, kill, pause and restart.

use crate::{deadline::eventually, http, program};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, OpenOptions},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU16, Ordering},
    },
};

/// Ports for test nodes. They are below the ephemeral range, so that an outgoing connection cannot take the port of a
/// stopped node.
const PORTS: std::ops::Range<u16> = 11_000..32_000;
static NEXT_PORT: AtomicU16 = AtomicU16::new(0);
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// The addresses on which a node listens.
#[derive(Clone, Debug)]
pub struct Ports {
    /// HOST:PORT for clients.
    pub clients: String,
    /// HOST:PORT for other nodes.
    pub peers: String,
}

/// Reserves two loopback TCP ports for the lifetime of this process, even while the node that listens on them is down.
/// The process holds the UDP ports with the same numbers, which makes other tests skip them.
pub fn free_ports() -> Ports {
    let port_count = PORTS.end - PORTS.start;
    let begin = (std::process::id() % u32::from(port_count)) as u16;
    let mut free = (0..port_count).filter_map(|_| {
        let step = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
        let port = PORTS.start + (u32::from(begin) * 7 + u32::from(step)).rem_euclid(u32::from(port_count)) as u16;
        let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        CLAIMS.lock().unwrap_or_else(PoisonError::into_inner).push(claim);
        Some(format!("127.0.0.1:{port}"))
    });
    let mut next = || free.next().expect("some port is free");
    Ports { clients: next(), peers: next() }
}

#[derive(Debug)]
pub struct Node {
    pub data: PathBuf,
    pub ports: Ports,
    /// Command prefix for running the node, for example in another network namespace.
    wrapper: Vec<String>,
    arguments: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
}

impl Node {
    /// Creates a node without starting it. `arguments` are appended after the data directory and the listen addresses.
    pub fn new(data: PathBuf, ports: Ports, arguments: Vec<String>) -> Node {
        let log = data.with_extension("log");
        Node { data, ports, wrapper: Vec::new(), arguments, log, child: None }
    }

    pub fn wrapped(mut self, wrapper: Vec<String>) -> Node {
        self.wrapper = wrapper;
        self
    }

    /// Makes all later starts of this node join the cluster through the node at `peer`.
    pub fn join(&mut self, peer: &str, secret_file: Option<&Path>) {
        self.arguments.extend(["--join", peer].map(str::to_owned));
        if let Some(secret_file) = secret_file {
            let secret_file = secret_file.to_str().expect("test paths are valid UTF-8");
            self.arguments.extend(["--join-secret-file", secret_file].map(str::to_owned));
        }
    }

    /// Spawns `stator start` for this node, without waiting until it is ready.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "the node is already running");
        let program = program::path();
        let mut command = match self.wrapper.split_first() {
            None => Command::new(program),
            Some((wrapper, arguments)) => {
                let mut command = Command::new(wrapper);
                command.args(arguments).arg(program);
                command
            }
        };
        program::without_settings(&mut command);
        command.arg("start").arg("--data").arg(&self.data);
        command.args(["--listen", &self.ports.clients, "--peer-listen", &self.ports.peers]).args(&self.arguments);
        let log = OpenOptions::new().create(true).append(true).open(&self.log).expect("open the node's log file");
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("duplicate the log file handle")).stderr(log);
        self.child = Some(command.spawn().expect("spawn stator"));
    }

    /// Waits until the node reports that it is ready.
    pub fn ready(&mut self) {
        let address = self.ports.clients.clone();
        eventually(format!("readiness of {address}"), || {
            assert!(self.is_running(), "the node has exited: {}", self.log_output());
            http::get(&address, "/readyz").is_ok_and(|reply| reply.status == 200).then_some(())
        });
    }

    pub fn restart(&mut self) {
        self.start();
        self.ready();
    }

    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().expect("poll the node process").is_none())
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node is running").id()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may already have exited. SIGKILL also works on a paused process.
            let _ = child.kill();
            child.wait().expect("wait for the node process");
        }
    }

    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Stops the node with SIGTERM, and asserts that it exits successfully.
    pub fn stop(&mut self) {
        self.signal(Signal::TERM);
        let status = self.wait_for_exit();
        assert!(status.success(), "{status}: {}", self.log_output());
    }

    /// Waits for the process to exit, and returns its exit status.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let child = self.child.as_mut().expect("the node was started");
        let status = eventually("the node to exit", || child.try_wait().expect("poll the node process"));
        self.child = None;
        status
    }

    /// Returns the node's complete log output since its first start.
    pub fn log_output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the output of `stator status --json`, or `None` if the node does not respond or is still starting.
    pub fn status(&self) -> Option<serde_json::Value> {
        let output = self.administer(&["status", "--json", "--partitions"]);
        serde_json::from_slice(&output.stdout).ok().filter(|status: &serde_json::Value| status["nodes"].is_array())
    }

    /// Runs an admin subcommand of `stator` against this node.
    pub fn administer(&self, arguments: &[&str]) -> std::process::Output {
        program::stator(arguments).arg("--data").arg(&self.data).output().expect("run stator")
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw).expect("PIDs are positive");
        kill_process(pid, signal).expect("signal the node process");
    }

    pub(crate) fn show_log(&self) {
        let output = self.log_output();
        let lines: Vec<&str> = output.lines().collect();
        let last = lines.get(lines.len().saturating_sub(20)..).unwrap_or_default();
        eprintln!("--- last log lines of {}:\n{}", self.data.display(), last.join("\n"));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
