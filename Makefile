# The tasks that developers and CI run. Run make without a target to list them.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help
MAKEFLAGS += --no-builtin-rules

# Without this, the compiler, the linters and the tests spend a quarter of their CPU time on garbage collection.
# The limit keeps the largest of them from growing to five times their data. Tests that measure memory or detect races do not get it.
fewer_collections = GOGC=400 GOMEMLIMIT=3GiB

# Build a static, reproducible binary. The tests use the same flags, so that both share one build cache.
# The linker drops the debugging information, so the compiler need not write it.
export CGO_ENABLED ?= 0
export GOFLAGS += -trimpath -buildvcs=false -gcflags=all=-dwarf=false '-toolexec=env $(fewer_collections)'

GO ?= go
BIN := bin
TOOLS := $(BIN)/tools
PROGRAM := $(BIN)/mqcluster
RACE_PROGRAM := $(BIN)/race/mqcluster
LOCAL_ROOT := deploy/terraform/roots/local
MQTTJS := test/interop/clients/node_modules/.package-lock.json
TRAEFIK_VERSION := 3.7.1
TRAEFIK := $(BIN)/traefik-$(TRAEFIK_VERSION)/bin/traefik
SEAWEEDFS_VERSION := 4.18
WEED := $(BIN)/seaweedfs-$(SEAWEEDFS_VERSION)/bin/weed
AWS_PROVIDER_VERSION := 6.46.0
AWS_PROVIDER := $(BIN)/aws-provider-$(AWS_PROVIDER_VERSION)/plugins
GORELEASER_VERSION := 2.11.2
GORELEASER := $(BIN)/goreleaser-$(GORELEASER_VERSION)/bin/goreleaser
TOFU_VERSION := 1.11.5
TOFU := $(BIN)/opentofu-$(TOFU_VERSION)/bin/tofu
SYFT_VERSION := 1.44.0
SYFT := $(BIN)/syft-$(SYFT_VERSION)/bin/syft
ACTIONLINT_VERSION := 1.7.12
ACTIONLINT := $(BIN)/actionlint-$(ACTIONLINT_VERSION)/bin/actionlint
SPARKPLUG := test/interop/sparkplug/node_modules/.package-lock.json
NODE_RED := test/interop/nodered/node_modules/.package-lock.json
OIDC_PROVIDER := test/dashboard/provider/node_modules/.package-lock.json
WEB_TOOLS := tools/dashboard/node_modules/.package-lock.json

SOURCE_VERSION := $(shell sed -n 's/^var version = "\(.*\)"$$/\1/p' cmd/mqcluster/version.go)
VERSION ?= $(SOURCE_VERSION)
COMMIT ?= $(shell git rev-parse HEAD 2>/dev/null)$(shell git diff --quiet HEAD 2>/dev/null || echo +changes)
LDFLAGS := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)

# The architecture of the packages, and the timestamp of the files in them.
HOST_ARCH := $(shell $(GO) env GOARCH)
ARCH ?= $(HOST_ARCH)
export SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || echo 0)
SOURCE_DATE = $(shell date -u -d @$(SOURCE_DATE_EPOCH) +%FT%TZ 2>/dev/null || date -u -r $(SOURCE_DATE_EPOCH) +%FT%TZ)
DIST_ARCHES := amd64 arm64
# VERSION as dpkg and rpm sort it: v1.2.3-rc.1 before 1.2.3, git describe's v1.2.3-5-gabc1234 after it, and a word before all.
PACKAGE_VERSION = $(shell echo '$(VERSION)' | sed -E 's/^v//; s/-([0-9]+)-g([0-9a-f]+)/+\1.g\2/; s/-dirty$$/+dirty/; s/-/~/g; s/^[^0-9]/0~&/')
IMAGE_TAG = $(subst +,-,$(subst ~,-,$(VERSION:v%=%)))
# Helm accepts only a semantic version for a chart.
CHART_VERSION = $(or $(shell echo '$(IMAGE_TAG)' | grep -E '^[0-9]+\.[0-9]+\.[0-9]+(-|$$)'),0.0.0-$(IMAGE_TAG))
# The package of the previous release, which check-packages upgrades from.
PREVIOUS_DEB = $(BIN)/releases/$(lastword $(RELEASES))/mqcluster_$(HOST_ARCH).deb

PREFIX ?= /usr/local
DESTDIR ?=

# Options of the test targets: PKGS selects the packages for unit, integration, race, cover and fuzz;
# RUN and SKIP are go test's -run and -skip; REPORT is a file name prefix for the output of
# go test -json, which test/support/counts reads; TESTFLAGS holds any other flags.
PKGS ?= ./...
RUN ?=
SKIP ?=
REPORT ?=
TESTFLAGS ?=
FUZZTIME ?= 5s
SMOKE ?= ^TestTwoNodes$$
RUN_FLAGS ?=
# The tests of race-integration and e2e-race. They cover code that has little concurrency in the unit tests:
# connectors, logins and failover.
RACE_INTEGRATION ?= ^Test(ConnectorWebhook|SourceAnswersOfOtherBrokers|Tokens|Takeover|DrainTakenBack|LeaderWithAHungDiskIsReplaced|RestartDuringABrokenLink)$$
RACE_E2E ?= ^Test(ConnectorBridgeOnce|ConnectorKafka|ConnectorPostgresRows|Enrolment|KillProcess|TwoNodes)$$
# The packages of race-quick: those whose goroutines carry messages.
RACE_PKGS ?= ./broker/... ./cluster/consensus ./cluster/gossip ./cluster/mesh/... ./connector ./connector/bridge
# Unit tests that race-quick leaves out: they are sequential, and slow with the race detector.
RACE_SKIP ?= ^Test(DamagedLog|AuditIsKeptByAge|RevocationsAreBounded|SettingUnits|ManySessionsOnOneFilter|HandingOnIsTheSameOnAllNodes|ExamplesParse|DocumentedCommandsParse|HistoryReadCostDoesNotGrow|HistoryStorageCost|ReaderAgainstModel|IdleSessionsAreNotVisited|PlanMatchesAFullScan|TrimSparesMoreJobsThanOneEntryReturns|OrderAtTheTotalLimit|EndedGroupsAreLimited)$$
# The commits of the earlier releases, oldest first.
RELEASES := c8092ea 799edd5 b515b8a3 4c379b4c 66ec7b7f 6414ea11
ALL_RELEASES ?=
PLATFORMS ?= linux/arm64 linux/arm darwin/arm64
DEMO_FLAGS ?=
UP_FLAGS ?=
BENCH_FLAGS ?= -bound S1:one:0.4 -bound S2:one:0.4 -bound S3:three:20000/s
FLEET_CLIENTS ?= 15000
FLEET_FLAGS ?=
BENCH_DOCS_FLAGS ?=
POWERCUT_DEVICES ?= 100000
POWERCUT_FLAGS ?=
BENCH_TENANTS_FLAGS ?=
BASE ?= HEAD
COUNT ?= 6
BENCH ?= .
PAHO ?=
# A local provider mirror for terraform init -plugin-dir. If it is empty, Terraform uses
# its registry. If neither is available, set AWS_ROOT= to skip the AWS configuration.
export TF_PLUGIN_DIR ?=
AWS_ROOT ?= deploy/terraform/roots/aws
E2E_PARALLEL ?= 4
PREVIOUS ?=
SCREENSHOTS ?=
CHAOS_PLANS ?= 20
CHAOS_DURATION ?= 90s
CELLS ?=
DAMAGE_CLUSTERS ?= 6
DAMAGE_SEED ?= 1
GREEDY_FOR ?= 10m
SOAK_MB ?= 20000
SOAK_CLIENTS ?= 500000
SOAK_RESTARTS ?= 16
BACKLOG_MB ?= 3000
BACKLOG_PAYLOAD ?= 10000
FORGOTTEN_MB ?= 1000,10000
FORGOTTEN_PAYLOAD ?= 10000
SIM_SCHEDULES ?= 300
SIM_SEED ?=

