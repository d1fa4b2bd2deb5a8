# Postgres-R. `make help` lists what there is to do; each target sets up what it needs.

SHELL := /bin/bash
.DEFAULT_GOAL := help
.PHONY: install tar deb image help demo test test-more test-quick test-gate test-full test-long fuzz history bench bench-zones bench-galera bench-apply bench-databases bench-switches bench-storms bench-pressure bench-size docs pg pg-check pg-stock lib lint clean pg-edit pg-refresh setup

JOBS ?= $(shell nproc)
CARGO ?= cargo
export JOBS CARGO
# With RESUME=1, a run of tests goes on where the last one has stopped.
TEST = scripts/test $(if $(RESUME),--resume)

help: ## this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 14

demo: setup ## three members under pgbench lose their leader, and no commit
	scripts/build-pg pgsql demo
	build/pgsql/bin/pgr demo

test: setup ## a test of each mechanism: units, simulation, real groups, the data of earlier releases
	$(TEST) test

test-more: setup ## the other tests: the rest of the groups, PostgreSQL's suites, other software, upgrades
	$(TEST) gate full

test-quick: setup ## unit tests, and a choice of those with real groups
	$(TEST) unit quick-groups

test-gate: setup ## the gate: lint, test, PostgreSQL's suites on a group, a history, and a tenth of the rest
	$(TEST) lint test gate

test-full: setup ## the full run: the gate and all of test-more, with fresh seeds
	$(TEST) lint test gate full

test-long: pg pg-stock ## the long run: also the optimized server, more seeds, Miri, loom, fuzzing, the image and the chart
	$(TEST) lint test gate full long

fuzz: setup ## the decoders of changesets, frames, pins, log segments and failover slots, each for FUZZ_SECONDS (600)
	scripts/fuzz

history: pg-check pg-stock ## transactions on all members under faults, judged for isolation anomalies
	scripts/history --long

bench: pg pg-stock ## bench-zones; costs of 3 and 5 members against stock PostgreSQL; Galera if installed
	scripts/bench

bench-zones: pg pg-stock ## a group against a primary with standbys, with distance, slow disks and cold data
	scripts/bench zones

bench-galera: pg ## writes on all members against a MariaDB Galera cluster, with sysbench
	scripts/bench galera

bench-apply: pg pg-stock ## what applying costs, beside logical replication and physical replay
	scripts/bench apply

bench-databases: pg ## the same load in one database and over ten, and beside idle ones
	scripts/bench databases

bench-switches: pg ## what the B-tree paths gain
	scripts/bench switches

bench-storms: pg ## conflicts of three members, for minutes: invariants, and how fast victims give way
	scripts/bench conflicts

bench-pressure: pg ## many clients for ten minutes, while a member is paused again and again
	scripts/bench pressure

bench-size: pg ## a large, busy group through jobs, an absence and a resync, for 45 minutes
	scripts/bench size

docs: ## the manual as a book, in build/docs
	scripts/docs

pg: setup ## the patched PostgreSQL, in build/pgsql
	scripts/build-pg pgsql

pg-check: setup ## the same with assertions and injection points, in build/check
	scripts/build-pg check

pg-stock: setup ## unpatched PostgreSQL with the same flags, in build/stock
	scripts/build-pg stock

install: pg ## copies it to DESTDIR and PREFIX (/usr/local/postgres-r)
	scripts/package install

# These take an older PostgreSQL only if POSTGRES_TARBALL names it.
tar deb image: export POSTGRES_VERSION = latest

tar: pg ## an archive that runs where it is unpacked, in build/dist
	scripts/package tar

deb: pg ## a Debian package beside the distribution's PostgreSQL, in build/dist
	scripts/package deb

image: pg ## the container image postgres-r, with podman or docker
	scripts/image

lib: setup ## the library alone, in the tree of build/pgsql
	scripts/build-pg pgsql library

lint: setup ## formatting, clippy for every feature set, shell scripts, workflows, the patch series' round trip
	scripts/lint

pg-edit: setup ## the patched tree as a git repository with a commit a patch, in build/edit
	scripts/patches edit

pg-refresh: ## writes the commits of build/edit back to pg-patches/
	scripts/patches refresh

setup:
	@scripts/setup

clean: ## removes all that was built
	@scripts/clean
