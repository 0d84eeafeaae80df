"""Runs Debian 12 in its own namespaces, with the real systemd as process 1.

It shares the test's network and so cannot reach a mirror. The packages that tests install are already in apt's cache.
"""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import debian
from cluster import wait_until

SUITE = "bookworm"
# Other packages need Debian's essential packages without declaring a dependency on them.
ESSENTIAL = (
    "base-files base-passwd bash coreutils dash diffutils dpkg findutils grep gzip libc-bin mawk perl-base sed tar "
    "util-linux"
)
INSTALLED = [*ESSENTIAL.split(), "init-system-helpers", "login", "apt", "sudo", "systemd-sysv", "dbus", "openssl"]
CACHED = ["ca-certificates", "python3", "nodejs", "haproxy", "podman-docker"]
VARIABLES = {
    "PATH": "/usr/sbin:/usr/bin",
    "HOME": "/root",
    "DEBIAN_FRONTEND": "noninteractive",
    "container": "stator-tests",
}
# The kernel is shared with the host, so /sys and /proc/sys are read-only, and setting the clock and loading modules are
# forbidden. Unlike chroot, pivot_root still allows creating namespaces, which the function sandbox needs.
ENTER = """
mount --bind "$1" "$1"
cd "$1"
shift
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind -o ro proc/sys proc/sys
mount -t sysfs -o ro sys sys
mount -t cgroup2 cgroup sys/fs/cgroup
mount -t tmpfs -o mode=755 dev dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts
mount -t devpts -o ptmxmode=666 pts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount --lazy /mnt
exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog "$@"
"""
UNSHARE = ["unshare", "--mount", "--uts", "--ipc", "--cgroup", "--pid", "--kill-child", "sh", "-euc", ENTER, "enter"]


def install_debian(root):
    """Installs Debian in `root`. The files are unpacked first, so that the maintainer scripts can run."""
    debian.unpack(SUITE, INSTALLED, root)
    (root / "mnt").mkdir()
    (root / "var/lib/dpkg/status").write_text("")
    (root / "usr/bin/awk").symlink_to("mawk")
    cache, state = "/var/cache/apt/archives", debian.CACHE / f"stator-debian-{SUITE}"
    subprocess.run(["cp", *debian.download(SUITE, INSTALLED), f"{root}{cache}"], check=True)
    script = (
        f"cd {cache}; dpkg --force-depends --install base-passwd_*; "
        "dpkg --force-depends --unpack *.deb; dpkg --configure -a"
    )
    done = subprocess.run([*UNSHARE, root, "sh", "-ec", script], env=VARIABLES, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    subprocess.run(["cp", *debian.download(SUITE, INSTALLED + CACHED), f"{root}{cache}"], check=True)
    subprocess.run(["cp", "-a", state / "lists", root / "var/lib/apt"], check=True)
    subprocess.run(["cp", state / "sources.list", root / "etc/apt"], check=True)
    (root / "etc/apt/apt.conf").write_text('APT::Get::Assume-Yes "true";\nAPT::Install-Recommends "false";\n')
    # apt's daily jobs would take its lock.
    shutil.rmtree(root / "etc/systemd/system/timers.target.wants")
    (root / "etc/hosts").write_text("127.0.0.1 localhost machine\n")
    (root / "etc/hostname").write_text("machine\n")


def within(group):
    """Returns a command prefix that runs a command in the control group `group`."""
    group.mkdir(exist_ok=True)
    return ["sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "within"]


class Machine:
    def __init__(self, root):
        self.root, self.log = root, root.with_suffix(".log")
        # systemd treats the control group in which it starts as the root of the tree.
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        self.group = Path(next(mount[1] for mount in mounts if mount[2] == "cgroup2")) / f"stator-tests-{os.getpid()}"

    def boot(self):
        with self.log.open("wb") as log:
            command = [*within(self.group), *UNSHARE, self.root, "/sbin/init"]
            self.process = subprocess.Popen(command, env=VARIABLES, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        self.init = int(wait_until(children.read_text, description="process 1"))
        # Until systemd runs, a command would still see the host's file system.
        wait_until(lambda: Path(f"/proc/{self.init}/comm").read_text() == "systemd\n", description="systemd")
        wait_until(
            lambda: self.run("systemctl is-active multi-user.target", check=False) == "active\n",
            120,
            "the end of the boot",
        )

    def run(self, commands, check=True):
        """Runs shell commands as root, in root's home directory. Returns their standard output."""
        command = [
            *within(self.group / "shell"),
            "nsenter",
            f"--target={self.init}",
            "--all",
            "bash",
            "-euc",
            f"cd\n{commands}",
        ]
        done = subprocess.run(
            command, env=VARIABLES, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300
        )
        assert done.returncode == 0 or not check, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def reboot(self):
        # systemd treats this signal as `halt`.
        os.kill(self.init, signal.SIGRTMIN + 3)
        self.process.wait(120)
        self.power_off()
        self.boot()

    def power_off(self):
        self.process.kill()
        self.process.wait()
        wait_until(
            lambda: "populated 0" in (self.group / "cgroup.events").read_text(), description="the end of all processes"
        )
        for folder, _, _ in os.walk(self.group, topdown=False):
            os.rmdir(folder)
