"""Disks that hang and clocks that are wrong, for one node each. Both are set up before the node starts."""

import subprocess
from pathlib import Path

DISK_FAULTS = Path(__file__).parents[2] / "jepsen-tests/chaos/src/disk/faults.c"


class Disk:
    """The node's disk, through the library with which the chaos bench hinders it."""

    def __init__(self, node):
        library, self.mode = node.data.parent / "disk-faults.so", node.data.with_suffix(".disk")
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, DISK_FAULTS, "-ldl"], check=True)
        node.variables |= {"LD_PRELOAD": library, "CHAOS_DISK_DATA": node.data, "CHAOS_DISK_MODE": self.mode}

    def stall(self, seconds):
        """Each sync that begins from now on takes so long."""
        self.mode.write_text(f"slow {seconds * 1000}")


def set_clock(node, offset):
    """`offset` as libfaketime takes it: "+30d", "-3m"."""
    (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
    node.variables |= {"LD_PRELOAD": library, "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
