# `make run` starts one node, `make test` runs the tests, and `make help` lists the other targets.
# docs/design/build.md describes the builds.

export CARGO_TARGET_DIR ?= $(CURDIR)/target
ifneq ($(words $(CURDIR) $(CARGO_TARGET_DIR)),2)
$(error The path of the clone or of its build directory contains a space. Move it to a path without spaces)
endif
PREFIX ?= $(HOME)/.local
# Only some shells expand the tilde in PREFIX=~/folder.
BINDIR = $(patsubst ~/%,$(HOME)/%,$(PREFIX))/bin
ARGS ?=
# Each pytest worker starts its own nodes and spends most of its time waiting for them.
PYTEST ?= -q -n 4 --dist worksteal

# The simulation seeds of `make test`, with mixed workloads. They are few, because the build is unoptimised.
CI_SEEDS := --seeds 6 --seconds 15
# The seeds that `make test-full` runs, weighted by how many bugs each workload has found.
FULL_SEEDS := --seeds 95 --weighted 3 --seconds 15

# The flags of .cargo/config.toml, for the targets that replace them by setting RUSTFLAGS.
X86_RUSTFLAGS := -C target-feature=+sse4.2,+popcnt,+cmpxchg16b
BASE_RUSTFLAGS := --cfg tokio_unstable $(if $(filter x86_64,$(shell uname -m)),$(X86_RUSTFLAGS))

# Development builds select binaries with --bin, not -p, so that cargo resolves the same features everywhere and builds
# each library only once.

.PHONY: run regions picture chaos soak coverage mutate test test-full check check-docs counts programs build-tests
.PHONY: generate test-rust test-scenarios test-seeds test-mutants test-python test-slow test-clients test-wasm
.PHONY: bench console check-console test-console test-console-full screenshots test-serial
.PHONY: test-clients-full test-counts record-counts test-rocksdb-source build-tools test-tools full-test-tools
.PHONY: check-quick test-rust-slow estimate package-tools image-tools package-test-tools
.PHONY: experiment record-experiments
.PHONY: endurance test-terraform install fix fuzz release package image test-packages help

run: ## Make a quick, unoptimised build, and start one development node on 127.0.0.1:8000.
run: estimate ## Options: ARGS="--listen 127.0.0.1:9000 --ephemeral", ROCKSDB_COMPILE=1 (no prebuilt RocksDB)
	cargo run --bin stator -- dev $(ARGS)

install: ## Make an optimised build, and install it as ~/.local/bin/stator.
install: ## Options: PREFIX=folder, FEATURES=wasm,parquet
	@setup/tools build
	@mkdir -p "$(BINDIR)" && [ -w "$(BINDIR)" ] || { echo "Cannot write to $(BINDIR): set another PREFIX." >&2; exit 1; }
	@setup/estimate $(CARGO_TARGET_DIR)/release-no-lto/stator 60
	cargo build --profile release-no-lto --locked -p stator --features "$(FEATURES)"
	install $(CARGO_TARGET_DIR)/release-no-lto/stator "$(BINDIR)/stator"
	@[ "$$(command -v stator)" = "$(BINDIR)/stator" ] || echo 'To use it, run: export PATH="$(BINDIR):$$PATH"'

experiment regions: NAME := eventual-and-strong
experiment: ## Run an experiment of docs/guides/experiments.md. Writes NAME-results/report.html.
experiment: ## Options: NAME=cache, or FILE=path for your own
regions: ## Compare eventual and strong tables in three regions over slow and broken links: the default experiment.
experiment regions: estimate
	cargo build --bin stator --bin stator-chaos
	$(CARGO_TARGET_DIR)/debug/stator-chaos run $(or $(FILE),examples/experiments/$(NAME).toml)

