# `make` alone lists the targets. Build output goes outside the clone, to $QUORATE_CACHE (scripts/env.sh).
SHELL := /bin/bash
.DEFAULT_GOAL := help
NODES ?= 3
PROFILE ?= quick
# The date of packaged files. In a container, the clone may belong to another user; a source archive has no history.
COMMIT_TIME = $$(git -c safe.directory="$(CURDIR)" log -1 --format=%ct 2>/dev/null || stat -c %Y Cargo.toml)
# Runs write their results into the manual, so changes there do not count.
COMMIT = $$(. scripts/env.sh && sources_id . . ':!docs' ':!README.md')
BENCH = . scripts/env.sh && QUORATE_COMMIT=$(COMMIT) "$$CARGO_TARGET_DIR/release/quorate-bench"

.PHONY: help setup build fmt lint deny advisories generate check-generated test test-unit test-integration test-e2e test-long test-long-results record-test-long sim differential chaos sim-hours fuzz run up down deploy bench bench-kubernetes bench-capacity soak pgo site pictures image packages release publish clean

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  %-18s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## Install missing packages, and build RocksDB and the test tools once
	@scripts/setup.sh

build: ## Build the release binaries into target/release in the cache
	@scripts/setup.sh --for run
	@scripts/in-copy scripts/cargo build --release -p quorate -p quoratectl -p quorate-operator -p quorate-e2e -p quorate-bench --bins

fmt: ## Format the Rust sources
	@scripts/cargo fmt --all

lint: ## Check formatting, and run the linters with warnings as errors
	@scripts/in-copy scripts/stages.sh format lint

deny: ## Check dependency licences, sources and bans against deny.toml
	@scripts/in-copy scripts/stages.sh deny

advisories: ## Check dependencies against the RustSec advisory database (needs the network; not part of make test)
	@scripts/deny.sh advisories

generate: ## Regenerate the CRDs, the reference pages, the figures that pages cite, and the chart's RBAC rules, alerts and dashboard
	@scripts/in-copy scripts/generate.sh --into "$(CURDIR)"

check-generated: ## Fail when a generated file is stale
	@scripts/in-copy scripts/stages.sh generated

test: ## Run everything that CI runs: setup, static checks, and unit, integration and end-to-end tests
	@scripts/test.sh

test-unit: ## Run the unit tests
	@scripts/in-copy scripts/stages.sh unit

test-integration: ## Run the integration tests (real RocksDB, loopback, one process)
	@scripts/in-copy scripts/stages.sh integration

test-e2e: ## Run the end-to-end tests (real processes, real Kubernetes; needs root)
	@scripts/in-copy scripts/stages.sh e2e

test-long: ## Run the slow tests that have not yet passed on this commit (hours; STEPS="crash sim-*" runs these steps; see CONTRIBUTING.md)
	@set -f && scripts/setup.sh --for run && scripts/in-copy scripts/test-long.sh $(STEPS)

test-long-results: ## List the steps of test-long, each with its latest commit, result and duration
	@set -f && scripts/test-long.sh --results $(STEPS)

record-test-long: ## Copy the latest results of test-long into the manual
	@scripts/test-long.sh --record && scripts/in-copy scripts/generate.sh --into "$(CURDIR)"

sim: ## Simulate clusters under faults (SEEDS=2000, from a random seed or FIRST_SEED, at most MEMBERS=3 voters)
	@QUORATE_COMMIT=$(COMMIT) scripts/in-copy scripts/sim.sh --seeds $(or $(SEEDS),2000) $(if $(FIRST_SEED),--first-seed $(FIRST_SEED)) --members $(or $(MEMBERS),3)

sim-hours: ## Print the total time simulated on this machine
	@. scripts/env.sh && scripts/in-copy scripts/cargo run -q --profile sim -p quorate-sim -- hours --log "$$QUORATE_CACHE/logs/sim-hours.tsv"

fuzz: ## Run each fuzz target for DURATION seconds (default 60; TARGET=name selects one)
	@scripts/in-copy scripts/fuzz.sh

chaos: ## Inject faults into a real cluster and check its guarantees (DURATION=1800 seconds, MEMBERS=3 or 5, SEED; needs root)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quorate-e2e --bins
	@. scripts/env.sh && QUORATE_COMMIT=$${QUORATE_COMMIT:-$(COMMIT)} "$$CARGO_TARGET_DIR/release/quorate-chaos" run --seconds $(or $(DURATION),1800) --members $(or $(MEMBERS),3) $(if $(SEED),--seed $(SEED))

differential: ## Compare Quorate with etcd for DURATION seconds (default 1200; SEED=first seed)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quorate-differential --bins
	@. scripts/env.sh && "$$CARGO_TARGET_DIR/release/quorate-differential" --duration $(or $(DURATION),1200) $(if $(SEED),--first-seed $(SEED)) --table

run: export QUORATE_DEMO_PROFILE = quick
run: ## Start one member on 127.0.0.1:2379, with its data directory in the cache (ARGS="--name=… --data-dir=…" adds flags)
	@scripts/setup.sh --for run && scripts/in-copy scripts/run.sh --build && echo "run: built after $$SECONDS s"
	@scripts/run.sh $(ARGS)

