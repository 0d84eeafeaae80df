//! Records a process's file operations with `strace`, which sees the system calls of both Rust and RocksDB, and needs
//! neither hooks in production code nor privileges.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The system calls for `strace` to record. A leading `?` marks calls that do not exist on every architecture.
const TRACED: &str = "trace=?open,openat,write,pwrite64,ftruncate,fallocate,fsync,fdatasync,\
                      ?rename,?renameat,renameat2,?unlink,unlinkat,?mkdir,mkdirat";

/// A successful system call.
#[derive(Debug)]
pub enum Syscall {
    Open {
        descriptor: usize,
        path: PathBuf,
        truncate: bool,
    },
    /// A write at offset `at`, or at the descriptor's current position if `at` is `None`.
    Write {
        descriptor: usize,
        at: Option<usize>,
        bytes: Vec<u8>,
    },
    Truncate {
        descriptor: usize,
        length: usize,
    },
    Allocate {
        descriptor: usize,
        length: usize,
    },
    /// An `fsync` or `fdatasync`. `overlapped` is the number of calls that other threads completed while it ran, which
    /// it does not make durable.
    Sync {
        descriptor: usize,
        overlapped: usize,
    },
    MakeDirectory(PathBuf),
    Rename(PathBuf, PathBuf),
    Unlink(PathBuf),
}

/// Runs the test named `test` under `strace` with one extra environment variable. Returns its system calls in order of
/// completion.
pub fn record(test: &str, (variable, value): (&str, &str), trace: &Path) -> Vec<Syscall> {
    let mut strace = Command::new("strace");
    strace.args(["-f", "--seccomp-bpf", "-qq", "-xx", "-s", "1000000", "-e", "signal=none", "-e", TRACED, "-o"]);
    strace.arg(trace).arg(std::env::current_exe().unwrap()).args(["--exact", test, "--nocapture"]).env(variable, value);
    let output = strace.output().expect("strace should be installed (run `setup/tools test`)");
    assert!(output.status.success(), "the recorded process failed: {}", String::from_utf8_lossy(&output.stderr));
    parse(&fs::read_to_string(trace).unwrap())
}

fn parse(trace: &str) -> Vec<Syscall> {
    let mut calls = Vec::new();
    let mut unfinished = BTreeMap::new();
    for line in trace.lines() {
        let (thread, text) = line.split_once(' ').unwrap();
        let text = text.trim_start();
        if let Some(beginning) = text.strip_suffix(" <unfinished ...>") {
            unfinished.insert(thread, (beginning, calls.len()));
        } else if let Some((_, end)) = text.split_once(" resumed>") {
            let (beginning, calls_before) = unfinished.remove(thread).unwrap();
            calls.extend(parse_call(&format!("{beginning}{end}"), calls.len() - calls_before));
        } else {
            calls.extend(parse_call(text, 0));
        }
    }
    calls
}

/// Parses one line of `strace` output. Returns `None` for a call that failed or changes nothing. Strings are
/// hex-escaped, so they contain no commas or parentheses.
fn parse_call(text: &str, overlapped: usize) -> Option<Syscall> {
    let (call, result) = text.rsplit_once(" = ")?;
    let result: usize = result.parse().ok()?;
    let (name, arguments) = call.trim_end().strip_suffix(')')?.split_once('(')?;
    let arguments: Vec<&str> = arguments.split(", ").collect();
    let number = |position: usize| arguments[position].parse::<usize>().unwrap();
    let mut strings = arguments.iter().filter(|argument| argument.starts_with('"')).map(|string| unescape(string));
    let mut path = || PathBuf::from(String::from_utf8(strings.next().unwrap()).unwrap());
    Some(match name {
        "open" | "openat" => Syscall::Open { descriptor: result, path: path(), truncate: call.contains("O_TRUNC") },
        "write" | "pwrite64" => {
            let at = (name == "pwrite64").then(|| number(3));
            Syscall::Write { descriptor: number(0), at, bytes: unescape(arguments[1])[..result].to_vec() }
        }
        "ftruncate" => Syscall::Truncate { descriptor: number(0), length: number(1) },
        "fallocate" if call.contains("KEEP_SIZE") => return None,
        "fallocate" => Syscall::Allocate { descriptor: number(0), length: number(2) + number(3) },
        "fsync" | "fdatasync" => Syscall::Sync { descriptor: number(0), overlapped },
        "mkdir" | "mkdirat" => Syscall::MakeDirectory(path()),
        "rename" | "renameat" | "renameat2" => Syscall::Rename(path(), path()),
        "unlink" | "unlinkat" => Syscall::Unlink(path()),
        _ => panic!("unexpected system call in the trace: {name}"),
    })
}

fn unescape(string: &str) -> Vec<u8> {
    string.trim_matches('"').split("\\x").skip(1).map(|digits| u8::from_str_radix(digits, 16).unwrap()).collect()
}
