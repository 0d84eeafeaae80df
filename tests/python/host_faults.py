"""Injects disk stalls and clock offsets into a single node. Set up both before the node starts."""

import subprocess
from pathlib import Path

DISK_FAULTS = Path(__file__).parents[2] / "jepsen-tests/chaos/src/disk/faults.c"


class Disk:
    """Controls a node's disk through the fault injection library of the chaos tests."""

    def __init__(self, node):
        library, self.mode = node.data.parent / "disk-faults.so", node.data.with_suffix(".disk")
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, DISK_FAULTS, "-ldl"], check=True)
        node.variables |= {"LD_PRELOAD": library, "CHAOS_DISK_DATA": node.data, "CHAOS_DISK_MODE": self.mode}

    def stall(self, seconds):
        """Makes every sync that starts from now on take `seconds`."""
        self.mode.write_text(f"slow {seconds * 1000}")

    def block_flushes(self):
        """Blocks RocksDB's flushes and compactions until `heal`. The Raft log is not affected."""
        self.mode.write_text("block")

    def heal(self):
        self.mode.write_text("")


def set_clock(node, offset):
    """Shifts the node's clock. `offset` uses libfaketime's syntax, such as "+30d" or "-3m"."""
    (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
    node.variables |= {"LD_PRELOAD": library, "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