record-experiments: ## Run all experiments with optimised builds, and put their results into the guide.
record-experiments: $(if $(BINARY),,release) ## Options: ONLY="cache replicas", BINARY=path, CHAOS=path
	$(if $(CHAOS),,cargo build --profile release-no-lto --locked -p stator-chaos)
	python3 examples/experiments/record.py $(or $(BINARY),$(CARGO_TARGET_DIR)/release/stator) \
		$(or $(CHAOS),$(CARGO_TARGET_DIR)/release-no-lto/stator-chaos) $(ONLY)

picture: release ## Record `stator demo` as docs/guides/demo.svg for the README.
	python3 examples/demo/record.py $(CARGO_TARGET_DIR)/release/stator docs/guides/demo.svg

bench: ## Measure the release beside etcd and other systems. Writes the results to docs/performance/results.md.
bench: $(if $(BINARY),,release) ## Options: ONLY="cluster node", SCALE=0.1, BINARY=path, BASELINE=path, OUT=folder
	venv=$$(setup/python bench) && PYTHONPATH=tests/python $$venv/bin/python -m bench \
		--binary $(or $(BINARY),$(CARGO_TARGET_DIR)/release/stator) $(if $(BASELINE),--baseline $(BASELINE)) \
		$(if $(ONLY),--only $(ONLY)) $(if $(SCALE),--scale $(SCALE)) $(if $(OUT),--out $(OUT))

chaos: ## Inject faults into three nodes for two minutes and check the history. Writes chaos-report.html.
chaos: test-tools ## Options: ARGS="--faults pause,isolate"
	cargo build --quiet --bin stator --bin stator-chaos
	$(CARGO_TARGET_DIR)/debug/stator-chaos run --workload register,counter \
		--faults kill,kill-leader,isolate,isolate-leader,split+kill,merge+isolate,move --duration 2m \
		--report chaos-report.html --history chaos-history.jsonl $(ARGS)

endurance: ## Run two regions on small disks under load and faults, with 40 days in an hour. Writes a plot to endurance/.
endurance: $(if $(BINARY),,release) ## Options: BINARY=path, ARGS="--days 20 --rate 300"
	venv=$$(setup/python) && STATOR_BINARY=$(abspath $(or $(BINARY),$(CARGO_TARGET_DIR)/release/stator)) \
		PYTHONPATH=tests:tests/python $$venv/bin/python -m endurance $(ARGS)

# The first seed defaults to one that no earlier soak used. Keeping freed memory between runs saves 10% of the time.
soak: FIRST ?= $(shell date +%s)000
soak: SEEDS ?= 100000
soak: ## Run an optimised simulation for hours. Writes the results and each minimised failure to soak/.
soak: build-tools ## Options: SEEDS=1000 FIRST=1
	cargo build --quiet --profile soak -p stator-simulation
	MIMALLOC_PURGE_DELAY=-1 $(CARGO_TARGET_DIR)/soak/stator-sim --soak soak \
		--first $(FIRST) --seeds $(SEEDS) --seconds 15 $(ARGS)

coverage: ## Measure the simulation's line coverage. Fails below the floors in node/simulation/coverage.toml.
coverage: test-tools ## Options: ARGS="--seeds 1000" runs other seeds.
	python3 tests/python/coverage_report.py --seeds="$(if $(ARGS),--seconds 15 $(ARGS),$(FULL_SEEDS))"

mutate: BASE ?= main
mutate: SIMULATION ?= $(FULL_SEEDS)
mutate: ## Run mutation tests on the code changed since BASE. Each mutant must fail a test.
mutate: test-tools ## Options: SAMPLE=100 (random mutants), CRATES="item catalog", SIMULATION= (skip the simulation)
	tool=$$(setup/cargo-mutants) && python3 tests/python/mutate.py --tool $$tool --base $(BASE) \
		$(if $(CRATES),--crates $(CRATES)) \
		$(if $(SAMPLE),--sample $(SAMPLE)) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY)) \
		$(if $(SIMULATION),--simulation=--scenarios --simulation="$(SIMULATION)")

test: test-tools ## Run the tests, and print the duration of each step.
	@tests/run

