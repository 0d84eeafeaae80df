#!/bin/sh
# Cargo tells an integration test where a program is by the variable CARGO_BIN_EXE_<name>, and keeps a hyphen in the
# name. dash 0.5.12, Debian's /bin/sh, does not pass such variables on to the programs that it starts. So behind a
# `rustc-wrapper` that is a dash script and only runs `exec "$@"`, the test no longer compiles. The same wrapper works
# in bash. Seen on 2026-12-27 with cargo 1.95.0:
#
#     bash: compiles
#     dash: environment variable `CARGO_BIN_EXE_two-words` not defined at compile time
#
# Needs Debian 12 and cargo.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq dash=0.5.12-2 2>/dev/null
dpkg-deb --extract dash_*.deb dash
mkdir src tests
printf '[package]\nname = "two-words"\nversion = "0.1.0"\nedition = "2021"\n' > Cargo.toml
echo 'fn main() {}' > src/main.rs
echo 'pub const PROGRAM: &str = env!("CARGO_BIN_EXE_two-words");' > tests/program.rs

compile() {
    printf '#!%s\nexec "$@"\n' "$2" > "wrapper-$1"
    chmod +x "wrapper-$1"
    if RUSTC_WRAPPER="$folder/wrapper-$1" cargo check --quiet --tests --target-dir "target-$1" 2> errors; then
        echo "$1: compiles"
    else
        echo "$1: $(sed -n 's/^error: \(environment variable.*\)/\1/p' errors)"
    fi
}

cargo --version
{ compile bash "$(command -v bash)"; compile dash "$folder/dash/bin/dash"; } | tee seen
diff - seen <<'EXPECTED'
bash: compiles
dash: environment variable `CARGO_BIN_EXE_two-words` not defined at compile time
EXPECTED