test_flags = $(if $(RUN),-run '$(RUN)') $(if $(SKIP),-skip '$(SKIP)') $(TESTFLAGS)
# $(call gotest,arguments,name): run go test; if REPORT is set, write the output to REPORT.name. Otherwise RUN must select a test.
gotest = $(if $(REPORT),,$(if $(RUN),'$(CURDIR)/tools/expect-tests.sh')) $(GO) test $(if $(REPORT),-json) $(1) $(if $(REPORT),> $(REPORT).$(2))
# $(call gotest_progress,flags,packages): like gotest for the unit layer, but print a line for each package as it ends.
# One package more than there are cores keeps them busy while a test waits.
gotest_progress = packages=($(2)); $(GO) test -json -p $$(($$(getconf _NPROCESSORS_ONLN) + 1)) $(1) "$${packages[@]}" | $(if $(REPORT),tee $(REPORT).unit |) \
  $(BIN)/counts -progress $${\#packages[@]} $(if $(REPORT),-details=false -closing=false,-slowest=5 -brief)
# $(call tested,packages): those that have tests.
tested = $(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(1)
# $(call units,packages): those whose tests start no whole nodes.
units = $$($(call tested,$(1)) | grep -vE '/test/(integration|e2e|interop|packages|aws|servers|helm)(/|$$)')
integration_packages = ./test/integration/...
# The packages and the pattern of the tests that only test-all runs.
expensive_packages = $$(awk '/^[a-z]/ && !seen[$$1]++ { print "./" $$1 }' test/expensive.txt)
expensive_tests = ^($(shell awk '/^[a-z]/ { print $$2 }' test/expensive.txt | paste -sd '|' -))$$
# The tests with whole nodes, of both layers, one package at a time.
whole_nodes = -p 1 $(integration_packages) ./test/e2e
e2e = MQCLUSTER_BIN=$(abspath $(PROGRAM)) WEED_BIN=$(abspath $(WEED))
# The long proofs explore new seeds, unless TEST_SEED gives one.
new_seed = TEST_SEED=$${TEST_SEED:-random}
# $(call conda,directory,package): install a program from conda-forge.
conda = micromamba create --yes --quiet --prefix $(abspath $(1)) --override-channels --channel conda-forge $(2)

EVERYDAY := build run demo test test-all unit integration e2e format lint gen

.PHONY: help
help: ## list the targets, the everyday ones first
	@awk -F ':.*## ' -v first='$(EVERYDAY)' '/^[a-z0-9-]+:.*## / { text[$$1] = $$2; order[++n] = $$1 } \
	  function show(name) { if (name in text) printf "  %-18s %s\n", name, text[name]; delete text[name] } \
	  END { print "Everyday targets:"; count = split(first, names, " "); for (i = 1; i <= count; i++) show(names[i]); \
	    print "\nOther targets, for releases, long proofs and measurements:"; for (i = 1; i <= n; i++) show(order[i]) }' $(MAKEFILE_LIST)

##

.PHONY: build
build: $(PROGRAM) ## build bin/mqcluster

.PHONY: $(PROGRAM)
$(PROGRAM):
	$(GO) build -ldflags '$(LDFLAGS)' -o $@ ./cmd/mqcluster

.PHONY: cross
cross: ## check that mqcluster compiles for other platforms; PLATFORMS
	for platform in $(PLATFORMS); do \
	  echo "== $$platform"; \
	  CGO_ENABLED=0 GOOS=$${platform%/*} GOARCH=$${platform#*/} $(GO) build -ldflags '$(LDFLAGS)' -o /dev/null ./cmd/mqcluster; \
	done

.PHONY: $(RACE_PROGRAM)
$(RACE_PROGRAM):
	CGO_ENABLED=1 $(GO) build -race -ldflags '$(LDFLAGS)' -o $@ ./cmd/mqcluster

.PHONY: $(BIN)/counts
$(BIN)/counts:
	$(GO) build -o $@ ./test/support/counts

.PHONY: run
run: build ## run a single node with TLS, a user and the dashboard, kept in dev-data; RUN_FLAGS='--port 18883'
	$(PROGRAM) dev $(RUN_FLAGS)

.PHONY: demo
demo: build ## run three local nodes, kill the leader and check that no message is lost; DEMO_FLAGS=--once exits at the end
	$(PROGRAM) demo $(DEMO_FLAGS)

.PHONY: up
up: build ## start a local cluster behind HAProxy on 127.0.0.1:8883 with Terraform, and print a dashboard link; UP_FLAGS='-var voters=5'
	terraform -chdir=$(LOCAL_ROOT) init -input=false
	terraform -chdir=$(LOCAL_ROOT) apply -input=false -auto-approve $(UP_FLAGS)
	@# Nodes that were started without a dashboard are no failure: the command explains that.
	@if link=$$(eval "$$(terraform -chdir=$(LOCAL_ROOT) output -raw dashboard_command)"); then printf '\nDashboard: %s\n' "$$link"; fi

.PHONY: down
down: ## stop the cluster that make up started and delete its data
	terraform -chdir=$(LOCAL_ROOT) destroy -input=false -auto-approve $(UP_FLAGS)

.PHONY: install
install: build ## install the binary, manual pages and shell completions; PREFIX, DESTDIR
	install -D -m 0755 $(PROGRAM) $(DESTDIR)$(PREFIX)/bin/mqcluster
	$(PROGRAM) man $(DESTDIR)$(PREFIX)/share/man/man1
	for file in bash:bash-completion/completions/mqcluster zsh:zsh/site-functions/_mqcluster fish:fish/vendor_completions.d/mqcluster.fish; do \
	  $(PROGRAM) completion "$${file%%:*}" | install -D -m 0644 /dev/stdin "$(DESTDIR)$(PREFIX)/share/$${file#*:}" || exit; \
	done

##

# The maintainer's domain is invalid, because the project has no email address.
package_env = PACKAGE_VERSION='$(PACKAGE_VERSION)' MAINTAINER='The mqcluster authors <packages@mqcluster.invalid>'
# $(call goreleaser,architectures,flags): run GoReleaser, which writes to bin/goreleaser.
goreleaser = $(package_env) ARCHES='$(1)' GO='$(GO)' PROGRAM_LDFLAGS='$(LDFLAGS)' SOURCE_DATE=$(SOURCE_DATE) \
  PATH='$(abspath $(dir $(SYFT)))':"$$PATH" $(GORELEASER) release --snapshot --clean --timeout 2h $(2)
# $(call pack_image,program,architecture): write the image to dist.
pack_image = $(TOOLS)/image -program $(1) -arch $(2) -copyright $(BIN)/copyright -version '$(VERSION)' -tag '$(IMAGE_TAG)' \
  -epoch $(SOURCE_DATE_EPOCH) -out dist/mqcluster_$(2).oci.tar
# $(call arch_files,extensions): the names of a release's files with these extensions.
arch_files = $(foreach arch,$(DIST_ARCHES),$(addprefix mqcluster_$(arch).,$(1)))

.PHONY: dist
dist: $(GORELEASER) $(SYFT) $(TOOLS)/image $(BIN)/generated ## build a release in dist: archives, deb, rpm, images and SBOMs for amd64 and arm64, the chart, checksums; VERSION (needs micromamba)
	$(call goreleaser,$(DIST_ARCHES))
	mkdir -p dist
	cp $(addprefix $(BIN)/goreleaser/,$(call arch_files,tar.gz deb rpm spdx.json)) dist
	for arch in $(DIST_ARCHES); do $(call pack_image,$(BIN)/goreleaser/$${arch}_linux_*/mqcluster,$$arch); done
	$(call helm_tools,chart) helm package deploy/helm/mqcluster --version '$(CHART_VERSION)' --app-version '$(IMAGE_TAG)' --destination dist
	cd dist && sha256sum $(call arch_files,tar.gz deb rpm oci.tar spdx.json) mqcluster-$(CHART_VERSION).tgz > checksums.txt

.PHONY: deb rpm linux-packages
deb: linux-packages ## build a Debian package in dist; ARCH=arm64 VERSION=v1.2.3 (needs micromamba)
	mkdir -p dist && cp $(BIN)/goreleaser/mqcluster_$(ARCH).deb dist

rpm: linux-packages ## build an RPM package in dist; ARCH, VERSION (needs micromamba)
	mkdir -p dist && cp $(BIN)/goreleaser/mqcluster_$(ARCH).rpm dist

linux-packages: valid-arch $(GORELEASER) $(BIN)/generated
	$(call goreleaser,$(ARCH),--skip archive --skip sbom)

.PHONY: image
image: valid-arch $(BIN)/linux_$(ARCH)/mqcluster $(TOOLS)/image $(BIN)/copyright ## build an OCI image in dist, for docker load; ARCH, VERSION
	mkdir -p dist
	$(call pack_image,$(BIN)/linux_$(ARCH)/mqcluster,$(ARCH))

.PHONY: check-packages
check-packages: dist $(PREVIOUS_DEB) ## test the files of make dist: install, upgrade and remove the packages in a temporary Debian system (needs root, mmdebstrap, rpm)
	VERSION='$(VERSION)' PACKAGE_VERSION='$(PACKAGE_VERSION)' IMAGE_TAG='$(IMAGE_TAG)' PREVIOUS_DEB='$(abspath $(PREVIOUS_DEB))' \
	  GORELEASER='$(abspath $(GORELEASER))' $(call gotest,-count=1 -timeout 30m $(test_flags) ./test/packages,check-packages)

.PHONY: valid-arch
valid-arch:
	$(if $(filter $(DIST_ARCHES),$(ARCH)),,$(error there are no packages for ARCH=$(ARCH): choose one of $(DIST_ARCHES)))

.PHONY: $(BIN)/linux_$(ARCH)/mqcluster
$(BIN)/linux_$(ARCH)/mqcluster:
	CGO_ENABLED=0 GOOS=linux GOARCH=$(ARCH) $(GO) build -ldflags '$(LDFLAGS)' -o $@ ./cmd/mqcluster

.PHONY: $(BIN)/generated
$(BIN)/generated: build $(BIN)/copyright
	$(package_env) deploy/packages/generate.sh $(PROGRAM) $@

.PHONY: $(BIN)/copyright
$(BIN)/copyright:
	@mkdir -p $(BIN)
	GO='$(GO)' deploy/packages/copyright.sh > $@

# The previous release is built with its own Makefile.
$(PREVIOUS_DEB):
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && \
	  git archive $(lastword $(RELEASES)) | tar -x -C "$$source" && \
	  env -u VERSION -u MAKEFLAGS make -C "$$source" deb ARCH=$(HOST_ARCH) && \
	  install -D -m 0644 "$$source/dist/$(@F)" $@

$(BIN)/goreleaser-$(GORELEASER_VERSION)/bin/goreleaser:
	@command -v micromamba >/dev/null || { echo 'install micromamba, or install GoReleaser and run make with GORELEASER=/path/to/goreleaser' >&2; exit 1; }
	$(call conda,$(@D)/..,goreleaser==$(GORELEASER_VERSION))

$(BIN)/syft-$(SYFT_VERSION)/bin/syft:
	$(call conda,$(@D)/..,syft==$(SYFT_VERSION))

##

.PHONY: test
test: $(if $(RUN),,smoke) $(BIN)/counts ## run the smoke test, and the unit and integration tests that are not in test/expensive.txt (needs only Go); RUN also selects expensive ones
	@export $(fewer_collections); $(call gotest_progress,-timeout 20m $(if $(RUN),$(test_flags),-skip '$(expensive_tests)$(if $(SKIP),|$(SKIP))' $(TESTFLAGS)),\
	  $$($(call tested,$(integration_packages))) $(call units,./...))

.PHONY: test-all
test-all: test $(BIN)/counts ## run make test, and then the expensive unit and integration tests (needs only Go)
ifeq ($(RUN),)
	@export $(fewer_collections); $(call gotest_progress,-timeout 45m -run '$(expensive_tests)' $(test_flags),$(expensive_packages))
endif

.PHONY: valid-pkgs
valid-pkgs:
	@test -n "$(call units,$(PKGS))" || { echo 'PKGS=$(PKGS) has no unit tests; for those with whole nodes, use make integration or make e2e' >&2; exit 2; }

.PHONY: unit
unit: valid-pkgs ## run the unit tests, also the expensive ones; PKGS, RUN
	$(fewer_collections) $(call gotest,-timeout 20m $(test_flags) $(call units,$(PKGS)),unit)

.PHONY: integration
integration: ## run the tests whose nodes run inside the test, on virtual time, also the expensive ones; PKGS, RUN
	$(fewer_collections) $(call gotest,-timeout 45m $(test_flags) $(if $(filter ./...,$(PKGS)),$(integration_packages),$(PKGS)),integration)

.PHONY: smoke
smoke: build ## run one end-to-end test with real processes
	$(e2e) $(call gotest,-count=1 -timeout 5m -run '$(SMOKE)' $(TESTFLAGS) ./test/e2e,smoke)

.PHONY: race
race: valid-pkgs ## run the unit tests with the race detector (needs a C compiler); PKGS, RUN
	CGO_ENABLED=1 $(call gotest,-race -timeout 15m $(test_flags) $(call units,$(PKGS)),race)

.PHONY: race-quick
race-quick: ## run the short form of the core's unit tests with the race detector (needs a C compiler); RACE_PKGS=./... for all
	CGO_ENABLED=1 $(call gotest,-race -short -timeout 30m -skip '$(RACE_SKIP)' $(TESTFLAGS) $(call units,$(RACE_PKGS)),race)

.PHONY: race-integration
race-integration: ## run some integration tests with the race detector (needs a C compiler); RACE_INTEGRATION
	CGO_ENABLED=1 $(call gotest,-race -count=1 -timeout 30m -run '$(RACE_INTEGRATION)' $(TESTFLAGS) \
	  $(addprefix ./test/integration/,access cluster messaging),race-integration)

.PHONY: releases
releases: ## build the last release for the compatibility tests, into the user's cache directory; ALL_RELEASES=1 builds every one
	tools/build-release.sh $(if $(ALL_RELEASES),$(RELEASES),$(lastword $(RELEASES)))

.PHONY: precompile
precompile: ## compile the tests into the build cache, with and without the race detector, but do not run them
	$(GO) list -export -test $(PKGS) >/dev/null
	$(GO) list -C test/dashboard -export -test ./... >/dev/null
	CGO_ENABLED=1 $(GO) list -race -export -test $(call units,$(RACE_PKGS)) >/dev/null

.PHONY: e2e
e2e: build $(WEED) ## run the tests with real processes (needs root, micromamba and the packages in .ci/needs); RUN, SKIP, E2E_LONG=1
	$(e2e) $(call gotest,-count=1 -timeout 45m -parallel $(E2E_PARALLEL) $(test_flags) ./test/e2e,e2e)

.PHONY: e2e-race
e2e-race: $(RACE_PROGRAM) ## run some end-to-end tests on nodes built with the race detector (needs a C compiler); RACE_E2E
	MQCLUSTER_BIN=$(abspath $(RACE_PROGRAM)) test/e2e/race.sh \
	  $(call gotest,-count=1 -timeout 10m -parallel 3 -run '$(RACE_E2E)' $(TESTFLAGS) ./test/e2e,e2e-race)

.PHONY: race-planted
race-planted: ## check that e2e-race fails when a node has a data race
	mkdir -p $(BIN)/race
	echo '{"Replace": {"cmd/mqcluster/planted_race.go": "test/e2e/testdata/planted_race.go"}}' > $(BIN)/race/overlay.json
	CGO_ENABLED=1 $(GO) build -race -overlay $(BIN)/race/overlay.json -ldflags '$(LDFLAGS)' -o $(BIN)/race/planted ./cmd/mqcluster
	if $(MAKE) e2e-race -o $(BIN)/race/planted RACE_PROGRAM=$(BIN)/race/planted RACE_E2E=^TestTwoNodes REPORT= > $(BIN)/race/planted.log 2>&1 || \
	  ! grep -q 'planted_race\.go:' $(BIN)/race/planted.log; then \
	  cat $(BIN)/race/planted.log; echo 'race-planted: e2e-race did not report the planted data race' >&2; exit 1; \
	fi

.PHONY: interop
interop: build $(MQTTJS) $(NODE_RED) $(SPARKPLUG) $(TRAEFIK) ## compare how Mosquitto, one node and three nodes answer the same packets and clients; RUN (needs mosquitto, nginx, npm, micromamba)
	$(e2e) TRAEFIK_BIN=$(abspath $(TRAEFIK)) $(call gotest,-count=1 -timeout 10m -parallel 32 $(test_flags) ./test/interop,interop)

$(TRAEFIK):
	$(call conda,$(@D)/..,traefik==$(TRAEFIK_VERSION))

$(WEED):
	$(call conda,$(@D)/..,seaweedfs==$(SEAWEEDFS_VERSION))

$(AWS_PROVIDER):
	$(call conda,$(@D),--no-deps terraform-provider-aws==$(AWS_PROVIDER_VERSION))

# npm writes this file last.
$(MQTTJS): test/interop/clients/package-lock.json
	npm ci --prefix test/interop/clients --ignore-scripts --loglevel=error

$(SPARKPLUG): test/interop/sparkplug/package-lock.json
	npm ci --prefix test/interop/sparkplug --ignore-scripts --loglevel=error

$(NODE_RED): test/interop/nodered/package-lock.json
	npm ci --prefix test/interop/nodered --ignore-scripts --omit=optional --loglevel=error

# The long proofs, which make proof NAME=chaos runs. Each has these fields:
#   about     its line in the list, with the variables that it takes
#   env       the environment; with $(e2e), the program is built first
#   pattern   go test's -run
#   flags     go test's other flags
#   packages  ./test/e2e unless given
# A proof with several commands lists them in steps, and each step has those fields. needs names further targets to make first.

sim.about    = run fault schedules on simulated clusters; SIM_SCHEDULES, SIM_SEED, SIM_TAGS
sim.env      = $(new_seed) SIM_SCHEDULES='$(SIM_SCHEDULES)' SIM_SEED='$(SIM_SEED)'
sim.pattern  = ^TestSchedules$$
sim.flags    = -timeout 1h $(if $(SIM_TAGS),-tags '$(SIM_TAGS)')
sim.packages = ./test/sim

chaos.about   = run 20 fault plans on real clusters (80 minutes); CHAOS_PLANS, CHAOS_DURATION, CHAOS_KINDS, E2E_SEED
chaos.env     = $(new_seed) $(e2e) CHAOS_CLOCK=1 CHAOS_PLANS='$(CHAOS_PLANS)' CHAOS_DURATION='$(CHAOS_DURATION)'
chaos.pattern = ^TestChaosPlan$$
chaos.flags   = -timeout 4h

degraded.about    = cross slow disks, CPUs and links with the places where they can be, and print the table; CELLS=FAULT/SEVERITY/PLACE
degraded.env      = $(fewer_collections) E2E_LONG=1
degraded.pattern  = ^TestDegradedNodes$$/$(CELLS)
degraded.flags    = -timeout 1h
degraded.packages = ./test/integration/cluster

damage.about   = damage each kind of file in a data directory in each way; CELLS=KIND/WAY/ROLE/PEERS, DAMAGE_CLUSTERS, DAMAGE_SEED
damage.env     = $(e2e) DAMAGE_CLUSTERS='$(DAMAGE_CLUSTERS)' DAMAGE_SEED='$(DAMAGE_SEED)'
damage.pattern = ^TestDamageMatrix$$/$(CELLS)
damage.flags   = -timeout 2h

greedy.about   = check that a small node keeps serving while one client abuses it, in each known way and then at random; GREEDY_FOR (10m)
greedy.env     = E2E_LONG=1 GREEDY_FOR='$(GREEDY_FOR)' $(e2e)
greedy.pattern = ^TestGreedy
greedy.flags   = -timeout 1h

bench-logins.about   = measure a small node's memory and state after 100,000 logins with random client IDs and 600 rules each; RUN=TestRandomClientIDs/cache
bench-logins.env     = E2E_LONG=1 $(e2e)
bench-logins.pattern = $(or $(RUN),^TestRandomClientIDs$$)
bench-logins.flags   = -timeout 2h -parallel 1

storm.about   = check that 10,000 slow devices behind four addresses reconnect after their node fails (needs 12,000 open files, mosquitto)
storm.env     = E2E_LONG=1 $(e2e)
storm.pattern = ^Test(StormAfterFailover|SlowDevices)$$
storm.flags   = -timeout 30m -parallel 1 $(TESTFLAGS)

ageing.about   = run 400 days on a virtual clock with devices connected, then fail over
ageing.env     = E2E_LONG=1 $(e2e)
ageing.pattern = ^TestAgeing$$
ageing.flags   = -timeout 45m

fleet-alarms.about   = run 1,000 devices for a virtual week without an alarm, then plant faults (needs slapd)
fleet-alarms.env     = E2E_LONG=1 $(e2e)
fleet-alarms.pattern = ^TestFleetAlarms$$
fleet-alarms.flags   = -timeout 30m

soak.about   = send 20 GB and 500,000 client IDs through three restarting nodes on 2 GiB volumes (needs root); SOAK_MB, SOAK_CLIENTS, SOAK_RESTARTS
soak.env     = SOAK_MB='$(SOAK_MB)' SOAK_CLIENTS='$(SOAK_CLIENTS)' SOAK_RESTARTS='$(SOAK_RESTARTS)' $(e2e)
soak.pattern = ^TestSoak$$
soak.flags   = -timeout 3h

backlog.about   = measure disk usage and bytes written for a 3 GB backlog; BACKLOG_MB, BACKLOG_PAYLOAD
backlog.env     = E2E_LONG=1 BACKLOG_MB='$(BACKLOG_MB)' BACKLOG_PAYLOAD='$(BACKLOG_PAYLOAD)' $(e2e)
backlog.pattern = ^TestBacklog$$
backlog.flags   = -timeout 1h

forgotten.about   = measure a join, a backup, memory and latency beside a forgotten session of 1 and 10 GB (needs 50 GB of disk); FORGOTTEN_MB, FORGOTTEN_PAYLOAD
forgotten.env     = E2E_LONG=1 FORGOTTEN_MB='$(FORGOTTEN_MB)' FORGOTTEN_PAYLOAD='$(FORGOTTEN_PAYLOAD)' $(e2e)
forgotten.pattern = ^TestForgottenSession$$
forgotten.flags   = -timeout 3h

wake.about   = check that a node with 256 MiB serves 3,000 devices that wake up to their firmware (needs 7,000 open files, 3 GB of disk)
wake.env     = E2E_LONG=1 $(e2e)
wake.pattern = ^TestFleetWakesUp$$
wake.flags   = -timeout 30m

connectors.about    = run the long fault tests of bridges, sinks and presence (20 minutes; needs mosquitto, postgresql)
connectors.env      = E2E_LONG=1 $(e2e)
connectors.pattern  = ^Test(Connector|Presence)
connectors.flags    = -timeout 1h -parallel 2
connectors.packages = $(whole_nodes)

sources.about    = test authentication backends under faults, migrating 5,000 devices and 500 sessions, and 500 enrolments (10 minutes; needs slapd, mosquitto)
sources.env      = E2E_LONG=1 $(e2e)
sources.pattern  = ^Test(Source|MoveWithoutAStop|MoveSessions|Enrolment)
sources.flags    = -timeout 1h -parallel 1
sources.packages = $(whole_nodes)

history.about    = test history, replay, devices and receipts at full size (needs root, mosquitto-clients, npm)
history.needs    = $(MQTTJS)
history.steps    = history-fsm history-segments history history-interop
history.env      = E2E_LONG=1 $(e2e)
history.pattern  = ^Test(History|Receipts|DeviceRecords)
history.flags    = -timeout 2h -parallel 1
history.packages = $(whole_nodes)

history-fsm.env      = E2E_LONG=1
history-fsm.pattern  = ^TestRandomIDsEvictNoRealDevice$$
history-fsm.flags    = -timeout 10m
history-fsm.packages = ./fsm

history-segments.env      = E2E_LONG=1
history-segments.pattern  = ^TestHistory
history-segments.flags    = -timeout 30m
history-segments.packages = ./history

history-interop.env      = E2E_LONG=1 $(e2e)
history-interop.pattern  = ^TestHistory
history-interop.flags    = -timeout 1h
history-interop.packages = ./test/interop

samba.about    = run the LDAP tests against a Samba domain controller in a network namespace (needs root, samba-ad-dc, samba-ad-provision, iproute2)
samba.pattern  = ^TestSamba$$
samba.flags    = -timeout 10m -tags samba $(TESTFLAGS)
samba.packages = ./login/backend

rolling.about   = upgrade, kill, drain and replace the nodes of a Terraform cluster at 2,000 messages/s (long form); PREVIOUS=revision
rolling.env     = E2E_LONG=1 E2E_PREVIOUS='$(PREVIOUS)' $(e2e)
rolling.pattern = ^TestTerraformChanges$$
rolling.flags   = -timeout 30m

# $(call proof_step,name): the command of a proof or of one of its steps. The empty line makes it a recipe line of its own.
define proof_step
$($(1).env) $(call gotest,-count=1 -v $($(1).flags) -run '$($(1).pattern)' $(or $($(1).packages),./test/e2e),$(1))

endef

.PHONY: proof
proof: $(if $($(NAME).about),$(if $(findstring $(e2e),$($(NAME).env)),build) $($(NAME).needs)) ## run a long proof, such as NAME=chaos, sim or damage; without NAME, list them
ifneq ($($(NAME).about),)
	$(foreach step,$(or $($(NAME).steps),$(NAME)),$(call proof_step,$(step)))
else
	@echo '$(if $(NAME),There is no proof "$(NAME)". )Set NAME to one of these:' >&2
	@awk -F '[.]about += ' '/^[a-z-]+[.]about / { printf "  %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST) >&2; exit 2
endif

.PHONY: chaos-planted
chaos-planted: ## check that the chaos test finds each planted bug within five plans
	test/e2e/chaos-planted.sh

.PHONY: quickstart
quickstart: build ## run the commands in docs/get-started/cluster.md and the other pages of the manual (needs haproxy, curl, mosquitto-clients)
	test/quickstart.sh $(PROGRAM)

.PHONY: failures
failures: build ## break that cluster and run the procedures in docs/operations/disaster-recovery.md (needs haproxy, mosquitto-clients)
	test/quickstart.sh $(PROGRAM) failures

.PHONY: fleet
fleet: build ## run 15,000 clients on three nodes behind HAProxy, with a node failure and a reconnect storm; FLEET_CLIENTS, FLEET_FLAGS (needs haproxy)
	$(GO) run ./test/bench -mqcluster $(PROGRAM) -suite fleet -targets haproxy -rounds 1 -clients $(FLEET_CLIENTS) $(FLEET_FLAGS)

.PHONY: powercut
powercut: build ## kill the leader and then all of seven nodes, under 33,000 and then 100,000 devices; POWERCUT_DEVICES, POWERCUT_FLAGS (needs 20,000 open files)
	$(GO) run ./test/bench -mqcluster $(PROGRAM) -suite powercut-large -targets seven -rounds 1 -devices $(POWERCUT_DEVICES) $(POWERCUT_FLAGS)

.PHONY: dashboard
dashboard: build site $(WEB_TOOLS) $(OIDC_PROVIDER) ## test the dashboard of a real cluster, and the manual's site, in Chromium; RUN, SCREENSHOTS=directory (needs Chromium, npm, micromamba)
	cd test/dashboard && $(GO) vet ./... && $(e2e) SCREENSHOTS='$(if $(SCREENSHOTS),$(abspath $(SCREENSHOTS)))' \
	  $(call gotest,-count=1 -v -timeout 45m $(test_flags) ./...,dashboard)

.PHONY: dashboard-fleet
dashboard-fleet: ## check that no page of the dashboard loads more than 1 MB with 100,000 devices
	DASHBOARD_DEVICES=100000 $(MAKE) dashboard RUN=TestPageSizesWithManyDevices

.PHONY: dashboard-topics
dashboard-topics: ## check that no view of the topic explorer loads more than 1 MB with 100,000 flat and 100,000 nested topics
	TOPICS=100000 $(MAKE) dashboard RUN=TestManyTopics

$(OIDC_PROVIDER): test/dashboard/provider/package-lock.json
	npm ci --prefix test/dashboard/provider --ignore-scripts --loglevel=error

.PHONY: conformance
conformance: build ## run the Eclipse Paho test suites, also while nodes are killed and as two tenants; PAHO=the interoperability directory of paho.mqtt.testing
	@test -n '$(PAHO)' || { echo 'conformance: PAHO is not set; run make conformance PAHO=path/to/paho.mqtt.testing/interoperability' >&2; exit 2; }
	$(e2e) python3 test/conformance/run.py '$(PAHO)'

.PHONY: fuzz
fuzz: valid-pkgs ## fuzz every decoder for FUZZTIME (5s) each; PKGS
	for package in $(call units,$(PKGS)); do \
	  targets=$$($(GO) test -list '^Fuzz' "$$package" | awk '/^Fuzz/'); \
	  for target in $$targets; do \
	    echo "== $$package $$target"; \
	    $(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) "$$package"; \
	  done; \
	done

.PHONY: cover
cover: valid-pkgs ## write the coverage of the unit tests to bin/cover.html; PKGS
	@mkdir -p $(BIN)
	$(GO) test -timeout 5m -coverpkg=./... -coverprofile=$(BIN)/cover.out $(call units,$(PKGS))
	$(GO) tool cover -html=$(BIN)/cover.out -o $(BIN)/cover.html
	$(GO) tool cover -func=$(BIN)/cover.out | tail -n 1

.PHONY: bench
bench: build ## benchmark mqcluster against Debian's mosquitto and nats-server in one run; BENCH_FLAGS
	$(GO) run ./test/bench -mqcluster $(PROGRAM) $(BENCH_FLAGS)

.PHONY: bench-tools
bench-tools: ## install RabbitMQ from conda-forge into bin/rabbitmq, for the benchmark's target rabbitmq (needs micromamba)
	test/bench/install-rabbitmq.sh $(BIN)/rabbitmq

.PHONY: bench-docs
bench-docs: build bench-tools ## update docs/benchmarks.md, the sizing model and the README's figures (about 35 minutes on an idle machine); BENCH_DOCS_FLAGS (needs mosquitto)
	$(GO) run ./test/bench -mqcluster $(PROGRAM) -rabbitmq $(BIN)/rabbitmq -docs docs/benchmarks.md $(BENCH_DOCS_FLAGS)
	UPDATE=1 $(GO) test -count=1 -run '^TestReadmeFigures$$' ./test/repo

.PHONY: bench-aims
bench-aims: build ## measure the project's performance targets and fail if one is missed (15 minutes on an idle machine)
	$(GO) run ./test/bench -mqcluster $(PROGRAM) -aims

.PHONY: bench-tenants
bench-tenants: build ## fail if 200 tenants of 100 devices cost over a quarter more CPU or memory than 20,000 devices without tenants; BENCH_TENANTS_FLAGS (needs 20,000 open files)
	$(GO) run ./test/bench -mqcluster $(PROGRAM) -suite tenants -targets three -rounds 1 -duration 60s \
	  -bound 'tenants.connect CPU ratio:three:1.25' -bound 'tenants.steady CPU ratio:three:1.25' -bound 'tenants.memory ratio:three:1.25' $(BENCH_TENANTS_FLAGS)

.PHONY: bench-compare
bench-compare: valid-pkgs $(TOOLS)/benchstat ## compare the Go benchmarks of revision BASE (HEAD) and the working tree; PKGS, BENCH, COUNT
	GO='$(GO)' BENCHSTAT='$(abspath $(TOOLS)/benchstat)' tools/bench-compare.sh '$(BASE)' '$(BENCH)' '$(COUNT)' $(call units,$(PKGS))

##

.PHONY: format
format: ## format the Go files
	gofmt -w $$(git ls-files '*.go')

.PHONY: check-format
check-format: ## fail if a Go file is not formatted
	@files=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$files" || { printf 'these files are not formatted; run make format:\n%s\n' "$$files" >&2; exit 1; }

.PHONY: check-terraform
check-terraform: ## check the formatting, validity and plans of deploy/terraform without starting anything; TF_PLUGIN_DIR
	terraform fmt -check -diff -recursive deploy/terraform
	for dir in deploy/terraform/roots/local deploy/terraform/roots/servers $(AWS_ROOT); do \
	  terraform -chdir="$$dir" init -upgrade -input=false -backend=false $(if $(TF_PLUGIN_DIR),-plugin-dir='$(TF_PLUGIN_DIR)') && \
	  terraform -chdir="$$dir" validate && \
	  terraform -chdir="$$dir" test || exit; \
	done

.PHONY: check-terraform-6
check-terraform-6: $(AWS_PROVIDER) ## run check-terraform with version 6 of the AWS provider (needs micromamba)
	$(MAKE) check-terraform TF_PLUGIN_DIR='$(abspath $(AWS_PROVIDER))'

.PHONY: check-aws
check-aws: deb ## create, use, replace and destroy a cluster in a fake AWS with the real AWS provider (needs root); TF_PLUGIN_DIR
	$(call gotest,-count=1 -timeout 30m $(test_flags) ./test/aws,check-aws)

servers = DEB='$(abspath $(BIN)/goreleaser/mqcluster_$(HOST_ARCH).deb)' RPM='$(abspath $(BIN)/goreleaser/mqcluster_$(HOST_ARCH).rpm)' \
  PREVIOUS_DEB='$(abspath $(PREVIOUS_DEB))' TOFU='$(abspath $(TOFU))' PATH="$$PATH:/usr/sbin:/sbin"

.PHONY: check-servers
check-servers: linux-packages $(TOFU) $(if $(filter ^TestMoveFromMosquitto,$(RUN)),,$(PREVIOUS_DEB)) ## deploy, break and change a cluster on hosts in namespaces (needs root, terraform, mmdebstrap, micromamba); RUN
	$(servers) $(call gotest,-count=1 -timeout 1h -parallel 2 $(test_flags) ./test/servers,check-servers)

.PHONY: bench-servers
bench-servers: linux-packages $(TOFU) ## pull the cable of the floating address's holder under 6,000 devices, and print the times (needs what check-servers needs)
	$(servers) $(GO) test -count=1 -timeout 30m -run '^$$' -bench . -benchtime 3x -v ./test/servers

$(TOFU):
	$(call conda,$(@D)/..,opentofu==$(TOFU_VERSION))

.PHONY: check-scripts
check-scripts: ## check the scripts that run on users' servers with shellcheck (needs Debian's shellcheck)
	shellcheck deploy/terraform/roots/servers/*.sh deploy/packages/debian/* deploy/packages/rpm/* test/support/machine/boot.sh

# Where the chart's tests get Helm and Kubernetes from. Empty: install nothing and use PATH.
HELM_TOOLS ?= $(BIN)/kubernetes
helm_tools = $(if $(HELM_TOOLS),test/helm/install-tools.sh $(1) '$(HELM_TOOLS)' && PATH='$(abspath $(HELM_TOOLS))/bin':"$$PATH:/usr/sbin")
helm_tests = -count=1 -v -timeout 1h -run '^TestKubernetes' $(test_flags) ./test/helm

.PHONY: check-chart
check-chart: build ## lint and render the Helm chart, without a cluster (needs micromamba)
	$(call helm_tools,chart) $(e2e) $(call gotest,-count=1 -timeout 5m -run '^TestChart' $(test_flags) ./test/helm,check-chart)

.PHONY: check-helm
check-helm: ## test the Helm chart under load in a temporary Kubernetes (needs root, micromamba); RUN, HELM_TEST_KUBECONFIG
ifdef HELM_TEST_KUBECONFIG
	$(MAKE) build
	$(call helm_tools,client) $(e2e) HELM_TEST_KUBECONFIG='$(abspath $(HELM_TEST_KUBECONFIG))' \
	  HELM_TEST_VALUES='$(abspath $(HELM_TEST_VALUES))' $(call gotest,$(helm_tests),check-helm)
else
	$(MAKE) build image $(WEED) VERSION=$(SOURCE_VERSION)
	$(GO) build -o $(BIN)/pause ./test/helm/pause
	$(call helm_tools,cluster) $(e2e) IMAGE='$(abspath dist/mqcluster_$(HOST_ARCH).oci.tar)' PAUSE='$(abspath $(BIN)/pause)' \
	  $(call gotest,-exec '$(abspath test/helm/with-cluster.sh)' $(helm_tests),check-helm)
endif

.PHONY: check-dashboard
check-dashboard: $(WEB_TOOLS) ## type-check the dashboard against the OpenAPI document, and lint it (needs npm)
	$(GO) run ./test/support/openapi | node tools/dashboard/types.mjs
	$(dir $(WEB_TOOLS)).bin/tsc -p tools/dashboard
	$(dir $(WEB_TOOLS)).bin/oxlint --deny-warnings -c tools/dashboard/oxlintrc.json admin/web

$(WEB_TOOLS): tools/dashboard/package-lock.json
	npm ci --prefix tools/dashboard --ignore-scripts --loglevel=error

.PHONY: check-rules
check-rules: ## check and test the alert rules with promtool (needs Debian's prometheus)
	cd deploy/grafana && promtool check rules mqcluster.rules.yaml && $(fewer_collections) promtool test rules *.test.yaml

.PHONY: check-workflows
check-workflows: $(ACTIONLINT) ## check the GitHub workflows with actionlint (needs micromamba)
	$(ACTIONLINT) -shellcheck= -pyflakes= .github/workflows/*.yml

$(ACTIONLINT):
	$(call conda,$(@D)/..,actionlint==$(ACTIONLINT_VERSION))

.PHONY: vet
vet: ## run go vet
	$(GO) vet ./...

.PHONY: lint
lint: $(TOOLS)/golangci-lint $(TOOLS)/buf ## run the linters configured in .golangci.yml and buf.yaml
	$(fewer_collections) $(TOOLS)/golangci-lint run ./...
	$(TOOLS)/buf lint

.PHONY: gen
gen: build $(TOOLS)/buf $(TOOLS)/protoc-gen-go ## generate the Protocol Buffers code, the API's descriptions, the HAProxy files and the reference pages in docs
	$(TOOLS)/buf generate
	$(GO) run ./test/support/openapi comments
	$(PROGRAM) docs docs/reference
	$(PROGRAM) apply --schema > docs/reference/apply.schema.json
	UPDATE=1 $(GO) test -count=1 -run '^TestFilesInDeploy$$' ./internal/haproxy
	cp deploy/grafana/mqcluster.json deploy/grafana/mqcluster.rules.yaml deploy/helm/mqcluster/files

.PHONY: licences
licences: ## check the dependencies' licences and write docs/reference/licences.md
	UPDATE=1 $(GO) test -count=1 -run '^TestLicences$$' ./test/repo
	@git --no-pager diff --stat -- docs/reference/licences.md

MKDOCS_VERSION := 9.7.6
MKDOCS := $(BIN)/mkdocs-$(MKDOCS_VERSION)/bin/mkdocs
# The pages, and the other files that they link to. A Go file among them would become a package below bin.
SITE_FILES := '*.md' ':!:*testdata/*' ':!:*.go' docs LICENSE NOTICE deploy/container deploy/grafana deploy/haproxy \
  'deploy/helm/mqcluster/values.*'

.PHONY: site
site: $(MKDOCS) ## build the manual as a static site with a search, in bin/site (needs micromamba)
	rm -rf $(BIN)/site-source && mkdir $(BIN)/site-source
	git ls-files -z --cached --others --exclude-standard $(SITE_FILES) | xargs -0 cp --parents --target-directory $(BIN)/site-source
	NO_MKDOCS_2_WARNING=1 $(MKDOCS) build --config-file tools/site/mkdocs.yml
	@echo 'To read it, run: python3 -m http.server --bind 127.0.0.1 --directory $(BIN)/site'

RUFF_VERSION := 0.16.9
MYPY_VERSION := 2.3.0
PYTHON_CHECKERS := $(BIN)/ruff-$(RUFF_VERSION)-mypy-$(MYPY_VERSION)/bin

.PHONY: check-site
check-site: $(MKDOCS) $(PYTHON_CHECKERS) ## lint and type-check the site's hooks (needs micromamba)
	$(PYTHON_CHECKERS)/ruff check --no-cache tools/site
	$(PYTHON_CHECKERS)/mypy --strict --cache-dir $(BIN)/mypy-cache --python-executable $(dir $(MKDOCS))python tools/site

$(PYTHON_CHECKERS):
	$(call conda,$(@D),ruff==$(RUFF_VERSION) mypy==$(MYPY_VERSION))

$(MKDOCS):
	$(call conda,$(@D)/..,mkdocs-material==$(MKDOCS_VERSION) mkdocs==1.6.1 jieba==0.42.1)

.PHONY: vuln
vuln: $(TOOLS)/govulncheck ## check the compiled code for known vulnerabilities (queries the Go vulnerability database)
	$(TOOLS)/govulncheck ./...

.PHONY: clean
clean: ## remove the files that make built
	rm -rf $(BIN) dist demo-data $(dir $(MQTTJS) $(NODE_RED) $(SPARKPLUG) $(WEB_TOOLS))

# The tools are pinned in a separate module, tools/go.mod, so that mqcluster does not
# inherit their dependencies.
tool_golangci-lint := github.com/golangci/golangci-lint/v2/cmd/golangci-lint
tool_buf := github.com/bufbuild/buf/cmd/buf
tool_govulncheck := golang.org/x/vuln/cmd/govulncheck
tool_image := ./image
tool_benchstat := golang.org/x/perf/cmd/benchstat

$(TOOLS)/image: $(wildcard tools/image/*.go)

$(TOOLS)/%: tools/go.mod tools/go.sum
	cd tools && $(GO) build -ldflags '-s -w' -o $(abspath $@) $(tool_$*)

# Built from the main module, so that the generator has the version of the runtime library.
$(TOOLS)/protoc-gen-go: go.mod
	$(GO) build -ldflags '-s -w' -o $@ google.golang.org/protobuf/cmd/protoc-gen-go