up: export QUORATE_DEMO_PROFILE = $(PROFILE)
up: ## Start a local Kubernetes with the operator and a three-member cluster (NODES=1 or 3, PROFILE=quick or release; needs root)
	@scripts/setup.sh --for up && scripts/in-copy scripts/up.sh --nodes $(NODES) --profile $(PROFILE) $(if $(IMAGES),--images "$(IMAGES)") && echo "up: all this took $$SECONDS s" >&2

down: ## Stop and remove everything that `make up` started
	@. scripts/env.sh && local="$$QUORATE_CACHE/bin/quorate-local" && if [ -x "$$local" ]; then "$$local" down; else echo "There is nothing of 'make up' in $$QUORATE_CACHE (after 'sudo make up' it is 'sudo make down')"; fi

deploy: ## Build the images, and install the operator and a cluster in the current kubectl context (REGISTRY=host/path, unless it is kind, k3d or minikube)
	@scripts/deploy.sh

bench: ## Benchmark Quorate against etcd (SUITE=quick, headline, full, contention or large; OUTPUT=name.json or name.md saves the results)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quoratectl -p quorate-bench --bins
	@$(BENCH) run --suite $(or $(SUITE),quick) $(if $(OUTPUT),--output "$(OUTPUT)")

# DURATION: measured seconds per system, after a warm-up (default 3600); ETCD_DURATION overrides it for etcd. RATE: requests per second (default: 70 % of
# etcd's maximum, which is measured first). PAGE=name.md saves the results.
soak: ## Soak-test Quorate, then etcd, with a Kubernetes-like workload (2.5 hours; DURATION, ETCD_DURATION, RATE, PAGE: see the Makefile)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quorate-bench --bins
	@$(BENCH) soak --seconds $(or $(DURATION),3600) $(if $(ETCD_DURATION),--etcd-seconds $(ETCD_DURATION)) $(if $(RATE),--rate $(RATE)) $(if $(PAGE),--output "$(PAGE)")

bench-kubernetes: ## Run 5,000 simulated Kubernetes nodes on Quorate, then on etcd (an hour; ARGS="--output name.md" saves the results)
	@scripts/tools.sh --ready etcd kubernetes kwok
	@scripts/in-copy scripts/cargo build --release -p quorate -p quoratectl -p quorate-bench --bins
	@$(BENCH) kubernetes $(ARGS)

bench-capacity: ## Load, copy, back up and restore 100 GB in 2 GiB of memory (root, two hours, 53 GB of free space; ARGS as above)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quoratectl -p quorate-bench --bins
	@$(BENCH) capacity $(ARGS)

pgo: ## Record the profile with which release builds are optimized (20 minutes)
	@scripts/setup.sh --for run
	@scripts/tools.sh --ready etcd kubernetes kwok
	@scripts/in-copy scripts/pgo.sh

site: ## Build the manual as a site with navigation and search, and check its links
	@scripts/setup.sh --for site
	@scripts/site.sh

pictures: ## Retake the screenshots of the dashboard and the web console (7 minutes after the build)
	@scripts/setup.sh --for pictures
	@scripts/in-copy scripts/cargo build --release -p quorate -p quoratectl -p quorate-e2e --bins
	@. scripts/env.sh && QUORATE_BIN_DIR="$$CARGO_TARGET_DIR/release" QUORATE_PICTURES="$(CURDIR)/docs/pictures" scripts/console.sh test pictures
	@pngquant --force --ext .png docs/pictures/console-*.png
	@. scripts/env.sh && QUORATE_BIN="$$CARGO_TARGET_DIR/release/quorate" QUORATE_PICTURES="$(CURDIR)/docs/pictures" scripts/in-copy scripts/cargo test --workspace --test pictures -- --nocapture

image: ## Build the container images as archives, without Docker (needs root)
	@[ "$$(id -u)" = 0 ] || { echo "make image: the files of an image belong to several users, so it needs root: run 'sudo make image'" >&2; exit 1; }
	@scripts/setup.sh --for run
	@scripts/in-copy scripts/image.sh

packages: export QUORATE_ARCH := $(or $(ARCH),$(QUORATE_ARCH))
packages: ## Build Debian packages, a tarball and the server image, with checksums (ARCH=amd64 or arm64; default: this machine's)
	@scripts/setup.sh --for run
	@SOURCE_DATE_EPOCH=$${SOURCE_DATE_EPOCH:-$(COMMIT_TIME)} scripts/in-copy scripts/packages.sh

release: ## Build all release files for amd64 and arm64 into the cache, without publishing (REGISTRY=host/path is where the images will be; needs root)
	@[ -n "$$REGISTRY" ] && [ "$$(id -u)" = 0 ] || { echo "make release needs root and a registry: run 'sudo make release REGISTRY=HOST/PATH'" >&2; exit 1; }
	@QUORATE_ARCH=amd64 scripts/setup.sh --for run && QUORATE_ARCH=arm64 scripts/setup.sh --for run && scripts/tools.sh helm
	@. scripts/env.sh && rm -rf "$$QUORATE_CACHE/release" && SOURCE_DATE_EPOCH=$${SOURCE_DATE_EPOCH:-$(COMMIT_TIME)} scripts/in-copy scripts/release.sh "$$REGISTRY" "$$QUORATE_CACHE/release"

publish: ## Push the images and the chart that `make release` built (GH_REPO=owner/name also creates the GitHub release)
	@scripts/tools.sh helm
	@. scripts/env.sh && scripts/publish.sh "$$QUORATE_CACHE/release"

clean: ## Remove build output from this clone, but keep the cache
	@rm -rf target .cache
