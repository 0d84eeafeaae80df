#!/bin/sh
# The AWS SDK for Rust refuses a whole shared config file if a profile's settings are indented. botocore, on which the
# AWS CLI is built, reads the same file. Seen on 2027-01-02 with botocore 1.40.0 and with aws-runtime 1.12.0, which has
# the parser of aws-config:
#
#     botocore: eu-west-1
#     aws-runtime: error parsing config on line 2:
#       Expected a property definition, found continuation
#
# Needs cargo and python3.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

printf '[default]\n  region = eu-west-1\n' > config
mkdir src
cat > Cargo.toml <<'TOML'
[package]
name = "indented"
edition = "2021"
[dependencies]
aws-runtime = "=1.12.0"
pollster = "=0.4.0"
[profile.dev]
debug = false
TOML
cat > src/main.rs <<'RUST'
use aws_runtime::env_config::{section::EnvConfigSections, source};

fn main() {
    let source = pollster::block_on(source::load(&Default::default(), &Default::default(), &Default::default()));
    match EnvConfigSections::parse(source.unwrap()) {
        Ok(sections) => println!("aws-runtime: {:?}", sections.get("region")),
        Err(error) => println!("aws-runtime: {error}"),
    }
}
RUST
python3 -m venv venv
venv/bin/pip install --quiet botocore==1.40.0
cargo build --target-dir target --quiet

{
    env -i AWS_CONFIG_FILE=config venv/bin/python -c \
        'import botocore.session as s; print("botocore:", s.Session().get_config_variable("region"))'
    env -i AWS_CONFIG_FILE=config target/debug/indented
} | tee seen
diff - seen <<'EXPECTED'
botocore: eu-west-1
aws-runtime: error parsing config on line 2:
  Expected a property definition, found continuation
EXPECTED