test-full: full-test-tools ## Run `make test`, then the slow checks that tests/run lists.
	@tests/run --full

check: check-quick ## Check formatting, licences, known vulnerabilities and Clippy's lints.
	cargo clippy --workspace --all-targets --quiet -- -D warnings

check-quick: build-tools ## The same without Clippy, which compiles everything once more.
	cargo fmt --all --check
	cargo fmt --manifest-path examples/orders/rust/Cargo.toml --check
	@if ! command -v cargo-deny >/dev/null; then echo "skipped: cargo deny (not installed)"; else \
		cargo deny --log-level error check licenses bans sources || exit 1; \
		if cargo deny --log-level error fetch db; then cargo deny --offline --log-level error check advisories; \
		else echo "skipped: known vulnerabilities (cannot fetch the advisory database)"; fi; fi

check-docs: build-tools ## Build the documentation of all crates. Fails on warnings.
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --quiet

counts: ## List the node's largest files, functions and types, as candidates for splitting.
	@python3 tests/python/counts.py

programs: build-tools
	cargo build --bin stator --bin stator-chaos --bin stator-sim --quiet

# Builds and installs everything before the first test, so that no test competes with the compiler.
build-tests:
	(setup/python && setup/node $$(setup/python clients) && setup/python dax-1 && setup/python awslambdaric && \
		setup/python botocore-query && setup/python packaging && setup/console) >/dev/null & \
		setup/nextest >/dev/null && cargo test --workspace --no-run --quiet && wait $$!
	@$(MAKE) --no-print-directory programs

# Tests are selected with a filter, because cargo compiles some crates again for a subset of the targets.
NEXTEST = nextest=$$(setup/nextest) && $$nextest nextest run --workspace --cargo-quiet

test-rust: programs ## Run the unit, property and process tests.
	$(NEXTEST) -E 'not package(stator-simulation)'

test-rust-slow: programs ## Run the Rust tests that .config/nextest.toml lists as slow.
	$(NEXTEST) --ignore-default-filter -E 'not default()'

# Keeping freed memory for the next run saves 10% of the simulation's time.
test-scenarios test-seeds test-mutants: export MIMALLOC_PURGE_DELAY := -1
test-scenarios: build-tools ## Run the simulation's scripted scenarios.
	$(NEXTEST) --profile simulation -E 'package(stator-simulation)'

test-seeds: programs ## Run the randomised simulation with fixed seeds.
	$(CARGO_TARGET_DIR)/debug/stator-sim $(CI_SEEDS)

test-mutants: test-tools ## Enable each known bug in turn and check that the simulation catches it.
	python3 tests/python/coverage_report.py --build
	LLVM_PROFILE_FILE=/dev/null $(CARGO_TARGET_DIR)/coverage/stator-sim --mutants

test-python: MARKERS = not slow
test-python: ## Test one node and three nodes with boto3 and the AWS CLI.
test-serial: MARKERS = serial
test-serial: PYTEST = -q
test-serial: ## Run the slow Python tests that need the whole machine, one at a time.
test-python test-serial: programs
	venv=$$(setup/python) && STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator \
		$$venv/bin/pytest $(PYTEST) -m '$(MARKERS)' tests/python

test-slow: programs ## Run the Python tests marked `slow`, including the example function in Rust.
	@setup/tools full
	cargo build --manifest-path examples/orders/rust/Cargo.toml --locked --quiet
	venv=$$(setup/python) && STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator \
		$$venv/bin/pytest $(PYTEST) -m 'slow and not serial' tests/python

test-counts: ## Compare the instructions and allocations of three requests with the recorded counts. Allows 3 %.
record-counts: ## Record those counts again. Options for both: BINARY=path (instead of the development build)
test-counts record-counts: $(if $(BINARY),,programs)
	@setup/tools full
	venv=$$(setup/python) && STATOR_BINARY=$(or $(BINARY),$(CARGO_TARGET_DIR)/debug/stator) \
		$$venv/bin/python tests/python/request_counts.py $(if $(filter record-counts,$@),--record)

