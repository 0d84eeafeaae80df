"""Checks that calls which only Linux has stay in the modules that other systems replace.

It searches the text. Only a build on another system (.github/workflows/macos.yml) proves that it compiles there.
"""

import re
from pathlib import Path

import pytest
from counts import ROOT, TESTS, is_test

SYSTEM_SPECIFIC = (
    "node/engine/environment/src/os",
    "node/engine/environment/src/child_process",
    "node/services/lambda/functions/src/sandbox",
)
LINUX_ONLY = re.compile(r'"/(?:proc|sys)\b|\b(?:target_os|os::linux|landlock::|seccompiler::|socket2::)')
SYSTEM_PATH = re.compile(
    r"\buse (?:rustix|libc)::([^;]+);"
    r"|\b(?:rustix|libc|ClockId|OFlags|AtFlags|FallocateFlags|RenameFlags)::([\w:]+)"
)
# The names from rustix and libc that macOS has too. Look a name up in its crate's documentation before adding it.
PORTABLE = """
    Access AtFlags CLOEXEC CREATE ClockId DIRECTORY Dir EXCL Errno FallocateFlags FileType FlockOperation INVAL
    LocalModes Mode NOFOLLOW NONBLOCK NOREPLACE NOSYS NXIO OFlags OPNOTSUPP OptionalActions OwnedFd Pid RDONLY REMOVEDIR
    RenameFlags Resource Rlimit SIGABRT SIGBUS SIGFPE SIGILL SIGINT SIGKILL SIGPIPE SIGSEGV SIGSYS SIGTERM SIGTRAP
    SIGXFSZ SYMLINK_NOFOLLOW SeekFrom Signal SpecialCodeIndex Stat Termios ThreadCPUTime WOULDBLOCK WRONLY access
    clock_gettime empty fallocate fd flock fs fstat fsync geteuid getpgrp getpid getppid getpriority_process getrlimit
    io kill_process linkat mkdirat open openat process read renameat renameat_with seek setrlimit statat statvfs system
    tcgetattr tcgetpgrp tcgetwinsize tcsetattr termios time umask uname unlinkat
""".split()


def linux_only_names(code):
    code = re.sub(r"^\s*//.*", "", code, flags=re.MULTILINE)
    names = {name for paths in SYSTEM_PATH.findall(code) for name in re.findall(r"\w+", " ".join(paths))}
    return sorted(names.difference(PORTABLE).union(LINUX_ONLY.findall(code)))


def production_code():
    for folder in ("node", "client", "bench/load_generator"):
        for path in (ROOT / folder).glob("**/*.rs"):
            name = str(path.relative_to(ROOT))
            if not is_test(Path(name)) and not name.startswith(SYSTEM_SPECIFIC):
                yield name, TESTS.sub("", path.read_text())


def test_linux_only_calls_are_only_in_the_os_module_and_the_sandboxes():
    found = {path: names for path, code in production_code() if (names := linux_only_names(code))}
    assert not found, "move these to stator_environment::os, or add them to PORTABLE if macOS has them"


@pytest.mark.parametrize(
    "code",
    [
        "clock_gettime(ClockId::Boottime)",
        "rustix::system::sysinfo()",
        "use rustix::{\n    process::set_parent_process_death_signal,\n};",
        "libc::close_range(3, 9, 0)",
        'read_to_string("/proc/self/status")',
    ],
)
def test_search_finds_a_linux_only_call(code):
    assert linux_only_names(code)
