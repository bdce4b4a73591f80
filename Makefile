# `make` alone lists the targets. Everything built stands outside the clone in $QUORATE_CACHE (scripts/env.sh).
SHELL := /bin/bash
.DEFAULT_GOAL := help
NODES ?= 3
PROFILE ?= quick

.PHONY: help setup build fmt lint deny advisories generate check-generated test test-unit test-integration test-e2e test-long sim differential chaos sim-hours fuzz run up down bench soak pictures image packages clean

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  %-18s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## Install what this machine lacks and build RocksDB and the Kubernetes parts once
	@scripts/setup.sh

build: ## Build the release binaries (they stand in the cache's target/release)
	@scripts/setup.sh --for run
	@scripts/in-copy scripts/cargo build --release -p quorate -p quoratectl -p quorate-operator -p quorate-e2e -p quorate-bench --bins

fmt: ## Format the Rust sources
	@scripts/cargo fmt --all

lint: ## Check the format and run clippy with warnings as errors
	@scripts/in-copy scripts/stages.sh format lint

deny: ## Check the licences, sources and bans of dependencies by deny.toml
	@scripts/in-copy scripts/stages.sh deny

advisories: ## Check the dependencies against RustSec's advisories (fetches its database: needs the network, and is no part of make test)
	@scripts/deny.sh advisories

generate: ## Write the generated files anew (definitions, docs/flags.md, the chart's rights, alerts and dashboard)
	@scripts/in-copy scripts/generate.sh --into "$(CURDIR)"

check-generated: ## Fail when a generated file is stale
	@scripts/in-copy scripts/stages.sh generated

test: ## Everything that CI runs: setup, format, lint, dependencies, generated files, unit, integration, end-to-end
	@scripts/test.sh

test-unit: ## Unit tests only
	@scripts/in-copy scripts/stages.sh unit

test-integration: ## Integration tests only (real RocksDB, loopback, one process)
	@scripts/in-copy scripts/stages.sh integration

test-e2e: ## End-to-end tests only (real processes, real Kubernetes; needs root)
	@scripts/in-copy scripts/stages.sh e2e

test-long: ## What takes too long for `make test`: simulated clusters, crashes, alerts, upgrades, foreign clients and more (hours; CONTRIBUTING.md has the list)
	@scripts/test.sh long

sim: ## Simulate SEEDS whole clusters under faults from FIRST_SEED on, of MEMBERS voters at most (defaults 2000, 1 and 3)
	@QUORATE_COMMIT=$$(git describe --always --dirty=+) scripts/in-copy scripts/sim.sh --seeds $(or $(SEEDS),2000) --first-seed $(or $(FIRST_SEED),1) --members $(or $(MEMBERS),3)

sim-hours: ## Print how much was simulated on this machine
	@. scripts/env.sh && scripts/in-copy scripts/cargo run -q --profile sim -p quorate-sim -- hours --log "$$QUORATE_CACHE/logs/sim-hours.tsv"

fuzz: ## Fuzz every decoder for DURATION seconds each (default 60; TARGET=name for one)
	@scripts/in-copy scripts/fuzz.sh

chaos: ## Break a cluster of real members for DURATION seconds and judge it (default 1800; MEMBERS=3 or 5, SEED=...; needs root)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quorate-e2e --bins
	@. scripts/env.sh && QUORATE_COMMIT=$${QUORATE_COMMIT:-$$(git describe --always --dirty=+ 2>/dev/null || echo unknown)} "$$CARGO_TARGET_DIR/release/quorate-chaos" run --seconds $(or $(DURATION),1800) --members $(or $(MEMBERS),3) $(if $(SEED),--seed $(SEED))

differential: ## Compare Quorate with etcd for DURATION seconds (default 1200; SEED=first seed)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quorate-differential --bins
	@. scripts/env.sh && "$$CARGO_TARGET_DIR/release/quorate-differential" --duration $(or $(DURATION),1200) $(if $(SEED),--first-seed $(SEED)) --table

run: ## Start one member on 127.0.0.1:2379, and say how to talk to it (its data stay in the cache; ARGS="--name=… --data-dir=…" for other flags)
	@scripts/setup.sh --for run && scripts/in-copy scripts/run.sh --build && echo "run: built after $$SECONDS s"
	@scripts/run.sh $(ARGS)

up: ## Start Kubernetes on this machine, with the operator and a cluster of three members (NODES=1 or 3; PROFILE=release is what ships; needs root)
	@scripts/setup.sh --for up && scripts/in-copy scripts/up.sh --nodes $(NODES) --profile $(PROFILE) $(if $(IMAGES),--images "$(IMAGES)") && echo "up: all this took $$SECONDS s" >&2

down: ## Stop and remove all that `make up` started
	@. scripts/env.sh && local="$$QUORATE_CACHE/bin/quorate-local" && if [ -x "$$local" ]; then "$$local" down; else echo "There is nothing of 'make up' in $$QUORATE_CACHE (after 'sudo make up' it is 'sudo make down')"; fi

bench: ## Measure Quorate beside etcd on this machine (SUITE=quick, full, contention or large; OUTPUT=name.json for the figures)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quoratectl -p quorate-bench --bins
	@. scripts/env.sh && "$$CARGO_TARGET_DIR/release/quorate-bench" run --suite $(or $(SUITE),quick) $(if $(OUTPUT),--output "$(OUTPUT)")

# DURATION: the seconds that count for each, after a warm-up (default 3600), and ETCD_DURATION those for etcd. RATE: requests a second, else 70 % of
# etcd's most, which is found first. PAGE=name.md: a file for the results.
soak: ## Load Quorate, then etcd, as a large Kubernetes cluster does, and judge it: 2.5 hours (DURATION, ETCD_DURATION, RATE, PAGE: see the Makefile)
	@scripts/in-copy scripts/cargo build --release -p quorate -p quorate-bench --bins
	@. scripts/env.sh && "$$CARGO_TARGET_DIR/release/quorate-bench" soak --seconds $(or $(DURATION),3600) $(if $(ETCD_DURATION),--etcd-seconds $(ETCD_DURATION)) $(if $(RATE),--rate $(RATE)) $(if $(PAGE),--output "$(PAGE)")

pictures: ## Take the pictures of docs/monitoring.md anew: real members, a real Prometheus, Grafana's components in Chromium (7 minutes once all is built)
	@scripts/setup.sh --for pictures
	@scripts/in-copy scripts/cargo build --release -p quorate -p quorate-e2e --bins
	@. scripts/env.sh && QUORATE_BIN="$$CARGO_TARGET_DIR/release/quorate" QUORATE_PICTURES="$(CURDIR)/docs/pictures" scripts/in-copy scripts/cargo test --workspace --test pictures -- --nocapture

image: ## Build the container images without a registry (needs root)
	@[ "$$(id -u)" = 0 ] || { echo "make image: the files of an image belong to several users, so it needs root: run 'sudo make image'" >&2; exit 1; }
	@scripts/setup.sh --for run
	@scripts/in-copy scripts/image.sh

packages: export QUORATE_ARCH := $(or $(ARCH),$(QUORATE_ARCH))
packages: ## Build Debian packages, a tarball and the server's image for release, with checksums (ARCH=amd64 or arm64, else this machine's)
	@scripts/setup.sh --for run
	@SOURCE_DATE_EPOCH=$${SOURCE_DATE_EPOCH:-$$(git log -1 --format=%ct 2>/dev/null || echo 0)} scripts/in-copy scripts/packages.sh

clean: ## Remove this clone's leftovers (never the cache)
	@rm -rf target .cache
