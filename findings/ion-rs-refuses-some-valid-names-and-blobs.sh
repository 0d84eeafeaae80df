#!/bin/sh
# ion-rs 1.2.0 refuses two kinds of valid Ion text: an unquoted name that starts like a symbol ID, and a blob with white
# space between its padding characters. Seen, each beside a similar text that is read:
#
#     {$a1:1} read
#     {$1a:1} refused
#     {{A A==}} read
#     {{AA= =}} refused
#
# node/services/backup/model/src/import/ion/subset.rs rewrites both before parsing.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init --quiet --vcs none --name finding
echo 'ion-rs = "=1.2.0"' >>Cargo.toml
cat >src/main.rs <<'RUST'
fn main() {
    for text in ["{$a1:1}", "{$1a:1}", "{{A A==}}", "{{AA= =}}"] {
        println!("{text} {}", if ion_rs::Element::read_one(text).is_ok() { "read" } else { "refused" });
    }
}
RUST
CARGO_PROFILE_DEV_DEBUG=false cargo run --quiet --target-dir target | tee seen
diff - seen <<'EXPECTED'
{$a1:1} read
{$1a:1} refused
{{A A==}} read
{{AA= =}} refused
EXPECTED
