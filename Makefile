# `make run` starts one node, `make test` runs the tests. Both set up a Debian that has only Rust and make.
# The first build takes about ten minutes on two cores; later ones take seconds.

# Outside the clone: the next clone, and the next CI run, find RocksDB built.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/stator-target
ARGS ?=
# Each worker has nodes of its own; most of the time it waits for them.
PYTEST ?= -q -n 4 --dist worksteal

# What CI runs of the swarm: mixed seeds, and of each workload alone the more the more it has found.
CI_SEEDS := --seeds 95 --weighted 3 --seconds 15

# Programs of development builds are named by --bin, not -p: cargo then chooses the same features everywhere, and builds each library once.

.PHONY: run regions picture chaos soak reach mutate test test-full trim check check-docs counts programs build-tests
.PHONY: test-rust test-scenarios test-seeds test-mutants test-python test-slow test-clients test-wasm
.PHONY: packages build-packages fix fuzz release package image test-packages help

run: build-packages ## One node on 127.0.0.1:8000 for development. ARGS="--listen 127.0.0.1:9000 --ephemeral" and the like are passed on.
	cargo run --bin stator -- dev $(ARGS)

regions: build-packages ## Two regions, and a line between them that is slow and then cut: regions.html. DELAY=80 CUT=10 SECONDS=60 OUT=...
	cargo build --bin stator
	@STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator python3 examples/regions/run.py $(if $(DELAY),--delay $(DELAY)) $(if $(CUT),--cut $(CUT)) \
		$(if $(SECONDS),--seconds $(SECONDS)) $(if $(OUT),--out $(OUT))

picture: release ## Records `stator demo` for the README: docs/demo.svg.
	python3 examples/demo/record.py $(CARGO_TARGET_DIR)/release/stator docs/demo.svg

chaos: packages ## Breaks three nodes for two minutes and judges what clients saw: chaos-report.html. ARGS="--faults pause,cut" and the like.
	cargo build --quiet --bin stator --bin stator-chaos
	$(CARGO_TARGET_DIR)/debug/stator-chaos run --workload register,counter --faults kill,kill-leader,cut,cut-leader --duration 2m \
		--report chaos-report.html --history chaos-history.jsonl $(ARGS)

# By default from a seed that no earlier soak has had. Memory that is kept for the next run saves a tenth of the time.
soak: FIRST ?= $(shell date +%s)000
soak: SEEDS ?= 100000
soak: ## Seeds of the simulation for hours, optimised; soak/ gets the record, and each find with the fewest faults that show it. SEEDS=1000 FIRST=1
	cargo build --quiet --profile soak -p stator-simulation
	MIMALLOC_PURGE_DELAY=-1 $(CARGO_TARGET_DIR)/soak/stator-sim --soak soak --first $(FIRST) --seeds $(SEEDS) --seconds 15 $(ARGS)

reach: packages ## The simulation's seeds, schedules and scenarios, and which lines they come to; fails below the floors of node/simulation/reach.toml. ARGS="--seeds 1000" runs other seeds.
	python3 tests/python/reach.py --seeds="$(if $(ARGS),--seconds 15 $(ARGS),$(CI_SEEDS))"

mutate: BASE ?= main
mutate: SIMULATION ?= $(CI_SEEDS)
mutate: packages ## Mistakes by machine in what has changed since BASE, or SAMPLE=100 at random: each must fail a test. CRATES="item catalog"; SIMULATION= leaves that out.
	tool=$$(setup/cargo-mutants) && python3 tests/python/mutate.py --tool $$tool --base $(BASE) $(if $(CRATES),--crates $(CRATES)) \
		$(if $(SAMPLE),--sample $(SAMPLE)) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY)) \
		$(if $(SIMULATION),--simulation=--schedules --simulation="$(SIMULATION)")

test: packages trim ## Everything that CI runs, with the duration of each step.
	@tests/run

test-full: packages trim ## `make test`, then rustdoc, the slow tests and the coverage floors.
	@tests/run --full

check: ## Form: formatting, lints, licences, known vulnerabilities.
	cargo fmt --all --check
	cargo fmt --manifest-path examples/orders/rust/Cargo.toml --check
	cargo clippy --workspace --all-targets --quiet -- -D warnings
	@if ! command -v cargo-deny >/dev/null; then echo "skipped: cargo deny (not installed)"; else \
		cargo deny --log-level error check licenses bans sources || exit 1; \
		if cargo deny --log-level error fetch db; then cargo deny --offline --log-level error check advisories; \
		else echo "skipped: known vulnerabilities (their database cannot be had)"; fi; fi

check-docs: ## Builds the documentation of all crates, and fails on warnings.
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --quiet

counts: ## The largest files, functions and types of the node: what to divide next.
	@python3 tests/python/counts.py

programs:
	cargo build --bin stator --bin stator-chaos --bin stator-sim --quiet

# Builds and installs everything before the first test, so that no test competes with the compiler.
build-tests:
	(setup/python && setup/node $$(setup/python clients) && setup/python dax-1) >/dev/null & \
		cargo test --workspace --no-run --quiet && wait $$!
	@$(MAKE) --no-print-directory programs

