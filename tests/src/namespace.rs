//! Network partitions and full disks without privileges. The test re-executes itself in a user namespace with its own
//! network and mounts.
//!
//! Each node has its own network namespace, attached to a bridge. The test runs on the bridge and can reach every node.
//! To block one direction, the sender is given a wrong MAC address for the receiver, so its packets vanish as in a
//! broken switch.

use crate::node::Ports;
use stator_launcher::path_with_sbin;
use std::{
    env,
    io::{self, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const INSIDE: &str = "STATOR_TESTS_INSIDE";
/// A MAC address that no interface has.
const UNUSED_MAC_ADDRESS: &str = "02:00:00:00:00:fe";

/// Returns true if the process is already inside the namespace. Otherwise, runs the test named `test` inside one (or
/// reports it as skipped) and returns false. Panics if that run fails or `test` matches no test.
pub fn inside_namespace(test: &str) -> bool {
    if env::var(INSIDE).is_ok_and(|inside| inside == test) {
        return true;
    }
    if let Some(reason) = unavailable_reason() {
        // Bypass `eprintln!`, whose output is hidden for passing tests, because the skip must be visible.
        let _ = writeln!(io::stderr(), "skipped: {test} ({reason})");
        return false;
    }
    let this = env::current_exe().expect("find the test executable");
    let mut again = Command::new("unshare");
    again.args(["--map-root-user", "--net", "--mount", "--user"]).arg(this);
    again.args(["--exact", test, "--nocapture", "--test-threads=1"]).env(INSIDE, test);
    // The nodes appear to run as root, so in a shared directory they would use the real root's folder for discovery.
    let temporary = tempfile::tempdir().expect("create a temporary directory");
    again.env("TMPDIR", temporary.path()).env("PATH", path_with_sbin());
    let output = again.output().expect("unshare already ran in the availability check");
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    print!("{printed}");
    assert!(output.status.success(), "{test} failed inside its namespace");
    assert!(has_one_passed_test(&printed), "no test named {test} ran: pass the calling test's full name");
    false
}

/// Returns whether the test harness's output reports exactly one passed test. The exit status is not enough, because
/// the harness also succeeds if its filter matches no test.
fn has_one_passed_test(output: &str) -> bool {
    output.contains(". 1 passed;")
}

fn unavailable_reason() -> Option<&'static str> {
    let runs = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).env("PATH", path_with_sbin()).stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    if !runs("ip", &["-V"]) {
        Some("the program `ip` is missing")
    } else if !runs("unshare", &["--map-root-user", "--net", "--mount", "--user", "true"]) {
        Some("user namespaces are not permitted on this machine")
    } else {
        None
    }
}

/// A network bridge with one network namespace per node. Nodes are numbered from 1.
#[derive(Debug)]
pub struct Network {
    node_count: usize,
}

impl Network {
    /// Creates the bridge and the nodes' network namespaces. Must be called inside the user namespace.
    pub fn build(node_count: usize) -> Network {
        run("mount", "-t tmpfs names /run");
        run("ip", "link set lo up");
        run("ip", "link add br0 type bridge");
        run("ip", "addr add 10.77.0.254/24 dev br0");
        run("ip", "link set br0 up");
        for number in 1..=node_count {
            run("ip", &format!("netns add n{number}"));
            run("ip", &format!("link add v{number} type veth peer name eth0 netns n{number}"));
            run("ip", &format!("link set v{number} master br0 up"));
            run("ip", &format!("-n n{number} addr add 10.77.0.{number}/24 dev eth0"));
            run("ip", &format!("-n n{number} link set eth0 up"));
            run("ip", &format!("-n n{number} link set lo up"));
        }
        Network { node_count }
    }

    pub fn node_count(&self) -> usize {
        self.node_count
    }

    pub fn ports(&self, number: usize) -> Ports {
        Ports { clients: format!("10.77.0.{number}:8000"), peers: format!("10.77.0.{number}:8100") }
    }

    /// Returns the command prefix that runs a program in the network namespace of node `number`.
    pub fn wrapper(&self, number: usize) -> Vec<String> {
        ["ip", "netns", "exec", &format!("n{number}")].map(str::to_owned).to_vec()
    }

    /// Drops all packets from node `from` to node `to`.
    pub fn block(&self, from: usize, to: usize) {
        run("ip", &format!("-n n{from} neigh replace 10.77.0.{to} lladdr {UNUSED_MAC_ADDRESS} dev eth0 nud permanent"));
    }

    /// Undoes [`Network::block`].
    pub fn heal(&self, from: usize, to: usize) {
        run("ip", &format!("-n n{from} neigh del 10.77.0.{to} dev eth0"));
    }
}

/// A size-limited tmpfs mount, for testing full disks.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Creates the directory `path` and mounts a disk of `mib` MiB on it. Must be called inside the user namespace.
    pub fn mount(path: &Path, mib: u64) -> SmallDisk {
        std::fs::create_dir_all(path).expect("create the mount point");
        run("mount", &format!("-t tmpfs -o size={mib}m,mode=0700 disk {}", path.display()));
        SmallDisk { path: path.to_owned() }
    }

    /// Fills all remaining space until [`SmallDisk::free`] is called.
    pub fn fill(&self) {
        let mut file = std::fs::File::create(self.ballast()).expect("creating an empty file needs no space");
        while file.write_all(&[1; 4096]).is_ok() {}
    }

    pub fn free(&self) {
        std::fs::remove_file(self.ballast()).expect("`fill` was called before");
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // If unmounting fails, the mount disappears with the namespace.
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}

fn run(program: &str, arguments: &str) {
    let output = Command::new(program).args(arguments.split(' ')).output().expect("run the command");
    assert!(output.status.success(), "{program} {arguments}: {}", String::from_utf8_lossy(&output.stderr));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rerun_in_namespace_does_not_count_as_passed_if_its_filter_matches_no_test() {
        assert!(has_one_passed_test("test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 8 filtered out"));
        assert!(!has_one_passed_test("test result: ok. 0 passed; 0 failed; 0 ignored; 0 measured; 9 filtered out"));
    }
}
