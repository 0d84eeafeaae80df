"""Emulates a container engine with a chroot and namespaces.

As in a container, the program is process 1, is not root, and has its own IP address. It cannot create namespaces,
because the kernel forbids that in a chroot.
"""

import ipaddress
import itertools
import os
import signal
import subprocess
from pathlib import Path

from cluster import wait_until

BRIDGE = ipaddress.ip_interface("10.77.0.1/24")
# Subject alternative names that make a certificate valid for every container.
ANY_CONTAINER = [f"IP:{address}" for address in BRIDGE.network.hosts()]
NUMBERS = itertools.count(2)
SET_UP = """
root=$1 outside=$2 link=$3 address=$4 name=$5 user=$6 access=$7
shift 7
ip link set lo up
ip link add eth0 type veth peer name "$link" netns "$outside"
nsenter --net="$outside" ip link set "$link" master bridge0 up
ip address add "$address/24" dev eth0
ip link set eth0 up
echo "$name" > /proc/sys/kernel/hostname
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount -t tmpfs -o noexec tmp "$root/tmp"
mount -t tmpfs -o mode=755 dev "$root/dev"
cp -a /dev/null /dev/zero /dev/random /dev/urandom "$root/dev"
while [ "$1" != -- ]; do
    if [ -d "$1" ]; then mkdir -p "$root$2"; else mkdir -p "$(dirname "$root$2")" && touch "$root$2"; fi
    mount --bind "$1" "$root$2"
    shift 2
done
shift
mount -o "remount,bind,$access" "$root"
exec setpriv --no-new-privs chroot --userspec="$user" "$root" "$@"
"""


class Network:
    """The containers of one test, and the hosts file through which they resolve each other's names."""

    def __init__(self, folder):
        self.folder, self.containers, self.addresses = folder, [], {}
        self.hosts = folder / "hosts"
        self.hosts.touch()
        commands = f"link set lo up\nlink add bridge0 up type bridge\naddress add {BRIDGE} dev bridge0\n"
        subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)

    def run(self, root, command, name, variables, mounts, user, domain_name=None, access="ro"):
        """Starts a container. `mounts` maps container paths to host paths. A reused name gets a new address."""
        number = next(NUMBERS)
        address = self.addresses[domain_name or name] = str(BRIDGE.network[number])
        self.hosts.write_text("".join(f"{at} {known}\n" for known, at in self.addresses.items()))
        mounted = [
            word for inside, outside in (mounts | {"/etc/hosts": self.hosts}).items() for word in (outside, inside)
        ]
        environment = ["env", "-i", *(f"{variable}={value}" for variable, value in variables.items())]
        settings = [root, f"/proc/{os.getpid()}/ns/net", f"veth{number}", address, name, user, access]
        unshare = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--kill-child"]
        log = self.folder / f"{name}-{number}.log"
        with log.open("wb") as file:
            words = [*unshare, "sh", "-euc", SET_UP, "set-up", *settings, *mounted, "--", *environment, *command]
            process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.containers.append(Container(process, address, log, user, environment))
        return self.containers[-1]


class Container:
    def __init__(self, process, address, log, user, environment):
        self.process, self.address, self.log, self.user, self.environment = process, address, log, user, environment

    def first_process(self):
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        return int(wait_until(children.read_text, description="the container's process"))

    def exec_prefix(self):
        """Returns a command prefix that runs a command in the container, like `docker exec`."""
        user, group = self.user.split(":")
        enter = [
            "nsenter",
            f"--target={self.first_process()}",
            "--all",
            "--root",
            "--wd",
            f"--setuid={user}",
            f"--setgid={group}",
        ]
        return [*enter, *self.environment]

    def execute(self, *command):
        return subprocess.run([*self.exec_prefix(), *command], capture_output=True, text=True, timeout=120)

    def stop(self):
        os.kill(self.first_process(), signal.SIGTERM)
        assert self.process.wait(60) == 0, self.log.read_text()

    def kill(self):
        if self.process.poll() is None:
            os.kill(self.first_process(), signal.SIGKILL)
            self.process.wait(60)