test-rust: programs ## Unit, property and process tests.
	venv=$$(setup/python) && nextest=$$(setup/nextest) && STATOR_AWSLAMBDARIC_PYTHON=$$venv/bin/python \
		$$nextest nextest run --workspace --cargo-quiet -E 'not package(stator-simulation)'

# Keeping freed memory for the next run saves the simulation a tenth of its time.
test-scenarios test-seeds test-mutants: export MIMALLOC_PURGE_DELAY := -1
test-scenarios: ## The simulation's scripted scenarios.
	cargo test --test simulated --quiet

test-seeds: programs ## The simulation's random runs, from fixed seeds.
	$(CARGO_TARGET_DIR)/debug/stator-sim $(CI_SEEDS)

test-mutants: programs ## Switches on one known bug after the other: the simulation must catch each.
	$(CARGO_TARGET_DIR)/debug/stator-sim --mutants

test-python: programs ## boto3 and the AWS CLI against one node and three.
	venv=$$(setup/python) && STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator \
		$$venv/bin/pytest $(PYTEST) -m 'not slow' tests/python

test-slow: programs ## The Python tests that are marked `slow`, among them the example function in Rust.
	cargo build --manifest-path examples/orders/rust/Cargo.toml --locked --quiet
	venv=$$(setup/python) && STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator \
		$$venv/bin/pytest $(PYTEST) -m slow tests/python

test-clients: programs ## Other people's clients, unmodified, from PyPI and npm, against one node and three.
	venv=$$(setup/python clients) && modules=$$(setup/node $$venv) && dax=$$(setup/python dax-1) && \
		STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator STATOR_NODE=$$venv/bin/node STATOR_NODE_MODULES=$$modules STATOR_DAX_1=$$dax \
		$$venv/bin/pytest $(PYTEST) tests/clients

test-wasm: packages ## Functions in WebAssembly. Not part of `make test`: the engine takes minutes to build, the first time.
	cargo clippy -p stator-functions --features wasm --all-targets --quiet -- -D warnings
	cargo test -p stator-functions --features wasm --quiet wasm
	cargo test -p stator-functions --features wasm --quiet --test wasm

# A target directory of its own, as everything is instrumented; what was found stays there, too. Without sanitizer: none of
# our code is unsafe, and the stable compiler will do.
fuzz: export CARGO_TARGET_DIR := $(HOME)/.cache/stator-fuzz-target
fuzz: export RUSTFLAGS := --cfg tokio_unstable $(if $(filter x86_64,$(shell uname -m)),-C target-cpu=x86-64-v2)
fuzz: FUZZ ?= $(notdir $(wildcard fuzz/corpus/*))
fuzz: SECONDS ?= 120
fuzz: packages ## Looks for bytes that break a reader. FUZZ="row key" takes only these, SECONDS=600 each so long. Needs cargo-fuzz.
	cp Cargo.lock fuzz/libfuzzer/
	for target in $(FUZZ); do \
		found=$(CARGO_TARGET_DIR)/found/$$target; mkdir -p $$found; \
		STATOR_FUZZ=$$target cargo fuzz run --fuzz-dir fuzz/libfuzzer --sanitizer none any $$found fuzz/corpus/$$target \
			-- -max_total_time=$(SECONDS) -timeout=5 -rss_limit_mb=2048 -max_len=65536 || exit 1; \
	done

trim:
	@setup/trim $(CARGO_TARGET_DIR)

packages:
	@setup/rust
	@setup/switch-checkout $(CARGO_TARGET_DIR)
	@setup/packages

build-packages:
	@setup/rust
	@setup/switch-checkout $(CARGO_TARGET_DIR)
	@setup/packages build

fix: ## Formats, and mends what clippy can mend.
	cargo fmt --all
	cargo fmt --manifest-path examples/orders/rust/Cargo.toml
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged --quiet

release package image: FEATURES ?= wasm,parquet
release: build-packages ## The optimised binary, with WebAssembly.
	cargo build --release --locked -p stator --features "$(FEATURES)"

PACK = --binary $(or $(BINARY),$(CARGO_TARGET_DIR)/release/stator) --features "$(FEATURES)" $(if $(COMPRESSION),--compression $(COMPRESSION))

package: $(if $(BINARY),,release) ## The release as .deb, wheel, npm package and .tar.gz in dist/. BINARY=path takes a ready one; COMPRESSION=1 is fast.
	python3 packaging/build.py packages $(PACK)

image: $(if $(BINARY),,release) ## The container image in dist/, for `docker load`. Needs Debian, but no container engine. BINARY and COMPRESSION as above.
	python3 packaging/build.py image $(PACK)

test-packages: packages package image ## Installs and runs what those two make, as install.md says. Needs root, and micromamba for Kubernetes; takes minutes.
	venv=$$(setup/python) && $$venv/bin/pytest -q tests/packages && \
		STATOR_BINARY=$(or $(BINARY),$(CARGO_TARGET_DIR)/release/stator) $$venv/bin/pytest -q tests/python/test_export.py -k parquet

help: ## This list.
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | column -t -s "$$(printf '\t')"
