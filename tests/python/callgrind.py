"""Runs a node under valgrind's callgrind, and reads its counts by call stack.

The format of a dump is described in https://valgrind.org/docs/manual/cl-format.html.
"""

import re
import shlex
import subprocess
from collections import Counter

# Only a node that hangs reaches this deadline.
SECONDS_MAX = 300
CALLGRIND = shlex.split(
    "valgrind --tool=callgrind --quiet --instr-atstart=no --vgdb-poll=500 --demangle=no"
    " --separate-callers=200 --compress-mangled=yes"
)
# Valgrind 3.19 unmaps the vDSO, but lets prctl(PR_GET_AUXV) return its address, which rustix then reads. If prctl
# fails, rustix uses /proc/self/auxv, which valgrind corrects.
WITHOUT_PRCTL = shlex.split("strace -D -f --seccomp-bpf -o /dev/null -e trace=prctl -e inject=prctl:error=EINVAL")
# The entry points of mimalloc, which Rust code uses, and of the C library's allocator, which RocksDB uses.
ALLOCATOR = re.compile(r"(mi_(m|z|re)alloc_aligned|(m|c|re)alloc|(posix_)?memalign|aligned_alloc)(@.*)?")
# Tokio's worker advances the timers and waits for events here. How often it does so depends on timing.
PARK = re.compile(r"tokio.*worker.*park")


def parse(lines):
    """Returns the instructions and the allocations in a dump, each by the id of the call stack.

    `fn=(3) name` defines a function, and `fn=(5) (3)'(1)` a stack in which function 1 called function 3. Later lines
    have only the id.
    """
    instructions, allocations = Counter(), Counter()
    allocators, parks, parked = set(), set(), set()
    stack, is_call = None, False
    for line in lines:
        if line[0] in "0123456789+-*":
            # The line after `calls=` repeats the cost of the called function.
            if not is_call and stack not in parked:
                instructions[stack] += int(line.split()[1])
            is_call = False
        elif line.startswith(("fn=", "cfn=")):
            named, _, definition = line.rstrip().partition("=")[2].partition(" ")
            is_stack = definition.startswith("(")
            frames = definition.split("'")
            if frames[0] in allocators if is_stack else ALLOCATOR.fullmatch(definition):
                allocators.add(named)
            if not parks.isdisjoint(frames) if is_stack else PARK.search(definition):
                (parked if is_stack else parks).add(named)
            if line[0] == "f":
                stack = named
        elif line.startswith("calls="):
            is_call = True
            if named in allocators and stack not in parked:
                allocations[stack] += int(line[len("calls=") :].split()[0])
    return {"instructions": instructions, "allocations": allocations}


class Callgrind:
    """Makes a node run under callgrind from its next start. Callgrind's files go to `folder`."""

    def __init__(self, node, folder):
        self.node, self.folder = node, folder
        self.pipes = f"--vgdb-prefix={folder}/vgdb"
        # Valgrind would take longer to read the line tables than to run the node.
        subprocess.run(["strip", "--strip-debug", "-o", folder / "stator", node.binary], check=True)
        node.binary = folder / "stator"
        node.wrapper = [*WITHOUT_PRCTL, *CALLGRIND, self.pipes, f"--callgrind-out-file={folder}/dump"]

    def start_counting(self):
        self._command("instrumentation", "on")

    def take_counts(self):
        """Returns the counts since the previous call, as `parse` does."""
        self._command("dump")
        (dump,) = self.folder.glob("dump.*")
        with dump.open() as lines:
            dump.unlink()
            return parse(lines)

    def _command(self, *words):
        # vgdb cannot interrupt a process that strace traces, so it waits until a timer wakes the node.
        command = ["vgdb", self.pipes, f"--pid={self.node.process.pid}", "--max-invoke-ms=0", *words]
        subprocess.run(command, capture_output=True, check=True, timeout=SECONDS_MAX)