test-clients: MARKERS = not slow
test-clients: ## Test one node and three nodes with unmodified third-party clients from PyPI and npm.
test-clients-full: MARKERS = slow
test-clients-full: PYTEST = -q
test-clients-full: ## Run Celery, sqs-consumer, Chalice and KCL while nodes are killed, and web frameworks behind APIs.
test-clients test-clients-full: programs
	venv=$$(setup/python clients) && modules=$$(setup/node $$venv) && dax=$$(setup/python dax-1) && \
		STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator STATOR_NODE=$$venv/bin/node \
		STATOR_NODE_MODULES=$$modules STATOR_DAX_1=$$dax \
		$$venv/bin/pytest $(PYTEST) -m '$(MARKERS)' tests/clients

console: ## Build the web console into console/dist/, which is checked in. Installs Node.js in a Python environment.
	venv=$$(setup/console) && PATH=$$venv/bin:$$PATH npm --prefix console run --silent build

check-console: ## Run the console's type check, lints and unit tests.
	venv=$$(setup/console) && PATH=$$venv/bin:$$PATH npm --prefix console run --silent check

# Each worker runs a browser beside its nodes, so more workers would starve the nodes.
test-console: PYTEST = -q -m smoke
test-console: ## Check that console/dist/ matches its source, and walk one path through the console in Chromium.
test-console-full: PYTEST = -q -n 2 --dist loadfile -m 'not smoke'
test-console-full: ## Test every page of the console in Chromium.
test-console test-console-full: programs
	venv=$$(setup/console) && PATH=$$venv/bin:$$PATH STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator \
		$$venv/bin/pytest $(PYTEST) tests/console

