#!/bin/sh
# With `lto = "off"` in the profile, building one program after a build of the whole workspace compiles crates again,
# although no feature and no file has changed. It happens if a library is a build dependency of that program and a
# normal dependency of another. The library is compiled a second time, and so is everything that depends on the build
# script. With the default, `lto = false`, nothing is. Seen on 2027-01-02 with cargo 1.95.0 and fastrand 2.5.0:
#
#     lto = false: compiled again:
#     lto = "off": compiled again: fastrand with-script
#
# Needs cargo.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

package() {
    mkdir -p "$1/src"
    printf '[package]\nname = "%s"\nedition = "2021"\n[%s]\nfastrand = "=2.5.0"\n' "$1" "$2" > "$1/Cargo.toml"
    echo 'fn main() {}' > "$1/src/main.rs"
}
package with-script build-dependencies
package other dependencies
echo 'fn main() {}' > with-script/build.rs

cargo --version
for lto in false '"off"'; do
    printf '[workspace]\nresolver = "2"\nmembers = ["with-script", "other"]\n' > Cargo.toml
    printf '[profile.dev]\ndebug = false\nlto = %s\n' "$lto" >> Cargo.toml
    rm -rf target
    cargo build --target-dir target --workspace --quiet
    cargo build --target-dir target --workspace --bin with-script 2> log
    echo "lto = $lto: compiled again:$(awk '$1 == "Compiling" { printf " %s", $2 }' log)"
done | tee seen
diff - seen <<'EXPECTED'
lto = false: compiled again:
lto = "off": compiled again: fastrand with-script
EXPECTED
