//! Starts, signals and stops `stator` processes on this machine. The process tests, the chaos tests and `stator demo`
//! share this crate.

pub use rustix::process::Signal;

use rustix::process::{Pid, kill_process, kill_process_group};
use std::{
    env,
    ffi::{OsStr, OsString},
    fs::{self, OpenOptions},
    io,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, ExitStatus, Stdio},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

/// Ports for nodes. They are below the ephemeral range, so that an outgoing connection cannot take the port of a
/// stopped node.
const PORTS: Range<u16> = 11_000..32_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Reserves a loopback TCP port for the lifetime of this process, even while the node that listens on it is down, and
/// returns it as HOST:PORT. The reservation is the UDP port with the same number, which other processes fail to bind.
pub fn free_address() -> io::Result<String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    static RESERVATIONS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    for _ in PORTS {
        let offset = std::process::id().wrapping_mul(7).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let port = PORTS.start + (offset % PORTS.len() as u32) as u16;
        let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) else { continue };
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner).push(reservation);
            return Ok(format!("127.0.0.1:{port}"));
        }
    }
    Err(io::Error::other(format!("all loopback ports from {} to {} are in use", PORTS.start, PORTS.end - 1)))
}

/// Builds a command from `words`: a program and its arguments. The command inherits no `STATOR_*` variable, so that the
/// caller's environment cannot change a node's settings. If `words` is empty, so is the program's name.
pub fn command(words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut words = words.into_iter();
    let mut command = words.next().map_or_else(|| Command::new(""), Command::new);
    command.args(words);
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("STATOR_")) {
        command.env_remove(name);
    }
    command
}

/// Returns `PATH` with the directories of `ip`, `nft` and `tc` appended, which an ordinary user's `PATH` may lack.
pub fn path_with_sbin() -> OsString {
    let mut path = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    path
}

/// The settings that every node of a local cluster needs.
pub struct NodeSettings<'a> {
    /// The data directory. The node's log is the file beside it with the extension `log`.
    pub data: &'a Path,
    /// HOST:PORT on which the node listens for clients.
    pub clients: &'a str,
    /// HOST:PORT on which the node listens for other nodes.
    pub peers: &'a str,
    /// The ID and the secret of the root access key.
    pub root_key: (&'a str, &'a str),
}

/// A child process that can be restarted. It is killed on drop.
#[derive(Debug)]
pub struct Process {
    /// The command that runs when the process is next started.
    pub command: Command,
    log: Option<PathBuf>,
    child: Option<Child>,
    has_group: bool,
}

impl Process {
    /// Prepares a process without starting it. With a `log`, it has no input and appends all its output to that file.
    pub fn new(command: Command, log: Option<PathBuf>) -> Process {
        Process { command, log, child: None, has_group: false }
    }

    /// Gives the process a process group of its own, and sends all signals to that group. They then also reach a server
    /// that a wrapper such as `npx` or `sh` has started.
    pub fn with_group(mut self) -> Process {
        self.command.process_group(0);
        self.has_group = true;
        self
    }

    /// Prepares a node without starting it, by adding `settings` to a `stator start` command.
    pub fn node(mut command: Command, settings: NodeSettings<'_>) -> Process {
        let NodeSettings { data, clients, peers, root_key: (id, secret) } = settings;
        command.arg("--data").arg(data).args(["--listen", clients, "--peer-listen", peers]);
        command.env("STATOR_ROOT_ACCESS_KEY", id).env("STATOR_ROOT_SECRET_KEY", secret);
        // Otherwise no replica would move on a machine whose disk is three quarters full.
        command.env("STATOR_SHARED_DISK", "true");
        Process::new(command, Some(data.with_extension("log")))
    }

    /// Starts the process and returns its PID. Kills the previous process first, if it is still running.
    pub fn start(&mut self) -> io::Result<u32> {
        self.kill();
        if let Some(log) = &self.log {
            let log = OpenOptions::new().create(true).append(true).open(log)?;
            self.command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        }
        Ok(self.child.insert(self.command.spawn()?).id())
    }

    /// Returns the PID, or `None` if the process has not been started, was killed, or is known to have exited.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Takes the process's stdout, if the command pipes it.
    pub fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.as_mut()?.stdout.take()
    }

    /// Returns the exit status if the process has exited on its own. Each exit is reported only once.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        self.child = None;
        Some(status)
    }

    /// Returns whether the process is running or paused. If it has exited, its exit status is discarded.
    pub fn is_running(&mut self) -> bool {
        self.child.is_some() && self.exit_status().is_none()
    }

    /// Sends a signal. Fails if the process is known to have ended, because its PID may have been reused.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let child = self.child.as_ref().ok_or_else(|| io::Error::other("the process is not running"))?;
        let send = if self.has_group { kill_process_group } else { kill_process };
        Ok(send(Pid::from_child(child), signal)?)
    }

    /// Kills the process with SIGKILL, even if it is paused, and waits until it has ended.
    pub fn kill(&mut self) {
        // These calls fail only if the process has already exited.
        let _ = self.signal(Signal::KILL);
        if let Some(mut child) = self.child.take() {
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM and waits for the process to exit. After `timeout`, kills it and returns `None`.
    pub async fn stop(&mut self, timeout: Duration) -> Option<ExitStatus> {
        self.signal(Signal::TERM).ok()?;
        let status = self.wait(timeout).await;
        self.kill();
        status
    }

    /// Waits up to `timeout` for the process to exit, and returns its exit status.
    pub async fn wait(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.exit_status() {
                return Some(status);
            }
            if self.child.is_none() || Instant::now() >= deadline {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns everything that the process has logged since its first start.
    pub fn log(&self) -> String {
        self.log.as_ref().and_then(|log| fs::read_to_string(log).ok()).unwrap_or_default()
    }

    /// Returns the last `count` lines of the log.
    pub fn log_tail(&self, count: usize) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
