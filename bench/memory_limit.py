"""Limits the memory of a server, including its page cache, with a cgroup of version 1 or 2."""

import os
import re
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .run import BenchError

CGROUPS = Path("/sys/fs/cgroup")


@contextmanager
def memory_limit(name, mib):
    """Yields a command prefix that enters the cgroup. Its processes must exit before the block ends."""
    with ExitStack() as stack:
        try:
            parent, (limit_file, limit), (swap_file, swap) = _settings(mib * 2**20)
            folder = parent / f"stator-bench-{os.getpid()}-{name}"
            folder.mkdir()
            stack.callback(folder.rmdir)
            (folder / limit_file).write_text(str(limit))
            if (folder / swap_file).exists():
                (folder / swap_file).write_text(str(swap))
        except OSError as error:
            raise BenchError(
                f"cannot limit memory with a cgroup ({error}). Without a limit the page cache would hold the whole "
                "table, so nothing was measured. Run this section as root, outside a container."
            ) from error
        yield ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(folder / "cgroup.procs")]


def _settings(limit_bytes):
    """Returns the parent cgroup, the file and value of the limit, and the file and value that forbid swapping."""
    own = re.search(r"^\d+:memory:/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    if own:
        # Below our own cgroup, the limits that apply to us also apply to the server.
        parent = CGROUPS / "memory" / own[1]
        return parent, ("memory.limit_in_bytes", limit_bytes), ("memory.memsw.limit_in_bytes", limit_bytes)
    # In version 2, a cgroup that has processes cannot have children with limits, unless it is the root.
    return CGROUPS, ("memory.max", limit_bytes), ("memory.swap.max", 0)