screenshots: export STATOR_SCREENSHOTS := $(CARGO_TARGET_DIR)/screenshots
screenshots: ## Run the console's tests, and replace the pictures in docs/operations/console/ with their screenshots.
	$(MAKE) --no-print-directory test-console test-console-full
	for picture in docs/operations/console/*.png; do cp $(STATOR_SCREENSHOTS)/$$(basename $$picture) $$picture || exit 1; done

# Each configuration gets its own worker, because the provider sleeps for minutes.
test-terraform: PYTEST = -q -n 6 --dist load
test-terraform: programs ## Apply, change and destroy configurations with OpenTofu. Needs micromamba.
	venv=$$(setup/python) && terraform=$$(setup/terraform) && \
		STATOR_BINARY=$(CARGO_TARGET_DIR)/debug/stator STATOR_TERRAFORM=$$terraform \
		$$venv/bin/pytest $(PYTEST) tests/terraform

test-wasm: test-tools ## Test WebAssembly functions. Not in `make test`, because the engine takes minutes to build.
	cargo clippy -p stator-functions --features wasm --all-targets --quiet -- -D warnings
	cargo test -p stator-functions --features wasm --quiet wasm

test-rocksdb-source: ## Run the storage tests with RocksDB compiled from source, as `make run` does without micromamba.
	ROCKSDB_COMPILE=1 RUSTFLAGS="$(BASE_RUSTFLAGS)" cargo test -p stator-storage --quiet \
		--target-dir $(CARGO_TARGET_DIR)/rocksdb-source

# Fuzzing has its own target directory, because everything is instrumented. Generated inputs are kept there too. No
# sanitizer is used, because the fuzzed code is safe Rust; this also allows the stable compiler.
fuzz: export CARGO_TARGET_DIR := $(CARGO_TARGET_DIR)/fuzz
fuzz: export RUSTFLAGS := $(BASE_RUSTFLAGS)
fuzz: export ROCKSDB_COMPILE := 1
fuzz: FUZZ ?= $(notdir $(wildcard fuzz/corpus/*))
fuzz: SECONDS ?= 120
fuzz: ## Fuzz the parsers and decoders. Needs cargo-fuzz.
fuzz: ## Options: FUZZ="row key" (fuzz targets), SECONDS=600 (time per target)
	@setup/tools build
	cp Cargo.lock fuzz/libfuzzer/
	for target in $(FUZZ); do \
		found=$(CARGO_TARGET_DIR)/found/$$target; mkdir -p $$found; \
		STATOR_FUZZ=$$target cargo fuzz run --fuzz-dir fuzz/libfuzzer --sanitizer none any \
			$$found fuzz/corpus/$$target \
			-- -max_total_time=$(SECONDS) -timeout=5 -rss_limit_mb=2048 -max_len=65536 || exit 1; \
	done

build-tools:
	@setup/tools build
	@setup/rocksdb >/dev/null

estimate:
	@setup/tools build
	@rocksdb=$$(setup/rocksdb) && \
		setup/estimate $(CARGO_TARGET_DIR)/debug/stator $$([ $$rocksdb = prebuilt ] && echo 20 || echo 30)

test-tools:
	@setup/tools test
	@setup/rocksdb >/dev/null

full-test-tools: test-tools
	@setup/tools full

package-tools image-tools package-test-tools:
	@setup/tools $(@:-tools=)

generate: ## Regenerate the AWS APIs' wire layers from botocore's models and each api.toml.
	venv=$$(setup/python) && $$venv/bin/python -B node/core/aws/generator/generate.py \
		&& $$venv/bin/python -B node/core/aws/generator/task_models.py

fix: build-tools ## Format the code and apply clippy's automatic fixes.
	cargo fmt --all
	cargo fmt --manifest-path examples/orders/rust/Cargo.toml
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged --quiet

release package image: FEATURES ?= wasm,parquet
# These binaries contain RocksDB, so that they depend on no cache. Merging identical functions needs lld, which is
# Rust's linker on x86-64 Linux.
install release: export ROCKSDB_COMPILE := 1
install release: export RUSTFLAGS := $(BASE_RUSTFLAGS) \
	$(if $(findstring Linux x86_64,$(shell uname -sm)),-C link-arg=-Xlinker -C link-arg=--icf=all)
release: ## Build the optimised binary, with WebAssembly and Parquet.
release: ## Options: PGO=yes (profile guidance: a faster binary, but two builds)
	@setup/tools build
ifeq ($(PGO),yes)
	venv=$$(setup/python bench) && PYTHONPATH=tests/python $$venv/bin/python -m bench.release --features "$(FEATURES)"
else
	@setup/estimate $(CARGO_TARGET_DIR)/release/stator 110
	cargo build --release --locked -p stator --features "$(FEATURES)"
endif

PACK = --binary $(or $(BINARY),$(CARGO_TARGET_DIR)/release/stator) --features "$(FEATURES)" \
	$(if $(COMPRESSION),--compression $(COMPRESSION))

package: ## Build the .deb, wheel, npm package and .tar.gz in dist/.
package: ## Options: BINARY=path (prebuilt), COMPRESSION=1 (faster .deb and .tar.gz), STATOR_REPOSITORY_URL=url
package: package-tools $(if $(BINARY),,release)
	python3 packaging/build.py packages $(PACK)

image: ## Build the container image in dist/, for `docker load`. Needs Debian, but no container engine.
image: image-tools $(if $(BINARY),,release) ## Options: as for `make package`
	python3 packaging/build.py image $(PACK)

test-packages: ## Build the packages and the image, then install and run them as install.md describes.
test-packages: package-test-tools package image ## Needs root, and micromamba for Kubernetes.
	venv=$$(setup/python) && $$venv/bin/pytest -q tests/packages && \
		STATOR_BINARY=$(or $(BINARY),$(CARGO_TARGET_DIR)/release/stator) \
		$$venv/bin/pytest -q tests/python/test_export.py -k parquet

help: ## Print this list.
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
