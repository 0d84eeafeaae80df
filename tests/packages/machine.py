"""A Debian 12 whose process 1 is the real systemd, in namespaces of its own. It shares the test's network, so it reaches no mirror:
apt finds in its cache what tests install."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import debian
from cluster import wait_until

SUITE = "bookworm"
# Debian's essential packages are needed without being asked for.
ESSENTIAL = "base-files base-passwd bash coreutils dash diffutils dpkg findutils grep gzip libc-bin mawk perl-base sed tar util-linux"
INSTALLED = [*ESSENTIAL.split(), "init-system-helpers", "login", "apt", "sudo", "systemd-sysv", "dbus", "openssl"]
ON_OFFER = ["ca-certificates", "python3", "nodejs", "haproxy", "podman-docker"]
VARIABLES = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive", "container": "stator-tests"}
# The kernel is shared: /sys and /proc/sys are read-only, and the clock and modules are out of reach. Unlike a chroot, pivot_root leaves
# the right to make namespaces, which the sandbox of functions needs.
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
    """The files are there first, so that the packages' scripts can run."""
    debian.unpack(SUITE, INSTALLED, root)
    (root / "mnt").mkdir()
    (root / "var/lib/dpkg/status").write_text("")
    (root / "usr/bin/awk").symlink_to("mawk")
    cache, state = "/var/cache/apt/archives", debian.CACHE / f"stator-debian-{SUITE}"
    subprocess.run(["cp", *debian.download(SUITE, INSTALLED), f"{root}{cache}"], check=True)
    script = f"cd {cache}; dpkg --force-depends --install base-passwd_*; dpkg --force-depends --unpack *.deb; dpkg --configure -a"
    done = subprocess.run([*UNSHARE, root, "sh", "-ec", script], env=VARIABLES, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    subprocess.run(["cp", *debian.download(SUITE, INSTALLED + ON_OFFER), f"{root}{cache}"], check=True)
    subprocess.run(["cp", "-a", state / "lists", root / "var/lib/apt"], check=True)
    subprocess.run(["cp", state / "sources.list", root / "etc/apt"], check=True)
    (root / "etc/apt/apt.conf").write_text('APT::Get::Assume-Yes "true";\nAPT::Install-Recommends "false";\n')
    # apt's daily jobs would take its lock.
    shutil.rmtree(root / "etc/systemd/system/timers.target.wants")
    (root / "etc/hosts").write_text("127.0.0.1 localhost machine\n")
    (root / "etc/hostname").write_text("machine\n")


def within(group):
    """In front of a command."""
    group.mkdir(exist_ok=True)
    return ["sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "within"]


class Machine:
    def __init__(self, root):
        self.root, self.log = root, root.with_suffix(".log")
        # systemd takes the control group in which it starts for the whole tree.
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        self.group = Path(next(mount[1] for mount in mounts if mount[2] == "cgroup2")) / f"stator-tests-{os.getpid()}"

    def boot(self):
        with self.log.open("wb") as log:
            command = [*within(self.group), *UNSHARE, self.root, "/sbin/init"]
            self.process = subprocess.Popen(command, env=VARIABLES, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        self.init = int(wait_until(children.read_text, what="process 1"))
        # Before that, a command would still run among the files of the real machine.
        wait_until(lambda: Path(f"/proc/{self.init}/comm").read_text() == "systemd\n", what="systemd")
        wait_until(lambda: self.run("systemctl is-active multi-user.target", check=False) == "active\n", 120, "the end of the boot")

    def run(self, commands, check=True):
        """In root's shell, in its home folder."""
        command = [*within(self.group / "shell"), "nsenter", f"--target={self.init}", "--all", "bash", "-euc", f"cd\n{commands}"]
        done = subprocess.run(command, env=VARIABLES, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0 or not check, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def reboot(self):
        # What systemd takes for `halt`.
        os.kill(self.init, signal.SIGRTMIN + 3)
        self.process.wait(120)
        self.pull_the_plug()
        self.boot()

    def pull_the_plug(self):
        self.process.kill()
        self.process.wait()
        wait_until(lambda: "populated 0" in (self.group / "cgroup.events").read_text(), what="the end of all processes")
        for folder, _, _ in os.walk(self.group, topdown=False):
            os.rmdir(folder)
