#!/bin/sh
# `-C target-cpu=x86-64-v2` does not only enable instructions. It also tunes for Sandy Bridge, so each rotation by a
# constant becomes `shld` instead of `rol`. Neither the default, nor v3, nor the features of v2 by name do that. `shld`
# is slow on AMD: on an EPYC, the crate md-5 took 3.7 s for a GiB with v2, and 2.6 to 3.1 s without. The script counts
# the instructions in md-5's assembly. Seen on 2027-01-09 with rustc 1.95.0 and md-5 0.11.0:
#
#     -Ctarget-cpu=x86-64: 64 rol, 0 shld
#     -Ctarget-cpu=x86-64-v2: 0 rol, 64 shld
#     -Ctarget-cpu=x86-64-v3: 0 rol, 0 shld
#     -Ctarget-feature=+sse4.2,+popcnt,+cmpxchg16b: 64 rol, 0 shld
#
# With v3, the instruction is `rorx`. Needs cargo on x86-64.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
touch src/lib.rs
printf '[package]\nname = "rotations"\nedition = "2021"\n[dependencies]\nmd-5 = "=0.11.0"\n' > Cargo.toml

rustc --version
for flag in -Ctarget-cpu=x86-64 -Ctarget-cpu=x86-64-v2 -Ctarget-cpu=x86-64-v3 \
    -Ctarget-feature=+sse4.2,+popcnt,+cmpxchg16b; do
    rm -rf target
    RUSTFLAGS="$flag --emit=asm" cargo build --target-dir target --release --quiet
    cat target/release/deps/md5-*.s > md5.s
    echo "$flag: $(grep -cw roll md5.s) rol, $(grep -cw shldl md5.s) shld"
done | tee seen
diff - seen <<'EXPECTED'
-Ctarget-cpu=x86-64: 64 rol, 0 shld
-Ctarget-cpu=x86-64-v2: 0 rol, 64 shld
-Ctarget-cpu=x86-64-v3: 0 rol, 0 shld
-Ctarget-feature=+sse4.2,+popcnt,+cmpxchg16b: 64 rol, 0 shld
EXPECTED
