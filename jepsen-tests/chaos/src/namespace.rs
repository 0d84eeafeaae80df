//! A virtual network for injecting faults without privileges. The harness re-executes itself in a user namespace. Each
//! node gets its own network namespace, attached to a bridge. The harness and its clients run on the bridge and can
//! reach every node.
//!
//! Partitions and packet loss are nftables rules on the bridge, which count the packets they drop. Delay uses netem, if
//! the kernel supports it.

use crate::error::Error;
use stator_launcher::path_with_sbin;
use std::{
    collections::BTreeSet,
    env,
    io::Write,
    process::{Command, ExitCode, Stdio},
};

const INSIDE: &str = "STATOR_CHAOS_INSIDE";
const UNSHARE: [&str; 4] = ["--map-root-user", "--net", "--mount", "--user"];

/// Returns the reason why network namespaces are unavailable on this machine, or `None` if they are available.
pub fn unavailable_reason() -> Option<String> {
    let runs = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).env("PATH", path_with_sbin()).stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    if !runs("ip", &["-V"]) {
        Some("the program `ip` (iproute2) is missing".to_owned())
    } else if !runs("nft", &["--version"]) {
        Some("the program `nft` (nftables) is missing".to_owned())
    } else if !runs("unshare", &[&UNSHARE[..], &["true"]].concat()) {
        Some("user namespaces are not permitted".to_owned())
    } else {
        None
    }
}

/// Returns whether this process is running inside the user namespace.
pub fn is_inside() -> bool {
    env::var_os(INSIDE).is_some()
}

/// Returns the UID of the user who started the harness, even inside the namespace, where the user appears as root.
pub fn user() -> String {
    env::var(INSIDE).unwrap_or_else(|_| rustix::process::getuid().as_raw().to_string())
}

/// Re-executes this program inside a user namespace and returns its exit code. Signals reach both processes, because
/// they share a process group.
pub fn run_inside() -> Result<ExitCode, Error> {
    let this = env::current_exe().map_err(Error::io("find this program"))?;
    let mut again = Command::new("unshare");
    again.args(UNSHARE).arg(this).args(env::args_os().skip(1)).env(INSIDE, user()).env("PATH", path_with_sbin());
    let mut child = again.spawn().map_err(Error::io("run unshare"))?;
    let status = child.wait().map_err(Error::io("wait for the run in the namespace"))?;
    Ok(ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)))
}

/// A network bridge with one network namespace per node. Node indexes start at 0.
#[derive(Debug)]
pub struct Bridge {
    has_netem: bool,
    delayed: BTreeSet<usize>,
}

impl Bridge {
    pub fn build(node_count: usize) -> Result<Bridge, Error> {
        // Mount a private tmpfs on /run, so that the namespace names are invisible to other processes.
        run("mount", "-t tmpfs names /run")?;
        run("ip", "link set lo up")?;
        run("ip", "link add br0 type bridge")?;
        run("ip", "addr add 10.77.0.254/24 dev br0")?;
        run("ip", "link set br0 up")?;
        for number in 1..=node_count {
            run("ip", &format!("netns add n{number}"))?;
            run("ip", &format!("link add v{number} type veth peer name eth0 netns n{number}"))?;
            run("ip", &format!("link set v{number} master br0 up"))?;
            run("ip", &format!("-n n{number} addr add 10.77.0.{number}/24 dev eth0"))?;
            run("ip", &format!("-n n{number} link set eth0 up"))?;
            run("ip", &format!("-n n{number} link set lo up"))?;
        }
        nft("table bridge chaos {
               set cut { type ifname . ifname; };
               set lossy { type ifname . ifname; };
               counter cuts { }; counter losses { };
               chain between { type filter hook forward priority 0;
                 iifname . oifname @cut counter name cuts drop;
                 iifname . oifname @lossy numgen random mod 1000 < 200 counter name losses drop; }; }")?;
        let has_netem = run("tc", "qdisc add dev v1 root netem delay 1ms").is_ok();
        if has_netem {
            run("tc", "qdisc del dev v1 root")?;
        }
        Ok(Bridge { has_netem, delayed: BTreeSet::new() })
    }

    /// Whether packets can be delayed.
    pub fn has_netem(&self) -> bool {
        self.has_netem
    }

    pub fn address(&self, index: usize, port: u16) -> String {
        format!("10.77.0.{}:{port}", index + 1)
    }

    /// Returns the command prefix that runs a program in the network namespace of the node at `index`.
    pub fn wrapper(&self, index: usize) -> Vec<String> {
        ["ip", "netns", "exec", &format!("n{}", index + 1)].map(str::to_owned).to_vec()
    }

    /// Drops all packets from node `from` to node `to`.
    pub fn block(&self, from: usize, to: usize) -> Result<(), Error> {
        self.add("cut", from, to)
    }

    /// Drops 20 % of the packets from node `from` to node `to`.
    pub fn lose(&self, from: usize, to: usize) -> Result<(), Error> {
        self.add("lossy", from, to)
    }

    fn add(&self, set: &str, from: usize, to: usize) -> Result<(), Error> {
        nft(&format!("add element bridge chaos {set} {{ \"v{}\" . \"v{}\" }}", from + 1, to + 1))
    }

    /// Delays all packets to the node at `index` by `ms` milliseconds, with jitter.
    pub fn delay(&mut self, index: usize, ms: u64) -> Result<(), Error> {
        run("tc", &format!("qdisc replace dev v{} root netem delay {ms}ms {}ms", index + 1, ms / 2))?;
        self.delayed.insert(index);
        Ok(())
    }

    pub fn heal(&mut self) -> Result<(), Error> {
        nft("flush set bridge chaos cut")?;
        nft("flush set bridge chaos lossy")?;
        for index in std::mem::take(&mut self.delayed) {
            run("tc", &format!("qdisc del dev v{} root", index + 1))?;
        }
        Ok(())
    }

    /// Returns the number of packets dropped by partitions and packet loss since the previous call.
    pub fn take_drops(&self) -> u64 {
        let output = Command::new("nft").args(["reset", "counters", "table", "bridge", "chaos"]).output();
        let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
        let counts = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("packets ")?.split(' ').next()?.parse::<u64>().ok());
        counts.sum::<u64>()
    }
}

fn nft(rules: &str) -> Result<(), Error> {
    let mut command = Command::new("nft");
    command.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(Error::io("run nft"))?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(rules.as_bytes()).map_err(Error::io("write the rules to nft"))?;
    }
    let output = child.wait_with_output().map_err(Error::io("wait for nft"))?;
    check_success("nft", output.status.success(), &output.stderr)
}

fn run(program: &str, arguments: &str) -> Result<(), Error> {
    let output = Command::new(program).args(arguments.split_whitespace()).output();
    let output = output.map_err(Error::io(format!("run {program}")))?;
    check_success(&format!("{program} {arguments}"), output.status.success(), &output.stderr)
}

fn check_success(command: &str, success: bool, stderr: &[u8]) -> Result<(), Error> {
    let stderr = String::from_utf8_lossy(stderr);
    if success { Ok(()) } else { Err(Error::Cluster(format!("{command}: {}", stderr.trim()))) }
}
